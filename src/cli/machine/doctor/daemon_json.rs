//! Sets `live-restore` in the text of Docker's `daemon.json`, and leaves all other text as it is. Pure.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

const KEY: &str = "live-restore";

/// The file's content with `"live-restore": true`, or why it cannot be edited.
pub fn with_live_restore(content: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(content).map_err(|_| "it is not UTF-8 text".to_owned())?;
    // Older engines reject a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    let text = if text.trim().is_empty() { "{}\n" } else { text };
    let keys: BTreeMap<String, &RawValue> =
        serde_json::from_str(text).map_err(|error| format!("it is not a valid JSON object ({error})"))?;
    if let Some(value) = keys.get(KEY) {
        // The raw value is a slice of the text.
        let start = value.get().as_ptr().addr() - text.as_ptr().addr();
        return Ok(format!("{}true{}", &text[..start], &text[start + value.get().len()..]));
    }
    let (before, rest) = text.split_once('{').unwrap_or_default();
    if keys.is_empty() {
        return Ok(format!("{before}{{\n  \"{KEY}\": true\n{}", rest.trim_start()));
    }
    let indent = &rest[..rest.len() - rest.trim_start().len()];
    Ok(format!("{before}{{{indent}\"{KEY}\": true,{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enabling_live_restore_preserves_other_settings() {
        let new = "{\n  \"live-restore\": true\n}\n";
        for (before, after) in [
            ("", new),
            (" \r\n", new),
            ("\u{feff}{ }\n", new),
            (new, new),
            (
                "{\r\n\t\"z\": 1.50,\r\n\t\"a\": {}\r\n}",
                "{\r\n\t\"live-restore\": true,\r\n\t\"z\": 1.50,\r\n\t\"a\": {}\r\n}",
            ),
            (r#"{"debug":false, "live-restore" : false }"#, r#"{"debug":false, "live-restore" : true }"#),
            (r#"{"a":{"live-restore":false}}"#, r#"{"live-restore": true,"a":{"live-restore":false}}"#),
        ] {
            assert_eq!(with_live_restore(before.as_bytes()).as_deref(), Ok(after), "{before:?}");
        }
    }

    #[test]
    fn invalid_daemon_json_is_rejected() {
        for content in [&b"{\"a\": 1,}"[..], b"// comment\n{}", b"[]", b"{} {}", b"{\"a\":"] {
            assert!(with_live_restore(content).unwrap_err().contains("line 1"));
        }
        assert!(with_live_restore(b"\xff\xfe{\0}\0").unwrap_err().contains("UTF-8"));
    }
}

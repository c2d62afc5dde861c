//! The table of `barque backup list`.

use std::fmt::Write;

use serde_json::Value;

/// Whether all masters have answered, and none has a backup.
pub fn is_empty(masters: &[Value]) -> bool {
    masters.iter().all(|master| master["error"].is_null() && master["backups"][0].is_null())
}

/// One line for each backup, and one for each master that has none or does not answer.
pub fn render(masters: &[Value]) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail, here and below.
    let _ = writeln!(out, "{:<16} {:<22} {:>9}  NAME", "MASTER", "MADE", "KIB");
    let mut notes = Vec::new();
    for master in masters {
        let name = master["master"].as_str().unwrap_or_default();
        let backups = master["backups"].as_array().map_or(&[][..], Vec::as_slice);
        for backup in backups {
            let text = |key: &str| backup[key].as_str().unwrap_or_default();
            let kib = backup["bytes"].as_u64().unwrap_or_default().div_ceil(1024);
            let _ = writeln!(out, "{name:<16} {:<22} {kib:>9}  {}", text("made"), text("name"));
        }
        if let Some(error) = master["error"].as_str() {
            notes.push(format!("! Failed to list the backups on {name}: {error}"));
        } else if backups.is_empty() {
            notes.push(format!("! {name} has no backups yet."));
        }
    }
    for note in notes {
        let _ = writeln!(out, "{note}");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn table_shows_backups_or_an_error_for_each_master() {
        let made = "2026-01-02T03:04:05Z";
        let shown = render(&[
            json!({"master": "m1", "backups": [{"name": "b1", "bytes": 2049, "made": made}]}),
            json!({"master": "m2", "backups": []}),
            json!({"master": "m3", "error": "refused"}),
        ]);
        for part in [
            "2026-01-02T03:04:05Z           3  b1",
            "! m2 has no backups yet",
            "! Failed to list the backups on m3: refused",
        ] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
}

//! Base64 as upstream decodes it: it ignores line ends anywhere, and bits beyond the last byte.

use std::borrow::Cow;

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _, alphabet};
use serde_json::Value;

const DECODER: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

const LINE_ENDS: [char; 2] = ['\r', '\n'];

/// Checks that a text is base64.
pub(super) fn check(text: &str) -> Result<(), DecodeError> {
    let joined = if text.contains(LINE_ENDS) { Cow::Owned(text.replace(LINE_ENDS, "")) } else { Cow::Borrowed(text) };
    DECODER.decode(joined.as_bytes()).map(drop)
}

/// The base64 text for a list of bytes, which Go accepts in its place; `None` if an element is no byte.
pub(super) fn encode(numbers: &[Value]) -> Option<String> {
    let byte = |number: &Value| if number.is_null() { Some(0) } else { u8::try_from(number.as_u64()?).ok() };
    let bytes: Vec<u8> = numbers.iter().map(byte).collect::<Option<_>>()?;
    Some(DECODER.encode(bytes))
}

/// Normalizes a base64 text to the one spelling that is stored.
pub(super) fn respell(text: &mut String) {
    if text.contains(LINE_ENDS) {
        text.retain(|letter| !LINE_ENDS.contains(&letter));
    }
    // Only the last four letters have several spellings, and only where they encode less than three bytes.
    let last = text.len().saturating_sub(4);
    let bytes = text.get(last..).filter(|tail| tail.ends_with('=')).and_then(|tail| DECODER.decode(tail).ok());
    if let Some(bytes) = bytes {
        text.replace_range(last.., &DECODER.encode(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_values_are_canonicalized() {
        for (sent, stored) in [
            ("", ""),
            ("\n", ""),
            ("Zm9v", "Zm9v"),
            ("Zm9v\r\nYmE=\n", "Zm9vYmE="),
            ("Z\nm\n9\nv\n", "Zm9v"),
            ("YQ=\n=", "YQ=="),
            ("YR==", "YQ=="),
            ("Zm9vYmF=", "Zm9vYmE="),
        ] {
            assert_eq!(check(sent), Ok(()), "{sent:?}");
            let mut text = sent.to_owned();
            respell(&mut text);
            assert_eq!(text, stored, "{sent:?}");
            respell(&mut text);
            assert_eq!(text, stored, "twice is once");
        }
        for wrong in ["Zm9", "Zm9v YmE=", "Zm9v\t", "=", "Zm9v-_==", "YQ==YQ=="] {
            assert!(check(wrong).is_err(), "{wrong:?}");
        }
    }
}

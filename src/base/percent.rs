//! Percent-encoding for paths and queries of URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;

/// All but the characters that mean themselves wherever they stand (RFC 3986, "unreserved").
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Makes a text that can stand for one value anywhere in a URL.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Undoes percent-encoding; `None` when an escape is malformed, or what comes out is no UTF-8. A `+` stays as it is.
pub fn decode(text: &str) -> Option<Cow<'_, str>> {
    // The library would leave a malformed escape standing.
    let sound = text
        .split('%')
        .skip(1)
        .all(|rest| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)));
    if sound { percent_decode_str(text).decode_utf8().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_encoding_round_trips() {
        for (text, encoded) in [
            ("a=b,c d/é~", "a%3Db%2Cc%20d%2F%C3%A9~"),
            ("a/b?ä=%", "a%2Fb%3F%C3%A4%3D%25"),
            ("A-z.0_9~", "A-z.0_9~"),
            ("+&\0", "%2B%26%00"),
            ("", ""),
        ] {
            assert_eq!(encode(text), encoded);
            assert_eq!(decode(encoded).as_deref(), Some(text), "{encoded}");
        }
    }

    #[test]
    fn malformed_escapes_are_refused() {
        for (text, decoded) in [("a+b", "a+b"), ("%e4%bd%a0", "你"), ("%2541", "%41")] {
            assert_eq!(decode(text).as_deref(), Some(decoded), "{text}");
        }
        for text in ["%", "a%2", "%g0", "%0g", "%+1", "%%41", "%4%31", "%é", "%ff", "%c3", "a%c3&b%a9"] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}

//! Query parameters as upstream parses them, path segments, and percent-encoding.

use std::ops::Deref;
use std::time::Duration;

pub use base::percent::{decode, encode};
use objects::Status;

/// Most parameters of one request; exec repeats `command` once per argument.
const PARAMETERS_MAX: usize = 1024;

/// Longest segment of a path; upstream's names end at 253.
pub const SEGMENT_BYTES_MAX: usize = 512;

/// Decoded query parameters, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(base::Query);

impl Deref for Query {
    type Target = base::Query;

    fn deref(&self) -> &base::Query {
        &self.0
    }
}

impl Query {
    /// Reads the part of a URL behind the question mark.
    ///
    /// # Errors
    /// 400 for encodings that do not decode to UTF-8, and for too many parameters.
    pub fn parse(text: Option<&str>) -> Result<Self, Status> {
        let text = text.unwrap_or("");
        if text.split('&').filter(|pair| !pair.is_empty()).count() > PARAMETERS_MAX {
            return Err(Status::bad_request(format!("more than {PARAMETERS_MAX} query parameters")));
        }
        if decode(text).is_none() {
            return Err(Status::bad_request("the query is not properly encoded"));
        }
        Ok(Self(base::Query::parse(text)))
    }

    /// A flag as upstream reads it: absent, `0` and `false` are off; present without a value is on.
    ///
    /// # Errors
    /// 400 for any other text.
    pub fn flag(&self, key: &str) -> Result<Option<bool>, Status> {
        self.0.flag(key).map_err(Status::bad_request)
    }

    /// A whole number.
    ///
    /// # Errors
    /// 400 for any other text.
    pub fn number(&self, key: &str) -> Result<Option<i64>, Status> {
        self.0.number(key).map_err(Status::bad_request)
    }

    /// A duration as Go writes it: `30s`, `1m30s`, `500ms`; a bare number is seconds.
    ///
    /// # Errors
    /// 400 for any other text.
    pub fn duration(&self, key: &str) -> Result<Option<Duration>, Status> {
        self.get(key)
            .map(|text| {
                duration(text)
                    .ok_or_else(|| Status::bad_request(format!("query parameter {key}={text:?} is not a duration")))
            })
            .transpose()
    }
}

fn duration(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    Duration::try_from(objects::time::parse_duration(text).ok()?).ok()
}

/// One segment of a path, decoded.
///
/// # Errors
/// 400 for a malformed encoding, 404 for `.`, `..`, and encoded slashes, percent signs and control characters.
pub fn path_segment(text: &str) -> Result<String, Status> {
    let segment = decode(text).ok_or_else(|| Status::bad_request("the path is not properly encoded"))?;
    let hides = |letter: char| matches!(letter, '/' | '\\' | '%') || letter.is_control();
    let canonical = segment != "." && segment != ".." && !segment.contains(hides);
    if canonical && segment.len() <= SEGMENT_BYTES_MAX { Ok(segment.into_owned()) } else { Err(Status::no_such_path()) }
}

/// Decodes the name of a role, a binding or a trust bundle. Unlike other names it may be long, and contain backslashes
/// (`DOMAIN\user`) and control characters.
///
/// # Errors
/// As [`path_segment`].
pub fn free_name(text: &str) -> Result<String, Status> {
    match decode(text) {
        Some(name) if name != "." && name != ".." && !name.contains(['/', '%']) => Ok(name.into_owned()),
        _ => path_segment(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_go_syntax() {
        for (text, millis) in
            [("30s", 30_000), ("1m30s", 90_000), ("500ms", 500), ("7", 7_000), ("0", 0), ("1.5h", 5_400_000)]
        {
            assert_eq!(duration(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in ["x", "-1s", "1", "1d", "s", "1s2", "1e400s"] {
            assert_eq!(duration(text).is_some(), text == "1", "{text}");
        }
    }

    #[test]
    fn durations_accept_a_plus_sign_and_microseconds_and_reject_overflow() {
        assert_eq!(duration("+1s"), Some(Duration::from_secs(1)));
        assert_eq!(duration("5µs"), Some(Duration::from_micros(5)));
        assert_eq!(duration("99999999h"), None);
    }

    #[test]
    fn query_escapes_are_decoded_or_rejected() {
        let query = Query::parse(Some("a=b%3Dc+d&e&f=%e4%bd%a0")).unwrap();
        assert_eq!((query.get("a"), query.get("e"), query.get("f")), (Some("b=c d"), None, Some("你")));
        assert_eq!(query.flag("e"), Ok(Some(true)));
        for bad in ["a=%", "a=%g0", "a=%ff", "%2"] {
            assert_eq!(Query::parse(Some(bad)).unwrap_err().code, 400, "{bad}");
        }
    }

    #[test]
    fn too_many_query_parameters_are_rejected() {
        let most = "a&&".repeat(PARAMETERS_MAX);
        assert_eq!(Query::parse(Some(&most)).unwrap().all("a").count(), PARAMETERS_MAX);
        assert_eq!(Query::parse(Some(&format!("{most}b"))).unwrap_err().code, 400);
    }
}

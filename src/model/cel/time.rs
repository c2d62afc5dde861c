//! Timestamps, durations and time zones: how they are read and written, and the range that CEL allows.

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
pub(crate) use objects::time::parse_duration;

/// The first and the last second that a timestamp may have: years 1 to 9999. (The last day of 9999 is beyond what
/// `jiff` holds, and so is an overflow here.)
const SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

/// The time zone of a fixed offset, as `+01:30`, or of a name, as `Europe/Berlin`.
pub(crate) fn zone(name: &str) -> Result<TimeZone, String> {
    let (sign, rest) = match name.as_bytes().first() {
        Some(b'-') => (-1, &name[1..]),
        Some(b'+') => (1, &name[1..]),
        _ => (1, name),
    };
    let Some((hours, minutes)) = rest.split_once(':') else { return objects::schedule::zone(name) };
    let number = |text: &str, most: i32| {
        let digits = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i32>().ok().filter(|number| digits && *number <= most)
    };
    let seconds = number(hours, 99).zip(number(minutes, 59)).map(|(hours, minutes)| hours * 3600 + minutes * 60);
    let offset = seconds.and_then(|seconds| Offset::from_seconds(sign * seconds).ok());
    offset.map(TimeZone::fixed).ok_or_else(|| format!("unknown time zone {name}"))
}

/// `at`, if CEL has such a timestamp.
pub(crate) fn checked_timestamp(at: Timestamp) -> Result<Timestamp, String> {
    if SECONDS.contains(&at.as_second()) { Ok(at) } else { Err("timestamp overflow".into()) }
}

/// RFC 3339.
pub(crate) fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    let fault = || format!("parsing time \"{text}\" as \"2006-01-02T15:04:05Z07:00\": it is not RFC 3339");
    // The parser takes more: a blank or a small t between date and time, no seconds, names of zones.
    let bytes = text.as_bytes();
    let strict = bytes.len() >= 20
        && bytes[10] == b'T'
        && bytes[13] == b':'
        && bytes[16] == b':'
        && !text.contains('[')
        && (text.ends_with('Z') || matches!(bytes.get(bytes.len() - 6), Some(b'+' | b'-')));
    if !strict {
        return Err(fault());
    }
    text.parse().map_err(|_| fault()).and_then(checked_timestamp)
}

/// RFC 3339, or its date alone: what a schema's `date` and `date-time` hold.
pub(crate) fn parse_timestamp_or_date(text: &str) -> Result<Timestamp, String> {
    if text.len() == 10 { parse_timestamp(&format!("{text}T00:00:00Z")) } else { parse_timestamp(text) }
}

/// RFC 3339 in UTC.
pub(crate) fn show_timestamp(at: Timestamp) -> String {
    at.to_string()
}

/// Seconds, as `90s` or `1.5s`.
pub(crate) fn show_duration(length: SignedDuration) -> String {
    let nanos = length.as_nanos();
    let sign = if nanos < 0 { "-" } else { "" };
    let (seconds, rest) = (nanos.unsigned_abs() / 1_000_000_000, nanos.unsigned_abs() % 1_000_000_000);
    if rest == 0 {
        return format!("{sign}{seconds}s");
    }
    let fraction = format!("{rest:09}");
    format!("{sign}{seconds}.{}s", fraction.trim_end_matches('0'))
}

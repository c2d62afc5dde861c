//! Formats of times: `Time` to the second and `MicroTime` to the microsecond, both RFC 3339 in UTC, and Go's durations.

use jiff::{SignedDuration, Timestamp};

use crate::Error;

/// The jumps of the wall clock, for a decision that depends on the age of timestamps.
#[derive(Clone, Copy)]
pub struct Jumps<'a> {
    /// The time just after the last jump.
    pub last: Timestamp,
    /// Moves a timestamp by the jumps since it was written.
    pub corrected: &'a (dyn Fn(Timestamp) -> Timestamp + Sync),
}

impl Jumps<'_> {
    /// The clock has never jumped.
    pub const NONE: Self = Self { last: Timestamp::MIN, corrected: &|stamp| stamp };
}

/// Whether a recorded time is so far in the future that a clock was or is wrong. Such a time must delay nothing.
pub fn is_ahead(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) > SignedDuration::from_mins(10)
}

/// `Time`: `2026-07-24T08:00:00Z`, cut to the second.
pub fn format(time: Timestamp) -> String {
    format!("{time:.0}")
}

/// `MicroTime`: `2026-07-24T08:00:00.000000Z`, cut to the microsecond.
pub fn format_micro(time: Timestamp) -> String {
    format!("{time:.6}")
}

/// Parses RFC 3339 as Go does: an upper-case `T`, `Z` or a numeric offset, and up to nine digits of a second.
///
/// # Errors
/// [`Error::Time`] for anything else, leap seconds included.
pub fn parse(text: &str) -> Result<Timestamp, Error> {
    let fault = || Error::Time(text.chars().take(64).collect());
    let bytes = text.as_bytes();
    let digits =
        |range: std::ops::Range<usize>| bytes.get(range).is_some_and(|part| part.iter().all(u8::is_ascii_digit));
    let shaped = [(0..4), (5..7), (8..10), (11..13), (14..16), (17..19)].into_iter().all(digits)
        && [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')].iter().all(|&(at, byte)| bytes[at] == byte)
        && &bytes[17..19] != b"60";
    if !shaped {
        return Err(fault());
    }
    let mut rest = &bytes[19..];
    if let Some(fraction) = rest.strip_prefix(b".") {
        let count = fraction.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if count == 0 || count > 9 {
            return Err(fault());
        }
        rest = &fraction[count..];
    }
    let offset = rest == b"Z"
        || matches!(rest, [b'+' | b'-', h1, h2, b':', m1, m2] if [h1, h2, m1, m2].iter().all(|byte| byte.is_ascii_digit()));
    if !offset {
        return Err(fault());
    }
    text.parse().map_err(|_| fault())
}

/// `text` plus whole seconds, as [`format()`] writes it. Times out of range are not changed.
///
/// # Errors
/// [`Error::Time`] when `text` is no time.
pub fn plus_seconds(text: &str, seconds: i64) -> Result<String, Error> {
    let time = parse(text)?;
    // RFC 3339 has no years before 0.
    let sum = time.checked_add(SignedDuration::from_secs(seconds)).ok().map(format).filter(|sum| !sum.starts_with('-'));
    Ok(sum.unwrap_or_else(|| format(time)))
}

/// Parses a duration in Go's notation, as `1h30m` or `-1.5s` (`time.ParseDuration`).
///
/// # Errors
/// Go's message for anything else, and for more than 64 bits of nanoseconds.
pub fn parse_duration(text: &str) -> Result<SignedDuration, String> {
    let fault = || format!("time: invalid duration \"{text}\"");
    let (negative, mut rest) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(SignedDuration::ZERO);
    }
    if rest.is_empty() {
        return Err(fault());
    }
    let mut nanos: i128 = 0;
    while !rest.is_empty() {
        let end = rest.find(|character: char| !character.is_ascii_digit() && character != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(end);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() || fraction.contains('.') || whole.len() > 19 {
            return Err(fault());
        }
        let end = tail.find(|character: char| character.is_ascii_digit() || character == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(end);
        let unit: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return Err(fault()),
        };
        nanos += whole.parse::<i128>().unwrap_or(0) * unit;
        let mut scale = unit;
        for digit in fraction.bytes().take(18) {
            scale /= 10;
            nanos += i128::from(digit - b'0') * scale;
        }
        if nanos > i128::from(i64::MAX) + 1 {
            return Err(fault());
        }
        rest = tail;
    }
    let nanos = i64::try_from(if negative { -nanos } else { nanos }).map_err(|_| fault())?;
    Ok(SignedDuration::from_nanos(nanos))
}

/// Formats a duration as Go does: `1h2m3.5s`, `15ms`, `0s`.
pub fn format_duration(duration: SignedDuration) -> String {
    let sign = if duration.is_negative() { "-" } else { "" };
    let nanos = duration.as_nanos().unsigned_abs();
    let fraction = |value: u128, unit: u128| -> String {
        let (whole, rest) = (value / unit, value % unit);
        if rest == 0 {
            return whole.to_string();
        }
        let width = unit.ilog10() as usize;
        format!("{whole}.{}", format!("{rest:0width$}").trim_end_matches('0'))
    };
    let text = match nanos {
        0 => "0s".into(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => format!("{}µs", fraction(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{}ms", fraction(nanos, 1_000_000)),
        _ => {
            let minute = 60_000_000_000;
            let seconds = fraction(nanos % minute, 1_000_000_000);
            let minutes = nanos / minute;
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{seconds}s"),
                (0, minutes) => format!("{minutes}m{seconds}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
            }
        }
    };
    format!("{sign}{text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "",
            "now",
            "2026-07-24",
            "2026-07-24 08:00:00Z",
            "2026-07-24t08:00:00Z",
            "2026-07-24T08:00:00",
            "2026-07-24T08:00:00z",
            "2026-07-24T08:00:60Z",
            "2026-13-24T08:00:00Z",
            "2026-02-30T08:00:00Z",
            "2026-07-24T25:00:00Z",
            "2026-07-24T08:00:00.Z",
            "2026-07-24T08:00:00+0200",
            "2026-07-24T08:00:00Z[UTC]",
            "2026-07-24T08:00:00.1234567890Z",
            "2026-07-24T08:00:00Zé",
            "é026-07-24T08:00:00Z",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_written_in_utc() {
        for (text, second, micro) in [
            ("2026-07-24T08:00:00Z", "2026-07-24T08:00:00Z", "2026-07-24T08:00:00.000000Z"),
            ("2026-07-24T08:00:00.1234567Z", "2026-07-24T08:00:00Z", "2026-07-24T08:00:00.123456Z"),
            ("2026-07-24T08:00:00+02:00", "2026-07-24T06:00:00Z", "2026-07-24T06:00:00.000000Z"),
            ("1969-12-31T23:59:59Z", "1969-12-31T23:59:59Z", "1969-12-31T23:59:59.000000Z"),
        ] {
            let time = parse(text).unwrap();
            assert_eq!((format(time).as_str(), format_micro(time).as_str()), (second, micro), "{text}");
            assert_eq!(parse(&format(time)).map(format), Ok(second.to_owned()));
        }
    }

    #[test]
    fn durations_parse_as_in_go() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1h30m", Some(5400)),
            ("-1.5h", Some(-5400)),
            ("+.5m", Some(30)),
            ("1000ms", Some(1)),
            ("", None),
            ("5", None),
            ("1d", None),
            ("m", None),
            ("1.2.3s", None),
            ("99999999h", None),
        ] {
            assert_eq!(parse_duration(text).ok().map(|length| length.as_secs()), expected, "{text}");
        }
    }

    #[test]
    fn durations_are_formatted_as_in_go() {
        for (nanos, text) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5µs"),
            (15_000_000, "15ms"),
            (1_500_000_000, "1.5s"),
            (90_000_000_000, "1m30s"),
            (3_600_000_000_000, "1h0m0s"),
            (-90_000_000_000, "-1m30s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(format_duration(SignedDuration::from_nanos(nanos)), text);
        }
    }

    #[test]
    fn seconds_are_added_across_midnight() {
        assert_eq!(plus_seconds("2026-12-31T23:59:50Z", 30).unwrap(), "2027-01-01T00:00:20Z");
        assert_eq!(plus_seconds("2026-12-31T23:59:50Z", i64::MAX).unwrap(), "2026-12-31T23:59:50Z");
    }
}

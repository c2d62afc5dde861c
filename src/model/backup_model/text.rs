//! Sizes, times and backups as people read and type them.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use objects::columns::human_duration;

use crate::{Backup, Consistency, Progress};

/// Parses the argument of `--at`. A time without an offset is in UTC, and includes all of its last field: `18:00`
/// includes a backup of 18:00:03, and a date includes that day.
///
/// # Errors
/// With an example.
pub fn parse_time(text: &str) -> Result<Timestamp, String> {
    let text = text.trim();
    let time = text.parse::<Timestamp>().or_else(|_| Offset::UTC.to_timestamp(text.parse::<DateTime>()?));
    let clock = text.split_once(['T', 't', ' ']).and_then(|(_, clock)| clock.split(['+', '-', '.']).next());
    let rest = match clock.map(|clock| clock.bytes().filter(u8::is_ascii_digit).count()) {
        None => 86_399,
        Some(2) => 3_599,
        Some(4) => 59,
        Some(_) => 0,
    };
    let time = time.and_then(|time| Timestamp::from_second(time.as_second() + rest));
    time.map_err(|_| "use a time such as 2026-12-01T18:00 (UTC) or 2026-12-01T18:00+01:00".to_owned())
}

/// A number of bytes.
pub fn size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).clamp(1, 4);
    let unit = ["KiB", "MiB", "GiB", "TiB"][power as usize - 1];
    format!("{:.1} {unit}", bytes as f64 / (1_u64 << (10 * power)) as f64)
}

/// The age of a time.
pub fn ago(time: Timestamp, now: Timestamp) -> String {
    format!("{} ago", human_duration(now.duration_since(time).as_secs().max(0)))
}

/// A duration.
pub fn millis(millis: u64) -> String {
    match millis {
        ..10_000 => format!("{:.1}s", millis as f64 / 1e3),
        _ => human_duration((millis / 1_000).cast_signed()),
    }
}

/// How far a run is.
pub fn progress(Progress { bytes, total, awaits_hook }: Progress) -> String {
    match bytes.saturating_mul(100).checked_div(total) {
        None if awaits_hook && bytes > 0 => format!("waits for a hook ({} dumped)", size(bytes)),
        _ if awaits_hook => "waits for a hook".to_owned(),
        Some(percent) => format!("{}%", percent.min(99)),
        None if bytes == 0 => "running".to_owned(),
        None => size(bytes),
    }
}

/// What a backup was read from.
pub fn source(backup: &Backup) -> String {
    let files = match backup.consistency {
        Consistency::Snapshot => "snapshot",
        Consistency::Idle => "idle volume",
        Consistency::Live => "live files",
    };
    if backup.dump.is_some() { format!("{files}, dump") } else { files.to_owned() }
}

/// A backup in a sentence.
pub fn backup(backup: &Backup, now: Timestamp) -> String {
    format!("the backup of {:.0} ({}, {}, {})", backup.time, ago(backup.time, now), size(backup.bytes), source(backup))
}

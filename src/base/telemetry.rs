//! Logging set-up: one subscriber per process, to standard error.

use crate::{Error, platform};
use std::io::{self, Write};
use std::str::FromStr;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

/// How log lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// One line of text for people; coloured when standard error is a terminal.
    #[default]
    Text,
    /// One JSON object per line, for machines.
    Json,
}

impl FromStr for Format {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(Error::LogFormat(other.to_owned())),
        }
    }
}

/// Sends `tracing` output that passes `filter` (as in "info,consensus=debug") to standard error. If that is
/// the systemd journal, each line begins with its priority.
///
/// # Errors
/// [`Error::LogFilter`] for a filter that does not parse; [`Error::TelemetryTwice`] when this
/// process has a subscriber already.
pub fn init(format: Format, filter: &str) -> Result<(), Error> {
    let parsed = EnvFilter::try_new(filter)
        .map_err(|reason| Error::LogFilter { filter: filter.to_owned(), reason: reason.to_string() })?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(parsed)
        .with_writer(Stderr { is_journal: stderr_is_journal(), level: Level::INFO })
        // A line that cannot be written would be reported on standard error too, and the panic would end its task: a
        // full disk must not do that.
        .log_internal_errors(false)
        .with_ansi(format == Format::Text && platform::is_ansi_terminal(&io::stderr()));
    let installed = match format {
        Format::Text => builder.try_init(),
        Format::Json => builder.json().flatten_event(true).try_init(),
    };
    installed.map_err(|_| Error::TelemetryTwice)
}

/// Whether standard error is connected to the systemd journal. `JOURNAL_STREAM` has the device and inode of that
/// connection; a process whose output was redirected inherits the variable too.
pub fn stderr_is_journal() -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| platform::is_stderr(&stream))
}

/// The text with the syslog priority of `level` before each line, as in `<4>`; journald removes it.
pub fn with_priority(level: Level, text: &str) -> String {
    let priority = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    };
    text.split_inclusive('\n').flat_map(|line| [priority, line]).collect()
}

/// Standard error, as the writer of one log record. The subscriber writes each record in one call.
#[derive(Clone, Copy)]
struct Stderr {
    is_journal: bool,
    level: Level,
}

impl<'a> MakeWriter<'a> for Stderr {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        *self
    }

    fn make_writer_for(&'a self, record: &Metadata<'_>) -> Self {
        Self { level: *record.level(), ..*self }
    }
}

impl Write for Stderr {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        if self.is_journal {
            io::stderr().write_all(with_priority(self.level, &String::from_utf8_lossy(record)).as_bytes())?;
        } else {
            io::stderr().write_all(record)?;
        }
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_of_a_message_gets_the_syslog_priority_prefix() {
        assert_eq!(with_priority(Level::WARN, "one\ntwo\n"), "<4>one\n<4>two\n");
        assert_eq!(with_priority(Level::TRACE, "one"), "<7>one");
    }

    #[test]
    fn invalid_log_settings_and_a_second_initialization_are_rejected() {
        assert!(matches!(init(Format::Text, "a=b=c"), Err(Error::LogFilter { .. })));
        assert!(matches!("xml".parse::<Format>(), Err(Error::LogFormat(_))));
        init("json".parse().unwrap(), "warn").unwrap();
        assert!(matches!(init(Format::Text, "warn"), Err(Error::TelemetryTwice)));
    }

    /// Runs a second time, in a process of its own whose standard error is a full disk.
    #[test]
    fn logging_to_a_full_disk_does_not_crash_the_process() {
        const SECOND: &str = "BARQUE_TEST_FULL_DISK";
        if std::env::var_os(SECOND).is_some() {
            init(Format::Text, "info").unwrap();
            tracing::info!("nobody reads this");
            return;
        }
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        let own = ["telemetry::tests::logging_to_a_full_disk_does_not_crash_the_process", "--exact", "--nocapture"];
        let mut second = std::process::Command::new(std::env::current_exe().unwrap());
        let run = second.args(own).env(SECOND, "yes").stderr(full).output().unwrap();
        let said = String::from_utf8_lossy(&run.stdout);
        assert!(run.status.success() && said.contains("1 passed"), "{said}");
    }
}

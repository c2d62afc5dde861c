//! Notifications to systemd, for units with `Type=notify` and `WatchdogSec` (sd_notify(3)).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tracing::warn;

/// The environment variable with systemd's socket.
pub const SOCKET: &str = "NOTIFY_SOCKET";
/// How long a socket may be full.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Notifies systemd that this process is ready. Does nothing without systemd.
pub fn ready() {
    let Some(socket) = std::env::var_os(SOCKET) else { return };
    if let Err(error) = send(&socket, b"READY=1") {
        warn!(socket = %socket.display(), %error, "failed to send readiness notification to systemd");
    }
}

/// Asks systemd to wait at least this long for the process to stop, whatever `TimeoutStopSec` says.
pub fn extend_timeout(needed: Duration) {
    let Some(socket) = std::env::var_os(SOCKET) else { return };
    if let Err(error) = send(&socket, format!("EXTEND_TIMEOUT_USEC={}", needed.as_micros()).as_bytes()) {
        warn!(socket = %socket.display(), %error, "failed to extend systemd's stop timeout");
    }
}

/// The supervisor that expects pings from this process, if there is one (sd_watchdog_enabled(3)).
pub fn supervisor() -> Option<agent::Supervisor> {
    supervisor_in(|name| std::env::var(name).ok(), std::process::id())
}

/// Pings the supervisor for as long as the runtime runs tasks. A master has a supervisor only if it was started on trial.
pub async fn keep_pinging() {
    let Some(supervisor) = supervisor() else { return };
    loop {
        (supervisor.ping)();
        tokio::time::sleep(supervisor.timeout / 4).await;
    }
}

fn supervisor_in(variable: impl Fn(&str) -> Option<String>, pid: u32) -> Option<agent::Supervisor> {
    let number = |name: &str| variable(name)?.parse::<u64>().ok();
    let is_own = variable("WATCHDOG_PID").is_none_or(|watched| watched == pid.to_string());
    let timeout = number("WATCHDOG_USEC").filter(|micros| *micros > 0 && is_own && variable(SOCKET).is_some())?;
    // systemd does not tell whether it restarts a service, so the unit does.
    let restart = number("BARQUE_RESTART_SECONDS").and_then(|seconds| u32::try_from(seconds).ok());
    let restart = restart.map(|seconds| Duration::from_secs(seconds.into()));
    Some(agent::Supervisor { timeout: Duration::from_micros(timeout), restart, ping })
}

fn ping() {
    if let Some(Err(error)) = std::env::var_os(SOCKET).map(|socket| send(&socket, b"WATCHDOG=1")) {
        warn!(%error, "failed to send watchdog notification to systemd");
    }
}

fn send(socket: &OsStr, message: &[u8]) -> io::Result<()> {
    // An @ stands for the zero byte with which names begin that are in no folder.
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let own = UnixDatagram::unbound()?;
    own.set_write_timeout(Some(TIMEOUT))?;
    own.send_to_addr(message, &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_watchdog_is_used_only_if_it_watches_this_pid() {
        for (variables, expected) in [
            ("NOTIFY_SOCKET=/s WATCHDOG_USEC=15000000 WATCHDOG_PID=7 BARQUE_RESTART_SECONDS=1", Some((15, Some(1)))),
            ("NOTIFY_SOCKET=/s WATCHDOG_USEC=15000000", Some((15, None))),
            ("NOTIFY_SOCKET=/s WATCHDOG_USEC=15000000 BARQUE_RESTART_SECONDS=", Some((15, None))),
            ("NOTIFY_SOCKET=/s WATCHDOG_USEC=15000000 WATCHDOG_PID=8 BARQUE_RESTART_SECONDS=1", None),
            ("NOTIFY_SOCKET=/s WATCHDOG_USEC=0 BARQUE_RESTART_SECONDS=1", None),
            ("NOTIFY_SOCKET=/s BARQUE_RESTART_SECONDS=1", None),
            ("WATCHDOG_USEC=15000000 BARQUE_RESTART_SECONDS=1", None),
        ] {
            let variable = |name: &str| {
                variables.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map(str::to_owned)
            };
            let found = supervisor_in(variable, 7);
            let found = found.map(|found| (found.timeout.as_secs(), found.restart.map(|delay| delay.as_secs())));
            assert_eq!(found, expected, "{variables}");
        }
    }

    #[test]
    fn unit_restart_delay_variable_matches_restart_sec() {
        let unit = include_str!("../../../../config/barque-node.service");
        let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).expect(key);
        assert_eq!(value("Environment=BARQUE_RESTART_SECONDS="), value("RestartSec="));
        assert_eq!((value("Restart="), value("WatchdogSec=")), ("always", "15"));
    }

    #[test]
    fn notify_reaches_path_and_abstract_sockets() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let name = format!("barque-notify-{}", std::process::id());
        let listeners = [
            (path.as_os_str().to_owned(), UnixDatagram::bind(&path).unwrap()),
            (
                format!("@{name}").into(),
                UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap(),
            ),
        ];
        for (socket, listener) in listeners {
            send(&socket, b"READY=1").unwrap();
            let mut message = [0; 32];
            let length = listener.recv(&mut message).unwrap();
            assert_eq!(&message[..length], b"READY=1", "{}", socket.display());
        }
        assert!(send(folder.path().join("none").as_os_str(), b"READY=1").is_err());
    }
}

//! Readiness notifications to systemd, for units with `Type=notify` (sd_notify(3)).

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
    fn sockets_of_both_kinds_are_reached() {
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

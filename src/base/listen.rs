//! Advice for a server that fails to listen.

use std::io::{Error, ErrorKind};
use std::net::SocketAddr;

use crate::platform::Platform;

/// The remedy for an `error` in binding `address`. `setting` names the key or flag that the address comes from.
pub fn remedy(error: &Error, address: &SocketAddr, setting: &str) -> String {
    match error.kind() {
        ErrorKind::AddrNotAvailable => format!(
            "no interface of this machine has the address {}: choose one that `ip address` shows, with {setting}",
            address.ip()
        ),
        ErrorKind::AddrInUse => format!(
            "stop the process that uses the port (`{}`), or choose another address with {setting}",
            listener_command(Platform::CURRENT, address.port())
        ),
        // Windows has no privileged ports.
        ErrorKind::PermissionDenied if address.port() < 1024 && Platform::CURRENT != Platform::Windows => {
            format!("run as root, or choose a port above 1023 with {setting}")
        }
        _ => format!("choose another address with {setting}"),
    }
}

/// The command line that shows which process listens on a TCP port.
pub fn listener_command(platform: Platform, port: u16) -> String {
    match platform {
        Platform::Linux => format!("ss -lntp sport = {port}"),
        Platform::MacOs => format!("lsof -nP -iTCP:{port} -sTCP:LISTEN"),
        Platform::Windows => format!("netstat -ano | findstr :{port}"),
    }
}

//! Advice for a server that fails to listen.

use std::io::{Error, ErrorKind};
use std::net::SocketAddr;

/// The remedy for an `error` in binding `address`. `setting` names the key or flag that the address comes from.
pub fn remedy(error: &Error, address: &SocketAddr, setting: &str) -> String {
    match error.kind() {
        ErrorKind::AddrNotAvailable => format!(
            "no interface of this machine has the address {}: choose one that `ip address` shows, with {setting}",
            address.ip()
        ),
        ErrorKind::AddrInUse => format!(
            "stop the process that uses the port (`ss -lntp sport = {}`), or choose another address with {setting}",
            address.port()
        ),
        ErrorKind::PermissionDenied if address.port() < 1024 => {
            format!("run as root, or choose a port above 1023 with {setting}")
        }
        _ => format!("choose another address with {setting}"),
    }
}

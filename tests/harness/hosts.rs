//! Hosts for tests and campaigns: network namespaces on one bridge, without a route to the real network.

use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Error;
use crate::fixture::run;

/// Where `ip` keeps the names of network namespaces.
pub const NAMES: &str = "/run/netns";

/// The bridge `hosts`.
pub struct Bridge {
    /// The option of `ip` that selects its namespace.
    at: String,
}

impl Bridge {
    /// Makes the bridge with its own addresses, in a new namespace of this name or in the one of this process.
    pub fn make(namespace: Option<&str>, addresses: &[IpAddr]) -> Result<Self, Error> {
        namespace.map_or_else(|| ip("link set lo up"), add_namespace)?;
        let at = namespace.map(|name| format!("-n {name}")).unwrap_or_default();
        ip(&format!("{at} link add hosts type bridge forward_delay 0"))?;
        bring_up(&at, "hosts", addresses)?;
        Ok(Self { at })
    }

    /// Makes a namespace whose link `eth0` has these addresses and leads to the bridge's port with this number.
    pub fn add_host(&self, name: &str, port: usize, addresses: &[IpAddr]) -> Result<(), Error> {
        add_namespace(name)?;
        ip(&format!("{} link add veth-{port} type veth peer name eth0 netns {name}", self.at))?;
        ip(&format!("{} link set veth-{port} master hosts up", self.at))?;
        bring_up(&format!("-n {name}"), "eth0", addresses)
    }
}

fn add_namespace(name: &str) -> Result<(), Error> {
    ip(&format!("netns add {name}"))?;
    ip(&format!("-n {name} link set lo up"))
}

fn bring_up(at: &str, link: &str, addresses: &[IpAddr]) -> Result<(), Error> {
    for address in addresses {
        match address {
            IpAddr::V4(_) => ip(&format!("{at} addr add {address}/24 dev {link}"))?,
            IpAddr::V6(_) => ip(&format!("{at} addr add {address}/64 dev {link} nodad"))?,
        }
    }
    ip(&format!("{at} link set {link} up"))
}

/// The file of a network namespace.
pub fn namespace(name: &str) -> PathBuf {
    Path::new(NAMES).join(name)
}

/// A command in a network namespace; `nsenter` becomes it. `ip netns exec` would hide the cgroup mounts.
pub fn command(namespace: &Path, program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", namespace.display())).arg("--").arg(program);
    command
}

/// Runs `ip` with arguments that are separated by spaces.
pub fn ip(arguments: &str) -> Result<(), Error> {
    // Ctrl-C must not end a command that removes a namespace.
    run(Command::new("ip").args(arguments.split_whitespace()).process_group(0)).map(drop)
}

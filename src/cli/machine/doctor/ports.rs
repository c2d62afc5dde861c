//! Checks of the ports: free before installation, held by Barque's own processes afterwards.
//!
//! Sockets are read from `/proc`. Binding a port to test it could make a restarting master fail.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::check::Check;
use super::check::Status::{Failure, Warning};
use super::probe;
use super::system::Units;
use super::target::{Listener, Target};
use crate::root;

/// The states in `/proc/net` of a listening TCP socket and of an unconnected UDP socket.
const LISTEN: &str = "0A";
const UNCONNECTED: &str = "07";

/// Who holds a port.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Holder {
    Nobody,
    Process {
        pid: u32,
        command: Vec<String>,
    },
    /// The kernel, or a process in another PID namespace.
    Unknown,
    /// Only root could tell.
    Hidden,
}

/// Runs the checks.
pub async fn check(target: &Target, units: &Units) -> Vec<Check> {
    let tcp = target.listeners.iter().map(|listener| find("tcp", LISTEN, listener.address));
    let udp = target.vxlan_port.map(|port| find("udp", UNCONNECTED, ([0, 0, 0, 0], port).into()));
    let inodes: Vec<Option<u64>> = tcp.chain(udp).collect();
    let holders = match probe::blocking(move || holders(&inodes)).await {
        Ok(holders) => holders,
        Err(reason) => return vec![Check::skipped("port", reason)],
    };
    let judge = |(listener, holder): (&Listener, &Holder)| {
        judge_tcp(listener, holder, target.configured.contains(&listener.role), units.pid(listener.role))
    };
    let mut checks: Vec<Check> = target.listeners.iter().zip(&holders).map(judge).collect();
    checks.extend(target.vxlan_port.zip(holders.last()).map(|(port, holder)| judge_vxlan(port, holder, has_router())));
    checks
}

/// Whether a process or the kernel receives on this UDP port.
pub fn is_udp_bound(port: u16) -> bool {
    find("udp", UNCONNECTED, ([0, 0, 0, 0], port).into()).is_some()
}

/// The inode of a socket that conflicts with an address.
fn find(protocol: &str, state: &str, wanted: SocketAddr) -> Option<u64> {
    let table = probe::read(format!("/proc/net/{protocol}")) + &probe::read(format!("/proc/net/{protocol}6"));
    table.lines().filter_map(|line| parse(line, state)).find(|(held, _)| conflicts(*held, wanted)).map(|it| it.1)
}

/// Address and inode in a line of `/proc/net/tcp` or its like, if the socket is in this state.
fn parse(line: &str, state: &str) -> Option<(SocketAddr, u64)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (ip, port) = fields.get(1).filter(|_| fields.get(3) == Some(&state))?.split_once(':')?;
    let mut bytes = Vec::new();
    for word in 0..ip.len() / 8 {
        bytes.extend(u32::from_str_radix(ip.get(word * 8..word * 8 + 8)?, 16).ok()?.to_ne_bytes());
    }
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some((SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?), fields.get(9)?.parse().ok()?))
}

fn conflicts(one: SocketAddr, other: SocketAddr) -> bool {
    // `::` accepts IPv4 too.
    let covers =
        |wide: SocketAddr, narrow: SocketAddr| wide.ip().is_unspecified() && (wide.is_ipv6() || narrow.is_ipv4());
    one.port() == other.port() && (one.ip() == other.ip() || covers(one, other) || covers(other, one))
}

/// The holder of each socket.
fn holders(inodes: &[Option<u64>]) -> Vec<Holder> {
    let mut pids: BTreeMap<u64, u32> = BTreeMap::new();
    let processes = inodes.iter().any(Option::is_some).then(|| std::fs::read_dir("/proc").ok()).flatten();
    for process in processes.into_iter().flatten().flatten() {
        let Ok(pid) = process.file_name().to_string_lossy().parse() else { continue };
        for file in std::fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten() {
            let link = std::fs::read_link(file.path()).unwrap_or_default();
            let inode = link.to_str().and_then(|link| link.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok());
            if let Some(inode) = inode.filter(|inode| inodes.contains(&Some(*inode))) {
                pids.entry(inode).or_insert(pid);
            }
        }
    }
    let holder = |inode: &Option<u64>| match inode.map(|inode| pids.get(&inode)) {
        None => Holder::Nobody,
        Some(Some(&pid)) => Holder::Process { pid, command: probe::command_line(pid) },
        Some(None) if root::is_root() => Holder::Unknown,
        Some(None) => Holder::Hidden,
    };
    inodes.iter().map(holder).collect()
}

fn has_router() -> bool {
    let mut namespaces = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
    namespaces.any(|entry| entry.file_name().to_string_lossy().starts_with("barque-"))
}

/// The name of a program. Its arguments are never shown: they may hold secrets, and some programs put them into `argv[0]`.
fn program(command: &[String]) -> &str {
    let path = command.first().and_then(|first| first.split(' ').next()).unwrap_or("a process");
    path.rsplit('/').next().unwrap_or(path)
}

fn judge_tcp(listener: &Listener, holder: &Holder, is_configured: bool, unit_pid: Option<u32>) -> Check {
    let Listener { name, role, address } = listener;
    let (code, port) = (format!("port.{name}"), address.port());
    // A configured role may run under any supervisor.
    let is_role = |command: &[String]| {
        is_configured && program(command).starts_with("barque") && command.get(1).is_some_and(|it| it == role.name())
    };
    let user = match holder {
        Holder::Nobody if is_configured => {
            let remedy =
                format!("Start it, or read its log:\n  systemctl start {0}\n  journalctl -u {0} -n 50", role.unit());
            return Failure.check(code, format!("The {} does not listen on {address}.", role.name()), remedy);
        }
        Holder::Nobody => return Check::ok(code, format!("TCP port {port} is free.")),
        Holder::Process { pid, command } if unit_pid == Some(*pid) || is_role(command) => {
            return Check::ok(code, format!("The {} listens on TCP port {port}.", role.name()));
        }
        Holder::Hidden if is_configured || unit_pid.is_some() => {
            return Check::skipped(code, format!("TCP port {port} is in use, and finding its process needs root"));
        }
        Holder::Process { pid, command } => format!("{} (pid {pid})", program(command)),
        Holder::Hidden | Holder::Unknown => "another process".to_owned(),
    };
    let remedy =
        format!("Stop it, or configure another port in {}.yaml. To see it:\n  ss -ltnp 'sport = :{port}'", role.name());
    Failure.check(code, format!("TCP port {port} is in use by {user}."), remedy)
}

/// VXLAN sockets belong to the kernel, and devices with different VNIs can share one.
fn judge_vxlan(port: u16, holder: &Holder, has_router: bool) -> Check {
    const CODE: &str = "port.vxlan";
    let remedy = "or set another `vxlanPort` in node.yaml on all nodes";
    match holder {
        Holder::Nobody => Check::ok(CODE, format!("UDP port {port} is free.")),
        Holder::Process { pid, command } => Failure.check(
            CODE,
            format!("UDP port {port} is in use by {} (pid {pid}).", program(command)),
            format!("Stop it, {remedy}."),
        ),
        _ if has_router => Check::ok(CODE, format!("The pod network uses UDP port {port}.")),
        Holder::Hidden | Holder::Unknown => Warning.check(
            CODE,
            format!("UDP port {port} is in use, probably by another VXLAN network (Swarm, Calico, Flannel)."),
            format!("If pods do not reach other nodes, remove that network, {remedy}."),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::check::Status;
    use super::*;
    use commands::args::Role;

    fn process(pid: u32, line: &str) -> Holder {
        Holder::Process { pid, command: line.split(' ').map(str::to_owned).collect() }
    }

    #[test]
    fn process_listening_on_a_port_is_identified() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let found =
            [find("tcp", LISTEN, tcp.local_addr().unwrap()), find("udp", UNCONNECTED, udp.local_addr().unwrap()), None];
        let own = Holder::Process { pid: std::process::id(), command: std::env::args().collect() };
        assert_eq!(holders(&found), [own.clone(), own, Holder::Nobody]);
    }

    #[test]
    fn wildcards_conflict_with_addresses_of_their_family() {
        for (one, other, expected) in [
            ("0.0.0.0:1", "10.0.0.1:1", true),
            ("[::]:1", "10.0.0.1:1", true),
            ("0.0.0.0:1", "[::1]:1", false),
            ("127.0.0.1:1", "10.0.0.1:1", false),
            ("0.0.0.0:1", "0.0.0.0:2", false),
        ] {
            let (one, other) = (one.parse().unwrap(), other.parse().unwrap());
            assert_eq!([conflicts(one, other), conflicts(other, one)], [expected; 2], "{one} {other}");
        }
        let line = format!("0: {0}:192B {0}:0000 0A 0:0 0:0 0 0 0 77 1", "0".repeat(32));
        assert_eq!(parse(&line, LISTEN), Some(("[::]:6443".parse().unwrap(), 77)));
        assert_eq!(parse(&line, UNCONNECTED), None);
    }

    #[test]
    fn port_must_be_free_before_setup_and_held_by_barque_afterwards() {
        let api = Listener { name: "api", role: Role::Master, address: "0.0.0.0:6443".parse().unwrap() };
        let master = || process(7, "/usr/bin/barque master --config f");
        for (holder, is_configured, unit_pid, status, words) in [
            (Holder::Nobody, false, None, Status::Ok, "free"),
            (Holder::Nobody, true, None, Failure, "systemctl start barque-master"),
            (master(), false, Some(7), Status::Ok, "listens"),
            (master(), true, None, Status::Ok, "listens"),
            (master(), false, None, Failure, "barque (pid 7)"),
            (process(8, "barque gateway"), true, Some(7), Failure, "pid 8"),
            (process(9, "/bin/k3s server --token=t"), true, None, Failure, "by k3s (pid 9)."),
            (Holder::Hidden, true, None, Status::Skipped, "needs root"),
            (Holder::Hidden, false, None, Failure, "another process"),
        ] {
            judge_tcp(&api, &holder, is_configured, unit_pid).assert(status, words);
        }
        judge_vxlan(4789, &Holder::Nobody, false).assert(Status::Ok, "free");
        judge_vxlan(4789, &Holder::Unknown, true).assert(Status::Ok, "pod network");
        judge_vxlan(4789, &Holder::Unknown, false).assert(Warning, "vxlanPort");
        judge_vxlan(4789, &process(9, "nc"), true).assert(Failure, "nc (pid 9)");
    }
}

//! The address at which other machines reach this one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use client::Address;
use commands::args::Roles;
use nix::net::if_::InterfaceFlags;

/// Name prefixes of interfaces that lead only to this machine's containers and virtual machines.
const LOCAL_INTERFACES: [&str; 13] = [
    "bq", "docker", "veth", "virbr", "cni", "flannel", "cali", "cilium", "kube-", "lxcbr", "lxdbr", "incusbr", "podman",
];
const DNS_DEADLINE: Duration = Duration::from_secs(5);

/// Finds the only address that other machines can use.
pub fn discover() -> Result<IpAddr, String> {
    choose(assigned()?)
}

/// The interface that has an address.
pub fn interface_of(address: IpAddr) -> Option<String> {
    let (_, label) = assigned().ok()?.into_iter().find(|(own, _)| *own == address)?;
    // A further address may have a label such as eth0:1.
    label.split(':').next().map(str::to_owned)
}

/// The addresses of the interfaces that are up, each with its interface. Loopback is left out.
fn assigned() -> Result<Vec<(IpAddr, String)>, String> {
    let all = nix::ifaddrs::getifaddrs().map_err(|error| format!("failed to list network interfaces: {error}"))?;
    let up = all.filter(|it| it.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING));
    let assigned = up.filter(|it| !it.flags.contains(InterfaceFlags::IFF_LOOPBACK)).filter_map(|it| {
        let address = it.address?;
        let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
        Some((ipv4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))?, it.interface_name))
    });
    Ok(assigned.collect())
}

fn choose(mut candidates: Vec<(IpAddr, String)>) -> Result<IpAddr, String> {
    candidates.retain(|(address, interface)| is_routable(*address) && !is_local_interface(interface));
    if candidates.iter().any(|(address, _)| address.is_ipv4()) {
        candidates.retain(|(address, _)| address.is_ipv4());
    }
    candidates.sort();
    candidates.dedup_by_key(|(address, _)| *address);
    match &candidates[..] {
        [] => {
            Err("found no network address that other machines can reach: connect this machine, or pass --address"
                .into())
        }
        [(address, _)] => Ok(*address),
        several => {
            let listed: Vec<String> = several.iter().map(|(address, link)| format!("{address} ({link})")).collect();
            Err(format!(
                "this machine has several addresses: {}. Pass --address with the one that the other machines reach",
                listed.join(", ")
            ))
        }
    }
}

fn is_local_interface(name: &str) -> bool {
    // Docker's bridges, but not an administrator's br-lan.
    let is_docker_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.strip_prefix("br-").is_some_and(is_docker_id) || LOCAL_INTERFACES.iter().any(|prefix| name.starts_with(prefix))
}

fn is_routable(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_link_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

/// The source address of the route to the masters. Sends nothing to them.
pub async fn towards(masters: &[Address]) -> Result<IpAddr, String> {
    let mut sources = Vec::new();
    for master in masters {
        let lookup = tokio::time::timeout(DNS_DEADLINE, tokio::net::lookup_host(master.authority())).await;
        sources.extend(lookup.into_iter().flatten().flatten().filter_map(|target| {
            let socket = UdpSocket::bind((wildcard(target.ip()), 0)).ok()?;
            socket.connect(target).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
        }));
    }
    sources.into_iter().min_by_key(IpAddr::is_ipv6).ok_or_else(|| {
        let masters: Vec<String> = masters.iter().map(Address::authority).collect();
        format!("found no route to the masters at {}: check this machine's network and DNS", masters.join(", "))
    })
}

/// The address on which to listen for connections to `address`.
pub fn wildcard(address: IpAddr) -> IpAddr {
    if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// Checks that an address suits these roles.
pub fn check(address: IpAddr, roles: Roles) -> Result<(), String> {
    if !is_routable(address) {
        Err(format!("other machines cannot reach this one at {address}: pass --address with its network address"))
    } else if address.is_ipv6() && roles.has_node() {
        Err(format!(
            "a node needs an IPv4 address for the pod network, but {address} is IPv6: pass --address with an IPv4 \
             address, or --role master"
        ))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_usable_address_is_chosen() {
        for (assigned, expected) in [
            ("10.0.0.1 eth0, 172.17.0.1 docker0, 172.18.0.1 br-0123456789ab, 10.244.0.254 bq01", "10.0.0.1"),
            ("10.0.0.1 br-lan, 2001:db8::1 br-lan, 169.254.1.1 eth1, 192.168.122.1 virbr0", "10.0.0.1"),
            ("2001:db8::1 eth0, fe80::1 eth0, 172.17.0.1 docker0", "2001:db8::1"),
            ("10.0.0.1 eth0, 10.0.0.1 tun0", "10.0.0.1"),
            (
                "203.0.113.5 eth0, 10.0.0.1 wg0",
                "this machine has several addresses: 10.0.0.1 (wg0), 203.0.113.5 (eth0)",
            ),
            ("172.17.0.1 docker0", "found no network address"),
        ] {
            let pairs = assigned.split(", ").map(|pair| pair.split_once(' ').unwrap());
            let chosen = choose(pairs.map(|(address, link)| (address.parse().unwrap(), link.to_owned())).collect());
            let chosen = chosen.map_or_else(|error| error, |address| address.to_string());
            assert!(chosen.starts_with(expected), "{assigned}: {chosen}");
        }
    }

    #[test]
    fn nodes_need_a_routable_ipv4_address() {
        for (address, roles, accepted) in [
            ("10.0.0.1", Roles::Both, true),
            ("2001:db8::1", Roles::Master, true),
            ("2001:db8::1", Roles::Both, false),
            ("127.0.0.1", Roles::Master, false),
            ("0.0.0.0", Roles::Node, false),
            ("fe80::1", Roles::Master, false),
        ] {
            assert_eq!(check(address.parse().unwrap(), roles).is_ok(), accepted, "{address}");
        }
    }
}

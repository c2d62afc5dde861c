//! The name of this machine in the cluster.

use std::net::IpAddr;

use commands::args::Roles;
use identity::JoinRole;
use master::NameHolder;

/// The limit of the label `kubernetes.io/hostname`.
const LENGTH_MAX: usize = 63;

/// The host name, made valid as a node name.
pub fn of_host(address: IpAddr) -> String {
    derive(&nix::unistd::gethostname().unwrap_or_default().to_string_lossy(), address)
}

/// A valid node name that is close to `wanted`.
pub fn derive(wanted: &str, address: IpAddr) -> String {
    let mut name = labels(wanted).join(".");
    if name.len() > LENGTH_MAX {
        name.truncate(name.find('.').unwrap_or(LENGTH_MAX).min(LENGTH_MAX));
    }
    match name.trim_end_matches('-') {
        "" | "localhost" | "localhost.localdomain" => with_address("node", address),
        name => name.to_owned(),
    }
}

/// A name for one of several machines with the same host name.
pub fn with_address(name: &str, address: IpAddr) -> String {
    let suffix = labels(&address.to_string()).join("-");
    let stem: String = name.chars().take_while(|c| *c != '.').take(LENGTH_MAX - 1 - suffix.len()).collect();
    format!("{stem}-{suffix}")
}

fn labels(name: &str) -> Vec<String> {
    let name = name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
    name.split('.').map(|label| label.trim_matches('-').to_owned()).filter(|label| !label.is_empty()).collect()
}

/// The other machine that keeps this one from using a name. A name that the user has chosen takes the place of a dead
/// member; a host name never does, because it may be the same on all clones of an image.
pub fn conflict(holders: &[NameHolder], address: IpAddr, roles: Roles, is_chosen: bool) -> Option<&NameHolder> {
    holders.iter().filter(|holder| holder.host != address.to_string()).find(|holder| {
        let is_same_role = if holder.role == JoinRole::Master { roles.has_master() } else { roles.has_node() };
        !is_chosen || (holder.alive && is_same_role)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    #[test]
    fn host_names_become_valid_node_names() {
        let long = "a".repeat(63);
        for (host, expected) in [
            ("Web_1.Example.org.", "web-1.example.org"),
            ("münchen", "m-nchen"),
            ("123", "123"),
            ("localhost", "node-10-0-0-2"),
            ("_", "node-10-0-0-2"),
            (&format!("web.{long}"), "web"),
            (&format!("{long}b"), &long),
            (&format!("{}-b", &long[1..]), &long[1..]),
        ] {
            let name = derive(host, ADDRESS);
            assert_eq!(name, expected);
            for name in [with_address(&name, "2001:db8::".parse().unwrap()), with_address(&name, ADDRESS), name] {
                configuration::first_start::check_node(&name, ADDRESS, 1, &Default::default()).unwrap();
            }
        }
    }

    #[test]
    fn name_of_a_dead_member_is_reused_only_if_given_explicitly() {
        for (host, alive, roles, is_chosen, conflicts) in [
            ("10.0.0.1", true, Roles::Both, true, true),
            ("10.0.0.1", true, Roles::Node, true, false),
            ("10.0.0.1", false, Roles::Both, true, false),
            ("10.0.0.1", false, Roles::Node, false, true),
            ("10.0.0.2", true, Roles::Both, false, false),
        ] {
            let holders = [NameHolder { role: JoinRole::Master, host: host.into(), alive }];
            assert_eq!(conflict(&holders, ADDRESS, roles, is_chosen).is_some(), conflicts, "{host} {alive} {roles:?}");
        }
    }
}

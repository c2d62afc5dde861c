//! The check that NetworkManager leaves the host's links to Barque's routers alone.
//!
//! Its udev rule normally exempts veth links. Without udev, as in a container, it asks for an address by DHCP on such a
//! link, moves it to firewalld's default zone, and removes the agent's address and routes each time that DHCP fails.

use super::check::Check;
use super::check::Status::Warning;
use super::probe::DEADLINE;
use crate::program;

const CODE: &str = "network-manager";

/// Runs the check. There is none unless NetworkManager runs and the node has its router.
pub async fn check() -> Option<Check> {
    judge(&program::run("nmcli", &["--terse", "--fields", "DEVICE,STATE", "device"], DEADLINE).await.ok()?)
}

/// `devices` has a line `NAME:STATE` for each link.
fn judge(devices: &str) -> Option<Check> {
    let links: Vec<(&str, &str)> =
        devices.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| name.starts_with("bq")).collect();
    if links.is_empty() {
        return None;
    }
    let managed = links.iter().find(|(_, state)| !matches!(*state, "unmanaged" | "connected (externally)"));
    Some(match managed {
        None => Check::ok(CODE, "NetworkManager leaves Barque's links alone."),
        Some((name, _)) => Warning.check(
            CODE,
            format!("NetworkManager manages the link {name}, and can cut pods off by reconfiguring it."),
            "Exempt Barque's links:\n  printf '[keyfile]\\nunmanaged-devices+=interface-name:bq*\\n' > \
             /etc/NetworkManager/conf.d/barque.conf\n  systemctl reload NetworkManager",
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::super::check::Status;
    use super::*;

    #[test]
    fn only_a_managed_link_of_a_router_warns() {
        let with_link = |state: &str| judge(&format!("eth0:connected\nbq0123456789:{state}\n")).unwrap();
        with_link("unmanaged").assert(Status::Ok, "alone");
        with_link("connected (externally)").assert(Status::Ok, "alone");
        with_link("connecting (getting IP configuration)").assert(Warning, "the link bq0123456789");
        with_link("disconnected").assert(Warning, "unmanaged-devices");
        assert_eq!(judge("eth0:connected\n"), None);
    }
}

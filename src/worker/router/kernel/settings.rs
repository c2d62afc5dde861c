//! Settings of the kernel (`/proc/sys/net`) for a router and its host.

use super::Error;
use super::names::{Names, VXLAN, WIREGUARD};
use super::programs::inside;
use std::fs;
use std::path::Path;

const LINKS: &str = "/proc/sys/net/ipv4/conf";
const FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";
const IPV6: &str = "/proc/sys/net/ipv6/conf";
/// A write to this one is a write to all links.
const IPV6_OFF: &str = "/proc/sys/net/ipv6/conf/all/disable_ipv6";
const IPV6_FORWARD: &str = "/proc/sys/net/ipv6/conf/all/forwarding";
const REFUSALS: &str = "/proc/sys/net/ipv6/icmp/ratelimit";
const LIBERAL: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal";

/// For each link of a router. A pod sends under its own address only; redirects would use up the limit for refusals;
/// and the router answers on every link for its one address. Links that come later take these over from `default`.
const OF_LINKS: [(&str, &str); 3] = [("rp_filter", "1"), ("send_redirects", "0"), ("arp_ignore", "0")];

/// The same for IPv6, where links have fixed addresses, and learn nothing from their neighbours.
const OF_IPV6_LINKS: [(&str, &str); 3] = [("addr_gen_mode", "1"), ("accept_ra", "0"), ("accept_redirects", "0")];

/// Whether the kernel knows IPv6 at all.
pub(super) fn has_ipv6() -> bool {
    Path::new(IPV6_OFF).exists()
}

/// Why this machine's pods cannot have IPv6 addresses; `None` if they can.
pub(super) fn ipv6_missing() -> Option<&'static str> {
    match fs::read_to_string(IPV6_OFF) {
        Err(_) => Some("the kernel runs without IPv6"),
        Ok(off) if off.trim() != "0" => Some("IPv6 is switched off (net.ipv6.conf.all.disable_ipv6)"),
        Ok(_) => None,
    }
}

/// Makes the router's settings; says whether one was different.
pub(super) async fn router(namespace: &Path, ipv6: bool) -> Result<bool, Error> {
    inside(namespace, move || -> Result<bool, Error> {
        let mut changed = set(FORWARD, "1")?;
        changed |= for_links(LINKS, &OF_LINKS)?;
        if ipv6 {
            changed |= set(IPV6_OFF, "0")? | set(IPV6_FORWARD, "1")? | set(REFUSALS, "0")?;
            changed |= for_links(IPV6, &OF_IPV6_LINKS)?;
        }
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        // Absent until the first table asks for connections.
        if resets_by_window(&release) && Path::new(LIBERAL).exists() {
            changed |= set(LIBERAL, "1")?;
        }
        Ok(changed)
    })
    .await?
}

/// Makes settings for each link, and for those to come.
fn for_links(folder: &str, settings: &[(&str, &'static str)]) -> Result<bool, Error> {
    let failed = |source| Error::Setting { path: folder.to_owned(), value: "the router's settings", source };
    let mut changed = false;
    // While a router has both tunnels, a peer may send by one and be answered by the other.
    let has_wireguard = Path::new(LINKS).join(WIREGUARD).exists();
    for link in fs::read_dir(folder).map_err(failed)?.flatten() {
        let is_loose = has_wireguard && (link.file_name() == VXLAN || link.file_name() == WIREGUARD);
        for (name, value) in settings {
            let value = if is_loose && *name == "rp_filter" { "2" } else { *value };
            let path = format!("{folder}/{}/{name}", link.file_name().to_string_lossy());
            match set(&path, value) {
                // The link has gone meanwhile, with its pod.
                Err(_) if !Path::new(&path).exists() => {}
                outcome => changed |= outcome?,
            }
        }
    }
    Ok(changed)
}

/// Makes the host's settings; says whether one was different.
pub(super) fn host(names: &Names, ipv6: bool) -> Result<bool, Error> {
    // Loose: an answer may come by another node's uplink than the one that the host's routes name.
    let mut changed = set(FORWARD, "1")? | set(&format!("{LINKS}/{}/rp_filter", names.uplink), "2")?;
    if ipv6 {
        let folder = format!("{IPV6}/{}", names.uplink);
        // A link that is too narrow for IPv6 has no such settings.
        let present = OF_IPV6_LINKS.into_iter().chain([("disable_ipv6", "0")]).filter(|_| Path::new(&folder).exists());
        for (name, value) in present {
            changed |= set(&format!("{folder}/{name}"), value)?;
        }
        changed |= forward_ipv6()?;
    }
    Ok(changed)
}

/// Has the host forward IPv6 packets. A host that does so forgets what other routers have told it, above all its way
/// to the world, unless its links are told to go on listening.
fn forward_ipv6() -> Result<bool, Error> {
    if fs::read_to_string(IPV6_FORWARD).is_ok_and(|current| current.trim() == "1") {
        return Ok(false);
    }
    for link in fs::read_dir(IPV6).into_iter().flatten().flatten() {
        let path = format!("{IPV6}/{}/accept_ra", link.file_name().to_string_lossy());
        if fs::read_to_string(&path).is_ok_and(|current| current.trim() == "1") {
            set(&path, "2")?;
        }
    }
    set(IPV6_FORWARD, "1")
}

/// Switches IPv6 on for a new pod, which container engines leave without: programs expect `::1`.
pub(super) async fn pod(namespace: &Path) -> Result<(), Error> {
    let outcome = inside(namespace, || {
        if has_ipv6() {
            set(IPV6_OFF, "0")?;
            for (name, value) in OF_IPV6_LINKS {
                set(&format!("{IPV6}/default/{name}"), value)?;
            }
        }
        Ok::<_, Error>(())
    });
    if let Err(error) = outcome.await? {
        tracing::debug!(%error, "a pod has no IPv6");
    }
    Ok(())
}

fn set(path: &str, value: &'static str) -> Result<bool, Error> {
    if fs::read_to_string(path).is_ok_and(|current| current.trim() == value) {
        return Ok(false);
    }
    fs::write(path, value).map_err(|source| Error::Setting { path: path.to_owned(), value, source })?;
    Ok(true)
}

/// Whether this kernel (before 6.1) takes late packets of a translated connection for invalid ones, which then reach
/// the client untranslated and make it reset the connection.
fn resets_by_window(release: &str) -> bool {
    let mut numbers = release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
    match (numbers.next(), numbers.next()) {
        (Some(major), Some(minor)) => (major, minor) < (6, 1),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_kernels_are_detected_by_release_string() {
        let old = ["5.15.0-91-generic", "6.0.9", "6.1.0-18-amd64", "6.18.44-fc", "7.0", ""].map(resets_by_window);
        assert_eq!(old, [true, true, false, false, false, false]);
    }
}

//! Free ports for servers that need a port number in advance. Each port is claimed by one owner, a folder or a process,
//! for as long as that exists, also while nothing listens on it.
//!
//! The ports are outside the range from which the kernel takes those of outgoing connections.

use std::io::{Error, ErrorKind, Result};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use crate::claims::{Claims, ports_dir};
use crate::random;

/// Above the ports of well-known services and of an agent, below Kubernetes' node ports.
const PORTS: Range<u16> = 11_000..30_000;
/// The range from which Linux takes ports of outgoing connections.
const OUTGOING: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// Claims `count` free ports for as long as the folder `owner` exists, which it must already, under an absolute name.
///
/// # Errors
/// When the claims cannot be read or written, or when too few ports are free.
pub fn for_folder(owner: &Path, count: usize) -> Result<Vec<u16>> {
    let outgoing = std::fs::read_to_string(OUTGOING).ok().and_then(|text| range(&text));
    let mut usable: Vec<u16> =
        PORTS.filter(|port| !outgoing.as_ref().is_some_and(|range| range.contains(port))).collect();
    if usable.is_empty() {
        // The kernel may take any of them, so none is better than the others.
        usable = PORTS.collect();
    }
    claim(&ports_dir(), usable, owner, count)
}

/// Claims ports again for a folder that had them before. Claims are lost with the machine's temporary files, and when
/// their owner is renamed. A port that another owner has claimed meanwhile is left out.
///
/// # Errors
/// When the claims cannot be read or written.
pub fn restore(owner: &Path, ports: &[u16]) -> Result<()> {
    restore_in(&ports_dir(), owner, ports)
}

/// Claims free ports for as long as this process runs.
///
/// # Errors
/// As [`for_folder`].
pub fn for_process<const N: usize>() -> Result<[u16; N]> {
    let ports = for_folder(Path::new(&format!("/proc/{}", std::process::id())), N)?;
    ports.try_into().map_err(|_| Error::other("another number of ports was claimed"))
}

/// The kernel's range: its first and its last port.
fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let mut numbers = text.split_whitespace().map(str::parse);
    Some(numbers.next()?.ok()?..=numbers.next()?.ok()?)
}

fn restore_in(claims: &Path, owner: &Path, ports: &[u16]) -> Result<()> {
    let locked = Claims::lock(claims)?;
    let taken = locked.taken()?;
    ports.iter().filter(|port| !taken.contains(&port.to_string())).try_for_each(|port| locked.add(port, owner))
}

fn claim(claims: &Path, mut usable: Vec<u16>, owner: &Path, count: usize) -> Result<Vec<u16>> {
    let locked = Claims::lock(claims)?;
    let taken = locked.taken()?;
    usable.retain(|port| !taken.contains(&port.to_string()));
    let mut ports = Vec::with_capacity(count);
    while ports.len() < count {
        if usable.is_empty() {
            let reason = format!(
                "{count} free ports are needed and {} are left; {} lists their owners",
                ports.len(),
                claims.display()
            );
            return Err(Error::new(ErrorKind::AddrNotAvailable, reason));
        }
        let port = usable.swap_remove(random::below(usable.len()));
        // A program that claims no ports may listen there.
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            locked.add(port, owner)?;
            ports.push(port);
        }
    }
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn port_has_one_owner_until_the_owner_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let (claims, first, second) = (folder.path().join("claims"), folder.path().join("a"), folder.path().join("b"));
        std::fs::create_dir(&first).unwrap();
        std::fs::create_dir(&second).unwrap();
        // Claimed, so that no other test uses them meanwhile.
        let usable = for_process::<5>().unwrap().to_vec();
        let mut all = claim(&claims, usable.clone(), &first, 2).unwrap();
        all.extend(claim(&claims, usable.clone(), &second, 2).unwrap());
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 4, "{all:?}");
        let left = *usable.iter().find(|port| !all.contains(port)).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, left)).unwrap();
        let refused = claim(&claims, usable.clone(), &second, 1).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::AddrNotAvailable, "a listener has the last one");
        drop(listener);
        std::fs::remove_dir(&first).unwrap();
        let mut again = claim(&claims, usable, &second, 3).unwrap();
        let mut wanted = [all[0], all[1], left];
        again.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(again, wanted);
    }

    #[test]
    fn moved_directory_keeps_its_ports_and_takes_none_of_other_owners() {
        let folder = tempfile::tempdir().unwrap();
        let [claims, first, moved, second] = ["claims", "a", "b", "c"].map(|name| folder.path().join(name));
        std::fs::create_dir(&first).unwrap();
        std::fs::create_dir(&second).unwrap();
        let usable = for_process::<3>().unwrap().to_vec();
        let own = claim(&claims, usable.clone(), &first, 2).unwrap();
        let theirs = claim(&claims, usable.clone(), &second, 1).unwrap();
        std::fs::rename(&first, &moved).unwrap();
        restore_in(&claims, &moved, &usable).unwrap();
        let owner = |port: &u16| std::fs::read_link(claims.join(port.to_string())).unwrap();
        assert!(own.iter().all(|port| owner(port) == moved), "{own:?}");
        assert_eq!(owner(&theirs[0]), second);
        assert!(claim(&claims, usable, &second, 1).is_err(), "all have an owner");
    }

    #[test]
    fn concurrent_claims_get_distinct_ports() {
        let claiming: Vec<_> = (0..8).map(|_| std::thread::spawn(|| for_process::<16>().unwrap())).collect();
        let ports: Vec<u16> = claiming.into_iter().flat_map(|one| one.join().unwrap()).collect();
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), 128);
        let outgoing = range(&std::fs::read_to_string(OUTGOING).unwrap()).unwrap();
        let all_outgoing = PORTS.start >= *outgoing.start() && PORTS.end <= *outgoing.end();
        assert!(all_outgoing || ports.iter().all(|port| !outgoing.contains(port)), "{outgoing:?} {ports:?}");
    }
}

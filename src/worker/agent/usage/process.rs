//! What `/proc` tells about one process: its own usage, its network namespace and its root file system.

use crate::usage::machine::TICK_NANOS;
use crate::usage::text::{self, field};
use std::path::{Path, PathBuf};

/// The usage of this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OwnUsage {
    /// The CPU time of all its threads.
    pub cpu_nanos: u64,
    /// Its resident memory in bytes, including the program.
    pub resident_bytes: u64,
}

/// The counters of a network interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// What it received.
    pub received: Traffic,
    /// What it sent.
    pub transmitted: Traffic,
}

/// The counters of one direction of an interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes.
    pub bytes: u64,
    /// Packets.
    pub packets: u64,
    /// Errors.
    pub errors: u64,
    /// Dropped packets.
    pub dropped: u64,
}

/// The usage of this process.
pub fn own_usage() -> Option<OwnUsage> {
    let cpu_nanos = parse_cpu(&text::read("/proc/self/stat")?)?;
    Some(OwnUsage { cpu_nanos, resident_bytes: field(&text::read("/proc/self/status")?, "VmRSS")? * 1024 })
}

/// The interfaces in the network namespace of a process, except for loopback.
pub fn interfaces(pid: u32) -> Vec<Interface> {
    parse_interfaces(&text::read(format!("/proc/{pid}/net/dev")).unwrap_or_default())
}

/// The writable layer of a process whose root is an overlay file system.
pub fn writable_layer(pid: u32) -> Option<PathBuf> {
    parse_writable_layer(&text::read(format!("/proc/{pid}/mountinfo"))?)
}

fn parse_cpu(stat: &str) -> Option<u64> {
    // The program's name, in parentheses, may contain anything.
    let mut ticks = stat.rsplit_once(") ")?.1.split(' ').skip(11).map(|word| word.parse::<u64>().ok());
    Some((ticks.next()?? + ticks.next()??).saturating_mul(TICK_NANOS))
}

fn parse_interfaces(text: &str) -> Vec<Interface> {
    let interface = |line: &str| {
        let (name, numbers) = line.rsplit_once(':')?;
        let numbers: Vec<u64> = numbers.split_ascii_whitespace().map_while(|word| word.parse().ok()).collect();
        let traffic = |first: usize| match numbers.get(first..)? {
            &[bytes, packets, errors, dropped, ..] => Some(Traffic { bytes, packets, errors, dropped }),
            _ => None,
        };
        Some(Interface { name: name.trim().to_owned(), received: traffic(0)?, transmitted: traffic(8)? })
    };
    text.lines().filter_map(interface).filter(|interface| interface.name != "lo").collect()
}

fn parse_writable_layer(mountinfo: &str) -> Option<PathBuf> {
    let mut mounts = base::mountinfo::parse(mountinfo.as_bytes());
    mounts.find(|mount| mount.is_kind("overlay") && mount.point() == Path::new("/"))?.path_option("upperdir")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_are_listed_without_loopback() {
        let text = "Inter-|   Receive |  Transmit\n face |bytes packets\n    lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n  \
                    eth0:1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n  cut: 1 2\n";
        let received = Traffic { bytes: 1, packets: 2, errors: 3, dropped: 4 };
        let transmitted = Traffic { bytes: 5, packets: 6, errors: 7, dropped: 8 };
        assert_eq!(parse_interfaces(text), [Interface { name: "eth0".into(), received, transmitted }]);
    }

    #[test]
    fn writable_layer_is_the_upperdir_of_the_root_overlay_mount() {
        let other = "2 1 0:2 / /mnt rw - overlay overlay rw,upperdir=/other\n";
        let root = "1 0 0:1 / / rw master:1 - overlay overlay rw,lowerdir=/a:/b,upperdir=/s/7/fs,workdir=/s/7/work\n";
        assert_eq!(parse_writable_layer(&format!("{other}{root}")), Some("/s/7/fs".into()));
        assert_eq!(parse_writable_layer(other), None);
    }

    #[test]
    fn the_path_of_the_writable_layer_is_unescaped() {
        let root = r"1 0 0:1 / / rw - overlay overlay rw,upperdir=/my\040disk/fs";
        assert_eq!(parse_writable_layer(root), Some("/my disk/fs".into()));
    }

    #[test]
    fn cpu_time_is_parsed_after_the_process_name() {
        assert_eq!(parse_cpu("1 (a) b) S 0 1 1 0 -1 4 10 20 30 40 3 4 50 60"), Some(7 * TICK_NANOS));
        assert!(own_usage().unwrap().resident_bytes > 0);
    }
}

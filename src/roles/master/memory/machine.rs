//! The memory that a master may use, from the size of the machine and the limits of its cgroups.

use std::path::{Path, PathBuf};

use base::mountinfo;

/// The recommended memory of a master. It is assumed where `/proc` cannot be read.
const RECOMMENDED_BYTES: u64 = 1 << 30;
/// The files with the limits of a cgroup: two of v2, and one of v1.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The bytes of memory that a master may use in the cgroup of the process `pid`, or of this process.
pub fn usable_bytes(pid: Option<u32>) -> u64 {
    let process = pid.map_or_else(|| "self".to_owned(), |pid| pid.to_string());
    usable_bytes_from(&process, &read_file)
}

/// The resident memory of this process in bytes; 0 if it is unknown.
pub(super) fn resident_bytes() -> u64 {
    field(&read_file(Path::new("/proc/self/status")), "VmRSS:").unwrap_or(0) << 10
}

/// The text of a file; empty if it cannot be read.
fn read_file(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// The limit of the process's own cgroup is meant for the master. The machine and outer cgroups are shared with others.
fn usable_bytes_from(process: &str, read: &dyn Fn(&Path) -> String) -> u64 {
    let machine = field(&read(Path::new("/proc/meminfo")), "MemTotal:").map_or(RECOMMENDED_BYTES, |kib| kib << 10);
    let membership = read(&Path::new("/proc").join(process).join("cgroup"));
    let cgroups = cgroup_directories(&membership, &read(Path::new("/proc/self/mountinfo")));
    let Some(own) = cgroups.first() else { return share_of(machine) };

    let limit_of = |cgroup: &PathBuf| {
        LIMIT_FILES.iter().filter_map(|file| read(&cgroup.join(file)).trim().parse::<u64>().ok()).min()
    };
    // Cgroup v1 also reports the limits of ancestors that a container cannot see.
    let inherited = field(&read(&own.join("memory.stat")), "hierarchical_memory_limit ");
    let lowest = cgroups.iter().filter_map(limit_of).chain(inherited).fold(machine, u64::min);
    if limit_of(own) == Some(lowest) { lowest } else { share_of(lowest) }
}

/// A master's part of memory that it shares with the system and pods: half, or up to three quarters of a small machine.
fn share_of(shared: u64) -> u64 {
    RECOMMENDED_BYTES.clamp(shared / 2, shared - shared / 4)
}

/// The directories of a process's memory cgroup and of its visible ancestors, innermost first. `membership` is the
/// content of `/proc/PID/cgroup`.
fn cgroup_directories(membership: &str, mounts: &str) -> Vec<PathBuf> {
    let path_for = |controller: &str| {
        membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then_some(Path::new(path))
        })
    };
    let v1_path = path_for("memory");
    let Some(path) = v1_path.or_else(|| path_for("")) else { return Vec::new() };
    for mount in mountinfo::parse(mounts.as_bytes()) {
        let has_memory = match v1_path {
            Some(_) => mount.is_kind("cgroup") && mount.has_option("memory"),
            None => mount.is_kind("cgroup2"),
        };
        if has_memory && let Ok(relative) = path.strip_prefix(mount.root()) {
            return relative.ancestors().map(|ancestor| mount.point().join(ancestor)).collect();
        }
    }
    Vec::new()
}

/// The number after `key` in the first line that begins with it.
fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB_400: &str = "419430400\n";
    const GIB_6: &str = "6442450944\n";

    /// The usable MiB on a machine with 8 GiB, which has both versions of cgroups.
    fn usable_mib(membership: &str, limits: &[(&str, &str)]) -> u64 {
        let mounts = "1 0 0:1 / /v2 rw - cgroup2 none rw\n2 0 0:2 /docker/c /v1 rw - cgroup none rw,memory\n";
        let system = [
            ("/proc/meminfo", "MemTotal:  8388608 kB\n"),
            ("/proc/self/mountinfo", mounts),
            ("/proc/7/cgroup", membership),
        ];
        let read = |path: &Path| {
            let file = system.iter().chain(limits).find(|(name, _)| Path::new(name) == path);
            file.map(|(_, text)| (*text).to_owned()).unwrap_or_default()
        };
        usable_bytes_from("7", &read) >> 20
    }

    #[test]
    fn machine_is_shared_with_the_system_and_pods() {
        assert_eq!([512, 1024, 1536, 2048].map(|mib| share_of(mib << 20) >> 20), [384, 768, 1024, 1024]);
        assert_eq!(usable_mib("", &[]), 4096);
        assert_eq!(usable_mib("0::/a/b\n", &[("/v2/a/b/memory.max", "max\n")]), 4096);
    }

    #[test]
    fn own_cgroup_counts_whole_and_a_smaller_ancestor_is_shared() {
        let own = ("/v2/a/b/memory.max", GIB_6);
        assert_eq!(usable_mib("0::/a/b\n", &[own]), 6144);
        assert_eq!(usable_mib("0::/a/b\n", &[own, ("/v2/a/b/memory.high", MIB_400)]), 400);
        assert_eq!(usable_mib("0::/a/b\n", &[own, ("/v2/memory.max", MIB_400)]), 300);
    }

    #[test]
    fn cgroup_v1_is_found_in_a_container() {
        let membership = "4:memory:/docker/c\n0::/\n";
        let unlimited = ("/v1/memory.limit_in_bytes", "9223372036854771712\n");
        let inherited = ("/v1/memory.stat", "rss 1\nhierarchical_memory_limit 419430400\n");
        assert_eq!(usable_mib(membership, &[unlimited]), 4096);
        assert_eq!(usable_mib(membership, &[unlimited, inherited]), 300);
        assert_eq!(usable_mib(membership, &[("/v1/memory.limit_in_bytes", MIB_400), inherited]), 400);
    }
}

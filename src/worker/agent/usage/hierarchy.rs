//! Where the cgroup controllers are mounted, and which cgroup a container has.

use crate::usage::cgroup::{Cgroup, Directories, V1_CONTROLLERS};
use crate::usage::text;
use std::path::{Path, PathBuf};

/// The mounted cgroup hierarchies of this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hierarchy {
    /// In the order of [`V1_CONTROLLERS`].
    v1: [Option<Mounted>; 5],
    v2: Option<Mounted>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Mounted {
    /// The cgroup that is mounted: `/`, except in some containers.
    root: PathBuf,
    point: PathBuf,
}

impl Mounted {
    fn directory(&self, cgroup: &Path) -> Option<PathBuf> {
        Some(self.point.join(Path::new("/").join(cgroup).strip_prefix(&self.root).ok()?))
    }
}

impl Hierarchy {
    /// The hierarchies that this process sees.
    pub fn detect() -> Self {
        Self::from_mountinfo(&text::read("/proc/self/mountinfo").unwrap_or_default())
    }

    /// The hierarchies in the text of `/proc/PID/mountinfo`.
    pub fn from_mountinfo(mountinfo: &str) -> Self {
        let mut found = Self::default();
        for mount in base::mountinfo::parse(mountinfo.as_bytes()) {
            // Of several mounts, that under `/sys/fs/cgroup` counts, and the last one hides those before it.
            let keep = |slot: &mut Option<Mounted>| {
                if slot.is_none() || mount.point().to_string_lossy().starts_with("/sys/fs/cgroup") {
                    *slot = Some(Mounted { root: mount.root(), point: mount.point() });
                }
            };
            if mount.is_kind("cgroup2") {
                keep(&mut found.v2);
            }
            for (slot, controller) in found.v1.iter_mut().zip(V1_CONTROLLERS) {
                if mount.is_kind("cgroup") && mount.has_option(controller) {
                    keep(slot);
                }
            }
        }
        found
    }

    /// The cgroup with this path below the root, such as `/barque.slice`. It need not exist.
    pub fn cgroup(&self, path: impl AsRef<Path>) -> Cgroup {
        let path = path.as_ref();
        Cgroup::new(path.to_owned(), self.directories(|_| Some(path.to_owned())))
    }

    /// The cgroup of the container `id`, of which `pid` is a process. `None` if that has ended, or if the PID means
    /// another process here.
    pub fn container(&self, pid: u32, id: &str) -> Option<Cgroup> {
        self.container_in(&text::read(format!("/proc/{pid}/cgroup"))?, id)
    }

    /// As [`Self::container`], from the text of `/proc/PID/cgroup`.
    pub fn container_in(&self, membership: &str, id: &str) -> Option<Cgroup> {
        let path_of = |controller: &str| {
            let mut lines = membership.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            up_to_id(lines.find(|(names, _)| names.split(',').any(|name| name == controller))?.1, id)
        };
        let path = V1_CONTROLLERS.into_iter().chain([""]).find_map(path_of)?;
        Some(Cgroup::new(path, self.directories(path_of)))
    }

    /// `path_of` gets the name of a v1 controller, or an empty one for v2.
    fn directories(&self, path_of: impl Fn(&str) -> Option<PathBuf>) -> Directories {
        let directory = |mounted: &Option<Mounted>, name: &str| mounted.as_ref()?.directory(&path_of(name)?);
        // On a hybrid machine the unified hierarchy has no controllers.
        let is_unified = self.v2.as_ref().is_some_and(|v2| v2.point == Path::new("/sys/fs/cgroup"));
        if is_unified || self.v1.iter().all(Option::is_none) {
            return directory(&self.v2, "").map_or_else(|| Directories::V1(Box::default()), Directories::V2);
        }
        Directories::V1(Box::new(std::array::from_fn(|index| directory(&self.v1[index], V1_CONTROLLERS[index]))))
    }
}

/// A cgroup's path up to the part that is named after the container: its process may have moved to a child cgroup.
fn up_to_id(path: &str, id: &str) -> Option<PathBuf> {
    let mut found = PathBuf::from("/");
    // `..` leads out of this process' cgroup namespace.
    for name in path.split('/').filter(|name| !name.is_empty()).take_while(|name| *name != "..") {
        found.push(name);
        if name.contains(id) {
            return Some(found);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "35 24 0:30 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";
    const HYBRID: &str = "30 25 0:26 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
        31 25 0:27 / /sys/fs/cgroup/cpu,cpuacct rw shared:1 - cgroup cgroup rw,cpu,cpuacct\n\
        32 25 0:28 / /sys/fs/cgroup/cpuset rw - cgroup cgroup rw,cpuset\n\
        33 25 0:29 /outer /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
        34 25 0:29 / /mnt/memory rw - cgroup cgroup rw,memory\n";

    #[test]
    fn container_cgroup_v2_is_found_with_the_systemd_and_cgroupfs_drivers() {
        for (membership, expected) in [
            ("0::/system.slice/docker-c1.scope\n", Some("/system.slice/docker-c1.scope")),
            ("0::/system.slice/docker-c1.scope/init.scope\n", Some("/system.slice/docker-c1.scope")),
            ("1:name=systemd:/\n0::/docker/c1\n", Some("/docker/c1")),
            ("0::/system.slice/ssh.service\n", None),
            ("0::/../docker-c1.scope\n", None),
            ("", None),
        ] {
            let cgroup = |path: &str| Cgroup::new(path.into(), Directories::V2(format!("/sys/fs/cgroup{path}").into()));
            assert_eq!(Hierarchy::from_mountinfo(V2).container_in(membership, "c1"), expected.map(cgroup));
        }
    }

    #[test]
    fn each_v1_controller_has_its_own_mount_and_path() {
        let membership = "4:memory:/outer/docker/c1\n3:cpuset:/\n2:cpu,cpuacct:/docker/c1\n0::/docker/c1\n";
        let cpu = Some(PathBuf::from("/sys/fs/cgroup/cpu,cpuacct/docker/c1"));
        let directories = [cpu.clone(), cpu, Some("/sys/fs/cgroup/memory/docker/c1".into()), None, None];
        let expected = Cgroup::new("/docker/c1".into(), Directories::V1(Box::new(directories)));
        assert_eq!(Hierarchy::from_mountinfo(HYBRID).container_in(membership, "c1"), Some(expected));
    }
}

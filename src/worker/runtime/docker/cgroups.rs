//! `memory.oom.group`: on cgroup v2 the kernel kills all processes of a container that runs out of memory, as with a
//! kubelet. Docker has no option for it. It is set through systemd, or in the cgroup itself.

use crate::pods_cgroup::CGROUP_ROOT as ROOT;
use bollard::models::ContainerInspectResponse;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Once;
use tokio::fs;
use tracing::warn;

/// The annotation that runc passes on to the container's systemd scope. The value is a D-Bus variant.
const OOM_POLICY: (&str, &str) = ("org.systemd.property.OOMPolicy", "'kill'");

/// runc does not tell systemd that swap is off, so `systemctl daemon-reload` would turn it on (opencontainers/cgroups#74).
const NO_SWAP: (&str, &str) = ("org.systemd.property.MemorySwapMax", "uint64 0");

/// How `memory.oom.group` is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OomGroup {
    /// Not at all: cgroup v1, or no memory controller.
    Unsupported,
    /// By systemd, through [`OOM_POLICY`]; for privileged containers at each inspection.
    Systemd,
    /// In a cgroup that is created before the container starts (the cgroupfs driver).
    BeforeStart,
    /// At each inspection of the running container: systemd resets it at a reload and at a resize.
    AfterStart,
}

impl OomGroup {
    /// The annotations of a new container.
    ///
    /// A privileged container can create cgroups, as Docker in Docker does. With [`OOM_POLICY`], systemd would stop the
    /// whole container when a process in one of them is killed at that cgroup's own limit.
    pub fn annotations(self, privileged: bool, has_memory_limit: bool) -> Option<HashMap<String, String>> {
        let wanted = [(!privileged).then_some(OOM_POLICY), has_memory_limit.then_some(NO_SWAP)];
        let annotations: HashMap<String, String> =
            wanted.into_iter().flatten().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        (self == Self::Systemd && !annotations.is_empty()).then_some(annotations)
    }
}

/// Creates the cgroup of a container next to that of its sandbox, where the engine will use it. Returns its path.
pub(super) async fn create_beside(sandbox: &ContainerInspectResponse, id: &str) -> Option<PathBuf> {
    create(main_process(sandbox).await?.1.with_file_name(id)).await
}

/// The same below the parent cgroup of the node's pods.
pub(super) async fn create_below(parent: &str, id: &str) -> Option<PathBuf> {
    let parent = Path::new(ROOT).join(parent.trim_start_matches('/'));
    // The engine enables it only with the first container there, which may be this one.
    let _ = fs::write(parent.join("cgroup.subtree_control"), "+memory").await;
    create(parent.join(id)).await
}

async fn create(cgroup: PathBuf) -> Option<PathBuf> {
    fs::create_dir_all(&cgroup).await.inspect_err(|error| warn_once(&cgroup, error)).ok()?;
    set_oom_group(&cgroup).await;
    Some(cgroup)
}

/// Sets `memory.oom.group` of a cgroup, unless it is set or gone.
pub(super) async fn set_oom_group(cgroup: &Path) {
    let file = cgroup.join("memory.oom.group");
    if fs::read(&file).await.is_ok_and(|value| value.starts_with(b"0"))
        && let Err(error) = fs::write(&file, "1").await
        && fs::try_exists(&file).await.unwrap_or(true)
    {
        warn_once(cgroup, &error);
    }
}

fn warn_once(cgroup: &Path, error: &io::Error) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        warn!(
            cgroup = %cgroup.display(),
            %error,
            "failed to set memory.oom.group, so only one process is killed at a memory limit: run the agent as root"
        );
    });
}

/// The directory in `/proc` and the cgroup of a running container's main process. `None` if its PID means another
/// process here, as when the agent has its own PID namespace.
pub(super) async fn main_process(inspected: &ContainerInspectResponse) -> Option<(PathBuf, PathBuf)> {
    process_of(inspected.id.as_deref()?, inspected.state.as_ref()?.pid?.try_into().ok()?).await
}

/// The same for the container `id`, whose main process has this PID.
pub(super) async fn process_of(id: &str, pid: u32) -> Option<(PathBuf, PathBuf)> {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let cgroups = fs::read_to_string(process.join("cgroup")).await.ok()?;
    Some((process, cgroup_of(&cgroups, id)?))
}

/// The bytes of memory that a running container takes; `None` if its cgroup is out of reach.
pub(super) async fn memory_used(inspected: &ContainerInspectResponse) -> Option<u64> {
    let (_, cgroup) = main_process(inspected).await?;
    let in_v1 = Path::new(ROOT).join("memory").join(cgroup.strip_prefix(ROOT).ok()?).join("memory.usage_in_bytes");
    let text = match fs::read_to_string(cgroup.join("memory.current")).await {
        Ok(text) => text,
        Err(_) => fs::read_to_string(in_v1).await.ok()?,
    };
    text.trim().parse().ok()
}

/// A container's cgroup, from `/proc/PID/cgroup` of one of its processes, which may have moved to a child cgroup.
fn cgroup_of(cgroups: &str, id: &str) -> Option<PathBuf> {
    let path = cgroups.lines().rev().find(|line| line.contains(id))?.splitn(3, ':').nth(2)?;
    let mut cgroup = PathBuf::from(ROOT);
    // `..` leads out of this process' cgroup namespace.
    for name in path.split('/').take_while(|name| *name != "..") {
        cgroup.push(name);
        if name.contains(id) {
            return Some(cgroup);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_oom_policy_is_set_only_for_unprivileged_containers() {
        for (oom_group, privileged, expected) in
            [(OomGroup::Systemd, false, true), (OomGroup::Systemd, true, false), (OomGroup::AfterStart, false, false)]
        {
            assert_eq!(oom_group.annotations(privileged, false).is_some(), expected, "{oom_group:?} {privileged}");
        }
    }

    #[test]
    fn systemd_keeps_swap_off_for_containers_with_a_memory_limit() {
        for (privileged, limited) in [(false, false), (false, true), (true, false), (true, true)] {
            let annotations = OomGroup::Systemd.annotations(privileged, limited).unwrap_or_default();
            assert_eq!(annotations.contains_key(NO_SWAP.0), limited, "{privileged} {limited}");
        }
    }

    #[test]
    fn only_the_cgroup_that_is_named_after_the_container_is_found() {
        for (cgroups, expected) in [
            ("0::/system.slice/docker-c1.scope\n", Some("system.slice/docker-c1.scope")),
            ("0::/system.slice/docker-c1.scope/init.scope\n", Some("system.slice/docker-c1.scope")),
            ("1:name=systemd:/\n0::/docker/c1\n", Some("docker/c1")),
            ("0::/system.slice/ssh.service\n", None),
            ("0::/../docker-c1.scope\n", None),
            ("", None),
        ] {
            assert_eq!(cgroup_of(cgroups, "c1"), expected.map(|path| Path::new(ROOT).join(path)), "{cgroups}");
        }
    }
}

//! The parent cgroup of a node's pods: a slice with the engine's systemd driver, a directory with its cgroupfs driver.
//!
//! It lies directly below the root, so that its CPU weight counts against all system services together. Which limits are
//! in force is read back from the kernel: systemd accepts them without the controllers too.
//!
//! There are no cgroups for QoS classes or pods. The limits protect whatever runs outside, so the master needs no
//! cgroup of its own. The slice has no default dependencies, or systemd would stop its containers at the start of a
//! shutdown.

use super::cgroup_driver::Driver;
use super::engine::Docker;
use crate::limits::QUERY_DEADLINE;
use crate::pods_cgroup::CGROUP_ROOT;
use crate::{Error, PodsCgroup, PodsLimits, Result, Scope};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::Command;

/// Units that last until the next boot.
const RUNTIME_UNITS: &str = "/run/systemd/system";
/// The drop-ins of `systemctl set-property --runtime`.
const RUNTIME_PROPERTIES: &str = "/run/systemd/system.control";

/// With default dependencies, a shutdown would stop the slice and all its containers while the agent still drains them.
const SLICE_UNIT: &str = "[Unit]\nDescription=Pods of a Barque node\nDefaultDependencies=no\n";

/// How much of a node's name is part of the cgroup's name.
const NODE_NAME_MAX: usize = 160;
/// cgroup v1 shows "no limit" as a number near 2^63.
const UNLIMITED: u64 = 1 << 62;

impl Driver {
    /// The name of a node's cgroup. It has no dash, which would nest a slice in others.
    fn name(self, scope: &Scope) -> String {
        let node: String = scope.node.replace('-', "_").chars().take(NODE_NAME_MAX).collect();
        format!("{}{node}{}", prefix(&scope.cluster), if self.systemd { ".slice" } else { "" })
    }
}

/// What the names of all cgroups of a cluster begin with.
fn prefix(cluster: &str) -> String {
    let id = Sha256::digest(cluster)[..5].iter().fold(0_u64, |id, byte| (id << 8) | u64::from(*byte));
    format!("barque_{id:010x}_")
}

impl Docker {
    /// See [`crate::Runtime::limit_pods`].
    pub(super) async fn set_up_pods_cgroup(&self, limits: PodsLimits) -> Result<PodsCgroup> {
        let Some(driver) = self.detected().await?.cgroup_driver else {
            return Err(failure("the container engine is rootless or uses no cgroups: run Docker as root"));
        };
        if !nix::unistd::geteuid().is_root() {
            return Err(failure("the agent lacks the privileges: run it as root"));
        }
        if !self.shares_namespace("cgroup").await? {
            return Err(failure("the container engine sees other cgroups: run the agent on the engine's machine"));
        }
        let name = driver.name(&self.scope);
        let cgroup = PodsCgroup {
            path: format!("/{name}"),
            version: driver.version,
            memory_limit_bytes: None,
            pids_limit: None,
        };
        let directory = cgroup.directory("memory");
        let used = blocking(move || Ok(unreclaimable_memory(&directory))).await?;
        // A limit below the usage would have the kernel kill pods that run.
        let memory = (used < limits.memory_bytes).then_some(limits.memory_bytes);
        if driver.systemd {
            start_slice(&name, &slice_properties(&limits, memory, driver.version)).await?;
        }
        let cgroup = blocking(move || {
            if !driver.systemd {
                create(&cgroup)?;
                write_limits(&cgroup, &limits, memory);
            } else if let (1, Some(bytes)) = (cgroup.version, memory) {
                // systemd has no swap limit for cgroup v1.
                write_v1_memory(&cgroup.directory("memory"), bytes);
            }
            Ok(read_limits(cgroup))
        })
        .await?;
        *self.parent_cgroup() = Some((driver, limits, cgroup.clone()));
        Ok(cgroup)
    }

    /// The engine's `CgroupParent` for a new sandbox or container; `None` leaves it to the engine.
    pub(super) async fn cgroup_parent(&self) -> Result<Option<String>> {
        let known = self.parent_cgroup().as_ref().map(|(driver, limits, _)| (*driver, *limits));
        let (Some((used, limits)), Some(driver)) = (known, self.detected().await?.cgroup_driver) else {
            return Ok(None);
        };
        // The engine was restarted with another driver. If that fails, the agent's next attempt reports why.
        if used != driver && Box::pin(self.set_up_pods_cgroup(limits)).await.is_err() {
            return Ok(None);
        }
        let name = driver.name(&self.scope);
        Ok(Some(if driver.systemd { name } else { format!("/{name}") }))
    }
}

fn failure(reason: impl Into<String>) -> Error {
    Error::Cgroup { reason: reason.into() }
}

async fn blocking<T: Send + 'static>(job: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    base::spawn_blocking(job).await.map_err(|error| failure(error.to_string()))?
}

/// The weight of cgroup v2 for shares of cgroup v1, converted so that the defaults are equal.
fn cpu_weight(shares: u64) -> u64 {
    (shares.saturating_mul(100) / 1024).clamp(1, 10_000)
}

fn slice_properties(limits: &PodsLimits, memory: Option<u64>, version: u8) -> Vec<String> {
    let tasks = limits.pids.map_or_else(|| "infinity".to_owned(), |pids| pids.to_string());
    let mut properties = vec![format!("CPUWeight={}", cpu_weight(limits.cpu_shares)), format!("TasksMax={tasks}")];
    properties.extend(memory.map(|bytes| format!("MemoryMax={bytes}")));
    properties.extend((version == 2).then(|| "MemorySwapMax=0".to_owned()));
    properties
}

async fn start_slice(name: &str, properties: &[String]) -> Result<()> {
    let unit = Path::new(RUNTIME_UNITS).join(name);
    // systemd reads a unit at its first use, so no reload is needed, unless the file changes later.
    if !tokio::fs::try_exists(&unit).await.unwrap_or(false) {
        let written = tokio::fs::write(&unit, SLICE_UNIT).await;
        written.map_err(|error| failure(format!("failed to write {}: {error}", unit.display())))?;
    }
    systemctl(&["start", name]).await?;
    let mut arguments = vec!["set-property", "--runtime", name];
    arguments.extend(properties.iter().map(String::as_str));
    systemctl(&arguments).await
}

async fn systemctl(arguments: &[&str]) -> Result<()> {
    let mut command = Command::new("systemctl");
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let error = match base::within(QUERY_DEADLINE, "systemctl", command.output()).await? {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(failure(format!("`systemctl {}` failed: {error}", arguments.join(" "))))
}

/// Creates the cgroup in the hierarchies that have limits. The engine creates it in the others.
fn create(cgroup: &PodsCgroup) -> Result<()> {
    let mut found = false;
    for controller in ["memory", "cpu", "pids"] {
        let directory = cgroup.directory(controller);
        let Some(root) = directory.parent().filter(|root| root.join("cgroup.procs").exists()) else { continue };
        found = true;
        if cgroup.version == 2 {
            write(root, "cgroup.subtree_control", format!("+{controller}"));
        }
        if let Err(error) = fs::create_dir(&directory)
            && error.kind() != ErrorKind::AlreadyExists
        {
            return Err(failure(format!("failed to create {}: {error}", directory.display())));
        }
    }
    if found { Ok(()) } else { Err(failure(format!("no cgroups are mounted at {CGROUP_ROOT}"))) }
}

fn write_limits(cgroup: &PodsCgroup, limits: &PodsLimits, memory: Option<u64>) {
    let pids = limits.pids.map_or_else(|| "max".to_owned(), |pids| pids.to_string());
    write(&cgroup.directory("pids"), "pids.max", pids);
    let (of_cpu, of_memory) = (cgroup.directory("cpu"), cgroup.directory("memory"));
    if cgroup.version == 2 {
        write(&of_cpu, "cpu.weight", cpu_weight(limits.cpu_shares));
        write(&of_memory, "memory.swap.max", 0);
    } else {
        write(&of_cpu, "cpu.shares", limits.cpu_shares);
        write(&of_memory, "memory.use_hierarchy", 1);
    }
    match (memory, cgroup.version) {
        (Some(bytes), 2) => write(&of_memory, "memory.max", bytes),
        (Some(bytes), _) => write_v1_memory(&of_memory, bytes),
        (None, _) => {}
    }
}

fn write_v1_memory(directory: &Path, bytes: u64) {
    // The limit with swap must never be below the other, so it is raised before it and lowered after it.
    for file in ["memory.memsw.limit_in_bytes", "memory.limit_in_bytes", "memory.memsw.limit_in_bytes"] {
        write(directory, file, bytes);
    }
    // For kernels that do not account for swap.
    write(directory, "memory.swappiness", 0);
}

/// A file is missing with its controller; [`read_limits`] finds out what that means.
fn write(directory: &Path, file: &str, value: impl std::fmt::Display) {
    let path = directory.join(file);
    let opened = fs::OpenOptions::new().write(true).open(&path);
    if let Err(error) = opened.and_then(|mut file| std::io::Write::write_all(&mut file, value.to_string().as_bytes())) {
        tracing::debug!(path = %path.display(), %error, "failed to write cgroup setting");
    }
}

fn read_limits(cgroup: PodsCgroup) -> PodsCgroup {
    let read = |controller: &str, file: &str| limit(&fs::read_to_string(cgroup.directory(controller).join(file)).ok()?);
    let memory_limit_bytes = read("memory", if cgroup.version == 2 { "memory.max" } else { "memory.limit_in_bytes" });
    let pids_limit = read("pids", "pids.max");
    PodsCgroup { memory_limit_bytes, pids_limit, ..cgroup }
}

fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|limit| *limit < UNLIMITED)
}

/// The bytes in a memory cgroup that the kernel cannot free without swap; 0 if it does not exist.
fn unreclaimable_memory(directory: &Path) -> u64 {
    unreclaimable(&fs::read_to_string(directory.join("memory.stat")).unwrap_or_default())
}

fn unreclaimable(stat: &str) -> u64 {
    let counted = stat.lines().filter_map(|line| line.split_once(' '));
    let counted = counted.filter(|(key, _)| matches!(*key, "anon" | "shmem" | "total_rss" | "total_shmem"));
    counted.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
}

/// Removes the cgroups of all nodes of a cluster, whose containers are gone. One that stays is empty and does no harm, so
/// a failure is only logged.
pub(super) async fn remove_all(cluster: &str) {
    let start = prefix(cluster);
    let (units, of_units) = (Path::new(RUNTIME_UNITS), start.clone());
    for unit in blocking(move || Ok(entries(units, &of_units))).await.unwrap_or_default() {
        let name = unit.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let Err(error) = systemctl(&["stop", &name]).await {
            tracing::warn!(%error, "failed to stop the slice of a node's pods");
        }
        let _ = tokio::fs::remove_dir_all(Path::new(RUNTIME_PROPERTIES).join(format!("{name}.d"))).await;
        let _ = tokio::fs::remove_file(unit).await;
    }
    let removing = blocking(move || {
        let root = Path::new(CGROUP_ROOT);
        for hierarchy in entries(root, "").into_iter().chain([root.to_owned()]) {
            entries(&hierarchy, &start).iter().for_each(|cgroup| remove_tree(cgroup));
        }
        Ok(())
    });
    let _ = removing.await;
}

fn entries(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    all.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(|entry| entry.path()).collect()
}

fn remove_tree(cgroup: &Path) {
    entries(cgroup, "").iter().filter(|entry| entry.is_dir()).for_each(|child| remove_tree(child));
    if let Err(error) = fs::remove_dir(cgroup)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(cgroup = %cgroup.display(), %error, "failed to remove cgroup");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pods_cgroup_name_depends_on_the_cgroup_driver_and_is_absent_when_rootless() {
        let scope = Scope::new("c1", "node-1.lan").unwrap();
        for (info, expected) in [
            (json!({"CgroupDriver": "systemd", "CgroupVersion": "2"}), Some((2, "node_1.lan.slice"))),
            (json!({"CgroupDriver": "cgroupfs", "CgroupVersion": "2"}), Some((2, "node_1.lan"))),
            (json!({"CgroupDriver": "cgroupfs"}), Some((1, "node_1.lan"))),
            (json!({"CgroupDriver": "systemd", "SecurityOptions": ["name=rootless"]}), None),
            (json!({"CgroupDriver": "none"}), None),
        ] {
            let driver = Driver::of(&serde_json::from_value(info.clone()).unwrap());
            let expected = expected.map(|(version, end)| (version, format!("{}{end}", prefix("c1"))));
            assert_eq!(driver.map(|driver| (driver.version, driver.name(&scope))), expected, "{info}");
        }
        assert_ne!(prefix("c1"), prefix("c2"));
    }

    #[test]
    fn slice_sets_memory_max_and_disables_swap_only_if_given_a_memory_limit() {
        let limits = PodsLimits { memory_bytes: 7, pids: Some(9), cpu_shares: 3072 };
        let properties = |memory, version| slice_properties(&limits, memory, version).join(" ");
        assert_eq!(properties(Some(7), 2), "CPUWeight=300 TasksMax=9 MemoryMax=7 MemorySwapMax=0");
        assert_eq!(properties(None, 1), "CPUWeight=300 TasksMax=9");
        assert_eq!([2, 1024, 1 << 20].map(cpu_weight), [1, 100, 10_000]);
    }

    #[test]
    fn limits_and_usage_are_read_from_cgroup_v1_and_v2() {
        assert_eq!(["4096\n", "max\n", "9223372036854771712\n"].map(limit), [Some(4096), None, None]);
        assert_eq!(unreclaimable("anon 5\nfile 100\nshmem 2\nanon_thp 4\n"), 7);
        assert_eq!(unreclaimable("rss 0\nshmem 0\ntotal_cache 100\ntotal_rss 5\ntotal_shmem 2\n"), 7);
    }
}

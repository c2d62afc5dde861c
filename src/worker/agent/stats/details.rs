//! What only scrapers need, and is therefore read only when one asks: network, block I/O, throttling, limits, swap.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::collector::Source;
use crate::usage::process::{self, Interface};
use crate::usage::{CpuLimits, DeviceIo, Throttling, machine};

/// The details of a node and its pods.
#[derive(Debug, Clone, Default)]
pub(crate) struct Details {
    pub node: String,
    /// In seconds since 1970.
    pub boot_time: Option<u64>,
    /// The node's part of the machine's cores, in thousandths.
    pub millicores: Option<u64>,
    /// The node's part of the machine's memory.
    pub memory_capacity: Option<u64>,
    /// The swap space in use; `None` on a shared machine.
    pub swap: Option<u64>,
    /// The interface with the default route; `None` on a shared machine.
    pub interface: Option<Interface>,
    /// By uid.
    pub pods: BTreeMap<String, PodDetails>,
}

/// The details of a pod.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodDetails {
    /// The id of its sandbox.
    pub id: String,
    /// The path of its sandbox's cgroup.
    pub cgroup: String,
    /// Empty with host networking.
    pub interfaces: Vec<Interface>,
    /// Of its sandbox and containers.
    pub processes: u64,
    /// By name.
    pub containers: BTreeMap<String, ContainerDetails>,
}

/// The details of a running container.
#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerDetails {
    pub id: String,
    pub image: String,
    /// The path of its cgroup.
    pub cgroup: String,
    pub cpu_limits: Option<CpuLimits>,
    /// `None` without a CPU limit.
    pub throttling: Option<Throttling>,
    pub memory_limit: Option<u64>,
    pub swap: Option<u64>,
    pub oom_kills: Option<u64>,
    pub processes: Option<u64>,
    pub threads: Option<u64>,
    /// By device path.
    pub block_io: Vec<(String, DeviceIo)>,
}

/// Reads the details of a node that is one of `share` on its machine.
pub(super) fn read(node: String, share: u32, sources: BTreeMap<String, Vec<Arc<Source>>>) -> Details {
    let (memory, parts) = (machine::memory(), u64::from(share.max(1)));
    let interface = runtime::docker::default_interface().filter(|_| parts == 1);
    let mut devices = BTreeMap::new();
    Details {
        node,
        boot_time: machine::boot_time(),
        millicores: machine::cores().map(|cores| cores * 1000 / parts),
        memory_capacity: memory.map(|memory| memory.total / parts),
        swap: memory.filter(|_| parts == 1).map(|memory| memory.swap),
        interface: interface
            .and_then(|name| process::interfaces(std::process::id()).into_iter().find(|it| it.name == name)),
        pods: sources.into_iter().map(|(uid, sources)| (uid, read_pod(&sources, &mut devices))).collect(),
    }
}

/// `devices` caches the paths of block devices by number.
fn read_pod(sources: &[Arc<Source>], devices: &mut BTreeMap<String, String>) -> PodDetails {
    let mut pod = PodDetails::default();
    for source in sources {
        let Source { id, container, image, host_network, pid, cgroup } = &**source;
        let (path, processes) = (cgroup.path().display().to_string(), cgroup.processes());
        pod.processes += processes.unwrap_or(0);
        let Some(name) = container else {
            (pod.id, pod.cgroup) = (id.clone(), path);
            if !host_network {
                pod.interfaces = process::interfaces(*pid);
            }
            continue;
        };
        let cpu_limits = cgroup.cpu_limits();
        let named = |(number, io): (String, DeviceIo)| {
            let device = devices.entry(number);
            (
                device
                    .or_insert_with_key(|number| machine::block_device(number).unwrap_or_else(|| number.clone()))
                    .clone(),
                io,
            )
        };
        let details = ContainerDetails {
            id: id.clone(),
            image: image.clone(),
            cgroup: path,
            cpu_limits,
            throttling: cpu_limits.and_then(|limits| limits.quota_micros).and_then(|_| cgroup.throttling()),
            memory_limit: cgroup.memory_limit(),
            swap: cgroup.swap(),
            oom_kills: cgroup.oom_kills(),
            processes,
            threads: cgroup.threads(),
            block_io: cgroup.block_io().into_iter().map(named).collect(),
        };
        pod.containers.insert(name.clone(), details);
    }
    pod
}

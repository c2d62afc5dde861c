//! The usage of a hollow node: the same made-up figures for every running container.

use pods::observed::RuntimeSnapshot;

use super::summary::{ContainerStats, Cpu, CpuRate, NodeStats, PodStats, Summary};
use crate::limits::SAMPLE_INTERVAL;
use crate::usage::Memory;

const CPU: Cpu = Cpu { total_nanos: 0, rate: Some(CpuRate { nano_cores: 25_000_000, window: SAMPLE_INTERVAL }) };
const MEMORY_BYTES: u64 = 64 << 20;

/// A sample with the pods that have a running sandbox.
pub(super) fn sample(snapshot: &RuntimeSnapshot) -> Summary {
    let memory = Some(Memory { usage: MEMORY_BYTES, working_set: MEMORY_BYTES, ..Memory::default() });
    let mut pods = Vec::new();
    for (pod, observed) in snapshot.pods.values().filter(|(_, observed)| observed.sandbox().is_some()) {
        let running = observed.containers.iter().filter(|container| container.state.is_running());
        let containers = running
            .map(|container| ContainerStats { name: container.name.clone(), cpu: CPU, memory, ..Default::default() })
            .collect();
        pods.push(PodStats { pod: pod.clone(), cpu: CPU, memory, containers, ..PodStats::default() });
    }
    Summary { time: base::clock::now(), node: NodeStats { cpu: Some(CPU), memory, ..NodeStats::default() }, pods }
}

//! One sample: reads the CPU and memory of each container's cgroup, and keeps what rates and counters need.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use pods::observed::{ObservedPod, RuntimeSnapshot};
use runtime::{PodRef, State};

use super::figures::Figures;
use super::meter::Meter;
use super::summary::{ContainerStats, Cpu, CpuRate, NodeStats, PodStats};
use crate::usage::machine::MachineMemory;
use crate::usage::process::OwnUsage;
use crate::usage::{Cgroup, Memory};

/// Where the usage of a running sandbox or container is read.
#[derive(Debug)]
pub(super) struct Source {
    pub id: String,
    /// The container's name; `None` for a sandbox.
    pub container: Option<String>,
    pub image: String,
    pub host_network: bool,
    pub pid: u32,
    pub cgroup: Cgroup,
}

/// Finds the main process and the cgroup of a sandbox or container by its id.
pub(super) type Find<'a> = &'a dyn Fn(&str) -> Option<(u32, Cgroup)>;

/// The readings of the machine from which a node's usage follows.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Machine {
    pub cpu_nanos: Option<u64>,
    pub memory: Option<MachineMemory>,
    pub agent: Option<OwnUsage>,
    /// How many agents share it.
    pub share: u32,
}

/// What is remembered between samples.
#[derive(Debug, Default)]
pub(super) struct Collector {
    pods: BTreeMap<String, TrackedPod>,
    /// The CPU time that pods have used between samples, including pods that are gone.
    pods_cpu_nanos: u64,
    node: Option<Meter>,
}

#[derive(Debug, Default)]
struct TrackedPod {
    /// Including containers that have exited.
    cpu_nanos: u64,
    instances: Vec<Instance>,
}

#[derive(Debug)]
struct Instance {
    source: Arc<Source>,
    /// A sandbox keeps its id when the engine starts it again.
    started: Option<Timestamp>,
    meter: Meter,
}

/// A running sandbox or container, as the runtime lists it.
struct Running<'a> {
    id: &'a str,
    container: Option<&'a runtime::Container>,
    started: Option<Timestamp>,
}

fn running(observed: &ObservedPod) -> impl Iterator<Item = Running<'_>> {
    let sandbox = observed.sandbox().map(|sandbox| (&sandbox.id, &sandbox.state, None));
    let is_latest = |one: &&runtime::Container| observed.latest(&one.name).is_some_and(|latest| latest.id == one.id);
    let containers = observed.containers.iter().filter(is_latest).map(|one| (&one.id, &one.state, Some(one)));
    sandbox.into_iter().chain(containers).filter_map(|(id, state, container)| match state {
        State::Running { started } => Some(Running { id, container, started: *started }),
        State::Created | State::Exited(_) => None,
    })
}

fn add<T: std::ops::Add<Output = T>>(sum: Option<T>, part: Option<T>) -> Option<T> {
    match (sum, part) {
        (Some(sum), Some(part)) => Some(sum + part),
        (sum, part) => sum.or(part),
    }
}

impl Collector {
    /// Samples the pods that have a running sandbox, and forgets all others.
    pub fn pods(
        &mut self,
        snapshot: &RuntimeSnapshot,
        find: Find<'_>,
        figures: &Figures,
        now: Instant,
    ) -> Vec<PodStats> {
        self.pods.retain(|uid, _| snapshot.pods.contains_key(uid));
        let mut pods = Vec::with_capacity(snapshot.pods.len());
        for (pod, observed) in snapshot.pods.values() {
            if let Some(mut stats) = self.pod(pod, observed, find, now) {
                figures.fill(&mut stats, |name| observed.latest(name).map(|instance| instance.attempt));
                pods.push(stats);
            }
        }
        pods
    }

    fn pod(&mut self, pod: &PodRef, observed: &ObservedPod, find: Find<'_>, now: Instant) -> Option<PodStats> {
        let tracked = self.pods.entry(pod.uid.clone()).or_default();
        let mut known = std::mem::take(&mut tracked.instances);
        let host_network = observed.sandbox()?.host_network;
        let mut stats = PodStats { pod: pod.clone(), ..PodStats::default() };
        let mut rates = Vec::new();
        for Running { id, container, started } in running(observed) {
            let position = known.iter().position(|it| it.source.id == id && it.started == started);
            let last = position.map(|position| known.swap_remove(position));
            let source = last.as_ref().map(|last| last.source.clone()).or_else(|| {
                let (pid, cgroup) = find(id)?;
                let (container, image) = container.map(|it| (it.name.clone(), it.image.clone())).unzip();
                let image = image.unwrap_or_default();
                Some(Arc::new(Source { id: id.to_owned(), container, image, host_network, pid, cgroup }))
            });
            let Some(source) = source else { continue };
            let Some(total_nanos) = source.cgroup.cpu_nanos() else {
                // Kept, so that its counter is not added a second time if the failure is temporary.
                tracked.instances.extend(last);
                continue;
            };
            let used = last.as_ref().map(|last| total_nanos.saturating_sub(last.meter.last()));
            tracked.cpu_nanos += used.unwrap_or(total_nanos);
            self.pods_cpu_nanos += used.unwrap_or(0);
            let mut meter = last.map_or_else(|| Meter::new(now, total_nanos), |last| last.meter);
            let (cpu, memory) = (meter.read(now, total_nanos), source.cgroup.memory());
            rates.push(cpu.rate);
            stats.memory = add(stats.memory, memory);
            stats.processes = add(stats.processes, source.cgroup.threads());
            match container {
                Some(container) => {
                    let name = container.name.clone();
                    stats.containers.push(ContainerStats { name, started, cpu, memory, rootfs: None, logs: None });
                }
                None => stats.started = started,
            }
            tracked.instances.push(Instance { source, started, meter });
        }
        tracked.instances.shrink_to_fit();
        stats.containers.shrink_to_fit();
        let sum = |one: CpuRate, other: CpuRate| CpuRate {
            nano_cores: one.nano_cores.saturating_add(other.nano_cores),
            window: one.window.min(other.window),
        };
        let rate = rates.into_iter().reduce(|one, other| Some(sum(one?, other?)))?;
        stats.cpu = Cpu { total_nanos: tracked.cpu_nanos, rate };
        Some(stats)
    }

    /// The CPU and memory of the node, after [`Self::pods`].
    ///
    /// Agents that share a machine each report a part of it as their capacity, so each counts only itself and its pods.
    pub fn node(&mut self, machine: Machine, pods: &[PodStats], now: Instant) -> NodeStats {
        let (cpu_nanos, memory) = if machine.share > 1 {
            let agent = machine.agent.unwrap_or_default();
            let bytes = agent.resident_bytes;
            let own = Memory { usage: bytes, working_set: bytes, rss: bytes, ..Memory::default() };
            let memory = pods.iter().filter_map(|pod| pod.memory).fold(own, |sum, pod| sum + pod);
            (machine.agent.map(|agent| agent.cpu_nanos + self.pods_cpu_nanos), Some(memory))
        } else {
            (machine.cpu_nanos, machine.memory.map(|memory| memory.used))
        };
        let memory_available = machine.memory.zip(memory).map(|(whole, used)| {
            (whole.total / u64::from(machine.share.max(1))).saturating_sub(used.working_set).min(whole.available)
        });
        let cpu = cpu_nanos.map(|total| self.node.get_or_insert_with(|| Meter::new(now, total)).read(now, total));
        NodeStats { cpu, memory, memory_available, ..NodeStats::default() }
    }

    /// The sandboxes and containers of the last sample, by pod uid.
    pub fn sources(&self) -> BTreeMap<String, Vec<Arc<Source>>> {
        let sources = |pod: &TrackedPod| pod.instances.iter().map(|instance| instance.source.clone()).collect();
        self.pods.iter().map(|(uid, pod)| (uid.clone(), sources(pod))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::fixtures::FakeNode;
    use std::time::Duration;

    const MILLI: u64 = 1_000_000;

    fn millicores(cpu: Cpu) -> Option<u64> {
        cpu.rate.map(|rate| rate.nano_cores / MILLI)
    }

    #[test]
    fn pod_cpu_counter_survives_a_container_restart() {
        let (mut node, mut collector, start) = (FakeNode::default(), Collector::default(), Instant::now());
        let mut sample = |node: &FakeNode, second| {
            let now = start + Duration::from_secs(second);
            collector.pods(&node.snapshot(), &|id| node.find(id), &Figures::default(), now)
        };
        node.run("sandbox", None, 10 * MILLI, Some(1));
        node.run("first", Some("main"), 100 * MILLI, Some(20));
        let pod = sample(&node, 0).remove(0);
        assert_eq!((pod.cpu.total_nanos, pod.cpu.rate, pod.memory.unwrap().working_set), (110 * MILLI, None, 21));
        assert_eq!(pod.processes, Some(2));

        node.set_usage("first", 600 * MILLI, Some(20));
        let pod = sample(&node, 1).remove(0);
        assert_eq!([pod.cpu, pod.containers[0].cpu].map(millicores), [Some(500); 2]);

        node.remove("first");
        node.run("second", Some("main"), 5 * MILLI, Some(7));
        let pod = sample(&node, 2).remove(0);
        assert_eq!((pod.cpu.total_nanos, pod.cpu.rate), (615 * MILLI, None));
        assert_eq!(
            pod.containers.iter().map(|it| it.cpu).collect::<Vec<_>>(),
            [Cpu { total_nanos: 5 * MILLI, rate: None }]
        );

        node.remove("second");
        node.remove("sandbox");
        assert!(sample(&node, 3).is_empty());
        assert!(collector.sources().is_empty());
    }

    #[test]
    fn unreadable_stats_are_omitted() {
        let mut node = FakeNode::default();
        node.run("sandbox", None, 1000, None);
        node.run("first", Some("main"), 1000, None);
        let sample =
            |find: Find<'_>| Collector::default().pods(&node.snapshot(), find, &Figures::default(), Instant::now());
        assert!(sample(&|_| None).is_empty(), "simulated containers have no cgroup");
        let pod = sample(&|id| node.find(id)).remove(0);
        assert_eq!(
            (pod.memory, pod.containers[0].memory, pod.cpu.total_nanos),
            (None, None, 2000),
            "no memory controller"
        );
    }

    #[test]
    fn an_agent_that_shares_its_machine_counts_only_itself_and_its_pods() {
        // The share, the machine's available memory, and the expected millicores, working set and available memory.
        for (share, available, expected) in
            [(1, 700, (1500, 200, 700)), (3, 700, (510, 50, 250)), (3, 100, (510, 50, 100)), (30, 700, (510, 50, 0))]
        {
            let (mut node, mut collector, start) = (FakeNode::default(), Collector::default(), Instant::now());
            node.run("sandbox", None, 0, Some(40));
            let [_, stats] = [0, 1].map(|second| {
                let now = start + Duration::from_secs(second);
                node.set_usage("sandbox", (9000 + 500 * second) * MILLI, Some(40));
                let used = Memory { working_set: 900 - available, ..Memory::default() };
                let machine = Machine {
                    cpu_nanos: Some(1500 * second * MILLI),
                    memory: Some(MachineMemory { total: 900, available, used, swap: 0 }),
                    agent: Some(OwnUsage { cpu_nanos: 10 * second * MILLI, resident_bytes: 10 }),
                    share,
                };
                let pods = collector.pods(&node.snapshot(), &|id| node.find(id), &Figures::default(), now);
                collector.node(machine, &pods, now)
            });
            let cpu = millicores(stats.cpu.unwrap()).unwrap();
            assert_eq!((cpu, stats.memory.unwrap().working_set, stats.memory_available.unwrap()), expected, "{share}");
        }
    }
}

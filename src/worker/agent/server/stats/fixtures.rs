//! A sample of a node with one pod.

use std::time::Duration;

use jiff::Timestamp;
use runtime::PodRef;

use crate::stats::{
    ContainerDetails, ContainerStats, Cpu, CpuRate, Details, NodeStats, PodDetails, PodStats, Summary, VolumeStats,
};
use crate::usage::process::{Interface, Traffic};
use crate::usage::{DeviceIo, DiskUsage, FileSystem, Memory, Throttling};

pub(super) fn sample() -> (Summary, Details) {
    let rate = Some(CpuRate { nano_cores: 250_000_000, window: Duration::from_secs(5) });
    let cpu = |millis: u64| Cpu { total_nanos: millis * 1_000_000, rate };
    let memory = |working_set| Some(Memory { working_set, rss: 50, cache: 40, ..Memory::default() });
    let (started, used) = (Timestamp::from_millisecond(60_500).ok(), DiskUsage { bytes: 4096, inodes: 2 });
    let fs = FileSystem { capacity_bytes: 8192, ..FileSystem::default() };
    let container = ContainerStats {
        name: "main".into(),
        started,
        cpu: cpu(1500),
        memory: memory(70),
        rootfs: Some(used),
        logs: None,
    };
    let pod = PodStats {
        pod: PodRef { namespace: "ns".into(), name: "web".into(), uid: "uid".into() },
        started,
        cpu: cpu(2500),
        memory: memory(77),
        processes: Some(2),
        containers: vec![container],
        volumes: vec![VolumeStats { name: "data".into(), claim: Some("data-web".into()), used, fs }],
        ephemeral_storage: Some(used),
    };
    let node =
        NodeStats { cpu: Some(cpu(9500)), memory: memory(700), memory_available: Some(300), ..Default::default() };
    (Summary { time: Timestamp::UNIX_EPOCH, node, pods: vec![pod] }, details())
}

fn details() -> Details {
    let container = ContainerDetails {
        id: "c1".into(),
        image: "nginx:1".into(),
        cgroup: "/c1".into(),
        throttling: Some(Throttling { periods: 10, throttled_periods: 4, throttled_nanos: 250_000_000 }),
        memory_limit: Some(200),
        swap: Some(3),
        block_io: vec![("/dev/sda".into(), DeviceIo { read_bytes: 11, written_bytes: 12, reads: 13, writes: 14 })],
        ..ContainerDetails::default()
    };
    let interface = Interface {
        name: "eth0".into(),
        received: Traffic { bytes: 1, packets: 2, errors: 3, dropped: 4 },
        transmitted: Traffic { bytes: 5, packets: 6, errors: 7, dropped: 8 },
    };
    let pod = PodDetails {
        id: "s1".into(),
        cgroup: "/s1".into(),
        interfaces: vec![interface],
        processes: 2,
        containers: [("main".into(), container)].into(),
    };
    Details { node: "n1".into(), millicores: Some(500), pods: [("uid".into(), pod)].into(), ..Details::default() }
}

/// The lines of an exposition that are no comments.
pub(super) fn series(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.starts_with('#')).collect()
}

//! How a machine's resources are divided between its pods and everything else. Pure.

use objects::quantity::Quantity;
use placement::Amounts;
use runtime::{PodsCgroup, PodsLimits};

const MIB: u64 = 1 << 20;

/// The least that a configured reservation must leave to a node's pods: millicores, bytes of memory, process ids.
const LEFT_MIN: (u64, u64, u64) = (10, 64 * MIB, 64);

/// What is kept from the pods of a machine. Amounts that are `None` have a default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reserved {
    /// Thousandths of a core.
    pub cpu_milli: Option<u64>,
    /// Bytes of memory.
    pub memory: Option<u64>,
    /// Bytes of the disk of the data folder.
    pub ephemeral_storage: Option<u64>,
    /// Processes and threads.
    pub pids: Option<u64>,
}

/// A whole machine, which several agents may share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Machine {
    pub cpu_milli: u64,
    pub memory: u64,
    /// The bytes of the disk that local volumes cannot take.
    pub disk: u64,
    /// `None` where the kernel does not tell.
    pub pids: Option<u64>,
    /// The number of agents.
    pub share: u64,
    /// For how many parties there is a default reservation: the system, and a master. 0 with simulated containers.
    pub parties: u64,
}

/// The hard eviction thresholds of a node, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EvictionMargins {
    pub memory: u64,
    pub disk: u64,
}

/// A node's part of its machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Budget {
    /// What pods may request.
    pub allocatable: Amounts,
    /// What they can use. The memory limit includes the eviction threshold, so that the agent acts before the kernel.
    pub limits: PodsLimits,
    /// The configured amounts that are ignored, each with the reason.
    pub ignored: Vec<String>,
}

/// The budget of a node with room for so many `pods`. In place of an amount that leaves nothing, the default applies.
pub(crate) fn budget(machine: &Machine, reserved: &Reserved, margins: EvictionMargins, pods: i64) -> Budget {
    let Machine { cpu_milli, memory, disk, share, parties, .. } = *machine;
    let mut ignored = Vec::new();
    let mut choose = |key: &str, wanted: Option<u64>, default: u64, (whole, left_min): (u64, u64)| match wanted {
        Some(amount) if whole.saturating_sub(amount) / share >= left_min => amount,
        Some(amount) => {
            let [amount, whole, used] = [amount, whole, default].map(|amount| format(key, amount));
            ignored.push(format!(
                "reserved.{key} is {amount}, which leaves pods too little of {whole}, so {used} is reserved: lower \
                 it in the node's configuration"
            ));
            default
        }
        None => default,
    };
    let default = (parties * (256 * MIB + memory / 20).min(2048 * MIB)).min(memory / 5 * 2);
    let kept_memory = choose("memory", reserved.memory, default, (memory, LEFT_MIN.1));
    let kept_cpu = choose("cpu", reserved.cpu_milli, (parties * 100).min(cpu_milli / 2), (cpu_milli, LEFT_MIN.0));
    let kept_disk =
        choose("ephemeralStorage", reserved.ephemeral_storage, parties * (disk / 50).min(512 * MIB), (disk, 1));
    // The engine's shims take about 25 threads for each pod, outside of the pods' cgroup.
    let pids = machine
        .pids
        .map(|all| (all - choose("pids", reserved.pids, (all / 5).max(4096).min(all / 2), (all, LEFT_MIN.2))) / share);
    let left = |whole: u64, kept: u64, margin: u64| {
        i64::try_from(((whole - kept) / share).saturating_sub(margin)).unwrap_or(i64::MAX)
    };
    let allocatable = Amounts {
        cpu_milli: left(cpu_milli, kept_cpu, 0),
        memory: left(memory, kept_memory, margins.memory),
        ephemeral_storage: left(disk, kept_disk, margins.disk),
        pods,
        ..Amounts::default()
    };
    let limits = PodsLimits {
        // The kernel counts pages.
        memory_bytes: (memory - kept_memory) / share / MIB * MIB,
        pids,
        cpu_shares: (cpu_shares(cpu_milli, kept_cpu) / share).clamp(2, 262_144),
    };
    Budget { allocatable, limits, ignored }
}

/// The weight of all pods against the 1024 of the system's services. These get more than their reservation when they
/// need it, a core or a quarter of the machine: a master that waits for its turn sends its heartbeats late.
fn cpu_shares(cpu_milli: u64, reserved: u64) -> u64 {
    let kept = reserved.max(cpu_milli / 4).max((cpu_milli / 2).min(1000)).max(1);
    1024 * cpu_milli.saturating_sub(kept) / kept
}

fn format(key: &str, amount: u64) -> String {
    match key {
        "cpu" => Quantity::from_milli(i64::try_from(amount).unwrap_or(i64::MAX)).to_string(),
        "pids" => amount.to_string(),
        _ => format!("{}Mi", amount / MIB),
    }
}

/// Which of the `wanted` limits a cgroup lacks, each with its remedy.
pub(crate) fn unenforced(wanted: &PodsLimits, cgroup: &PodsCgroup) -> Vec<String> {
    let memory = match cgroup.memory_limit_bytes {
        None => Some(
            "pods can take all memory, because the memory cgroup controller is missing: add cgroup_enable=memory \
             cgroup_memory=1 to the kernel command line (/boot/firmware/cmdline.txt on Raspberry Pi OS) and reboot"
                .to_owned(),
        ),
        Some(limit) if limit > wanted.memory_bytes => Some(format!(
            "pods use more than their new memory limit of {}, which applies once they use less: move some to other nodes",
            format("memory", wanted.memory_bytes)
        )),
        Some(_) => None,
    };
    let pids = (wanted.pids.is_some() && cgroup.pids_limit.is_none())
        .then(|| "pods can take all process ids: enable the pids cgroup controller".to_owned());
    memory.into_iter().chain(pids).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * MIB;

    fn machine(cores: u64, gibibytes: u64, share: u64, parties: u64) -> Machine {
        Machine {
            cpu_milli: cores * 1000,
            memory: gibibytes * GIB,
            disk: 100 * GIB,
            pids: Some(32_768),
            share,
            parties,
        }
    }

    #[test]
    fn the_default_reservation_grows_with_the_machine_and_with_a_master() {
        // Allocatable millicores, the memory limit in MiB, and the CPU weight.
        for (machine, expected) in [
            (machine(1, 1, 1, 1), (900, 716, 1024)),
            (machine(1, 1, 1, 2), (800, 614, 1024)),
            (machine(4, 10, 1, 1), (3900, 9472, 3072)),
            (machine(4, 10, 1, 2), (3800, 8704, 3072)),
            (machine(64, 256, 1, 2), (63_800, 258_048, 3072)),
            (machine(2, 10, 3, 2), (600, 2901, 341)),
            (machine(8, 16, 1, 0), (8000, 16_384, 3072)),
        ] {
            let Budget { allocatable, limits, ignored } =
                budget(&machine, &Reserved::default(), EvictionMargins::default(), 110);
            assert_eq!((allocatable.cpu_milli, limits.memory_bytes / MIB, limits.cpu_shares), expected, "{machine:?}");
            assert_eq!((limits.pids, ignored), (Some(26_215 / machine.share), Vec::new()), "{machine:?}");
        }
    }

    #[test]
    fn allocatable_is_capacity_less_reservation_and_hard_threshold() {
        let reserved =
            Reserved { cpu_milli: Some(3000), memory: Some(GIB), ephemeral_storage: Some(0), pids: Some(768) };
        let margins = EvictionMargins { memory: 100 * MIB, disk: 2 * GIB };
        let Budget { allocatable, limits, .. } = budget(&machine(4, 4, 1, 2), &reserved, margins, 7);
        let (memory, ephemeral_storage) = (2972 << 20, 98 << 30);
        assert_eq!(allocatable, Amounts { cpu_milli: 1000, memory, ephemeral_storage, pods: 7, ..Amounts::default() });
        assert_eq!(limits, PodsLimits { memory_bytes: 3 * GIB, pids: Some(32_000), cpu_shares: 341 });
    }

    #[test]
    fn reservation_that_leaves_nothing_allocatable_is_reported_and_ignored() {
        let (machine, none) = (machine(2, 4, 1, 1), Reserved::default());
        let default = budget(&machine, &none, EvictionMargins::default(), 110);
        for (reserved, words) in [
            (Reserved { memory: Some(4 * GIB - MIB), ..none }, "reserved.memory is 4095Mi"),
            (Reserved { cpu_milli: Some(2000), ..none }, "reserved.cpu is 2,"),
            (Reserved { ephemeral_storage: Some(u64::MAX), ..none }, "reserved.ephemeralStorage"),
            (Reserved { pids: Some(40_000), ..none }, "reserved.pids is 40000"),
        ] {
            let found = budget(&machine, &reserved, EvictionMargins::default(), 110);
            assert!(found.ignored.len() == 1 && found.ignored[0].contains(words), "{:?}", found.ignored);
            assert_eq!((&found.allocatable, found.limits), (&default.allocatable, default.limits), "{words}");
        }
    }

    #[test]
    fn unenforced_limits_of_the_pods_cgroup_are_reported_with_a_fix() {
        let wanted = PodsLimits { memory_bytes: GIB, pids: Some(9), cpu_shares: 2 };
        for (memory_limit_bytes, pids_limit, expected) in [
            (Some(GIB), Some(9), None),
            (None, Some(9), Some("cgroup_enable=memory")),
            (Some(2 * GIB), Some(9), Some("1024Mi")),
            (Some(GIB), None, Some("pids cgroup controller")),
        ] {
            let found =
                unenforced(&wanted, &PodsCgroup { path: "/p".into(), version: 2, memory_limit_bytes, pids_limit });
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(found.concat().contains(expected.unwrap_or_default()), "{found:?}");
        }
    }
}

//! The resources that are kept from pods, for the system and for a master on the same machine. The scheduler respects
//! them through the node's `allocatable`, and the kernel through the limits of the cgroup of all pods.

pub(crate) mod budget;

use std::sync::Arc;
use std::time::Instant;

use base::Stopping;
use placement::Amounts;

use crate::context::Context;
use crate::instruments::CGROUP_OPERATIONS;
use crate::limits::PODS_CGROUP_RETRY;
use crate::{Options, Signal};
use budget::{Budget, EvictionMargins, Machine};

/// The budget of a node with this `capacity`; `disk_bytes` is the size of the disk for pods.
pub(crate) fn plan(options: &Options, info: &runtime::Info, capacity: &Amounts, disk_bytes: u64) -> Budget {
    let (share, amount) = (u64::from(options.share.max(1)), |amount: i64| u64::try_from(amount).unwrap_or(0));
    let kernel_limit = |name: &str| {
        std::fs::read_to_string(format!("/proc/sys/kernel/{name}"))
            .ok()
            .and_then(|text| text.trim().parse::<u64>().ok())
    };
    let machine = Machine {
        cpu_milli: info.cpu_millis,
        memory: info.memory_bytes,
        disk: amount(capacity.ephemeral_storage).saturating_mul(share),
        pids: ["pid_max", "threads-max"].into_iter().filter_map(kernel_limit).min(),
        share,
        parties: if info.engine == "docker" { 1 + u64::from(options.beside_master) } else { 0 },
    };
    let margins = EvictionMargins {
        memory: options.eviction.thresholds(Signal::Memory, amount(capacity.memory)).hard,
        disk: options.eviction.thresholds(Signal::NodeFs, disk_bytes).hard / share,
    };
    budget::budget(&machine, &options.reserved, margins, capacity.pods)
}

/// Sets up the cgroup of the pods, and publishes what it does not enforce. Returns whether it enforces everything.
pub(crate) async fn enforce(context: &Context, budget: &Budget) -> bool {
    let start = Instant::now();
    let limited = context.runtime.limit_pods(budget.limits).await;
    CGROUP_OPERATIONS.observe("update", start.elapsed());
    let unenforced = match limited {
        Ok(cgroup) => cgroup.map(|cgroup| budget::unenforced(&budget.limits, &cgroup)).unwrap_or_default(),
        Err(error) => vec![format!("pods can take the resources of the system: {error}")],
    };
    let message = Some([&budget.ignored[..], &unenforced[..]].concat().join("; ")).filter(|text| !text.is_empty());
    let is_new =
        context.reservation_problem.send_if_modified(|known| std::mem::replace(known, message.clone()) != message);
    if let Some(message) = message.filter(|_| is_new) {
        tracing::warn!("{message}");
    }
    unenforced.is_empty()
}

/// Repeats [`enforce`] until it has succeeded, or until `stopping`.
pub(crate) async fn retry(context: Arc<Context>, budget: Budget, stopping: Stopping) {
    while stopping.sleep(PODS_CGROUP_RETRY).await && !Box::pin(enforce(&context, &budget)).await {}
}

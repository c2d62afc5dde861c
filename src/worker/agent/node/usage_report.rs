//! Usage reports to the masters, for `metrics.k8s.io` and autoscalers. A report that fails is not repeated: the next
//! sample replaces it.
//!
//! Reports have a route of their own, which keeps heartbeats small, and are no more frequent than heartbeats.

use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use client::Call;
use http::Method;
use serde_json::{Value, json};

use crate::context::{Context, UsageRecipient};
use crate::stats::{ContainerStats, CpuRate, PodStats, Summary};

/// The deadline of a report: a little longer than a master waits for a leader.
const REPORT_DEADLINE: Duration = Duration::from_secs(4);
/// So many reports fail before a warning, and between warnings: about five minutes.
const FAILURES_PER_WARNING: u64 = 60;

/// Reports each sample until `stopping`, but not more often than heartbeats are sent.
pub(crate) async fn report_usage(context: Arc<Context>, stopping: Stopping) {
    stopping.unless(Box::pin(report_samples(&context))).await;
}

async fn report_samples(context: &Context) {
    let (mut samples, mut recipients) = (context.stats.subscribe(), context.usage_recipient.subscribe());
    let mut failures = 0_u64;
    loop {
        tokio::select! {
            Ok(()) = samples.changed() => {}
            // The previous master may have died with the last report.
            Ok(()) = recipients.changed() => {}
            else => return,
        }
        let (summary, recipient) = (samples.borrow_and_update().clone(), recipients.borrow_and_update().clone());
        let Some(UsageRecipient { master, interval }) = recipient else { continue };
        let call = Call::new(Method::POST, "/barque/v1/usage").json(&report(&context.options.node, &summary));
        drop(summary);
        let sent = context.client.request_to(&master, call.deadline(REPORT_DEADLINE).repeatable()).await;
        match sent.and_then(|response| response.json("the usage report")) {
            Ok(_) => failures = 0,
            Err(error) => {
                failures += 1;
                if failures.is_multiple_of(FAILURES_PER_WARNING) {
                    tracing::warn!(%master, %error, failures, "failed to report usage; kubectl top omits this node");
                }
            }
        }
        tokio::time::sleep(interval).await;
    }
}

/// The report of a sample, as `store::usage::UsageReport` reads it. Memory that cannot be measured is zero.
fn report(node: &str, summary: &Summary) -> Value {
    let timestamp_ms = summary.time.as_millisecond();
    let usage = summary.node.cpu.and_then(|cpu| cpu.rate).map(|rate| {
        json!({"timestampMs": timestamp_ms, "windowMs": rate.window.as_millis(), "cpuNanocores": rate.nano_cores,
            "memoryBytes": summary.node.memory.map_or(0, |memory| memory.working_set)})
    });
    let pods: Vec<Value> = summary.pods.iter().filter_map(|pod| pod_report(pod, timestamp_ms)).collect();
    json!({"node": node, "usage": usage, "pods": pods})
}

/// `None` until all running containers have a CPU rate: the sum of some would be too low.
fn pod_report(stats: &PodStats, timestamp_ms: i64) -> Option<Value> {
    let rates: Vec<CpuRate> = stats.containers.iter().map(|container| container.cpu.rate).collect::<Option<_>>()?;
    // Autoscalers distrust a window that begins before the pod was ready, so the longest is the safe one.
    let window = rates.iter().map(|rate| rate.window).max()?;
    let container = |(container, rate): (&ContainerStats, CpuRate)| {
        json!({"name": container.name, "cpuNanocores": rate.nano_cores,
            "memoryBytes": container.memory.map_or(0, |memory| memory.working_set)})
    };
    let containers: Vec<Value> = stats.containers.iter().zip(rates).map(container).collect();
    Some(json!({"namespace": stats.pod.namespace, "name": stats.pod.name, "uid": stats.pod.uid,
        "timestampMs": timestamp_ms, "windowMs": window.as_millis(), "containers": containers}))
}

#[cfg(test)]
mod tests {
    use crate::usage;

    use super::*;
    use crate::stats::{Cpu, NodeStats};
    use runtime::PodRef;
    use store::usage::{ContainerUsage, NodeUsage, PodUsage, UsageReport};

    fn cpu(window_seconds: Option<u64>) -> Cpu {
        let rate = window_seconds.map(|seconds| CpuRate { nano_cores: 7, window: Duration::from_secs(seconds) });
        Cpu { total_nanos: 1, rate }
    }

    #[test]
    fn usage_report_has_working_sets_and_omits_pods_without_complete_cpu_rates() {
        let memory = Some(usage::Memory { usage: 90, working_set: 50, ..Default::default() });
        let pod = |name: &str, windows: &[Option<u64>]| {
            let container = |window: &Option<u64>| ContainerStats {
                name: "c".into(),
                cpu: cpu(*window),
                memory,
                ..Default::default()
            };
            let pod = PodRef { namespace: "d".into(), name: name.into(), uid: "u".into() };
            PodStats { pod, containers: windows.iter().map(container).collect(), ..Default::default() }
        };
        let summary = Summary {
            time: jiff::Timestamp::from_second(9).unwrap(),
            node: NodeStats { cpu: Some(cpu(Some(5))), memory: None, ..Default::default() },
            pods: vec![pod("ready", &[Some(2), Some(5)]), pod("starting", &[Some(5), None]), pod("ended", &[])],
        };
        let container = ContainerUsage { name: "c".into(), cpu_nanocores: 7, memory_bytes: 50 };
        let (namespace, name, uid, containers) = ("d".into(), "ready".into(), "u".into(), vec![container; 2]);
        let expected = UsageReport {
            node: "n".into(),
            usage: Some(NodeUsage { timestamp_ms: 9_000, window_ms: 5_000, cpu_nanocores: 7, memory_bytes: 0 }),
            pods: vec![PodUsage { namespace, name, uid, timestamp_ms: 9_000, window_ms: 5_000, containers }],
        };
        assert_eq!(serde_json::from_value::<UsageReport>(report("n", &summary)).unwrap(), expected);
        assert_eq!(report("n", &Summary::default()), json!({"node": "n", "usage": null, "pods": []}));
    }
}

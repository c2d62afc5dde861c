//! The network's numbers for Prometheus: those of rules for Services under the names of upstream's kube-proxy
//! (`pkg/proxy/metrics/metrics.go`), those of the name server under CoreDNS', and Barque's own.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base::metrics::{Exposition, Histogram, Labels};
use network_model::view::View;
use pods::dns::CLUSTER_DOMAIN;
use router::dns::Counters;
use tokio::time::Instant;

/// The first bucket for the duration of a synchronization, as upstream's, and how many there are.
const FIRST: Duration = Duration::from_millis(1);
const BUCKETS: usize = 15;
/// How long rules may fail to follow the cluster before the node counts as unfit for traffic, as upstream's.
const LATE: Duration = Duration::from_secs(60);

/// What the network of a node counts.
pub(crate) struct Numbers {
    took: Histogram,
    failures: AtomicU64,
    /// The time of the last success, in microseconds since 1970; 0 before the first.
    succeeded: AtomicU64,
    /// Since when no synchronization has succeeded.
    failing: Mutex<Option<Instant>>,
    /// How many nodes' machines do not answer.
    dead: AtomicU64,
    dns: Mutex<Option<Arc<Counters>>>,
}

impl Default for Numbers {
    fn default() -> Self {
        Self {
            took: Histogram::doubling(FIRST, BUCKETS),
            failures: AtomicU64::new(0),
            succeeded: AtomicU64::new(0),
            failing: Mutex::default(),
            dead: AtomicU64::new(0),
            dns: Mutex::default(),
        }
    }
}

impl Numbers {
    /// Counts a synchronization of the rules that began then.
    pub fn synced(&self, began: Instant, good: bool) {
        self.took.observe(began.elapsed());
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        if good {
            *failing = None;
            let now = u64::try_from(base::clock::now().as_microsecond()).unwrap_or(0);
            self.succeeded.store(now, Ordering::Relaxed);
        } else {
            failing.get_or_insert(began);
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether the rules have failed to follow the cluster for so long that load balancers should know.
    pub fn is_late(&self) -> bool {
        let failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        failing.is_some_and(|since| since.elapsed() > LATE)
    }

    /// Notes the pods of nodes whose machines do not answer.
    pub fn set_gone(&self, view: &View, gone: &BTreeSet<Ipv4Addr>) {
        let routers = view.nodes.values().filter_map(|node| node.ipv4_range()?.hosts().next());
        let dead = routers.filter(|router| gone.contains(router)).count();
        self.dead.store(u64::try_from(dead).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Notes the counters of a new name server.
    pub fn set_dns(&self, counters: &Arc<Counters>) {
        *self.dns.lock().unwrap_or_else(PoisonError::into_inner) = Some(counters.clone());
    }

    /// Adds all numbers of a node with a router to a text for Prometheus.
    pub fn show(&self, view: &View, node: &str, text: &mut Exposition) {
        let family = || Labels::new([("ip_family", "IPv4")]);
        text.histograms(
            "kubeproxy_sync_proxy_rules_duration_seconds",
            "Time taken to sync Service rules",
            [(family(), &self.took)],
        );
        let succeeded = Duration::from_micros(self.succeeded.load(Ordering::Relaxed));
        text.gauges(
            "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
            "Time of the last successful sync of Service rules",
            [(family(), succeeded)],
        );
        text.counters(
            "kubeproxy_sync_proxy_rules_nftables_sync_failures_total",
            "Failed syncs of Service rules",
            [(family(), self.failures.load(Ordering::Relaxed))],
        );
        let endpoints: usize = view.slices.values().map(|slice| slice.endpoints.len()).sum();
        text.gauge("barque_network_services", "Services known to the node", view.services.len());
        text.gauge("barque_network_endpoints", "Endpoints known to the node, ready or not", endpoints);
        let others = view.nodes.values().filter(|other| other.name != node && other.ipv4_range().is_some()).count();
        text.gauge("barque_network_peers", "Other nodes that have a pod CIDR", others);
        text.gauge("barque_network_dead_peers", "Other nodes that are unreachable", self.dead.load(Ordering::Relaxed));
        if let Some(counters) = &*self.dns.lock().unwrap_or_else(PoisonError::into_inner) {
            counters.show(CLUSTER_DOMAIN, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use network_model::view::Node;
    use serde_json::json;
    use std::collections::BTreeMap;

    #[tokio::test(start_paused = true)]
    async fn rules_are_reported_stale_after_a_minute_of_sync_failures() {
        let numbers = Numbers::default();
        let mut late = Vec::new();
        for good in [true, false, false, true] {
            numbers.synced(Instant::now(), good);
            tokio::time::advance(LATE + Duration::from_secs(1)).await;
            late.push(numbers.is_late());
        }
        assert_eq!(late, [false, true, true, false]);
        let mut text = Exposition::default();
        numbers.show(&View::default(), "a", &mut text);
        let text = text.finish();
        assert!(text.contains("sync_failures_total{ip_family=\"IPv4\"} 2\n"), "{text}");
        assert!(text.contains("rules_duration_seconds_count{ip_family=\"IPv4\"} 4\n"), "{text}");
    }

    #[test]
    fn peer_metrics_count_other_nodes_with_a_pod_cidr_and_the_dead_among_them() {
        let node = |name: &str, range: &str| {
            (name.to_owned(), Arc::new(Node::read(&json!({"metadata": {"name": name}, "spec": {"podCIDR": range}}))))
        };
        let nodes = [node("a", "10.1.1.0/24"), node("b", "10.1.2.0/24"), node("c", "10.1.3.0/24"), node("d", "")];
        let view = View { nodes: Arc::new(BTreeMap::from(nodes)), ..View::default() };
        let numbers = Numbers::default();
        numbers.set_gone(&view, &router::rules::pods_of(&view.nodes["b"]));
        let mut text = Exposition::default();
        numbers.show(&view, "a", &mut text);
        let text = text.finish();
        assert!(
            text.contains("\nbarque_network_peers 2\n") && text.contains("\nbarque_network_dead_peers 1\n"),
            "{text}"
        );
    }
}

//! Size of the state compared with its limit: a warning in the log before writes are refused, and metrics.

use std::time::Duration;

use base::Stopping;
use base::metrics::{Exposition, Labels};
use objects::CompactSort;
use state::State;
use store::Store;
use tracing::warn;

/// Interval between checks, while the state changes.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Percentage of the limit from which on there are warnings; and another one after each step, not each time that the
/// size varies.
const PERCENT_WARNED: u64 = 80;
const PERCENT_STEP: u64 = 5;
/// Resources that a warning names: the largest ones.
const NAMED_MAX: usize = 3;

/// Logs a warning when the state comes near its limit, until `stopping`.
pub async fn watch(store: Store, stopping: Stopping) {
    let mut changes = store.changes();
    let mut warned = 0;
    loop {
        check(&store, &mut warned);
        let changed = stopping.unless(changes.changed()).await;
        if !matches!(changed, Some(Ok(()))) || !stopping.sleep(CHECK_EVERY).await {
            return;
        }
    }
}

fn check(store: &Store, warned: &mut u64) {
    let (state, max) = (store.current(), store.bytes_max());
    let percent = percent(state.bytes(), max);
    if is_due(percent, warned) {
        let (mib, mib_max, most) = (state.bytes() >> 20, max >> 20, largest(&state));
        warn!(
            percent,
            mib,
            mib_max,
            most,
            "cluster state is nearing its size limit, at which writes that grow it are rejected. Delete unused \
             objects, or give every master more memory (and raise stateMibMax if it is set)"
        );
    }
}

/// Percentage of the limit in use, rounded up, so that a state without any room is full.
fn percent(bytes: u64, max: u64) -> u64 {
    bytes.saturating_mul(100).div_ceil(max.max(1))
}

/// Whether a warning is due; `warned` is the step of the last one.
fn is_due(percent: u64, warned: &mut u64) -> bool {
    let step = percent / PERCENT_STEP;
    let is_due = percent >= PERCENT_WARNED && step > *warned;
    *warned = if is_due { step } else { step.saturating_add(1).min(*warned) };
    is_due
}

/// The largest resources, as `configmaps 1900 MiB, secrets 12 MiB`.
fn largest(state: &State) -> String {
    let mut sizes: Vec<_> = state.bytes_by_resource().collect();
    sizes.compact_sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let named = sizes.iter().take(NAMED_MAX).map(|(resource, bytes)| format!("{resource} {} MiB", bytes >> 20));
    named.collect::<Vec<_>>().join(", ")
}

/// The sizes in the Prometheus text format; upstream's names where the meaning is the same.
pub fn metrics(store: &Store) -> String {
    let state = store.current();
    let mut text = Exposition::default();
    text.gauge("apiserver_storage_size_bytes", "Size of all stored objects", state.bytes());
    let help = "Size at which writes that make the state grow are refused";
    text.gauge("barque_storage_limit_bytes", help, store.bytes_max());
    let sizes = state.bytes_by_resource().map(|(resource, bytes)| {
        (Labels::new([("group", resource.group())]).with("resource", resource.plural()), bytes)
    });
    text.gauges("apiserver_resource_size_estimate_bytes", "Size of the stored objects of a resource", sizes);
    text.into_families()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use objects::{Key, Object, kind};
    use serde_json::json;
    use state::Change;
    use store::testing::DirectProposer;

    use super::*;

    #[test]
    fn size_warning_is_logged_per_threshold_and_not_per_change() {
        let mut warned = 0;
        let seen = [10, 79, 80, 82, 85, 84, 85, 100, 99, 100, 60, 79, 80, 300];
        let news: Vec<u64> = seen.into_iter().filter(|percent| is_due(*percent, &mut warned)).collect();
        assert_eq!(news, [80, 85, 100, 80, 300]);
        let begun = [(0, 0), (0, 9), (790, 1_000), (791, 1_000), (999, 1_000)].map(|(bytes, max)| percent(bytes, max));
        assert_eq!(begun, [0, 0, 79, 80, 100]);
    }

    #[test]
    fn metrics_have_the_size_of_each_resource() {
        let (store, direct) = DirectProposer::start();
        let put = |resource: &str, name: &str| {
            let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"k": "x".repeat(1 << 20)},
                "metadata": {"name": name, "namespace": "d", "uid": name}});
            let object = Object::new(kind::by_kind("v1", "ConfigMap").unwrap(), &value).unwrap();
            direct.write(vec![Change::Put { key: Key::new(resource, "d", name), object: Arc::new(object) }]);
        };
        put("configmaps", "a");
        put("deployments.apps", "a");
        put("deployments.apps", "b");
        let store = store.limited_to(7 << 20);
        let (text, bytes) = (metrics(&store), store.current().bytes());
        assert!(text.contains(&format!("\napiserver_storage_size_bytes {bytes}\n")), "{text}");
        assert!(text.contains("\nbarque_storage_limit_bytes 7340032\n"), "{text}");
        let deployments = "\napiserver_resource_size_estimate_bytes{group=\"apps\",resource=\"deployments\"} 2097";
        assert!(text.contains(deployments), "{text}");
        assert_eq!(largest(&store.current()), "deployments.apps 2 MiB, configmaps 1 MiB");
    }
}

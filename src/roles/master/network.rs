//! The IPv6 ranges in this master's configuration, compared with those of the cluster: the first leader that has some
//! records them, and they stay.

use base::Stopping;
use objects::allocation::{Ipv6Ranges, Network};
use store::Store;
use tracing::warn;

/// Waits until the cluster has IPv6 ranges, and warns if this master's configuration has others.
pub async fn compare(configured: Network, store: Store, stopping: Stopping) {
    let Some(configured) = configured.ipv6 else { return };
    let mut changes = store.changes();
    loop {
        changes.borrow_and_update();
        if let Some(recorded) = registry::network(&store.current()).and_then(|network| network.ipv6) {
            if let Some(difference) = difference(configured, recorded) {
                warn!("{difference}");
            }
            return;
        }
        if !matches!(stopping.unless(changes.changed()).await, Some(Ok(()))) {
            return;
        }
    }
}

fn difference(configured: Ipv6Ranges, recorded: Ipv6Ranges) -> Option<String> {
    (configured != recorded).then(|| {
        format!(
            "podRangeIPv6 and serviceRangeIPv6 are {} and {} in this master's configuration, but {} and {} in the \
             cluster, and cannot be changed: use the cluster's values",
            configured.pods, configured.services, recorded.pods, recorded.services
        )
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use store::testing::DirectProposer;

    use super::*;

    #[test]
    fn cidrs_that_differ_from_the_clusters_are_reported() {
        let network = |pods| Network::DEFAULT.with_ipv6(Some(pods), Some("fd13::/112")).unwrap().ipv6.unwrap();
        assert_eq!(difference(network("fd12::/48"), network("fd12::/48")), None);
        let text = difference(network("fd12::/48"), network("fd14::/48")).unwrap();
        assert!(text.contains("fd12::/48 and fd13::/112 in this") && text.contains("fd14::/48 and fd13"), "{text}");
    }

    #[tokio::test]
    async fn cidr_comparison_waits_for_the_cluster_record() {
        let (store, direct) = DirectProposer::start();
        let network = Network::DEFAULT.with_ipv6(Some("fd12::/48"), Some("fd13::/112")).unwrap();
        compare(Network::DEFAULT, store.clone(), Stopping::never()).await;
        let mut comparing = std::pin::pin!(compare(network, store, Stopping::never()));
        let write = |network: Network| {
            let object = std::sync::Arc::new(network.record("u", base::clock::now()).unwrap());
            direct.write(vec![state::Change::Put { key: Network::key(), object }]);
        };
        write(Network::DEFAULT);
        assert_eq!((&mut comparing).now_or_never(), None, "there are none yet");
        write(network);
        comparing.await;
    }
}

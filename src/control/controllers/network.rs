//! The address ranges of the cluster, which the first leader records before any controller runs. A later one adds those
//! of IPv6 addresses, if its configuration names some and the cluster has none.

use std::time::Duration;

use base::{Backoff, Stopping};
use objects::Key;
use objects::allocation::{DEFAULT_RANGE, Network, RANGES};
use registry::{Draft, value_of};
use state::Stored;
use store::FencedStore;

use crate::{Error, Options};

/// The shortest and the longest delay after a write that failed.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));

/// The options with the ranges that the cluster has; `None` when the tenure is over.
pub(crate) async fn settle(store: &FencedStore, options: Options, stopping: &Stopping) -> Option<Options> {
    let mut pauses = Backoff::doubling(PAUSES.0, PAUSES.1);
    loop {
        match recorded(store, options.network).await {
            Ok(network) => return Some(Options { network, ..options }),
            Err(error) if error.is_fenced() => return None,
            Err(error) => tracing::warn!(%error, "failed to record cluster CIDRs, retrying"),
        }
        if !stopping.sleep(pauses.next_delay()).await {
            return None;
        }
    }
}

/// The recorded ranges; `founding` is recorded for a new cluster.
async fn recorded(store: &FencedStore, founding: Network) -> Result<Network, Error> {
    let state = store.current();
    if let (Some(network), Some(record)) = (registry::network(&state), state.get(&Network::key())) {
        let extended = Network { ipv6: network.ipv6.or(founding.ipv6), ..network };
        return if extended == network { Ok(network) } else { extend(store, record, network, extended).await };
    }
    // A cluster with a ServiceCIDR was founded by a release that knew no other ranges than the default ones.
    let is_older = state.get(&Key::new(RANGES, "", DEFAULT_RANGE)).is_some();
    let network = if is_older { Network { ipv6: founding.ipv6, ..Network::DEFAULT } } else { founding };
    let mut draft = Draft::new();
    draft.record(Network::key(), network.record(&base::random::uid(), base::clock::now())?);
    match draft.commit(store).await {
        // Controllers have to run to make room; the next leader records the ranges. A new cluster has nothing to make
        // room with, and waits: a later leader would take it for an older one, with other ranges.
        Err(registry::Error::Store(error @ (store::Error::Full { .. } | store::Error::DisksFull))) if is_older => {
            tracing::warn!(
                %error,
                "failed to record cluster CIDRs, so new nodes get no pod CIDR; free up space, then restart this master"
            );
            return Ok(Network { ipv6: None, ..network });
        }
        outcome => drop(outcome?),
    }
    Ok(network)
}

/// Adds the ranges of IPv6 addresses to the record of a cluster that has none.
async fn extend(store: &FencedStore, record: &Stored, known: Network, extended: Network) -> Result<Network, Error> {
    let mut draft = Draft::new();
    draft.replace(record, extended.amended(value_of(record)?)?);
    match draft.commit(store).await {
        Ok(_) => {
            tracing::info!(network = %extended.to_value(), "enabled IPv6 for the cluster");
            Ok(extended)
        }
        // Controllers have to run to make room.
        Err(registry::Error::Store(error @ (store::Error::Full { .. } | store::Error::DisksFull))) => {
            tracing::warn!(%error, "failed to record IPv6 CIDRs; free up space, then restart this master");
            Ok(known)
        }
        Err(error) => Err(error.into()),
    }
}

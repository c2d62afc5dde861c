//! The newest epoch that a `barque gateway` has seen, in a file beside its kubeconfig. A gateway that restarts while only
//! masters of an older epoch answer must not lead to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::Backoff;
use client::{Kubeconfig, NewestEpoch};
use identity::{CaBundle, Epoch, files};
use tracing::{info, warn};

use crate::Error;

/// Shortest and longest pause before a failed write is repeated.
const WRITE_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(600));

/// Epochs by the hash of their cluster's certificate authority: a kubeconfig may be replaced by that of another cluster.
type Epochs = BTreeMap<String, String>;

/// The saved epoch of the cluster with this authority; the first one if none is saved.
pub fn load(kubeconfig: &Path, trust: &CaBundle) -> Epoch {
    let path = path_of(kubeconfig);
    let own = read(&path).into_iter().filter(|(authority, _)| trust.has(authority));
    let newest = own.filter_map(|(_, epoch)| epoch.parse().ok()).max_by_key(Epoch::number).unwrap_or_default();
    if let Some(began) = newest.began() {
        info!(%began, file = %path.display(), "cluster was rebuilt or restored, rejecting masters of earlier epochs");
    }
    newest
}

/// Saves each epoch after `saved`, for as long as the gateway runs.
pub async fn keep(kubeconfig: Option<PathBuf>, newest: NewestEpoch, mut saved: Epoch) {
    let mut seen = newest.subscribe();
    let mut pause = Backoff::doubling(WRITE_PAUSE.0, WRITE_PAUSE.1);
    while seen.wait_for(|epoch| epoch.is_after(&saved)).await.is_ok() {
        // Without an authority to check them against, anybody's answer could name an epoch.
        let Some(kubeconfig) = kubeconfig.clone() else {
            warn!(
                "cluster was rebuilt or restored, but the new epoch cannot be saved without --kubeconfig; after a \
                 restart the gateway may use stale masters"
            );
            return;
        };
        let epoch = newest.get();
        let saving = base::spawn_blocking(move || {
            save(&kubeconfig, &Kubeconfig::load(&kubeconfig)?.trust, &epoch).map(|()| epoch)
        });
        match saving.await {
            Ok(Ok(epoch)) => saved = epoch,
            Ok(Err(error)) => {
                warn!(%error, "failed to save cluster epoch; after a restart the gateway may use stale masters");
                tokio::time::sleep(pause.next_delay()).await;
            }
            // The process ends.
            Err(_) => return,
        }
    }
}

fn save(kubeconfig: &Path, trust: &CaBundle, epoch: &Epoch) -> Result<(), Error> {
    let path = path_of(kubeconfig);
    let mut epochs = read(&path);
    epochs.extend(trust.hashes()?.into_iter().map(|authority| (authority, epoch.to_string())));
    Ok(files::write_private(&path, serde_json::json!(epochs).to_string().as_bytes())?)
}

fn read(path: &Path) -> Epochs {
    let epochs = match files::read_private(path) {
        Ok(None) => Ok(Epochs::new()),
        Ok(Some(text)) => serde_json::from_str(&text).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    epochs.unwrap_or_else(|error| {
        warn!(error, file = %path.display(), "failed to load saved cluster epoch, fetching it from the masters");
        Epochs::new()
    })
}

fn path_of(kubeconfig: &Path) -> PathBuf {
    kubeconfig.with_added_extension("epoch")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_epoch_applies_only_to_its_own_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = folder.path().join("config");
        let [one, other] = ["one", "other"].map(|id| identity::Authority::generate(id).unwrap().serving().unwrap());
        let [early, late] = ["20-a-1", "30-b-1"].map(|text| text.parse::<Epoch>().unwrap());
        std::fs::write(path_of(&kubeconfig), "{").unwrap();
        assert!(load(&kubeconfig, &one).is_first(), "a damaged file stops no gateway");
        save(&kubeconfig, &one, &late).unwrap();
        assert!(load(&kubeconfig, &other).is_first());
        save(&kubeconfig, &other, &early).unwrap();
        assert_eq!([load(&kubeconfig, &one), load(&kubeconfig, &other)], [late, early]);
    }
}

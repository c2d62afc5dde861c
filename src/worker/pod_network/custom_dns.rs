//! Follows the administrator's DNS rules, and saves them for a start without masters.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Stopping, blocking, task};
use client::{Client, ListWatch, Reflector, RevisionFloor};
use network_model::dns_config;
use network_model::dns_config::{Data, LAST_VALID, NAMESPACE, Rules};
use serde::Deserialize;
use tokio::sync::watch;

use crate::context::Context;

/// The file beside the router's state.
const FILE: &str = "dns.json";
/// The pause while masters forbid the ConfigMap, as those of older releases do.
const FORBIDDEN_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The pause after a failure to save.
const SAVE_PAUSE: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
struct ConfigMap {
    #[serde(default)]
    data: Data,
}

/// Returns the saved rules, and keeps them up to date until `stopping`.
pub(crate) async fn start(
    context: &Context,
    floor: &RevisionFloor,
    stopping: &Stopping,
) -> watch::Receiver<Arc<Rules>> {
    let current = Current::load(context.state_file.with_file_name(FILE)).await;
    let rules = current.rules.subscribe();
    let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps?fieldSelector=metadata.name%3D{LAST_VALID}");
    let source = ListWatch { path, floor: floor.clone() };
    let (client, stopping) = ((*context.client).clone(), stopping.clone());
    task::spawn("DNS rules", async move {
        stopping.unless(Box::pin(follow(client, source, &stopping, current))).await;
    });
    rules
}

async fn follow(client: Client, source: ListWatch, stopping: &Stopping, mut current: Current) {
    // A reflector would retry every few seconds.
    let mut pause = Backoff::doubling(FORBIDDEN_PAUSE.0, FORBIDDEN_PAUSE.1);
    while client.list(&source.path).await.is_err_and(|error| error.code() == Some(403)) {
        tracing::debug!("masters do not serve DNS rules yet, retrying");
        pause.wait().await;
    }
    let reflector = Reflector::start(client, source, stopping, serde_json::from_value::<ConfigMap>);
    let mut changes = reflector.subscribe();
    loop {
        let snapshot = reflector.snapshot();
        if snapshot.synced {
            current.update(snapshot.objects.values().next().map(|map| map.data.clone()).unwrap_or_default());
            current.save().await;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(SAVE_PAUSE), if !current.is_saved => {}
        }
    }
}

/// The rules in effect, and their file.
struct Current {
    rules: watch::Sender<Arc<Rules>>,
    data: Data,
    path: PathBuf,
    is_saved: bool,
}

impl Current {
    async fn load(path: PathBuf) -> Self {
        let mut current =
            Self { rules: watch::Sender::default(), data: Data::new(), path: path.clone(), is_saved: true };
        if let Ok(bytes) = blocking(move || std::fs::read(path)).await {
            match serde_json::from_slice(&bytes) {
                Ok(data) => current.is_saved = current.update(data),
                Err(error) => {
                    let path = current.path.display();
                    tracing::warn!(%path, %error, "failed to read saved DNS rules; none apply until a master answers");
                    current.is_saved = false;
                }
            }
        }
        current
    }

    /// Puts valid content into effect, and returns whether it is valid.
    fn update(&mut self, data: Data) -> bool {
        if data == self.data {
            return true;
        }
        // The leader has checked the name servers' addresses.
        match dns_config::parse(&data, &[]) {
            Ok(rules) => {
                tracing::info!(rules = %rules.summary(), "applied DNS rules");
                self.rules.send_replace(Arc::new(rules));
                (self.data, self.is_saved) = (data, false);
                true
            }
            Err(error) => {
                tracing::warn!(%error, "failed to parse {NAMESPACE}/{LAST_VALID}, keeping the previous DNS rules");
                false
            }
        }
    }

    async fn save(&mut self) {
        if self.is_saved {
            return;
        }
        let Ok(bytes) = serde_json::to_vec(&self.data) else { return };
        let path = self.path.clone();
        match blocking(move || base::files::replace_file(&path, &bytes)).await {
            Ok(()) => self.is_saved = true,
            Err(error) => tracing::warn!(error, "failed to save DNS rules, retrying"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn last_valid_dns_rules_survive_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("later").join(FILE);
        let hosts = |text: &str| Data::from([("hosts".to_owned(), text.to_owned())]);
        let has_host = |current: &Current| current.rules.borrow().find("a.test").is_some();
        let mut current = Current::load(path.clone()).await;
        assert!(current.update(hosts("192.0.2.1 a.test")) && !current.update(hosts("a.test")));
        current.save().await;
        assert!(has_host(&current) && !current.is_saved, "the directory is missing");
        std::fs::create_dir(folder.path().join("later")).unwrap();
        current.save().await;
        assert!(has_host(&Current::load(path.clone()).await));

        current.update(Data::new());
        current.save().await;
        assert!(!has_host(&current) && !has_host(&Current::load(path.clone()).await));

        std::fs::write(&path, "{").unwrap();
        Current::load(path.clone()).await.save().await;
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "{}", "a damaged file is replaced");
    }
}

//! Checks the administrator's DNS rules, and copies valid ones to the ConfigMap that nodes follow.
//!
//! So the last valid content is in the state, where a new leader and a new node find it.

use std::net::IpAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use network_model::dns_config;
use network_model::dns_config::{LAST_VALID, Mistakes, NAMESPACE, Rules, SOURCE};
use objects::{Key, Resource};
use registry::Draft;
use serde_json::json;
use state::{Event, State, Stored};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::{background, kind_named, map_at};
use crate::{Context, Error};

const NAME: &str = "cluster-dns-controller";
/// The annotation of the copy with the `resourceVersion` that it was made from.
const SOURCE_VERSION: &str = "network.barque/source-version";
/// The ConfigMap that k3s reads.
const COREDNS_CUSTOM: &str = "coredns-custom";
/// How often a mistake is reported again, because events expire.
const REMINDER: Duration = Duration::from_mins(30);

/// The controller.
pub(crate) struct CustomDns {
    context: Context,
}

impl CustomDns {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if &*key.name == COREDNS_CUSTOM {
            if let Some(stored) = state.get(key) {
                let message = format!(
                    "Cluster DNS ignores this ConfigMap: put hosts, zones and rewrites into {NAMESPACE}/{SOURCE}"
                );
                self.context.record_event(NAME, stored, true, "IgnoredDNSConfig", message);
            }
            return Ok(Requeue::Never);
        }
        let copy = state.get(&config_map(LAST_VALID));
        let Some(source) = state.get(key) else {
            if let Some(copy) = copy {
                let mut draft = Draft::new();
                draft.delete(copy, &background(), base::clock::now())?;
                draft.commit(&self.context.store).await?;
            }
            return Ok(Requeue::Never);
        };
        let content = source.typed::<ConfigMap>()?;
        match check(&content, &self.dns_addresses(&state)) {
            Ok(rules) => {
                if self.write_copy(&state, source, &content).await? {
                    let message = format!("Sent to the nodes ({})", rules.summary());
                    self.context.record_event(NAME, source, false, "DNSConfigApplied", message);
                }
                Ok(Requeue::Never)
            }
            Err(mistakes) => {
                let effect = if copy.is_some() { "the last valid content stays" } else { "no rules are" };
                let message = format!("Rejected, {effect} in effect: {mistakes}");
                self.context.record_event(NAME, source, true, "InvalidDNSConfig", message);
                Ok(Requeue::After(REMINDER))
            }
        }
    }

    /// The addresses at which nodes answer queries. In an upgraded cluster `kube-dns` may not have the usual one.
    fn dns_addresses(&self, state: &State) -> Vec<IpAddr> {
        let service = state.get(&Key::new("services", NAMESPACE, "kube-dns"));
        let service = service.and_then(|stored| stored.typed::<Service>().ok());
        let address = service.and_then(|service| service.spec.as_ref()?.cluster_ip.as_ref()?.parse().ok());
        vec![address.unwrap_or_else(|| self.context.options.network.dns())]
    }

    /// Returns whether the copy has changed.
    async fn write_copy(&self, state: &State, source: &Stored, content: &ConfigMap) -> Result<bool, Error> {
        let (data, version) = (json!(content.data.clone().unwrap_or_default()), source.revision.0.to_string());
        let mut draft = Draft::new();
        match state.get(&config_map(LAST_VALID)) {
            None => {
                let copy = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data,
                    "metadata": {"name": LAST_VALID, "namespace": NAMESPACE, "annotations": {SOURCE_VERSION: version}}});
                draft.create(&self.context.registry, state, kind_named("v1", "ConfigMap")?, copy).await?;
            }
            Some(copy) => {
                draft.edit(copy, |copy| {
                    copy["data"] = data;
                    map_at(&mut copy["metadata"], "annotations")[SOURCE_VERSION] = json!(version);
                })?;
            }
        }
        let has_changed = !draft.is_empty();
        draft.commit(&self.context.store).await?;
        Ok(has_changed)
    }
}

fn check(content: &ConfigMap, cluster_dns: &[IpAddr]) -> Result<Rules, Mistakes> {
    // kubectl puts a file there that is not UTF-8.
    let mut binary = Mistakes::default();
    for key in content.binary_data.iter().flat_map(|data| data.keys()) {
        binary.add(key, None, "is in binaryData: save the file as UTF-8 and put it into data");
    }
    if !binary.is_empty() {
        return Err(binary);
    }
    dns_config::parse(content.data.as_ref().unwrap_or(&dns_config::Data::new()), cluster_dns)
}

fn config_map(name: &str) -> Key {
    Key::new("configmaps", NAMESPACE, name)
}

impl Controller for CustomDns {
    fn name(&self) -> &'static str {
        NAME
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["configmaps".into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        vec![config_map(SOURCE), config_map(COREDNS_CUSTOM)]
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let key = event.key();
        match (&*key.namespace, &*key.name) {
            (NAMESPACE, SOURCE | LAST_VALID) => vec![config_map(SOURCE)],
            (NAMESPACE, COREDNS_CUSTOM) => vec![key.clone()],
            _ => Vec::new(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

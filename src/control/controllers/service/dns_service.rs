//! The Service `kube-dns`, by whose name and labels charts find the cluster's DNS. Nodes answer at its address, so that
//! it has no endpoints.
//!
//! It is created if there is none, and never changed: a user may bring a DNS server with a Service of this name.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::allocation::{Holder, ServiceResource};
use objects::{Key, Resource};
use registry::value_of;
use serde_json::json;
use state::{Event, State};

use super::{services, system_service};
use crate::framework::runner::{Controller, Requeue};
use crate::{Context, Error};

const NAME: &str = "kube-dns";
const NAMESPACE: &str = "kube-system";
const PORT: u16 = 53;

/// The controller.
pub(crate) struct DnsService {
    context: Context,
}

impl DnsService {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let is_there = state.get(&Key::new("namespaces", "", NAMESPACE)).is_some_and(|one| !one.meta().deleting);
        if state.get(key).is_some() || !is_there {
            return Ok(Requeue::Never);
        }
        let mut service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": NAME, "namespace": NAMESPACE,
                "labels": {"k8s-app": NAME, "kubernetes.io/name": "CoreDNS"}},
            "spec": {"type": "ClusterIP", "ports": [
                {"name": "dns", "port": PORT, "protocol": "UDP", "targetPort": PORT},
                {"name": "dns-tcp", "port": PORT, "protocol": "TCP", "targetPort": PORT},
            ]},
        });
        let address = self.context.options.network.dns();
        let record = state.get(&ServiceResource::Address(address).key());
        let holder = record.and_then(|record| value_of(record).ok()).and_then(|record| Holder::named_by(&record));
        // In a cluster that is older than this Service another one may have the address.
        if record.is_none() || holder == Some(Holder::of(key)) {
            service["spec"]["clusterIP"] = json!(address.to_string());
            service["spec"]["clusterIPs"] = json!([address.to_string()]);
        }
        system_service::create(&self.context, &state, service).await?;
        Ok(Requeue::Never)
    }
}

impl Controller for DnsService {
    fn name(&self) -> &'static str {
        "dns-service-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![services(), "namespaces".into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        vec![Key::new(services(), NAMESPACE, NAME)]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        let concerns = &*key.name == NAME && &*key.namespace == NAMESPACE || &*key.name == NAMESPACE;
        if concerns { self.all_keys(state) } else { Vec::new() }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

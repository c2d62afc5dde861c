//! The Service `kubernetes`, whose endpoints are the masters.
//!
//! As upstream's `controlplane/controller/kubernetesservice` and `controlplane/reconcilers`. Masters whose URL contains
//! a host name are left out, because Endpoints contain addresses only. Masters on a loopback address, which pods cannot
//! reach, are listed at the Service's cluster IP with their own ports: agents relay those (`pod_network/loopback.rs`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::{Draft, value_of};
use serde_json::{Value, json};
use state::{Event, State};

use super::{SERVICE_NAME, SLICE_MANAGED_BY, endpoint_slices, endpoints, services, system_service};
use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::{background, kind_named};
use crate::{Context, Error};

const COMPONENT: &str = "kubernetes-service-controller";
const NAME: &str = "kubernetes";
const NAMESPACE: &str = "default";
/// Port of the Service.
const PORT: u16 = 443;
/// Port of the masters' API while no master is known.
const API_PORT: u16 = 6443;
/// How often the list of masters is read, as there is no notification of its changes.
// TODO: get notified of membership changes instead of polling.
const INTERVAL: Duration = Duration::from_secs(10);

/// Masters by address type and port, each of which has a slice.
type Masters = BTreeMap<(&'static str, u16), Vec<IpAddr>>;

/// The controller.
pub(crate) struct KubernetesService {
    context: Context,
}

impl KubernetesService {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let masters = masters(&(self.context.options.master_urls)(), self.context.options.network.api());
        self.service(&state, masters.keys().next().map_or(API_PORT, |(_, port)| *port)).await?;
        // While no master has an address, the endpoints stay as they are.
        if !masters.is_empty() {
            self.endpoints(&state, &masters).await?;
            self.slices(&state, &masters).await?;
        }
        Ok(Requeue::After(INTERVAL))
    }

    async fn service(&self, state: &State, port: u16) -> Result<(), Error> {
        let key = Key::new(services(), NAMESPACE, NAME);
        let ports = json!([{"name": "https", "port": PORT, "protocol": "TCP", "targetPort": port}]);
        let mut draft = Draft::new();
        if let Some(stored) = state.get(&key) {
            draft.edit(stored, |service| service["spec"]["ports"] = ports)?;
            draft.commit(&self.context.store).await?;
            return Ok(());
        }
        let address = self.context.options.network.api().to_string();
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": NAME, "namespace": NAMESPACE, "labels": {"component": "apiserver", "provider": NAME}},
            "spec": {"type": "ClusterIP", "clusterIP": address, "clusterIPs": [address], "ports": ports},
        });
        system_service::create(&self.context, state, service).await
    }

    async fn endpoints(&self, state: &State, masters: &Masters) -> Result<(), Error> {
        let mut draft = Draft::new();
        let subsets: Vec<Value> = masters
            .iter()
            .map(|((_, port), addresses)| {
                let addresses: Vec<Value> =
                    addresses.iter().map(|address| json!({"ip": address.to_string()})).collect();
                json!({"addresses": addresses, "ports": [{"name": "https", "port": port, "protocol": "TCP"}]})
            })
            .collect();
        let labels = json!({"endpointslice.kubernetes.io/skip-mirror": "true"});
        match state.get(&Key::new(endpoints(), NAMESPACE, NAME)) {
            None => {
                let made = json!({"apiVersion": "v1", "kind": "Endpoints", "subsets": subsets,
                    "metadata": {"name": NAME, "namespace": NAMESPACE, "labels": labels}});
                draft.create(&self.context.registry, state, kind_named("v1", "Endpoints")?, made).await?;
            }
            Some(stored) => {
                draft.edit(stored, |value| {
                    value["subsets"] = Value::Array(subsets);
                    value["metadata"]["labels"] = labels;
                })?;
            }
        }
        draft.commit(&self.context.store).await?;
        Ok(())
    }

    async fn slices(&self, state: &State, masters: &Masters) -> Result<(), Error> {
        let labels = json!({SERVICE_NAME: NAME, SLICE_MANAGED_BY: COMPONENT});
        let mut draft = Draft::new();
        let mut wanted = Vec::new();
        for ((family, port), addresses) in masters {
            let name = slice_name(wanted.is_empty(), family, *port);
            let endpoint =
                |address: &IpAddr| json!({"addresses": [address.to_string()], "conditions": {"ready": true}});
            let endpoints: Vec<Value> = addresses.iter().map(endpoint).collect();
            let ports = json!([{"name": "https", "port": port, "protocol": "TCP"}]);
            let known = state.get(&Key::new(endpoint_slices(), NAMESPACE, &name));
            let fits = |value: &Value| value["addressType"] == *family;
            match known {
                // `addressType` is immutable.
                Some(stored) if !fits(&value_of(stored)?) => {
                    draft.delete(stored, &background(), base::clock::now())?;
                }
                Some(stored) => {
                    draft.edit(stored, |value| {
                        value["endpoints"] = Value::Array(endpoints);
                        value["ports"] = ports;
                        value["metadata"]["labels"] = labels.clone();
                    })?;
                }
                None => {
                    let made = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
                        "metadata": {"name": name, "namespace": NAMESPACE, "labels": labels},
                        "addressType": family, "ports": ports, "endpoints": endpoints});
                    draft
                        .create(
                            &self.context.registry,
                            state,
                            kind_named("discovery.k8s.io/v1", "EndpointSlice")?,
                            made,
                        )
                        .await?;
                }
            }
            wanted.push(name);
        }
        let service = Key::new(services(), NAMESPACE, NAME);
        for old in super::managed_slices(state, &service, COMPONENT)
            .filter(|old| !wanted.iter().any(|name| **name == *old.key.name))
        {
            draft.delete(old, &background(), base::clock::now())?;
        }
        draft.commit(&self.context.store).await?;
        Ok(())
    }
}

/// The name of a slice; the first has the name of the Service, as upstream's only one.
fn slice_name(first: bool, family: &str, port: u16) -> String {
    if first { NAME.to_owned() } else { format!("{NAME}-{}-{port}", family.to_lowercase()) }
}

/// Masters by address type and port, from the URLs of their APIs.
fn masters(urls: &[String], cluster_ip: IpAddr) -> Masters {
    let mut masters = Masters::new();
    for url in urls {
        let host = url.strip_prefix("https://").unwrap_or(url).trim_end_matches('/');
        let Some((host, port)) = host.rsplit_once(':') else { continue };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let (Ok(address), Ok(port)) = (host.parse::<IpAddr>(), port.parse()) else { continue };
        let address = if address.is_ipv4() && address.is_loopback() { cluster_ip } else { address };
        let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        masters.entry((family, port)).or_default().push(address);
    }
    for addresses in masters.values_mut() {
        addresses.sort();
        addresses.dedup();
    }
    masters
}

impl Controller for KubernetesService {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![services(), endpoints(), endpoint_slices()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        vec![Key::new(services(), NAMESPACE, NAME)]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        let concerns = &*key.namespace == NAMESPACE && key.name.starts_with(NAME);
        if concerns { self.all_keys(state) } else { Vec::new() }
    }

    fn sync<'a>(&'a self, _: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile().boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_are_published_by_address_and_port() {
        let urls = [
            "https://10.0.0.2:6443",
            "https://10.0.0.1:6443/",
            "https://[fd00::1]:6443",
            "https://127.0.0.1:7443",
            "https://10.0.0.1:6443",
            "https://m1.example.com:6443",
            "https://10.0.0.3",
            "https://10.0.0.3:x",
            "",
        ];
        let urls: Vec<String> = urls.map(str::to_owned).into();
        let found: Vec<String> = masters(&urls, [10, 96, 0, 1].into())
            .into_iter()
            .map(|((family, port), all)| format!("{family} {port} {all:?}"))
            .collect();
        assert_eq!(found, ["IPv4 6443 [10.0.0.1, 10.0.0.2]", "IPv4 7443 [10.96.0.1]", "IPv6 6443 [fd00::1]"]);
        assert_eq!(
            (slice_name(true, "IPv4", 1), slice_name(false, "IPv6", 1)),
            ("kubernetes".into(), "kubernetes-ipv6-1".into())
        );
    }
}

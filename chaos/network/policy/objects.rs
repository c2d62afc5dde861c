//! The scenario's objects in the cluster.

use std::net::IpAddr;

use client::{Client, PatchKind};
use harness::Error;
use harness::network::idle_pods::{IdlePod, with_client};
use harness::network::machines::Machines;
use serde_json::{Value, json};

use super::matrix::{Layout, pod_manifest, service_port};
use super::random::{Case, NAMESPACES, PODS, POLICIES, PORT_NAMES, PORTS};
use super::sockets::protocols;

/// Creates the namespaces, the pods, and a Service for each pod.
pub fn create(machines: &Machines) -> Result<Layout, Error> {
    let (services, dns, api) = with_client(machines, async |client| {
        for name in NAMESPACES {
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
            client.create("/api/v1/namespaces", &namespace).await?;
        }
        let mut services = Vec::new();
        for (index, (_, namespace)) in PODS.into_iter().enumerate() {
            let path = format!("/api/v1/namespaces/{}/services", NAMESPACES[namespace]);
            services.push(cluster_ips(&client.create(&path, &service(index)).await?)?);
        }
        let dns = cluster_ips(&client.get("/api/v1/namespaces/kube-system/services/kube-dns").await?)?;
        let api = cluster_ips(&client.get("/api/v1/namespaces/default/services/kubernetes").await?)?;
        Ok((services, dns[0], api[0]))
    })?;
    let manifests: Vec<Value> = (0..PODS.len()).map(pod_manifest).collect();
    Ok(Layout { pods: IdlePod::start_all(machines, &manifests)?, services, dns, api, protocols: protocols() })
}

fn service(pod: usize) -> Value {
    let ports = PORT_NAMES.into_iter().flat_map(|(protocol, name)| {
        (0..PORTS.len()).map(move |index| {
            json!({"name": format!("{name}-{index}"), "protocol": protocol, "port": service_port(index), "targetPort": PORTS[index]})
        })
    });
    let name = format!("pod-{pod}");
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"ipFamilyPolicy": "PreferDualStack", "selector": {"name": name}, "ports": ports.collect::<Value>()}})
}

/// At least one address.
fn cluster_ips(service: &Value) -> Result<Vec<IpAddr>, Error> {
    let addresses: Vec<IpAddr> = serde_json::from_value(service["spec"]["clusterIPs"].clone()).unwrap_or_default();
    if addresses.is_empty() {
        Err(Error::Answer(format!("a Service without a cluster IP: {service}")))
    } else {
        Ok(addresses)
    }
}

/// Writes the differences between two cases.
pub async fn change(client: &Client, old: &Case, new: &Case) -> Result<(), Error> {
    for (index, (old, new)) in old.policies.iter().zip(&new.policies).enumerate().filter(|(_, (old, new))| old != new) {
        let collection =
            format!("/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies", NAMESPACES[POLICIES[index]]);
        let path = format!("{collection}/policy-{index}");
        match (old, new) {
            (None, Some(policy)) => client.create(&collection, policy).await?,
            (Some(_), Some(policy)) => client.update(&path, policy).await?,
            (_, None) => client.delete(&path, None).await?,
        };
    }
    let namespaces = NAMESPACES.map(|name| format!("/api/v1/namespaces/{name}"));
    let pods =
        PODS.iter().enumerate().map(|(index, (_, namespace))| format!("{}/pods/pod-{index}", namespaces[*namespace]));
    let paths = namespaces.iter().cloned().chain(pods);
    for (path, labels) in paths.zip(new.namespace_labels.iter().chain(&new.pod_labels)) {
        client.patch(&path, PatchKind::Merge, &json!({"metadata": {"labels": labels}})).await?;
    }
    Ok(())
}

//! The environment variables by which a pod finds Services, as upstream's `pkg/kubelet/envvars` makes them. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use k8s_openapi::api::core::v1::Pod;
use network_model::view::{Port, Service};
use pods::view;
use runtime::EnvVar;

/// The Service of the API: its namespace and its name.
const API: (&str, &str) = ("default", "kubernetes");

/// The variables of Services for a pod's containers: always those of the API's, and unless `enableServiceLinks` is
/// false those of all Services of the pod's namespace that have an address.
pub(crate) fn service_environment<'a>(pod: &Pod, services: impl IntoIterator<Item = &'a Service>) -> Vec<EnvVar> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let links = view::spec(pod).enable_service_links != Some(false);
    let mut chosen: BTreeMap<&str, &Service> = BTreeMap::new();
    for service in services.into_iter().filter(|service| !service.addresses.is_empty()) {
        if links && service.namespace == namespace {
            chosen.insert(&service.name, service);
        } else if (service.namespace.as_str(), service.name.as_str()) == API {
            // A Service of the same name in the pod's namespace takes precedence.
            chosen.entry(&service.name).or_insert(service);
        }
    }
    chosen.into_values().flat_map(variables).collect()
}

fn variables(service: &Service) -> Vec<EnvVar> {
    let (Some(address), Some(first)) = (service.addresses.first(), service.ports.first()) else { return Vec::new() };
    let prefix = variable_name(&service.name);
    let url = |port: &Port| format!("{}://{}", port.protocol, SocketAddr::new(*address, port.port));
    let mut all = vec![
        EnvVar::new(format!("{prefix}_SERVICE_HOST"), address.to_string()),
        EnvVar::new(format!("{prefix}_SERVICE_PORT"), first.port.to_string()),
        EnvVar::new(format!("{prefix}_PORT"), url(first)),
    ];
    for port in &service.ports {
        let number = port.port.to_string();
        if !port.name.is_empty() {
            let name = format!("{prefix}_SERVICE_PORT_{}", variable_name(&port.name));
            all.push(EnvVar::new(name, number.as_str()));
        }
        let link = format!("{prefix}_PORT_{number}_{}", variable_name(port.protocol.as_str()));
        all.extend([
            EnvVar::new(link.as_str(), url(port)),
            EnvVar::new(format!("{link}_PROTO"), port.protocol.as_str()),
            EnvVar::new(format!("{link}_PORT"), number),
            EnvVar::new(format!("{link}_ADDR"), address.to_string()),
        ]);
    }
    all
}

/// A name as part of a variable's.
fn variable_name(name: &str) -> String {
    name.replace('-', "_").to_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures;
    use super::*;
    use serde_json::{Value, json};

    fn service(namespace: &str, name: &str, address: &str, ports: Value) -> Service {
        let spec = json!({"clusterIP": address, "ports": ports});
        Service::read(&json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec}))
    }

    /// The variables as lines.
    fn lines(spec: Value, services: &[Service]) -> Vec<String> {
        let all = service_environment(&fixtures::pod(spec), services);
        all.into_iter().map(|variable| format!("{}={}", variable.name, variable.value)).collect()
    }

    #[test]
    fn service_env_vars_match_the_kubelets() {
        let ports = json!([{"name": "http", "port": 80}, {"name": "dns-udp", "port": 53, "protocol": "UDP"}]);
        let expected = "MY_WEB_SERVICE_HOST=10.0.0.2 MY_WEB_SERVICE_PORT=80 MY_WEB_PORT=tcp://10.0.0.2:80 \
            MY_WEB_SERVICE_PORT_HTTP=80 MY_WEB_PORT_80_TCP=tcp://10.0.0.2:80 MY_WEB_PORT_80_TCP_PROTO=tcp \
            MY_WEB_PORT_80_TCP_PORT=80 MY_WEB_PORT_80_TCP_ADDR=10.0.0.2 \
            MY_WEB_SERVICE_PORT_DNS_UDP=53 MY_WEB_PORT_53_UDP=udp://10.0.0.2:53 MY_WEB_PORT_53_UDP_PROTO=udp \
            MY_WEB_PORT_53_UDP_PORT=53 MY_WEB_PORT_53_UDP_ADDR=10.0.0.2";
        assert_eq!(lines(json!({}), &[service("ns", "my-web", "10.0.0.2", ports)]).join(" "), expected);
        let six = lines(json!({}), &[service("ns", "six", "fd00::2", json!([{"port": 80}]))]);
        assert!(six.contains(&"SIX_PORT=tcp://[fd00::2]:80".to_owned()), "{six:?}");
    }

    #[test]
    fn pod_gets_env_vars_for_the_api_service_and_services_in_its_namespace() {
        let port = || json!([{"name": "https", "port": 443}]);
        let api = || service("default", "kubernetes", "10.0.0.1", port());
        let others = [
            service("ns", "db", "10.0.0.2", port()),
            service("ns", "headless", "None", port()),
            service("default", "db", "10.0.0.3", port()),
            service("other", "kubernetes", "10.0.0.4", port()),
        ];
        let own = service("ns", "kubernetes", "10.0.0.5", port());
        let (db, first, fifth) =
            ("DB_SERVICE_HOST=10.0.0.2", "KUBERNETES_SERVICE_HOST=10.0.0.1", "KUBERNETES_SERVICE_HOST=10.0.0.5");
        let without = json!({"enableServiceLinks": false});
        for (spec, more, expected) in [
            (json!({}), vec![api()], vec![db, first]),
            (json!({"enableServiceLinks": true}), vec![own.clone(), api()], vec![db, fifth]),
            (json!({}), vec![api(), own.clone()], vec![db, fifth]),
            (without.clone(), vec![api(), own], vec![first]),
            (without, vec![], vec![]),
        ] {
            let services = [&others[..], &more[..]].concat();
            let mut hosts = lines(spec.clone(), &services);
            hosts.retain(|line| line.contains("_SERVICE_HOST="));
            assert_eq!(hosts, expected, "{spec}");
        }
    }
}

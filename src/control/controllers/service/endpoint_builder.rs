//! Endpoints of a Service, built from its pods. Pure.
//!
//! Follows upstream's `endpointslice/utils.go` and `controller/endpoint/endpoints_controller.go`.

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use objects::selector::Labels;
use serde_json::{Value, json};

use super::endpoint_pod::EndpointPod;

/// Builds endpoints for a Service.
#[derive(Debug)]
pub(super) struct EndpointBuilder {
    name: String,
    ports: Vec<ServicePort>,
    /// Whether unready pods count as ready (`publishNotReadyAddresses`).
    unready: bool,
    /// Whether the Service has no cluster IP.
    pub headless: bool,
    /// Its address types; Endpoints contain addresses of the first only.
    pub families: Vec<&'static str>,
}

impl EndpointBuilder {
    /// Reads a Service and its selector; `None` without a selector, as its endpoints are not managed here.
    pub fn of(name: &str, service: &Service) -> Option<(Self, Labels)> {
        let spec = service.spec.as_ref()?;
        if spec.type_.as_deref() == Some("ExternalName") {
            return None;
        }
        let selector = spec.selector.as_ref().filter(|selector| !selector.is_empty())?;
        let selector = Labels::from_value(&json!({ "matchLabels": selector })).ok()?;
        let named = spec.ip_families.iter().flatten();
        let mut families: Vec<&str> = named.map(|family| if family == "IPv6" { "IPv6" } else { "IPv4" }).collect();
        if families.is_empty() {
            // An older release stored Services without `ipFamilies`.
            families.push("IPv4");
        }
        let builder = Self {
            name: name.to_owned(),
            ports: spec.ports.clone().unwrap_or_default(),
            unready: spec.publish_not_ready_addresses == Some(true),
            headless: spec.cluster_ip.as_deref() == Some("None"),
            families,
        };
        Some((builder, selector))
    }

    /// The ports of a pod to which the Service's ports lead; `None` when the pod has none of them, and so is no
    /// endpoint.
    pub fn ports(&self, pod: &EndpointPod) -> Option<Value> {
        let mut found = Vec::new();
        for port in &self.ports {
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            let number = match &port.target_port {
                None => Some(port.port),
                Some(IntOrString::Int(number)) => Some(*number),
                Some(IntOrString::String(name)) => pod.named_port(name, protocol),
            };
            let Some(number) = number else { continue };
            let mut shown = json!({"name": port.name.as_deref().unwrap_or(""), "port": number, "protocol": protocol});
            if let Some(application) = &port.app_protocol {
                shown["appProtocol"] = json!(application);
            }
            found.push(shown);
        }
        let none = found.is_empty() && !(self.headless && self.ports.is_empty());
        (!none).then_some(Value::Array(found))
    }

    /// The pod as an endpoint of an EndpointSlice, if it is one. `zone` is that of its node, and `None` when the node
    /// does not exist.
    pub fn endpoint(&self, uid: &str, pod: &EndpointPod, family: &str, zone: Option<&str>) -> Option<Value> {
        let address = pod.address(family)?;
        if pod.is_terminal || zone.is_none() && !self.unready {
            return None;
        }
        let (serving, terminating) = (pod.is_ready, pod.is_terminating);
        let mut endpoint = json!({
            "addresses": [address],
            "conditions": {
                "ready": self.unready || serving && !terminating,
                "serving": serving,
                "terminating": terminating,
            },
            "targetRef": pod.target(uid),
        });
        if let Some(node) = &pod.node {
            endpoint["nodeName"] = json!(node);
        }
        if let Some(zone) = zone.filter(|zone| !zone.is_empty()) {
            endpoint["zone"] = json!(zone);
        }
        if let Some(hostname) = self.hostname(pod) {
            endpoint["hostname"] = json!(hostname);
        }
        Some(endpoint)
    }

    /// The pod as an address of Endpoints, and whether it is ready; `None` when it is no endpoint.
    pub fn address(&self, uid: &str, pod: &EndpointPod) -> Option<(Value, bool)> {
        let ip = pod.address(self.families.first()?)?;
        if pod.is_terminal || pod.is_terminating && !self.unready {
            return None;
        }
        let mut shown = json!({"ip": ip, "targetRef": pod.target(uid)});
        if let Some(node) = &pod.node {
            shown["nodeName"] = json!(node);
        }
        if let Some(hostname) = self.hostname(pod) {
            shown["hostname"] = json!(hostname);
        }
        Some((shown, self.unready || pod.is_ready))
    }

    /// The host name of the pod below the DNS name of the Service.
    fn hostname<'a>(&self, pod: &'a EndpointPod) -> Option<&'a str> {
        let below = pod.subdomain.as_deref() == Some(self.name.as_str());
        pod.hostname.as_deref().filter(|hostname| below && !hostname.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builder(spec: Value) -> EndpointBuilder {
        let mut service =
            json!({"metadata": {"name": "s"}, "spec": {"selector": {"app": "x"}, "ipFamilies": ["IPv4"]}});
        for (key, value) in spec.as_object().unwrap() {
            service["spec"][key] = value.clone();
        }
        EndpointBuilder::of("s", &serde_json::from_value(service).unwrap()).expect("selects pods").0
    }

    /// A ready pod with two named ports, changed at pointers.
    fn pod(changes: &[(&str, Value)]) -> EndpointPod {
        let mut pod = json!({
            "metadata": {"name": "p", "namespace": "n"},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "ports": [
                {"name": "web", "containerPort": 8080}, {"name": "web", "containerPort": 5353, "protocol": "UDP"}]}]},
            "status": {"phase": "Running", "podIP": "10.1.0.5", "podIPs": [{"ip": "10.1.0.5"}, {"ip": "fd00::5"}],
                "conditions": [{"type": "Ready", "status": "True"}]},
        });
        for (pointer, value) in changes {
            let (outer, key) = pointer.rsplit_once('/').unwrap();
            pod.pointer_mut(outer).unwrap()[key] = value.clone();
        }
        EndpointPod::new(&serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn pod_state_determines_endpoint_membership_and_conditions() {
        let plain = json!({"ports": [{"port": 80}]});
        let unready = json!({"ports": [{"port": 80}], "publishNotReadyAddresses": true});
        let leaving = [("/metadata/deletionTimestamp", json!("2026-01-01T00:00:00Z"))];
        let waiting = [("/status/conditions", json!([]))];
        let homeless = [("/status/podIP", json!("")), ("/status/podIPs", json!([]))];
        // The conditions of the pod in an EndpointSlice, and its readiness in Endpoints.
        for (spec, changes, zone, slice, old) in [
            (&plain, &[][..], Some(""), "ready serving", "ready"),
            (&plain, &waiting, Some(""), "", "unready"),
            (&plain, &leaving, Some(""), "serving terminating", "none"),
            (&plain, &homeless, Some(""), "none", "none"),
            (&plain, &[("/status/phase", json!("Failed"))], Some(""), "none", "none"),
            (&plain, &[("/status/phase", json!("Succeeded"))], Some(""), "none", "none"),
            (&plain, &[], None, "none", "ready"),
            (&unready, &[], None, "ready serving", "ready"),
            (&unready, &waiting, Some(""), "ready", "ready"),
            (&unready, &leaving, Some(""), "ready serving terminating", "ready"),
        ] {
            let (builder, pod) = (builder(spec.clone()), pod(changes));
            let found = builder.endpoint("u", &pod, "IPv4", zone).map(|endpoint| {
                let is = |name: &&str| endpoint["conditions"][*name] == true;
                ["ready", "serving", "terminating"].into_iter().filter(is).collect::<Vec<_>>().join(" ")
            });
            assert_eq!(found.as_deref().unwrap_or("none"), slice, "{spec} {changes:?}");
            let found = builder.address("u", &pod).map_or("none", |(_, ready)| if ready { "ready" } else { "unready" });
            assert_eq!(found, old, "{spec} {changes:?}");
        }
    }

    #[test]
    fn target_ports_are_resolved_by_number_or_container_port_name() {
        let sidecar = json!([
            {"name": "once", "ports": [{"name": "side", "containerPort": 1}]},
            {"name": "side", "restartPolicy": "Always", "ports": [{"name": "side", "containerPort": 9000}]}]);
        let pod = pod(&[("/spec/initContainers", sidecar)]);
        for (ports, expected) in [
            (json!([{"port": 80}]), json!([80])),
            (json!([{"port": 80, "targetPort": 8081}]), json!([8081])),
            (json!([{"port": 80, "targetPort": "web"}]), json!([8080])),
            (json!([{"port": 80, "targetPort": "web", "protocol": "UDP"}]), json!([5353])),
            (json!([{"port": 80, "targetPort": "side"}]), json!([9000])),
            (json!([{"port": 80, "targetPort": "none"}, {"port": 81, "targetPort": "web"}]), json!([8080])),
            (json!([{"port": 80, "targetPort": "none"}]), json!(null)),
            (json!([{"port": 80, "targetPort": "web", "protocol": "SCTP"}]), json!(null)),
            (json!([]), json!(null)),
        ] {
            let found = builder(json!({ "ports": ports })).ports(&pod);
            let numbers = found
                .map(|found| found.as_array().unwrap().iter().map(|port| port["port"].clone()).collect::<Vec<_>>());
            assert_eq!(json!(numbers), expected, "{ports}");
        }
        assert_eq!(builder(json!({"clusterIP": "None"})).ports(&pod), Some(json!([])));
        let shown =
            builder(json!({"ports": [{"name": "h", "port": 80, "appProtocol": "kubernetes.io/h2c"}]})).ports(&pod);
        assert_eq!(
            shown,
            Some(json!([{"name": "h", "port": 80, "protocol": "TCP", "appProtocol": "kubernetes.io/h2c"}]))
        );
    }

    #[test]
    fn endpoint_gets_its_zone_and_a_hostname_only_if_the_subdomain_matches_the_service() {
        let builder = builder(json!({"ports": [{"port": 80}], "ipFamilies": ["IPv6", "IPv4"]}));
        let pod = pod(&[("/spec/hostname", json!("h")), ("/spec/subdomain", json!("s"))]);
        assert_eq!(
            builder.endpoint("u", &pod, "IPv6", Some("z1")),
            Some(json!({"addresses": ["fd00::5"], "nodeName": "n1", "zone": "z1", "hostname": "h",
                "conditions": {"ready": true, "serving": true, "terminating": false},
                "targetRef": {"kind": "Pod", "namespace": "n", "name": "p", "uid": "u"}}))
        );
        assert_eq!(builder.address("u", &pod).unwrap().0["ip"], "fd00::5");
        // Below another service's name it has none.
        let other = self::pod(&[("/spec/hostname", json!("h")), ("/spec/subdomain", json!("other"))]);
        assert_eq!(builder.endpoint("u", &other, "IPv4", Some("")).unwrap().get("hostname"), None);
    }

    #[test]
    fn external_name_and_selectorless_services_get_no_endpoints() {
        for spec in [
            json!({"type": "ExternalName", "externalName": "a.b", "selector": {"a": "b"}}),
            json!({"ports": [{"port": 80}]}),
            json!({"ports": [{"port": 80}], "selector": {}}),
        ] {
            let service: Service = serde_json::from_value(json!({"metadata": {"name": "s"}, "spec": spec})).unwrap();
            assert!(EndpointBuilder::of("s", &service).is_none(), "{spec}");
        }
    }
}

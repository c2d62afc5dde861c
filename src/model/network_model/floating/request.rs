//! What a Service asks for, by `spec.loadBalancerIP` and MetalLB's annotations (its `controller/service.go`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Service, ServicePort};

use crate::floating::Problem;

/// The prefixes of MetalLB's annotations; the first takes precedence.
const PREFIXES: [&str; 2] = ["metallb.io", "metallb.universe.tf"];
/// Most characters of a user's text that a message repeats.
const QUOTED_MAX: usize = 100;

/// The addresses that a Service needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// For each of its IP families, whether that is IPv4.
    pub(crate) families: Vec<bool>,
    /// Whether one address is enough: `PreferDualStack`.
    pub(crate) one_suffices: bool,
    /// The addresses that it names, at most one of each family.
    pub(crate) addresses: Vec<IpAddr>,
    /// The pool that it names.
    pub(crate) pool: Option<String>,
}

impl Request {
    /// Reads the request of a Service.
    ///
    /// # Errors
    /// When it names addresses that it cannot have.
    pub fn of(service: &Service) -> Result<Self, Problem> {
        let spec = service.spec.as_ref();
        let families = match spec.and_then(|spec| spec.ip_families.as_deref()).unwrap_or_default() {
            // An older release stored Services without `ipFamilies`.
            [] => vec![true],
            families => families.iter().map(|family| family == "IPv4").collect(),
        };
        let invalid = |message: String| Problem::new("InvalidRequest", message);
        let field = spec.and_then(|spec| spec.load_balancer_ip.as_deref()).filter(|text| !text.is_empty());
        let text = match (annotation(service, "loadBalancerIPs"), field) {
            (Some(one), Some(other)) if one != other => {
                return Err(invalid(
                    "spec.loadBalancerIP and the annotation loadBalancerIPs differ: remove one".into(),
                ));
            }
            (one, other) => one.or(other),
        };
        let mut addresses: Vec<IpAddr> = Vec::new();
        for entry in text.into_iter().flat_map(|text| text.split(',')) {
            let address = entry.trim().parse::<IpAddr>().map_err(|_| {
                invalid(format!("{:?} is not an IP address: correct the requested address", shortened(entry)))
            })?;
            let family = family_name(address.is_ipv4());
            if !families.contains(&address.is_ipv4()) {
                return Err(invalid(format!("{address} is an {family} address: add {family} to spec.ipFamilies")));
            }
            if addresses.iter().any(|other| other.is_ipv4() == address.is_ipv4()) {
                return Err(invalid(format!("Two {family} addresses are requested: name one of each family at most")));
            }
            addresses.push(address);
        }
        Ok(Self {
            families,
            one_suffices: spec.is_some_and(|spec| spec.ip_family_policy.as_deref() == Some("PreferDualStack")),
            addresses,
            pool: annotation(service, "address-pool").map(str::to_owned),
        })
    }

    /// Whether the Service names an address or a pool.
    pub(crate) fn is_explicit(&self) -> bool {
        !self.addresses.is_empty() || self.pool.is_some()
    }
}

pub(crate) fn family_name(is_ipv4: bool) -> &'static str {
    if is_ipv4 { "IPv4" } else { "IPv6" }
}

pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_MAX).collect()
}

fn annotation<'a>(service: &'a Service, name: &str) -> Option<&'a str> {
    let annotations = service.metadata.annotations.as_ref()?;
    let value = PREFIXES.iter().find_map(|prefix| annotations.get(&format!("{prefix}/{name}")))?;
    Some(value.as_str()).filter(|value| !value.is_empty())
}

/// The key by which a Service allows others to share its address.
pub fn sharing_key(service: &Service) -> Option<&str> {
    annotation(service, "allow-shared-ip")
}

/// Checks that a Service may share the address of `owner`. Unlike in MetalLB both must be in one namespace: a key is no
/// secret, and a tenant must not receive traffic at another's address.
///
/// # Errors
/// The remedy.
pub fn may_share(service: &Service, owner: &Service) -> Result<(), String> {
    if service.metadata.namespace != owner.metadata.namespace {
        return Err("choose another address".into());
    }
    if sharing_key(service).is_none() || sharing_key(service) != sharing_key(owner) {
        return Err("choose another address, or give both the same annotation metallb.io/allow-shared-ip".into());
    }
    let (Some(spec), Some(other)) = (&service.spec, &owner.spec) else { return Ok(()) };
    let number = |port: &ServicePort| (port.port, port.protocol.clone().unwrap_or_else(|| "TCP".into()));
    let taken: BTreeSet<_> = other.ports.iter().flatten().map(number).collect();
    if let Some((port, protocol)) = spec.ports.iter().flatten().map(number).find(|port| taken.contains(port)) {
        return Err(format!("both use port {port}/{protocol}, so choose another port or address"));
    }
    let [is_local, other_is_local] = [spec, other].map(|spec| spec.external_traffic_policy.as_deref() == Some("Local"));
    if is_local != other_is_local || is_local && spec.selector != other.selector {
        return Err("to share it, both need externalTrafficPolicy Cluster, or both Local and the same selector".into());
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A Service in the namespace `d`.
    pub(crate) fn service(annotations: &Value, spec: &Value) -> Service {
        serde_json::from_value(json!({"metadata": {"namespace": "d", "annotations": annotations}, "spec": spec}))
            .unwrap()
    }

    #[test]
    fn metallbs_annotations_are_read_under_both_prefixes() {
        let (new, old) = ("metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs");
        let dual = json!({"ipFamilies": ["IPv4", "IPv6"]});
        for (annotations, spec, expected) in [
            (json!({}), json!({}), "[] None"),
            (json!({new: ""}), json!({"loadBalancerIP": "10.0.0.1"}), "[10.0.0.1] None"),
            (json!({old: "10.0.0.1, fd00::1"}), dual.clone(), "[10.0.0.1, fd00::1] None"),
            (json!({old: "10.0.0.1", new: "10.0.0.2"}), json!({}), "[10.0.0.2] None"),
            (json!({new: "10.0.0.1"}), json!({"loadBalancerIP": "10.0.0.1"}), "[10.0.0.1] None"),
            (json!({"metallb.universe.tf/address-pool": "lan"}), json!({}), "[] Some(\"lan\")"),
            (json!({new: "10.0.0.1"}), json!({"loadBalancerIP": "10.0.0.2"}), "remove one"),
            (json!({new: "10.0.0.1,10.0.0.2"}), dual, "one of each family at most"),
            (json!({new: "fd00::1"}), json!({}), "add IPv6 to spec.ipFamilies"),
            (json!({new: "x".repeat(100_000)}), json!({}), "correct the requested address"),
        ] {
            let found = Request::of(&service(&annotations, &spec)).map_or_else(
                |problem| problem.message,
                |request| format!("{:?} {:?}", request.addresses, request.pool),
            );
            assert!(found.ends_with(expected) && found.len() < 200, "{found}");
        }
    }

    #[test]
    fn sharing_an_address_needs_the_same_key_and_namespace_and_compatible_services() {
        let sharing = |key: &str, protocol: &str, policy: &str, app: &str| {
            let spec = json!({"ports": [{"port": 53, "protocol": protocol}], "externalTrafficPolicy": policy,
                "selector": {"app": app}});
            service(&json!({"metallb.io/allow-shared-ip": key}), &spec)
        };
        let mut foreign = sharing("k", "UDP", "Cluster", "a");
        foreign.metadata.namespace = Some("other".into());
        for (asking, owner, expected) in [
            (sharing("k", "UDP", "Cluster", "b"), sharing("k", "TCP", "Cluster", "a"), true),
            (sharing("k", "UDP", "Local", "a"), sharing("k", "TCP", "Local", "a"), true),
            (sharing("k", "UDP", "Local", "b"), sharing("k", "TCP", "Local", "a"), false),
            (sharing("k", "UDP", "Cluster", "a"), sharing("k", "TCP", "Local", "a"), false),
            (sharing("k", "TCP", "Cluster", "a"), sharing("k", "TCP", "Cluster", "a"), false),
            (sharing("x", "UDP", "Cluster", "a"), sharing("k", "TCP", "Cluster", "a"), false),
            (sharing("", "UDP", "Cluster", "a"), sharing("", "TCP", "Cluster", "a"), false),
            (foreign, sharing("k", "TCP", "Cluster", "a"), false),
        ] {
            assert_eq!(may_share(&asking, &owner).is_ok(), expected, "{asking:?} {owner:?}");
        }
    }
}

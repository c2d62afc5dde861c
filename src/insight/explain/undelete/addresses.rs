//! The node ports and cluster IPs that a Service cannot get back.

use serde_json::{Value, json};

use super::backed_up::elements;
use super::manifest::{is_pinned, remove};

/// Removes the port or address that `refusal` names from a Service, so that the cluster allocates another one. Returns the
/// note for the user, or `None` if nothing was removed.
///
/// A value that the user has chosen stays if another Service has it: the user can free it, and clients depend on it.
pub fn release_refused_address(service: &mut Value, refusal: &str) -> Option<String> {
    let must_release = |field: &str, number: &Value, managed_field: &str| {
        let says = |why: &str| refusal.contains(&format!("{field}: Invalid value: {number}: provided port is {why}"));
        says("not in the valid range") || (says("already allocated") && !is_pinned(service, managed_field))
    };
    let ports: Vec<Value> = elements(&service["spec"]["ports"]).cloned().collect();
    for (index, port) in ports.iter().enumerate() {
        let key = json!({"port": port["port"], "protocol": port["protocol"]});
        let number = &port["nodePort"];
        if must_release(&format!("spec.ports[{index}].nodePort"), number, &format!("ports/k:{key}/f:nodePort")) {
            remove(service, &format!("/spec/ports/{index}"), &["nodePort"]);
            return Some(format!("It has a new node port, because {number} is not available."));
        }
    }
    let number = service["spec"]["healthCheckNodePort"].clone();
    if must_release("spec.healthCheckNodePort", &number, "healthCheckNodePort") {
        remove(service, "/spec", &["healthCheckNodePort"]);
        return Some(format!("It has a new node port for health checks, because {number} is not available."));
    }
    let lacks_family = refusal.contains("not configured on this cluster");
    let is_outside =
        refusal.contains("The range of valid IPs is") || (lacks_family && refusal.contains("spec.clusterIPs"));
    // The first address may be valid, and chosen by the user.
    if is_outside
        && let Some(Value::Array(addresses)) = service.pointer_mut("/spec/clusterIPs")
        && addresses.len() > 1
    {
        addresses.truncate(1);
        return Some("It does not get its second cluster IP back, because this cluster has other ranges.".to_owned());
    }
    if is_outside && service["spec"]["clusterIP"].is_string() {
        remove(service, "/spec", &["clusterIP", "clusterIPs"]);
        return Some("It has a new cluster IP, because the former one is outside this cluster's range.".to_owned());
    }
    if lacks_family && service["spec"]["ipFamilies"].is_array() {
        remove(service, "/spec", &["ipFamilies"]);
        return Some("It has only the IP families of this cluster.".to_owned());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_cluster_ip_is_released_before_the_first() {
        let mut service = json!({"spec": {"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7", "fd00::7"]}});
        release_refused_address(&mut service, "spec.clusterIPs: The range of valid IPs is fd01::/112").unwrap();
        assert_eq!(service, json!({"spec": {"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"]}}));
    }

    #[test]
    fn value_is_released_once_unless_the_user_chose_it_and_can_free_it() {
        let chosen = json!({"f:spec": {"f:ports": {r#"k:{"port":81,"protocol":"TCP"}"#: {"f:nodePort": {}}}}});
        let ports = [80, 81].map(|port| json!({"port": port, "protocol": "TCP", "nodePort": 30000 + port}));
        let original = json!({"metadata": {"managedFields": [{"fieldsV1": chosen}]},
            "spec": {"ports": ports, "clusterIP": "10.96.0.7", "ipFamilies": ["IPv4", "IPv6"]}});
        for (refusal, released) in [
            (
                "spec.ports[0].nodePort: Invalid value: 30080: provided port is already allocated",
                Some("/ports/0/nodePort"),
            ),
            ("spec.ports[1].nodePort: Invalid value: 30081: provided port is already allocated", None),
            (
                "spec.ports[1].nodePort: Invalid value: 30081: provided port is not in the valid range",
                Some("/ports/1/nodePort"),
            ),
            ("spec.clusterIPs: provided IP is already allocated", None),
            ("spec.clusterIPs: The range of valid IPs is 10.97.0.0/16", Some("/clusterIP")),
            ("spec.ipFamilies[1]: not configured on this cluster", Some("/ipFamilies")),
        ] {
            let mut service = original.clone();
            assert_eq!(release_refused_address(&mut service, refusal).is_some(), released.is_some(), "{refusal}");
            match released {
                Some(path) => assert_eq!(service["spec"].pointer(path), None, "{refusal}"),
                None => assert_eq!(service, original),
            }
            assert_eq!(release_refused_address(&mut service, refusal), None, "{refusal}");
        }
    }
}

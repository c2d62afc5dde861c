//! Pairs elements of a strategic merge patch with list elements where several share a merge key, as port 53 over UDP
//! and over TCP.
//!
//! A patch names its elements by the merge key alone. A client that compares two versions of an object, as
//! `kubectl edit`, compares the elements that share a key one by one, from the last to the first, and sends the
//! differences; elements that only the new version has are new. Where the patch names as many elements as the list is
//! to have, pairing reverses this. Otherwise an element of the patch changes the one that has the same map keys, or
//! else the first; each changes at most one. Patches of `kubectl apply` are handled by `kubectl_apply`.

use std::collections::{HashMap, HashSet, VecDeque};

use serde_json::Value;

use super::schema::step_of;
use crate::fields::Field;

/// Pairs changes that share a merge key with the elements that they change: positions in the patch and in the list.
/// Changes in no pair are new elements. `there` and `changes` are the positions of the elements with the key; `known`
/// is how many the list is to have, or 0.
pub(super) fn pair(
    field: Option<&Field>,
    (original, there): (&[Value], &[usize]),
    (patch, changes): (&[Value], &[usize]),
    known: usize,
) -> Vec<(usize, usize)> {
    if changes.len() == known && there.len() <= known {
        return changes.iter().copied().zip(there.iter().rev().copied()).collect();
    }
    let step = |item: &Value| field.and_then(|field| step_of(field, item).ok());
    let mut described: HashMap<String, VecDeque<usize>> = HashMap::new();
    for &at in there {
        if let Some(step) = step(&original[at]) {
            described.entry(step).or_default().push_back(at);
        }
    }
    let (mut pairs, mut unclear, mut taken) = (Vec::new(), Vec::new(), HashSet::new());
    for &change in changes {
        let found = step(&patch[change]).and_then(|step| described.get_mut(&step)).and_then(VecDeque::pop_front);
        match found {
            Some(at) => {
                taken.insert(at);
                pairs.push((change, at));
            }
            None => unclear.push(change),
        }
    }
    // The last are new, as many as there are to be more.
    let old = unclear.len().saturating_sub(known.saturating_sub(there.len()));
    let left = there.iter().copied().filter(|at| !taken.contains(at));
    pairs.extend(unclear.into_iter().take(old).zip(left));
    pairs
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::strategic;
    use super::*;
    use crate::kind;

    #[test]
    fn list_elements_with_the_same_merge_key_are_not_merged_with_each_other() {
        let (udp, tcp) = (json!({"port": 53, "protocol": "UDP"}), json!({"port": 53, "protocol": "TCP"}));
        let both = json!([udp, tcp]);
        let twice = json!([{"ip": "10.0.0.1", "hostnames": ["a"]}, {"ip": "10.0.0.1", "hostnames": ["b"]}]);
        for (kind, list, old, patch, new) in [
            // A list that was not there is taken as it comes.
            ("Service", "ports", Value::Null, json!({"ports": both}), both.clone()),
            ("Pod", "hostAliases", Value::Null, json!({"hostAliases": twice}), twice.clone()),
            // Without an order the element that is described is meant, else the first.
            ("Service", "ports", json!([udp]), json!({"ports": both}), both.clone()),
            ("Service", "ports", json!([udp]), json!({"ports": [tcp]}), json!([tcp])),
            (
                "Service",
                "ports",
                both.clone(),
                json!({"ports": [{"port": 53, "protocol": "TCP", "name": "t"}]}),
                json!([udp, {"port": 53, "protocol": "TCP", "name": "t"}]),
            ),
            ("Service", "ports", both.clone(), json!({"ports": [{"port": 53, "$patch": "delete"}]}), json!([])),
        ] {
            let old = if old.is_null() { json!({"spec": {}}) } else { json!({"spec": {list: old}}) };
            let result = strategic(kind::by_kind("v1", kind).unwrap(), &old, &json!({ "spec": patch })).unwrap();
            assert_eq!(result["spec"][list], new, "{old} and {patch}");
        }
    }

    /// Patches of kubectl 1.32, as `kubectl edit` sent them.
    #[test]
    fn kubectl_edit_patches_produce_the_edited_list() {
        let port = |name: &str, protocol: &str| json!({"containerPort": 53, "name": name, "protocol": protocol});
        let (udp, tcp, renamed) = (port("dns", "UDP"), port("dns-tcp", "TCP"), port("tcp2", "TCP"));
        let order = |number: usize| vec![json!({"containerPort": 53}); number];
        let delete = json!({"$patch": "delete", "containerPort": 53});
        for (old, changes, new) in [
            (vec![&udp], json!([tcp, udp]), vec![&udp, &tcp]),
            (vec![&udp, &tcp], json!([udp, delete]), vec![&udp]),
            (vec![&udp, &tcp], json!([delete]), vec![&tcp]),
            (vec![&udp, &tcp], json!([{"containerPort": 53, "name": "tcp2"}]), vec![&udp, &renamed]),
        ] {
            let of = |ports: Value| json!({"spec": {"containers": [{"name": "c", "ports": ports}]}});
            let mut patch = of(changes);
            patch["spec"]["containers"][0]["$setElementOrder/ports"] = json!(order(new.len()));
            let result = strategic(kind::by_kind("v1", "Pod").unwrap(), &of(json!(old)), &patch).unwrap();
            let mut ports = result["spec"]["containers"][0]["ports"].as_array().unwrap().clone();
            ports.sort_by_key(|port| port["protocol"] == "TCP");
            assert_eq!(json!(ports), json!(new), "{patch}");
        }
    }
}

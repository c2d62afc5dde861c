//! Patches of `kubectl apply` for list elements that share their merge key, as port 53 over UDP and over TCP.
//!
//! Such a patch names elements by the merge key alone, and of several changes with one key it contains only one. But it
//! also contains the applied manifest, in an annotation, and the object has the previous manifest. So these elements
//! are merged from both manifests and the live list, in which each is found by all map keys: what the new manifest has
//! is set, what only the previous one has is removed, and what neither has belongs to others and is kept.

use std::collections::{HashMap, VecDeque};

use serde_json::{Map, Value};

use super::merge;
use super::schema::step_of;
use crate::Status;
use crate::fields::{self, Field, Label, Message, Type};

const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The same place in the live object, in the previous manifest and in the applied one.
#[derive(Clone, Copy)]
struct Place<'a> {
    live: &'a Value,
    old: &'a Value,
    new: &'a Value,
}

/// Elements of these three lists that share a merge key.
#[derive(Default)]
struct Group<'a> {
    live: Vec<&'a Value>,
    old: Vec<&'a Value>,
    new: Vec<&'a Value>,
}

impl Group<'_> {
    /// Whether several elements have the merge key.
    fn is_shared(&self) -> bool {
        [&self.live, &self.old, &self.new].iter().any(|side| side.len() > 1)
    }
}

/// Corrects the result of merging `patch` into `live`, if `kubectl apply` made the patch.
///
/// # Errors
/// What cannot be merged.
pub(super) fn keep_apart(
    message: &'static Message,
    live: &Value,
    patch: &Value,
    merged: &mut Map<String, Value>,
) -> Result<(), Status> {
    let file = |object: &Value| -> Option<Value> {
        serde_json::from_str(object["metadata"]["annotations"][ANNOTATION].as_str()?).ok()
    };
    let Some(new) = file(patch) else { return Ok(()) };
    let old = file(live).unwrap_or_default();
    object(message, Place { live, old: &old, new: &new }, merged)
}

fn object(message: &'static Message, place: Place<'_>, merged: &mut Map<String, Value>) -> Result<(), Status> {
    for (key, new) in place.new.as_object().into_iter().flatten() {
        let (Some(field), Some(value)) = (message.field(key), merged.get_mut(key)) else { continue };
        let Type::Message(name) = field.ty else { continue };
        let Some(element) = fields::message(name) else { continue };
        let below = Place { live: &place.live[key.as_str()], old: &place.old[key.as_str()], new };
        match (field.label, value) {
            (Label::Single, Value::Object(map)) => object(element, below, map)?,
            (Label::Repeated, Value::Array(items)) => {
                if let Some(merge_key) = field.patch_merge_key {
                    list(field, element, merge_key, below, items)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn list(
    field: &Field,
    element: &'static Message,
    key: &str,
    place: Place<'_>,
    items: &mut Vec<Value>,
) -> Result<(), Status> {
    let name = |item: &Value| item.get(key).map(Value::to_string);
    let mut groups: HashMap<String, Group<'_>> = HashMap::new();
    for item in place.new.as_array().into_iter().flatten() {
        if let Some(name) = name(item) {
            groups.entry(name).or_default().new.push(item);
        }
    }
    // Keys that the manifest does not have are left to the patch.
    for item in place.live.as_array().into_iter().flatten() {
        if let Some(group) = name(item).and_then(|name| groups.get_mut(&name)) {
            group.live.push(item);
        }
    }
    for item in place.old.as_array().into_iter().flatten() {
        if let Some(group) = name(item).and_then(|name| groups.get_mut(&name)) {
            group.old.push(item);
        }
    }
    let mut settled: HashMap<String, VecDeque<Value>> = HashMap::new();
    for (name, group) in &groups {
        if group.is_shared() {
            settled.insert(name.clone(), settle(field, group)?);
        }
    }
    let alike = !settled.is_empty();
    let mut others = Vec::new();
    for mut item in std::mem::take(items) {
        let group = name(&item).and_then(|name| groups.get(&name).map(|group| (name, group)));
        let Some((name, group)) = group else {
            others.push(item);
            continue;
        };
        if group.is_shared() {
            continue;
        }
        if let (Value::Object(map), Some(&new)) = (&mut item, group.new.first()) {
            let live = group.live.first().copied().unwrap_or(&Value::Null);
            let old = group.old.first().copied().unwrap_or(&Value::Null);
            object(element, Place { live, old, new }, map)?;
        }
        if alike {
            settled.entry(name).or_default().push_back(item);
        } else {
            others.push(item);
        }
    }
    // In the order of the manifest: otherwise the next patch would reorder them.
    let names: Vec<String> = place.new.as_array().into_iter().flatten().filter_map(name).collect();
    items.extend(names.iter().filter_map(|name| settled.get_mut(name)?.pop_front()));
    items.extend(names.iter().filter_map(|name| settled.remove(name)).flatten());
    items.append(&mut others);
    Ok(())
}

/// The merged elements of one key: those of the manifest in its order, then those of others.
fn settle(field: &Field, group: &Group<'_>) -> Result<VecDeque<Value>, Status> {
    let step = |item: &Value| step_of(field, item).unwrap_or_default();
    let places = |list: &[&Value]| -> HashMap<String, VecDeque<usize>> {
        let mut places: HashMap<String, VecDeque<usize>> = HashMap::new();
        for (at, item) in list.iter().copied().enumerate() {
            places.entry(step(item)).or_default().push_back(at);
        }
        places
    };
    let (mut live, mut old) = (places(&group.live), places(&group.old));
    let take = |places: &mut HashMap<String, VecDeque<usize>>, step: &str| places.get_mut(step)?.pop_front();
    let mut all = VecDeque::with_capacity(group.new.len());
    for item in group.new.iter().copied() {
        let step = step(item);
        let there = take(&mut live, &step).map_or(&Value::Null, |at| group.live[at]);
        let before = take(&mut old, &step).map_or(&Value::Null, |at| group.old[at]);
        all.push_back(merge(there, &change(before, item))?);
    }
    let mut left: Vec<usize> = live.into_values().flatten().collect();
    left.sort_unstable();
    for item in left.into_iter().map(|at| group.live[at]) {
        if take(&mut old, &step(item)).is_none() {
            all.push_back(item.clone());
        }
    }
    Ok(all)
}

/// The applied manifest as a merge patch, with a null for each field that it no longer has.
fn change(old: &Value, new: &Value) -> Value {
    let (Value::Object(before), Value::Object(after)) = (old, new) else { return new.clone() };
    let said = after.iter().map(|(key, value)| (key.clone(), change(&old[key.as_str()], value)));
    let unsaid = before.keys().filter(|key| !after.contains_key(*key)).map(|key| (key.clone(), Value::Null));
    Value::Object(said.chain(unsaid).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::strategic;
    use super::*;
    use crate::kind;

    /// Applies `new` to an object that has `live` in the list `field` of its specification, and was made of `old`.
    fn applied(kind: &str, field: &str, (live, old, new): (&Value, &Value, &Value), mut patch: Value) -> Value {
        let file = |list: &Value| json!({"spec": {field: list}}).to_string();
        let object = json!({"metadata": {"annotations": {ANNOTATION: file(old)}}, "spec": {field: live}});
        patch = json!({"metadata": {"annotations": {ANNOTATION: file(new)}}, "spec": patch});
        strategic(kind::by_kind("v1", kind).unwrap(), &object, &patch).unwrap()["spec"][field].clone()
    }

    /// Patches of kubectl 1.32 for containers that have `old` ports and are to have `new` ones.
    #[test]
    fn kubectl_apply_patches_produce_the_desired_container_ports() {
        let port = |name: &str, number: i64, protocol: &str| json!({"name": name, "containerPort": number, "protocol": protocol});
        let (udp, tcp, web) = (port("dns", 53, "UDP"), port("dns-tcp", 53, "TCP"), port("web", 80, "TCP"));
        let (udp2, tcp2) = (port("udp2", 53, "UDP"), port("tcp2", 53, "TCP"));
        let delete = |number: i64| json!({"$patch": "delete", "containerPort": number});
        for (old, new, changes) in [
            (json!([]), json!([udp, tcp]), json!([udp, tcp])),
            (json!([udp]), json!([udp, tcp]), json!([tcp, udp])),
            (
                json!([udp, tcp]),
                json!([udp]),
                json!([{"$patch": "delete", "containerPort": 53, "name": "dns", "protocol": "UDP"}]),
            ),
            (json!([udp, tcp]), json!([tcp]), json!([delete(53)])),
            (json!([udp]), json!([tcp, web, udp]), json!([tcp, web])),
            (json!([udp, tcp]), json!([udp, tcp2]), json!([{"containerPort": 53, "name": "tcp2"}])),
            (json!([udp, tcp]), json!([udp2, tcp]), json!([{"containerPort": 53, "name": "udp2"}])),
            (json!([udp, tcp, web]), json!([tcp, udp]), json!([tcp, delete(80)])),
        ] {
            let container = |ports: &Value| json!([{"name": "c", "ports": ports}]);
            let mut change = json!({"name": "c", "ports": changes});
            if old != json!([]) {
                let order = new.as_array().unwrap().iter().map(|port| json!({"containerPort": port["containerPort"]}));
                change["$setElementOrder/ports"] = order.collect();
            }
            let patch = json!({"$setElementOrder/containers": [{"name": "c"}], "containers": [change]});
            let (before, after) = (container(&old), container(&new));
            let result = applied("Pod", "containers", (&before, &before, &after), patch);
            assert_eq!(result, after, "{old} and {changes}");
        }
    }

    /// The same for other lists.
    #[test]
    fn kubectl_apply_patches_produce_the_desired_service_ports_and_host_aliases() {
        let port = |name: &str, protocol: &str, target: i64| json!({"name": name, "port": 443, "protocol": protocol, "targetPort": target});
        let (live_udp, live_tcp) = (port("q", "UDP", 443), port("t", "TCP", 443));
        let (udp, tcp) = (json!({"name": "q", "port": 443, "protocol": "UDP"}), json!({"name": "t", "port": 443}));
        let moved = json!({"name": "t", "port": 443, "targetPort": 8443});
        let (a, b) = (json!({"ip": "10.0.0.1", "hostnames": ["a"]}), json!({"ip": "10.0.0.1", "hostnames": ["b"]}));
        let order = |key: &str, value: Value, number: usize| json!(vec![json!({ key: value }); number]);
        let theirs = port("x", "SCTP", 443);
        for (kind, field, (live, old, new), patch, expected) in [
            (
                "Service",
                "ports",
                (json!([live_udp]), json!([udp]), json!([udp, tcp])),
                json!({"$setElementOrder/ports": order("port", json!(443), 2), "ports": [udp]}),
                json!([live_udp, tcp]),
            ),
            (
                "Service",
                "ports",
                (json!([live_udp, live_tcp]), json!([udp, tcp]), json!([udp, moved])),
                json!({"$setElementOrder/ports": order("port", json!(443), 2), "ports": [{"port": 443, "targetPort": 8443}]}),
                json!([live_udp, port("t", "TCP", 8443)]),
            ),
            // Elements that others have added stay.
            (
                "Service",
                "ports",
                (json!([live_udp, theirs, live_tcp]), json!([udp, tcp]), json!([tcp])),
                json!({"$setElementOrder/ports": order("port", json!(443), 1), "ports": [{"$patch": "delete", "port": 443}]}),
                json!([live_tcp, theirs]),
            ),
            // What the file does not say any more goes.
            (
                "Service",
                "ports",
                (json!([live_udp, port("t", "TCP", 8443)]), json!([udp, moved]), json!([udp, tcp])),
                json!({"$setElementOrder/ports": order("port", json!(443), 2), "ports": [{"port": 443, "targetPort": null}]}),
                json!([live_udp, {"name": "t", "port": 443, "protocol": "TCP"}]),
            ),
            (
                "Pod",
                "hostAliases",
                (json!([a]), json!([a]), json!([a, b])),
                json!({"$setElementOrder/hostAliases": order("ip", json!("10.0.0.1"), 2), "hostAliases": [b, a]}),
                json!([a, b]),
            ),
        ] {
            assert_eq!(applied(kind, field, (&live, &old, &new), patch), expected, "{live} {old} {new}");
        }
    }

    /// Lists of ports that a container may have, of up to three.
    fn lists() -> Vec<Vec<Value>> {
        let port = |name: &str, number: i64, protocol: &str| json!({"name": name, "containerPort": number, "protocol": protocol});
        let all = [
            port("a", 53, "UDP"),
            port("b", 53, "TCP"),
            port("c", 53, "TCP"),
            port("d", 53, "UDP"),
            port("e", 80, "TCP"),
        ];
        let is_same = |one: &Value, other: &Value| {
            one["containerPort"] == other["containerPort"] && one["protocol"] == other["protocol"]
        };
        let mut lists = vec![Vec::new()];
        let mut at = 0;
        while at < lists.len() {
            let list: Vec<Value> = lists[at].clone();
            at += 1;
            for port in all.iter().filter(|port| list.len() < 3 && !list.iter().any(|one| is_same(one, port))) {
                lists.push([list.as_slice(), std::slice::from_ref(port)].concat());
            }
        }
        lists
    }

    fn sorted(list: &[Value]) -> Vec<Value> {
        let mut list = list.to_vec();
        list.sort_by_key(|port| port["containerPort"].as_i64());
        list
    }

    /// What makes `new` of `old` where no number occurs twice: elements are compared in the order of their numbers.
    fn patch(old: &[Value], new: &[Value]) -> Map<String, Value> {
        let (old, sorted_new) = (sorted(old), sorted(new));
        let (mut old, mut wanted) = (old.iter().peekable(), sorted_new.iter().peekable());
        let (mut changes, mut deletions) = (Vec::new(), Vec::new());
        loop {
            let number = |port: Option<&&Value>| port.map_or(i64::MAX, |port| port["containerPort"].as_i64().unwrap());
            match (number(old.peek()), number(wanted.peek())) {
                (i64::MAX, i64::MAX) => break,
                (before, after) if before == after => {
                    let (before, after) = (old.next().unwrap(), wanted.next().unwrap());
                    let mut change = after.clone();
                    let differs = |key: &str| before[key] != after[key];
                    change.as_object_mut().unwrap().retain(|key, _| differs(key));
                    if before != after {
                        change["containerPort"] = after["containerPort"].clone();
                        changes.push(change);
                    }
                }
                (before, after) if before > after => changes.extend(wanted.next().cloned()),
                _ => {
                    let number = &old.next().unwrap()["containerPort"];
                    deletions.push(json!({"$patch": "delete", "containerPort": number}));
                }
            }
        }
        let order: Vec<Value> = new.iter().map(|port| json!({"containerPort": port["containerPort"]})).collect();
        let place = |change: &Value| new.iter().position(|port| port["containerPort"] == change["containerPort"]);
        changes.sort_by_key(place);
        let mut patch = Map::new();
        patch.insert("ports".into(), json!([changes, deletions].concat()));
        patch.insert("$setElementOrder/ports".into(), json!(order));
        patch
    }

    #[test]
    fn patch_transforms_any_port_list_into_any_other() {
        let of = |ports: &[Value]| json!([{"name": "c", "ports": ports}]);
        for old in lists().iter().filter(|old| !old.is_empty()) {
            for new in lists().iter().filter(|new| !new.is_empty()) {
                let mut container = patch(old, new);
                container.insert("name".into(), json!("c"));
                let (before, after) = (of(old), of(new));
                let result =
                    applied("Pod", "containers", (&before, &before, &after), json!({"containers": [container]}));
                assert_eq!(result, after, "{before}");
            }
        }
    }
}

//! The nodes and pods of each DaemonSet, kept up to date from events, so that a sync reads only the nodes that have
//! changed or still need work.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeSpec, Pod, PodSpec, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use objects::Key;
use serde::Deserialize;
use state::{Event, EventKind, State, Stored};

use super::decide::{DaemonPod, Placement, Spec, Standing};
use super::{DAEMON_SETS, template};
use crate::Error;
use crate::framework::controller_refs::Owner;
use crate::framework::reads;
use crate::framework::runner::versions;
use crate::framework::watches::Cursor;
use crate::pods::{PodInfo, pods};
use crate::workloads::revisions::HASH_LABEL;

pub(super) const NODES: &str = "nodes";

/// A pod of a set, as stored and as decisions read it.
pub(super) type SetPod = (Arc<Stored>, DaemonPod);

/// The nodes of all sets that were synced.
#[derive(Default)]
pub(super) struct NodeTracker {
    cursor: Cursor,
    sets: HashMap<Key, SetNodes>,
}

/// The nodes of one set. A node that should run no pod and has none is in none of the three groups.
#[derive(Default)]
struct SetNodes {
    uid: Box<str>,
    /// The generation and the template hash for which the nodes were grouped.
    basis: Option<(i64, String)>,
    /// Pods by node and name. Those that are neither bound nor pinned are under the empty name.
    pods: HashMap<String, BTreeMap<Arc<str>, Arc<Stored>>>,
    /// Nodes that have changed since they were grouped, or are [`Standing::Unsettled`].
    unsettled: BTreeSet<String>,
    updated: HashSet<String>,
    outdated: BTreeSet<String>,
}

impl NodeTracker {
    /// An empty tracker for watches that start at this state.
    pub fn at(state: &State) -> Self {
        Self { cursor: Cursor::at(state), sets: HashMap::new() }
    }

    /// Records an event of a pod or a node.
    pub fn observe(&mut self, event: &Event) {
        if self.cursor.pass(event) {
            self.apply(event);
        }
    }

    /// Forgets a set that was deleted.
    pub fn forget(&mut self, set: &Key) {
        self.sets.remove(set);
    }

    /// The pods of a set on unsettled nodes. All others are known to match its selector.
    pub fn unsettled_pods(&mut self, state: &State, set: &Stored) -> Vec<Arc<Stored>> {
        let nodes = self.nodes_of(state, set);
        nodes.unsettled.iter().filter_map(|node| nodes.pods.get(node)).flat_map(BTreeMap::values).cloned().collect()
    }

    /// Fills in the nodes of `spec` that the next step can depend on, and counts the others. Returns their pods.
    pub fn read(
        &mut self,
        state: &State,
        owner: &Owner,
        pod_spec: &PodSpec,
        spec: &mut Spec,
        now: Timestamp,
    ) -> Result<Vec<SetPod>, Error> {
        let nodes = self.nodes_of(state, &owner.stored);
        let basis = Some((owner.stored.meta().generation, spec.hash.clone()));
        if nodes.basis != basis {
            let all = state.list(&NODES.into()).map(|node| node.key.name.to_string());
            nodes.unsettled = all.chain(nodes.pods.keys().cloned()).collect();
            (nodes.basis, nodes.updated, nodes.outdated) = (basis, HashSet::new(), BTreeSet::new());
        }
        let mut found = Vec::new();
        for node in nodes.unsettled.iter().filter(|node| !node.is_empty()).cloned().collect::<Vec<_>>() {
            let (placement, there) = (placement(state, &node, pod_spec)?, nodes.pods_on(&node)?);
            let selected = there.iter().all(|(pod, _)| owner.selector.matches(&pod.meta().labels));
            let infos: Vec<&DaemonPod> = there.iter().map(|(_, pod)| pod).collect();
            let standing = if selected { spec.standing(placement, &infos, now) } else { Standing::Unsettled };
            if standing == Standing::Unsettled {
                spec.nodes.extend(placement.map(|placement| (node, placement)));
                found.extend(there);
                continue;
            }
            nodes.unsettled.remove(&node);
            if standing == Standing::Updated {
                nodes.updated.insert(node);
            } else if standing == Standing::Outdated {
                nodes.outdated.insert(node);
            }
        }
        (spec.updated, spec.outdated) = (nodes.updated.len(), nodes.outdated.len());
        // A rolling update takes outdated nodes in the order of their names.
        for node in nodes.outdated.iter().take(spec.updates_max()) {
            spec.outdated -= 1;
            spec.nodes.insert(node.clone(), Placement::Run);
            found.extend(nodes.pods_on(node)?);
        }
        Ok(found)
    }

    /// The nodes of a set as of `state`, which must be the current one.
    fn nodes_of(&mut self, state: &State, set: &Stored) -> &mut SetNodes {
        for resource in [pods(), NODES.into()] {
            match self.cursor.unread(state, &resource) {
                Some(events) => events.iter().for_each(|event| self.apply(event)),
                None => self.sets.clear(),
            }
        }
        let nodes = self.sets.entry(set.key.clone()).or_default();
        if nodes.uid != set.meta().uid {
            *nodes = SetNodes { uid: set.meta().uid.clone(), ..SetNodes::default() };
            DAEMON_SETS.owned(state, set).for_each(|pod| nodes.insert(pod));
        }
        nodes
    }

    fn apply(&mut self, event: &Event) {
        if event.key().resource.as_str() == NODES {
            if !self.sets.is_empty() && changes_placement(event) {
                self.sets.values_mut().for_each(|nodes| nodes.unsettle(&event.key().name));
            }
            return;
        }
        for pod in versions(event) {
            if let Some(nodes) = self.owner_of(pod) {
                nodes.remove(pod);
            }
        }
        if let Some(nodes) = self.owner_of(&event.current).filter(|_| event.kind != EventKind::Deleted) {
            nodes.insert(&event.current);
        }
    }

    fn owner_of(&mut self, pod: &Stored) -> Option<&mut SetNodes> {
        let uid = &pod.meta().controller()?.uid;
        self.sets.get_mut(&DAEMON_SETS.controller_key(pod)?).filter(|nodes| nodes.uid == *uid)
    }
}

impl SetNodes {
    fn insert(&mut self, pod: &Arc<Stored>) {
        let node = node_of(pod);
        self.unsettle(&node);
        self.pods.entry(node).or_default().insert(Arc::clone(&pod.key.name), Arc::clone(pod));
    }

    fn remove(&mut self, pod: &Stored) {
        let node = node_of(pod);
        self.unsettle(&node);
        if self.pods.get_mut(&node).is_some_and(|there| there.remove(&pod.key.name).is_some() && there.is_empty()) {
            self.pods.remove(&node);
        }
    }

    fn unsettle(&mut self, node: &str) {
        self.updated.remove(node);
        self.outdated.remove(node);
        self.unsettled.insert(node.to_owned());
    }

    fn pods_on(&self, node: &str) -> Result<Vec<SetPod>, Error> {
        let read = |pod: &Arc<Stored>| {
            let hash = pod.meta().label(HASH_LABEL).unwrap_or("").to_owned();
            Ok((Arc::clone(pod), DaemonPod { node: node.to_owned(), info: PodInfo::of(pod)?, hash }))
        };
        self.pods.get(node).into_iter().flat_map(BTreeMap::values).map(read).collect()
    }
}

/// The node that a pod is bound or pinned to; empty if there is none.
fn node_of(pod: &Stored) -> String {
    struct Pinned(Option<String>);
    let pinned = |pod: &Stored| Some(template::pinned_node(&pod.decode::<Pod>().ok()?.spec?)?.to_owned());
    match pod.meta().field("spec.nodeName") {
        "" => pod.summary(|pod| Pinned(pinned(pod))).0.clone().unwrap_or_default(),
        node => node.to_owned(),
    }
}

/// Whether a node should run a pod of this spec; `None` when the node does not exist or is being deleted.
fn placement(state: &State, name: &str, pod_spec: &PodSpec) -> Result<Option<Placement>, Error> {
    let Some(stored) = state.get(&Key::new(NODES, "", name)).filter(|node| !node.meta().deleting) else {
        return Ok(None);
    };
    let labels = stored.meta().labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let node = Node {
        metadata: ObjectMeta { name: Some(name.to_owned()), labels: Some(labels), ..ObjectMeta::default() },
        spec: Some(NodeSpec { taints: taints(stored)?.taints, ..NodeSpec::default() }),
        status: None,
    };
    Ok(Some(template::placement(pod_spec, &node)))
}

/// The taints in the spec of a node.
#[derive(Clone, Default, PartialEq, Deserialize)]
struct Taints {
    #[serde(default, deserialize_with = "views::field")]
    taints: Option<Vec<Taint>>,
}

fn taints(node: &Stored) -> Result<Taints, Error> {
    #[derive(Deserialize)]
    struct SlimNode {
        spec: Option<Taints>,
    }

    impl views::View for SlimNode {}

    reads::summary(node, |node| Ok(node.decode::<SlimNode>()?.spec.unwrap_or_default()))
}

/// Whether a node may take other pods after the event than before.
pub(super) fn changes_placement(event: &Event) -> bool {
    let Some(previous) = event.previous.as_ref().filter(|_| event.kind == EventKind::Updated) else { return true };
    let (old, new) = (previous.meta(), event.current.meta());
    old.labels != new.labels
        || old.deleting != new.deleting
        || !matches!((taints(previous), taints(&event.current)), (Ok(before), Ok(after)) if before == after)
}

#[cfg(test)]
mod tests {
    use objects::{Object, kind};
    use serde_json::{Value, json};
    use state::{Change, Command};
    use store::testing::DirectProposer;

    use super::*;
    use crate::workloads::daemonset::decide;

    fn put(value: &Value) -> Change {
        let kind = kind::by_kind(value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap()).unwrap();
        let text = |field: &str| value["metadata"][field].as_str().unwrap_or("");
        let key = Key::new(kind.resource(), text("namespace"), text("name"));
        Change::Put { key, object: Arc::new(Object::new(kind, value).unwrap()) }
    }

    fn node(name: &str, effect: Option<&str>) -> Change {
        let taints: Vec<Value> = effect.into_iter().map(|effect| json!({"key": "a", "effect": effect})).collect();
        put(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "uid": name},
            "spec": {"taints": taints}}))
    }

    fn pod(name: &str, node: &str, hash: &str, ready: bool) -> Change {
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "s", "uid": "s", "controller": true});
        let ready = json!({"type": "Ready", "status": if ready { "True" } else { "False" }});
        put(&json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "d", "uid": name, "ownerReferences": [owner],
                "labels": {"app": "s", HASH_LABEL: hash}},
            "spec": {"nodeName": node, "containers": []}, "status": {"phase": "Running", "conditions": [ready]}}))
    }

    #[tokio::test]
    async fn incremental_node_tracking_gives_the_same_step_and_status_as_a_full_scan() {
        let (store, direct) = DirectProposer::start();
        let names: Vec<String> = (0..5).map(|index| format!("n{index}")).collect();
        direct.write(vec![put(&json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
            "metadata": {"name": "s", "namespace": "d", "uid": "s"}, "spec": {"selector": {"matchLabels": {"app": "s"}}}}))]);
        let owner = DAEMON_SETS.read(&store.current(), &Key::new("daemonsets.apps", "d", "s")).unwrap().unwrap();
        let (mut tracker, mut roll) = (NodeTracker::at(&store.current()), crate::tests::dice(3));
        let (pod_spec, now, mut omitted) = (PodSpec::default(), base::clock::now(), 0);
        for round in 0..600 {
            let (name, before) = (&names[roll(5) as usize], store.current());
            let second = Key::new("pods", "d", &format!("{name}-b"));
            let change = match roll(20) {
                0 => Change::Delete { key: Key::new(NODES, "", name) },
                1 => node(name, Some(["NoSchedule", "NoExecute"][roll(2) as usize])),
                2..=7 => node(name, None),
                8 => pod(&second.name, name, "new", roll(2) == 0),
                9..=13 => Change::Delete { key: second },
                _ => pod(&format!("{name}-a"), name, ["old", "new"][roll(2) as usize], roll(8) > 0),
            };
            if matches!(&change, Change::Delete { key } if before.get(key).is_none()) {
                continue;
            }
            direct.write(vec![change]);
            let state = store.current();
            let deliver = |tracker: &mut NodeTracker| {
                for resource in [pods(), NODES.into()] {
                    state.events_after(&resource, before.revision()).unwrap().for_each(|event| tracker.observe(event));
                }
            };
            // The watch delivers the event before or after the sync.
            let is_early = roll(2) == 0;
            if is_early {
                deliver(&mut tracker);
            }
            let strategy = json!({"rollingUpdate": {"maxSurge": roll(3), "maxUnavailable": 1 + roll(2)}});
            let mut whole = Spec { hash: ["new", "old"][round / 100 % 2].into(), strategy, ..Spec::default() };
            let mut part = whole.clone();
            let some = tracker.read(&state, &owner, &pod_spec, &mut part, now).unwrap();
            let some: Vec<DaemonPod> = some.into_iter().map(|(_, pod)| pod).collect();
            if !is_early {
                deliver(&mut tracker);
            }
            for name in &names {
                whole.nodes.extend(placement(&state, name, &pod_spec).unwrap().map(|found| (name.clone(), found)));
            }
            let read = |pod: &Arc<Stored>| DaemonPod {
                node: node_of(pod),
                info: PodInfo::of(pod).unwrap(),
                hash: pod.meta().label(HASH_LABEL).unwrap().into(),
            };
            let all: Vec<DaemonPod> = state.list(&pods()).map(read).collect();
            assert_eq!(decide::step(&part, &some, now), decide::step(&whole, &all, now), "round {round}");
            let status = |spec: &Spec, pods: &[DaemonPod]| decide::status(spec, &json!({}), 1, pods, now);
            assert_eq!(status(&part, &some), status(&whole, &all), "round {round}");
            omitted += usize::from(part.updated > 0 && part.outdated > 0);
        }
        assert!(omitted > 0, "no round left out nodes of both kinds");
    }

    #[tokio::test]
    async fn node_tracker_finds_a_pod_whose_watch_event_was_compacted() {
        let (store, direct) = DirectProposer::start();
        let set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
            "metadata": {"name": "s", "namespace": "d", "uid": "s"}, "spec": {"selector": {"matchLabels": {"app": "s"}}}});
        direct.write(vec![put(&set), node("n", None)]);
        let set = Arc::clone(store.current().get(&Key::new("daemonsets.apps", "d", "s")).unwrap());
        let mut tracker = NodeTracker::at(&store.current());
        assert!(tracker.unsettled_pods(&store.current(), &set).is_empty());
        direct.write(vec![pod("p", "n", "new", false)]);
        direct.apply(&Command::Compact { until: store.current().revision() });
        assert_eq!(tracker.unsettled_pods(&store.current(), &set).len(), 1);
    }
}

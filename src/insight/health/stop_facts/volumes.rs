//! The facts about a volume whose data is on the disks of nodes.

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume};
use maintenance_model::stop::{Holder, Volume};
use placement::claims::{self, Copies, Health, replicas};
use replica_model::Replication;

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

/// Returns the facts of a replicated volume, or of a claimed one that only one node can use. Returns `None` for any
/// other. `is_ready` says whether a node is Ready.
pub fn volume(volume: &PersistentVolume, is_ready: &dyn Fn(&str) -> bool) -> Option<Volume> {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let namespace = claim.and_then(|claim| claim.namespace.as_deref()).unwrap_or_default();
    let claim_name = claim.and_then(|claim| claim.name.as_deref()).unwrap_or_default();
    let mut facts = Volume {
        name: volume.metadata.name.clone().unwrap_or_default(),
        claim: format!("{namespace}/{claim_name}"),
        holders: Vec::new(),
        is_in_sync: false,
        moves_to: claims::move_of(volume).map(|(target, _)| target.to_owned()),
    };

    if let Some(replication) = replicas::active(volume) {
        facts.holders = replica_holders(&replication, is_ready);
        // A released volume has no `Copies`.
        let has_no_fault = Copies::of(volume, is_ready).is_none_or(|copies| copies.health == Health::InSync);
        // A takeover ends the pairing, so the copies are about to be out of sync.
        let keeps_roles = !replication.record.expects_takeover();
        facts.is_in_sync = has_no_fault && keeps_roles && facts.holders.iter().all(|holder| holder.is_current);
        return Some(facts);
    }

    if claim.is_none() || volume.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let node = only_node(volume, is_ready)?;
    facts.holders.push(Holder { node: node.to_owned(), is_current: is_ready(node) });
    Some(facts)
}

fn replica_holders(replication: &Replication, is_ready: &dyn Fn(&str) -> bool) -> Vec<Holder> {
    let record = &replication.record;
    let primary = &record.primary.node;
    let secondary = &record.secondary.node;
    let works = |node: &str| is_ready(node) && replication.reports.get(node).is_some_and(|it| it.failure.is_none());
    let is_published = replication.reports.get(primary).is_some_and(|report| report.is_published);
    vec![
        Holder { node: primary.clone(), is_current: works(primary) && is_published },
        Holder { node: secondary.clone(), is_current: works(secondary) && record.has_current_secondary() },
    ]
}

/// Returns the one value that every term of a volume's node affinity requires. That is the name of a node for Barque's
/// volumes, for those of CSI drivers with local disks, and for those made by hand.
fn only_node<'a>(volume: &'a PersistentVolume, is_ready: &dyn Fn(&str) -> bool) -> Option<&'a str> {
    let terms = &volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
    let is_in_all_terms = |value: &str| terms.iter().all(|term| single_values(term).any(|(_, other)| other == value));
    let candidates = single_values(terms.first()?).filter(|(_, value)| is_in_all_terms(value));
    // A term may require a zone too.
    let (_, node) = candidates.max_by_key(|(key, value)| (is_ready(value), *key == HOSTNAME_LABEL))?;
    Some(node)
}

/// Returns the key and the value of each requirement that admits a single value.
fn single_values(term: &NodeSelectorTerm) -> impl Iterator<Item = (&str, &str)> {
    term.match_expressions.iter().chain(&term.match_fields).flatten().filter_map(single_value)
}

fn single_value(requirement: &NodeSelectorRequirement) -> Option<(&str, &str)> {
    match requirement.values.as_deref() {
        Some([value]) if requirement.operator == "In" => Some((&requirement.key, value)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use replica_model::api::Report;
    use replica_model::{Phase, Record};
    use serde_json::{Value, json};

    use super::*;

    /// A claimed volume of Barque's driver.
    fn manifest() -> Value {
        let source = json!({"driver": claims::DRIVER, "volumeHandle": "v"});
        let spec = json!({"claimRef": {"namespace": "shop", "name": "db"}, "csi": source});
        json!({"metadata": {"name": "v", "uid": "u", "labels": {(claims::NODE_LABEL): "a"}}, "spec": spec})
    }

    fn facts(manifest: Value, ready: &[&str]) -> Option<Volume> {
        volume(&views::from_value(manifest).unwrap(), &|node| ready.contains(&node))
    }

    /// Whether the copies on `a` and `b` are current, and whether they are in sync, after a change of a healthy pair.
    fn pair(ready: &[&str], change: fn(&mut Replication)) -> [bool; 3] {
        let mut replication = Replication::new("u", Record::new(0, "a", "b"));
        replication.record.phase = Phase::InSync(replication.record.version);
        replication.reports.insert("a".into(), Report { is_published: true, ..Report::default() });
        replication.reports.insert("b".into(), Report::default());
        change(&mut replication);
        let mut manifest = manifest();
        replicas::store(&mut manifest, &replication);
        let found = facts(manifest, ready).unwrap();
        assert!(found.has_primary_on("a") && found.is_on("b") && found.claim == "shop/db", "{found:?}");
        [found.holders[0].is_current, found.holders[1].is_current, found.is_in_sync]
    }

    #[test]
    fn replicated_volume_is_in_sync_only_while_both_copies_are_known_to_work() {
        let both = ["a", "b"];
        assert_eq!(pair(&both, |_| ()), [true, true, true]);
        assert_eq!(pair(&["a"], |_| ()), [true, false, false]);
        assert_eq!(pair(&["b"], |_| ()), [false, true, false]);
        assert_eq!(pair(&both, |it| it.record.phase = Phase::Single), [true, false, false]);
        assert_eq!(pair(&both, |it| it.record.secondary.has_crashed = true), [true, false, false]);
        assert_eq!(pair(&both, |it| it.record.is_failing_over = true), [true, true, false]);
        assert_eq!(pair(&both, |it| it.reports.clear()), [false, false, false]);
        let fail_secondary = |it: &mut Replication| it.reports.get_mut("b").unwrap().failure = Some("no disk".into());
        assert_eq!(pair(&both, fail_secondary), [true, false, false]);
    }

    #[test]
    fn claimed_volume_is_local_if_every_term_requires_the_same_node() {
        let requires = |key: &str, values: &[&str]| json!({"key": key, "operator": "In", "values": values});
        let on = |nodes: &[&str]| json!({"matchExpressions": [requires(HOSTNAME_LABEL, nodes)]});
        let in_zone = json!({"matchExpressions": [requires(HOSTNAME_LABEL, &["a"]), requires("zone", &["east"])]});
        for (terms, expected) in [
            (json!([on(&["a"])]), Some("a")),
            (json!([in_zone]), Some("a")),
            (json!([on(&["a", "b"])]), None),
            (json!([on(&["a"]), on(&["b"])]), None),
            (json!([]), None),
        ] {
            let mut manifest = manifest();
            manifest["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": terms}});
            let node = facts(manifest.clone(), &[]).map(|found| found.holders[0].node.clone());
            assert_eq!(node.as_deref(), expected, "{terms}");
            manifest["spec"]["claimRef"] = Value::Null;
            assert_eq!(facts(manifest, &[]), None);
        }
    }

    #[test]
    fn moving_volume_names_its_target() {
        let mut manifest = manifest();
        replicas::make_local(&mut manifest);
        assert_eq!(facts(manifest.clone(), &["a"]).unwrap().moves_to, None);
        claims::begin_move(&mut manifest, "b");
        assert_eq!(facts(manifest, &["a"]).unwrap().moves_to.as_deref(), Some("b"));
    }
}

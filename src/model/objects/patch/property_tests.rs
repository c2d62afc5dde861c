//! Random sequences of applies, updates and strategic merge patches, compared with simple models.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use super::schema::Schema;
use super::structured_merge::{compare, field_set, with_parents};
use super::{apply, strategic};
use crate::canonical::canonicalize;
use crate::fields_v1::{FieldSet, show};
use crate::property_tests::pick;
use crate::{Kind, fields, kind, managed_fields};

fn deployment() -> &'static Kind {
    kind::by_kind("apps/v1", "Deployment").expect("served")
}

fn schema() -> Schema<'static> {
    Schema::Struct(fields::message(&deployment().message).expect("in the table"))
}

fn some_map(random: &mut StdRng) -> Value {
    let mut map = Map::new();
    for key in ["a", "b", "c"] {
        if random.random() {
            map.insert(key.into(), json!(pick(random, &["1", "2"])));
        }
    }
    Value::Object(map)
}

fn some_container(random: &mut StdRng, name: &str) -> Value {
    let mut container = json!({ "name": name });
    if random.random() {
        container["image"] = json!(pick(random, &["i:1", "i:2"]));
    }
    if random.random() {
        container["args"] = json!([pick(random, &["x", "y"])]);
    }
    if random.random() {
        let protocol = pick(random, &["TCP", "UDP"]);
        container["ports"] = json!([{"containerPort": 80 + random.random_range(0..2), "protocol": protocol}]);
    }
    if random.random() {
        container["env"] = json!([{"name": pick(random, &["X", "Y"]), "value": pick(random, &["1", "2"])}]);
    }
    if random.random_range(0..4) == 0 {
        container["livenessProbe"] = json!({"periodSeconds": 1 + random.random_range(0..2)});
    }
    container
}

fn some_configuration(random: &mut StdRng) -> Value {
    let mut containers = Vec::new();
    for name in if random.random() { ["a", "b", "c"] } else { ["c", "b", "a"] } {
        if random.random() {
            containers.push(some_container(random, name));
        }
    }
    let mut object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d", "namespace": "n"},
        "spec": {"template": {"spec": {"containers": containers}}}});
    if random.random() {
        object["spec"]["replicas"] = json!(random.random_range(0..3));
    }
    let labels = some_map(random);
    if labels != json!({}) {
        object["metadata"]["labels"] = labels;
    }
    if random.random() {
        object["spec"]["selector"] = json!({ "matchLabels": some_map(random) });
    }
    if random.random() {
        let finalizers: Vec<&str> = ["x/1", "x/2"].into_iter().filter(|_| random.random()).collect();
        object["metadata"]["finalizers"] = json!(finalizers);
    }
    object
}

/// Everything that the object has, as paths.
fn existing(object: &Value) -> FieldSet {
    let bare = managed_fields::without_entries(object);
    with_parents(schema(), field_set(schema(), &bare).root()).union(compare(schema(), &json!({}), &bare).changed)
}

fn entries(object: &Value) -> Vec<managed_fields::Entry> {
    let list = object["metadata"].get("managedFields").cloned().unwrap_or(json!([]));
    managed_fields::ManagedFields::from_request(list).expect("readable").entries
}

fn check_ownership(object: &Value, seed: u64) {
    // As upstream, an updater keeps the map that it added when an apply removes the last key.
    let exists = existing(object).union(FieldSet::of(&["f:metadata".into(), "f:labels".into()]));
    for entry in entries(object) {
        let dangling: Vec<String> = entry.fields.difference(&exists).paths().iter().map(|path| show(path)).collect();
        assert!(dangling.is_empty(), "seed {seed}: {} owns {dangling:?} in {object}", entry.shown());
        assert!(!entry.fields.is_empty(), "seed {seed}: an empty entry");
    }
}

#[test]
fn random_applies_and_updates_preserve_ownership_invariants() {
    for seed in 1..=200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut live: Option<Value> = None;
        for step in 0..12 {
            let now = format!("2026-07-24T08:00:{step:02}Z");
            let manager = pick(&mut random, &["m0", "m1", "m2"]);
            if let (Some(old), true) = (&live, random.random_range(0..4) == 0) {
                let mut new = managed_fields::without_entries(old);
                let change = some_configuration(&mut random);
                new["spec"]["replicas"] = json!(random.random_range(0..5));
                new["metadata"]["labels"] = change["metadata"]["labels"].clone();
                canonicalize(deployment(), &mut new).expect("canonical");
                managed_fields::update(deployment(), Some(old), &mut new, manager, &now, None).expect("recorded");
                check_ownership(&new, seed);
                live = Some(new);
                continue;
            }
            let configuration = some_configuration(&mut random);
            let force = random.random();
            let result = match apply(deployment(), live.as_ref(), &configuration, manager, force, &now, None) {
                Ok(result) => result,
                Err(status) => {
                    assert!(!force && status.code == 409, "seed {seed}: {status}");
                    assert!(!status.details.causes.is_empty());
                    continue;
                }
            };
            check_ownership(&result, seed);
            // Everything the manager said is so, and is its own.
            let diff = compare(schema(), &result, &overlaid(&result, &configuration));
            assert!(diff.changed.is_empty(), "seed {seed}: {:?}", diff.changed.paths());
            let mut said = field_set(schema(), &configuration);
            managed_fields::retain_ownable(deployment(), None, &mut said);
            let own = entries(&result).into_iter().find(|entry| entry.applied && entry.manager == manager);
            assert_eq!(own.map(|entry| entry.fields).unwrap_or_default(), said, "seed {seed}");
            // Without force, nothing of another changed.
            if let (false, Some(live)) = (force, &live) {
                let diff = compare(
                    schema(),
                    &managed_fields::without_entries(live),
                    &managed_fields::without_entries(&result),
                );
                for entry in entries(live).iter().filter(|entry| entry.manager != manager || !entry.applied) {
                    let taken = entry.fields.intersection(&diff.changed);
                    assert!(taken.is_empty(), "seed {seed}: {:?}", taken.paths());
                    // Nor are fields of other managers removed, except for parents that have lost all fields.
                    let held = existing(live).paths();
                    let mut gone = entry.fields.intersection(&diff.removed).paths();
                    gone.retain(|path| !held.iter().any(|other| other.len() > path.len() && other.starts_with(path)));
                    assert!(gone.is_empty(), "seed {seed}: {gone:?}");
                }
            }
            // Once more changes nothing, not even a time.
            let again =
                apply(deployment(), Some(&result), &configuration, manager, false, "2027-01-01T00:00:00Z", None);
            assert_eq!(again.as_ref(), Ok(&result), "seed {seed}");
            live = Some(result);
        }
    }
}

fn overlaid(object: &Value, configuration: &Value) -> Value {
    let mut merged = super::structured_merge::merge(schema(), object, configuration);
    canonicalize(deployment(), &mut merged).expect("canonical");
    merged
}

#[test]
fn strategic_patch_is_idempotent() {
    for seed in 1..=200 {
        let mut random = StdRng::seed_from_u64(seed);
        let object = some_configuration(&mut random);
        let patch = some_configuration(&mut random);
        let once = strategic(deployment(), &object, &patch).expect("merges");
        let twice = strategic(deployment(), &once, &patch).expect("merges");
        assert_eq!(once, twice, "seed {seed}");
        // Nothing of either is lost.
        let names = |value: &Value| -> BTreeSet<String> {
            let list = value["spec"]["template"]["spec"]["containers"].as_array().cloned().unwrap_or_default();
            list.iter().map(|item| item["name"].to_string()).collect()
        };
        assert_eq!(names(&once), names(&object).union(&names(&patch)).cloned().collect(), "seed {seed}");
    }
}

/// Containers as a map from name to image.
#[test]
fn strategic_patch_applies_each_list_element_directive() {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    const IMAGES: [Option<&str>; 3] = [None, Some("i:1"), Some("i:2")];
    for seed in 1..=2000 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut images: BTreeMap<&str, Option<&str>> = BTreeMap::new();
        for name in NAMES {
            if random.random() {
                images.insert(name, pick(&mut random, &IMAGES));
            }
        }
        let containers = images.iter().map(|(name, image)| match image {
            Some(image) => json!({"name": name, "image": image}),
            None => json!({ "name": name }),
        });
        let containers: Vec<Value> = containers.collect();
        let object = json!({"spec": {"template": {"spec": {"containers": containers}}}});

        let mut elements = Vec::new();
        if random.random_range(0..5) == 0 {
            elements.push(json!({"$patch": "replace"}));
            images.clear();
        }
        for name in NAMES {
            match random.random_range(0..3) {
                0 => {}
                1 => {
                    elements.push(json!({"$patch": "delete", "name": name}));
                    images.remove(name);
                }
                _ => {
                    // Null takes the image away.
                    let image = pick(&mut random, &IMAGES);
                    elements.push(json!({"name": name, "image": image}));
                    images.insert(name, image);
                }
            }
        }
        let mut spec = json!({ "containers": elements });
        let ordered: bool = random.random();
        if ordered {
            spec["$setElementOrder/containers"] = json!(NAMES.map(|name| json!({ "name": name })));
        }
        let patch = json!({"spec": {"template": {"spec": spec}}});
        let result = strategic(deployment(), &object, &patch).unwrap_or_else(|status| panic!("seed {seed}: {status}"));
        let found = result["spec"]["template"]["spec"]["containers"].as_array().expect("a list").iter();
        let found: Vec<_> = found.map(|one| (one["name"].as_str().expect("a name"), one["image"].as_str())).collect();
        assert!(!ordered || found.is_sorted(), "seed {seed}: {found:?}");
        assert_eq!(found.len(), images.len(), "seed {seed}: {object} + {patch} = {found:?}");
        assert_eq!(found.into_iter().collect::<BTreeMap<_, _>>(), images, "seed {seed}: {object} + {patch}");
    }
}

/// Labels are a map, finalizers a set.
#[test]
fn strategic_patch_applies_map_and_set_directives() {
    for seed in 1..=2000 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut labels: BTreeMap<&str, &str> = BTreeMap::new();
        let mut changes: BTreeMap<&str, Option<&str>> = BTreeMap::new();
        for key in ["a", "b", "c"] {
            if random.random() {
                labels.insert(key, pick(&mut random, &["1", "2"]));
            }
            if random.random() {
                changes.insert(key, pick(&mut random, &[None, Some("1"), Some("2")]));
            }
        }
        let mut finalizers: BTreeSet<&str> = ["x/1", "x/2"].into_iter().filter(|_| random.random()).collect();
        let object = json!({"metadata": {"labels": labels, "finalizers": finalizers}});

        let mut patch = json!({ "labels": changes });
        match random.random_range(0..3) {
            0 => {}
            1 => {
                patch["labels"]["$patch"] = json!("replace");
                labels.clear();
            }
            _ => {
                // Whatever is set has to be among them.
                let mut kept: BTreeSet<&str> = ["a", "b", "c"].into_iter().filter(|_| random.random()).collect();
                kept.extend(changes.iter().filter(|(_, value)| value.is_some()).map(|(key, _)| *key));
                patch["labels"]["$retainKeys"] = json!(kept);
                labels.retain(|key, _| kept.contains(key));
            }
        }
        for (key, value) in changes {
            labels.remove(key);
            labels.extend(value.map(|value| (key, value)));
        }
        let (gone, new) = (pick(&mut random, &["x/1", "x/3"]), pick(&mut random, &["x/1", "x/4"]));
        patch["$deleteFromPrimitiveList/finalizers"] = json!([gone]);
        patch["finalizers"] = json!([new]);
        finalizers.remove(gone);
        finalizers.insert(new);

        let patch = json!({ "metadata": patch });
        let result = strategic(deployment(), &object, &patch).unwrap_or_else(|status| panic!("seed {seed}: {status}"));
        assert_eq!(result["metadata"]["labels"], json!(labels), "seed {seed}: {object} + {patch}");
        let mut found = result["metadata"]["finalizers"].as_array().expect("a list").clone();
        found.sort_by_key(Value::to_string);
        assert_eq!(json!(found), json!(finalizers), "seed {seed}: {object} + {patch}");
    }
}

/// The data of a ConfigMap.
type Data = BTreeMap<&'static str, &'static str>;

/// The owned keys of each manager, by its name and whether it applied them.
type Owners<'a> = BTreeMap<(&'a str, bool), BTreeSet<&'a str>>;

/// A model of field ownership in a map of scalars.
#[derive(Default)]
struct Book {
    data: Data,
    owners: Owners<'static>,
}

impl Book {
    /// Keys that others own and this manager sets to another value.
    fn fought(&self, manager: &str, said: &Data) -> BTreeSet<&'static str> {
        let others = self.owners.iter().filter(|(who, _)| **who != (manager, true));
        let owned: BTreeSet<&str> = others.flat_map(|(_, keys)| keys).copied().collect();
        let differs = |key: &&'static str| self.data.get(key) != said.get(key);
        said.keys().copied().filter(|key| owned.contains(key) && differs(key)).collect()
    }

    fn release(&mut self, lost: &BTreeSet<&'static str>) {
        self.owners.values_mut().for_each(|keys| keys.retain(|key| !lost.contains(key)));
        self.owners.retain(|_, keys| !keys.is_empty());
    }

    /// An apply owns all fields of its configuration, alone those that it changes. Fields without owner are removed.
    fn applied(&mut self, manager: &'static str, said: &Data) {
        self.release(&self.fought(manager, said));
        self.owners.insert((manager, true), said.keys().copied().collect());
        self.data.extend(said);
        let owned: BTreeSet<&str> = self.owners.values().flatten().copied().collect();
        self.data.retain(|key, _| owned.contains(key));
    }

    /// An update owns the fields that it changes.
    fn updated(&mut self, manager: &'static str, said: &Data) {
        let touched = self.data.keys().chain(said.keys()).copied();
        let touched: BTreeSet<&str> = touched.filter(|key| self.data.get(key) != said.get(key)).collect();
        self.release(&touched);
        let mine: BTreeSet<&str> = touched.into_iter().filter(|key| said.contains_key(key)).collect();
        if !mine.is_empty() {
            self.owners.entry((manager, false)).or_default().extend(mine);
        }
        self.data.clone_from(said);
    }
}

fn owners(object: &Value) -> Owners<'_> {
    let entries = object["metadata"]["managedFields"].as_array().expect("owners").iter();
    let owners = entries.map(|entry| {
        let fields = entry["fieldsV1"]["f:data"].as_object().expect("fields");
        let keys: BTreeSet<&str> = fields.keys().filter_map(|key| key.strip_prefix("f:")).collect();
        ((entry["manager"].as_str().expect("a name"), entry["operation"] == "Apply"), keys)
    });
    owners.collect()
}

#[test]
fn fields_are_owned_by_their_last_writers() {
    const NOW: &str = "2026-07-24T08:00:00Z";
    let config_map = kind::by_kind("v1", "ConfigMap").expect("served");
    let (mut refused, mut taken) = (0, 0);
    for seed in 1..=300 {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut live, mut book): (Option<Value>, Book) = (None, Book::default());
        for _ in 0..12 {
            let manager = pick(&mut random, &["m0", "m1", "m2"]);
            // All managers set one key to the same value, so that each always owns a field.
            let mut said = Data::from([("z", "0")]);
            for key in ["a", "b", "c"] {
                if random.random() {
                    said.insert(key, pick(&mut random, &["1", "2"]));
                }
            }
            let result = if let (Some(old), true) = (&live, random.random_range(0..4) == 0) {
                let mut new = managed_fields::without_entries(old);
                new["data"] = json!(said);
                managed_fields::update(config_map, Some(old), &mut new, manager, NOW, None).expect("recorded");
                book.updated(manager, &said);
                new
            } else {
                let (force, fought) = (random.random(), book.fought(manager, &said).len());
                let wanted = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "d"},
                    "data": said});
                let result = apply(config_map, live.as_ref(), &wanted, manager, force, NOW, None);
                if !force && fought > 0 {
                    assert_eq!(result.expect_err("a conflict").code, 409, "seed {seed}: {wanted}");
                    refused += 1;
                    continue;
                }
                taken += fought;
                book.applied(manager, &said);
                result.unwrap_or_else(|status| panic!("seed {seed}: {status}"))
            };
            assert_eq!(result["data"], json!(book.data), "seed {seed}");
            assert_eq!(owners(&result), book.owners, "seed {seed}: {result}");
            live = Some(result);
        }
    }
    assert!(refused > 100 && taken > 100, "{refused} refused, {taken} taken");
}

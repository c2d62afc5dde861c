//! Revisions of pod templates: their hashes, and the ControllerRevisions of StatefulSets and DaemonSets, for rollbacks.
//!
//! Follows upstream's `controller/history/controller_history.go`.

use std::collections::HashSet;
use std::sync::Arc;

use objects::{CompactSort, canonical};
use registry::Draft;
use serde_json::{Value, json};
use state::{State, Stored};

use crate::framework::controller_refs::{ControllerRefs, Owner, controller_ref};
use crate::framework::writes::{background, kind_named};
use crate::{Context, Error, pods};

/// Label of a pod with the revision of its template.
pub(crate) const HASH_LABEL: &str = "controller-revision-hash";
/// The resource of ControllerRevisions.
pub(crate) const RESOURCE: &str = "controllerrevisions.apps";
/// The protobuf message of a template.
const TEMPLATE: &str = "k8s.io.api.core.v1.PodTemplateSpec";
/// Characters of a hash in a name: without vowels, so that they spell no words (`util/rand`, `SafeEncodeString`).
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// The hash of a template, for the end of a name. Another number of `collisions` gives another hash, should the name be
/// taken.
pub(crate) fn template_hash(template: &Value, collisions: Option<i64>) -> String {
    let mut hash = 0x811c_9dc5_u32;
    let mut mix =
        |bytes: &[u8]| bytes.iter().for_each(|byte| hash = (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    // Canonical objects have sorted keys, so equal templates have equal text.
    mix(template.to_string().as_bytes());
    if let Some(collisions) = collisions {
        mix(&collisions.to_le_bytes());
    }
    hash.to_string().bytes().map(|digit| char::from(ALPHABET[usize::from(digit) % ALPHABET.len()])).collect()
}

/// Whether two templates are the same in canonical form: that another release stored one differently must replace no
/// pods.
pub(crate) fn is_same_template(left: &Value, right: &Value) -> bool {
    let canonical = |template: &Value| {
        let mut template = template.clone();
        canonical::canonicalize_message(TEMPLATE, &mut template).is_ok().then_some(template)
    };
    left == right || canonical(left).is_some_and(|left| canonical(right) == Some(left))
}

/// A ControllerRevision.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Revision {
    pub name: String,
    /// Its position in the history.
    pub number: i64,
    /// The hash at the end of its name.
    pub hash: String,
    pub template: Value,
}

/// The revisions of an owner.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RevisionHistory {
    /// By number, the oldest first.
    pub all: Vec<Revision>,
    /// How often the name of a new revision was taken.
    pub collisions: i64,
}

/// What has to change so that the current template is the latest revision.
#[derive(Debug, Clone, PartialEq)]
enum Change {
    /// Nothing.
    Keep,
    /// The earlier revision of this name gets a new number.
    Renumber(String, i64),
    /// A revision is created.
    Create { name: String, hash: String, number: i64, collisions: i64 },
}

impl Revision {
    fn of(stored: &Stored) -> Result<Self, Error> {
        let value = stored.typed::<Value>()?;
        let mut template = value["data"]["spec"]["template"].clone();
        if let Some(template) = template.as_object_mut() {
            template.remove("$patch");
        }
        let hash = stored.key.name.rsplit('-').next().unwrap_or("").to_owned();
        let number = value["revision"].as_i64().unwrap_or(0);
        Ok(Self { name: stored.key.name.to_string(), number, hash, template })
    }
}

impl RevisionHistory {
    /// Reads the revisions of an owner.
    pub fn read(state: &State, revisions: &ControllerRefs, owner: &Owner) -> Result<Self, Error> {
        let owned = revisions.owned(state, &owner.stored);
        let mut all: Vec<Revision> = owned.map(|stored| Revision::of(stored)).collect::<Result<_, _>>()?;
        all.compact_sort_by(|left, right| left.number.cmp(&right.number).then_with(|| left.name.cmp(&right.name)));
        Ok(Self { all, collisions: owner.value["status"]["collisionCount"].as_i64().unwrap_or(0) })
    }

    /// The revision of a name.
    pub fn named(&self, name: &str) -> Option<&Revision> {
        self.all.iter().find(|revision| revision.name == name)
    }

    fn step(&self, owner: &str, template: &Value, taken: impl Fn(&str) -> bool) -> Change {
        let number = self.all.last().map_or(1, |last| last.number.saturating_add(1));
        match self.all.iter().rposition(|known| is_same_template(&known.template, template)) {
            Some(at) if at + 1 == self.all.len() => return Change::Keep,
            Some(at) => return Change::Renumber(self.all[at].name.clone(), number),
            None => {}
        }
        let mut collisions = self.collisions;
        loop {
            let hash = template_hash(template, Some(collisions));
            // Names have at most 253 characters, hashes 10.
            let name = format!("{}-{hash}", owner.get(..223).unwrap_or(owner));
            if !taken(&name) {
                return Change::Create { name, hash, number, collisions };
            }
            collisions += 1;
        }
    }

    /// Makes the current template the latest revision, with its hash in a label. Returns whether anything was written:
    /// then `state` is out of date.
    pub async fn ensure_latest(
        &self,
        context: &Context,
        state: &State,
        owner: &Owner,
        label: &str,
    ) -> Result<bool, Error> {
        let (stored, value) = (&owner.stored, &owner.value);
        let (namespace, template) = (&stored.key.namespace, &value["spec"]["template"]);
        let key = |name: &str| objects::Key::new(RESOURCE, namespace, name);
        let mut draft = Draft::new();
        match self.step(&stored.key.name, template, |name| state.get(&key(name)).is_some()) {
            Change::Keep => return Ok(false),
            Change::Renumber(name, number) => {
                let Some(revision) = state.get(&key(&name)) else { return Ok(true) };
                draft.edit(revision, |value| value["revision"] = json!(number))?;
            }
            Change::Create { name, hash, number, collisions } => {
                let mut labels = template["metadata"]["labels"].clone();
                labels[label] = json!(hash);
                let mut patch = template.clone();
                patch["$patch"] = json!("replace");
                let revision = json!({
                    "apiVersion": "apps/v1",
                    "kind": "ControllerRevision",
                    "metadata": {
                        "name": name,
                        "namespace": &**namespace,
                        "labels": labels,
                        "annotations": value["metadata"]["annotations"],
                        "ownerReferences": [controller_ref(stored)?],
                    },
                    "data": {"spec": {"template": patch}},
                    "revision": number,
                });
                draft.create(&context.registry, state, kind_named("apps/v1", "ControllerRevision")?, revision).await?;
                // As upstream, a DaemonSet has no count until its first collision.
                if collisions > 0 || value["kind"] == "StatefulSet" {
                    draft.edit(stored, |value| value["status"]["collisionCount"] = json!(collisions))?;
                }
            }
        }
        // The template may have changed meanwhile.
        draft.require_unchanged(stored);
        pods::commit(draft, &context.store).await?;
        Ok(true)
    }

    /// Deletes the oldest revisions beyond the owner's `revisionHistoryLimit`, except for those in use (`live`).
    pub async fn truncate(
        &self,
        context: &Context,
        state: &State,
        owner: &Owner,
        live: &HashSet<&str>,
    ) -> Result<(), Error> {
        let limit = owner.value["spec"]["revisionHistoryLimit"].as_i64().unwrap_or(10);
        // A negative limit means no limit.
        let mut limit = usize::try_from(limit).unwrap_or(usize::MAX);
        // As upstream, old revisions that are in use count against the limit of a DaemonSet only.
        if owner.value["kind"] == "DaemonSet" {
            limit = limit.saturating_sub(live.len().saturating_sub(1));
        }
        for name in self.surplus(limit, live) {
            let key = objects::Key::new(RESOURCE, &owner.stored.key.namespace, name);
            let Some(revision) = state.get(&key).map(Arc::clone) else { continue };
            let mut draft = Draft::new();
            draft.delete(&revision, &background(), base::clock::now())?;
            draft.commit(&context.store).await?;
        }
        Ok(())
    }

    fn surplus(&self, limit: usize, live: &HashSet<&str>) -> Vec<&str> {
        let unused = self.all.iter().map(|revision| revision.name.as_str()).filter(|name| !live.contains(name));
        let unused: Vec<&str> = unused.collect();
        unused[..unused.len().saturating_sub(limit)].to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_hash_is_deterministic_short_and_changes_with_the_collision_count() {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {}});
        let plain = template_hash(&template, None);
        assert_eq!(plain, template_hash(&template, None));
        assert_ne!(plain, template_hash(&template, Some(1)));
        assert_ne!(plain, template_hash(&json!({}), None));
        assert!(plain.bytes().all(|letter| ALPHABET.contains(&letter)) && plain.len() <= 10);
    }

    #[test]
    fn templates_are_compared_in_canonical_form() {
        let template = |claim: Value| {
            json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [],
            "volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": claim}}]}})
        };
        let old = template(json!({"spec": {"accessModes": ["ReadWriteOnce"]}}));
        let new = template(json!({"metadata": {}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {}}}));
        assert!(is_same_template(&old, &new) && old != new);
        assert!(!is_same_template(&old, &template(json!({"spec": {"accessModes": ["ReadWriteMany"]}}))));
    }

    fn history(templates: &[&str]) -> RevisionHistory {
        let one = |(number, template): (i64, &&str)| Revision {
            name: format!("r{number}"),
            number,
            hash: String::new(),
            template: json!(template),
        };
        RevisionHistory { all: (1..).zip(templates).map(one).collect(), collisions: 0 }
    }

    #[test]
    fn template_reuses_promotes_or_creates_a_revision() {
        let free = |_: &str| false;
        for (known, template, expected) in [
            (&["a", "b"] as &[&str], "b", Change::Keep),
            (&["a", "b"], "a", Change::Renumber("r1".into(), 3)),
            (&["a", "b", "a"], "a", Change::Keep),
            (&["a", "b", "a", "c"], "a", Change::Renumber("r3".into(), 5)),
        ] {
            assert_eq!(history(known).step("web", &json!(template), free), expected, "{known:?} {template}");
        }
        let Change::Create { name, hash, number, collisions } = history(&["a"]).step("web", &json!("b"), free) else {
            panic!("it is new");
        };
        assert_eq!((name, number, collisions), (format!("web-{hash}"), 2, 0));
        // Another hash is used when the name is taken.
        let taken = format!("web-{hash}");
        let Change::Create { name, collisions, .. } = history(&[]).step("web", &json!("b"), |name| name == taken)
        else {
            panic!("it is new");
        };
        assert_eq!((name != taken, collisions), (true, 1));
        let Change::Create { name, .. } = history(&[]).step(&"a".repeat(253), &json!("b"), free) else {
            panic!("it is new");
        };
        assert!(name.len() < 240);
    }

    #[test]
    fn oldest_unused_revisions_beyond_the_history_limit_are_selected_for_deletion() {
        let all = history(&["a", "b", "c", "d", "e"]);
        for (limit, live, expected) in [
            (10, &["r5"] as &[&str], &[] as &[&str]),
            (2, &["r5"], &["r1", "r2"]),
            (2, &["r5", "r1"], &["r2"]),
            (0, &["r5"], &["r1", "r2", "r3", "r4"]),
        ] {
            assert_eq!(all.surplus(limit, &live.iter().copied().collect()), expected, "{limit} {live:?}");
        }
    }
}

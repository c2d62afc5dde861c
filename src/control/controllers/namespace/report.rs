//! The conditions of a namespace that is being deleted: which objects remain, and why.
//!
//! As upstream's `controller/namespace/deletion/status_condition_utils.go`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use objects::{Resource, conditions};
use serde_json::{Value, json};

/// The most items that a condition lists, and the most characters of each: some come from servers that users run.
const LISTED_MAX: usize = 20;
const CHARACTERS_MAX: usize = 1000;
/// Advice about groups whose servers are unavailable, which upstream does not give.
const ADVICE: &str = "they may have objects in this namespace that must be deleted first: restore their servers, or delete their \
     APIServices to abandon those objects";

/// What remains of a namespace that is being deleted.
#[derive(Debug, Default)]
pub(super) struct Remaining {
    /// Groups whose objects are unknown because discovery failed, each as `GROUP/VERSION: WHY`.
    pub undiscovered: Vec<String>,
    /// Why lists of resources could not be parsed.
    pub unparsed: Vec<String>,
    /// Why objects could not be deleted.
    pub failures: Vec<String>,
    /// The number of remaining objects, by resource.
    left: BTreeMap<String, usize>,
    /// The number of remaining objects with each finalizer.
    finalizers: BTreeMap<String, usize>,
}

impl Remaining {
    /// Adds remaining objects and their finalizers.
    pub fn count<'a>(&mut self, resource: &Resource, objects: usize, finalizers: impl IntoIterator<Item = &'a str>) {
        if objects > 0 {
            // As upstream, with a dot also for the core group, whose name is empty.
            *self.left.entry(format!("{}.{}", resource.plural(), resource.group())).or_default() += objects;
        }
        for finalizer in finalizers {
            *self.finalizers.entry(finalizer.to_owned()).or_default() += 1;
        }
    }

    /// Whether nothing remains.
    pub fn is_nothing(&self) -> bool {
        self.left.is_empty() && [&self.undiscovered, &self.unparsed, &self.failures].iter().all(|why| why.is_empty())
    }

    /// Sets the conditions of the namespace.
    pub fn report(&self, status: &mut Value, now: Timestamp) {
        let mut set = |kind: &str, absent: [&str; 2], present: Option<[String; 2]>| {
            let (value, [reason, message]) = match present {
                Some(text) => ("True", text),
                None => ("False", absent.map(str::to_owned)),
            };
            conditions::set(status, json!({"type": kind, "status": value, "reason": reason, "message": message}), now);
        };
        let some = |count: usize, reason: &str, message: String| (count > 0).then(|| [reason.to_owned(), message]);
        let groups = self.undiscovered.len();
        let message = format!(
            "Discovery failed for some groups, {groups} failing: unable to retrieve the complete list of server APIs: {}; \
             {ADVICE}",
            listed(&self.undiscovered)
        );
        set(
            "NamespaceDeletionDiscoveryFailure",
            ["ResourcesDiscovered", "All resources successfully discovered"],
            some(groups, "DiscoveryFailed", message),
        );
        set(
            "NamespaceDeletionGroupVersionParsingFailure",
            ["ParsedGroupVersions", "All legacy kube types successfully parsed"],
            some(self.unparsed.len(), "GroupVersionParsingFailed", listed(&self.unparsed)),
        );
        let failures = self.failures.len();
        let message = format!("Failed to delete all resource types, {failures} remaining: {}", listed(&self.failures));
        set(
            "NamespaceDeletionContentFailure",
            ["ContentDeleted", "All content successfully deleted, may be waiting on finalization"],
            some(failures, "ContentDeletionFailed", message),
        );
        let message = format!("Some resources are remaining: {}", counted(&self.left, "has"));
        set(
            "NamespaceContentRemaining",
            ["ContentRemoved", "All content successfully removed"],
            some(self.left.len(), "SomeResourcesRemain", message),
        );
        let held = counted(&self.finalizers, "in");
        set(
            "NamespaceFinalizersRemaining",
            ["ContentHasNoFinalizers", "All content-preserving finalizers finished"],
            some(
                self.finalizers.len(),
                "SomeFinalizersRemain",
                format!("Some content in the namespace has finalizers remaining: {held}"),
            ),
        );
    }
}

/// A list for a message, in a fixed order, so that the condition does not change without need.
pub(super) fn listed(texts: &[String]) -> String {
    let mut texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    texts.sort_unstable();
    texts.truncate(LISTED_MAX);
    let short = |text: &&str| text.chars().take(CHARACTERS_MAX).collect::<String>();
    texts.iter().map(short).collect::<Vec<String>>().join(", ")
}

fn counted(counts: &BTreeMap<String, usize>, what: &str) -> String {
    let parts: Vec<String> =
        counts.iter().map(|(name, count)| format!("{name} {what} {count} resource instances")).collect();
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Status, reason and message of a condition.
    fn condition<'a>(status: &'a Value, kind: &str) -> [&'a str; 3] {
        ["status", "reason", "message"].map(|field| conditions::field(status, kind, field))
    }

    #[test]
    fn namespace_deletion_conditions_are_set_while_blocked_and_cleared_afterwards() {
        let mut found = Remaining {
            undiscovered: vec!["b.io/v1: away".into(), "a.io/v1: away".into()],
            unparsed: vec!["unexpected GroupVersion string: a/b/c".into()],
            failures: vec!["secrets b: no".into(), "secrets a: no".into()],
            ..Remaining::default()
        };
        found.count(&"pods".into(), 1, ["x.io/a"]);
        found.count(&"flunders.a.io".into(), 2, ["x.io/a", "x.io/b"]);
        assert!(!found.is_nothing());
        let mut status = json!({});
        found.report(&mut status, Timestamp::UNIX_EPOCH);
        let list = "unable to retrieve the complete list of server APIs: a.io/v1: away, b.io/v1: away";
        for (kind, reason, message) in [
            (
                "NamespaceDeletionDiscoveryFailure",
                "DiscoveryFailed",
                format!("Discovery failed for some groups, 2 failing: {list}; {ADVICE}"),
            ),
            (
                "NamespaceDeletionGroupVersionParsingFailure",
                "GroupVersionParsingFailed",
                "unexpected GroupVersion string: a/b/c".into(),
            ),
            (
                "NamespaceDeletionContentFailure",
                "ContentDeletionFailed",
                "Failed to delete all resource types, 2 remaining: secrets a: no, secrets b: no".into(),
            ),
            (
                "NamespaceContentRemaining",
                "SomeResourcesRemain",
                "Some resources are remaining: flunders.a.io has 2 resource instances, pods. has 1 resource instances"
                    .into(),
            ),
            (
                "NamespaceFinalizersRemaining",
                "SomeFinalizersRemain",
                "Some content in the namespace has finalizers remaining: x.io/a in 2 resource instances, x.io/b in 1 \
                 resource instances"
                    .into(),
            ),
        ] {
            assert_eq!(condition(&status, kind), ["True", reason, message.as_str()]);
        }

        let nothing = Remaining::default();
        assert!(nothing.is_nothing());
        nothing.report(&mut status, Timestamp::UNIX_EPOCH);
        for (kind, reason) in [
            ("NamespaceDeletionDiscoveryFailure", "ResourcesDiscovered"),
            ("NamespaceDeletionGroupVersionParsingFailure", "ParsedGroupVersions"),
            ("NamespaceDeletionContentFailure", "ContentDeleted"),
            ("NamespaceContentRemaining", "ContentRemoved"),
            ("NamespaceFinalizersRemaining", "ContentHasNoFinalizers"),
        ] {
            assert_eq!(condition(&status, kind)[..2], ["False", reason]);
        }
        assert_eq!(status["conditions"].as_array().map(Vec::len), Some(5));
    }

    #[test]
    fn remaining_objects_or_any_discovery_or_delete_failure_block_namespace_deletion() {
        let why = || vec!["why".to_owned()];
        let mut one = Remaining::default();
        one.count(&"pods".into(), 0, []);
        assert!(one.is_nothing());
        one.count(&"pods".into(), 1, []);
        for found in [
            one,
            Remaining { undiscovered: why(), ..Remaining::default() },
            Remaining { unparsed: why(), ..Remaining::default() },
            Remaining { failures: why(), ..Remaining::default() },
        ] {
            assert!(!found.is_nothing(), "{found:?}");
        }
    }
}

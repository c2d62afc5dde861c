//! Warnings about annotations that would have no effect: mistyped keys and values, and those in the wrong place.

use serde_json::Value;

use crate::annotations::{EVICTION, Eviction, OFF, REBALANCE, ROLLBACK, Rollback, parse_rebalance};

/// An annotation of Barque's that resembles [`ROLLBACK`], and has nothing to do with it.
const ROLLBACK_ACKNOWLEDGED: &str = "barque.io/rollback-acknowledged";
/// Each key, with the words that a wrong guess at it is likely to contain.
const KEYS: [(&str, &[&str]); 3] =
    [(EVICTION, &["evict", "drain"]), (ROLLBACK, &["rollback", "revert"]), (REBALANCE, &["rebalanc"])];
/// Longer keys are invalid, and are not compared.
const KEY_BYTES_MAX: usize = 317;

/// Metadata of an object, or of its pod template.
struct Place<'a> {
    kind: &'a str,
    is_template: bool,
    path: &'static str,
    metadata: &'a Value,
}

/// The warnings for a client that writes an object of a built-in kind. `is_enabled` says whether the cluster's level has
/// the features.
pub fn warnings(kind: &str, object: &Value, is_enabled: bool) -> Vec<String> {
    // A ReplicaSet has copies of its Deployment's annotations.
    if kind == "ReplicaSet" && object["metadata"]["ownerReferences"].is_array() {
        return Vec::new();
    }
    let places = [
        ("metadata", &object["metadata"]),
        ("spec.template.metadata", &object["spec"]["template"]["metadata"]),
        ("spec.jobTemplate.spec.template.metadata", &object["spec"]["jobTemplate"]["spec"]["template"]["metadata"]),
    ];
    let mut warnings = Vec::new();
    for (path, metadata) in places {
        warnings.extend(Place { kind, is_template: path != "metadata", path, metadata }.warnings(is_enabled));
    }
    warnings
}

impl Place<'_> {
    fn warnings(&self, is_enabled: bool) -> Vec<String> {
        let path = self.path;
        let mut warnings = Vec::new();
        for (key, value) in self.metadata["annotations"].as_object().into_iter().flatten() {
            if let Some(problem) = self.problem(key, value.as_str().unwrap_or_default(), is_enabled) {
                warnings.push(format!("{path}.annotations[{key}]: {problem}"));
            }
        }
        for (key, _) in KEYS {
            if self.metadata["labels"].get(key).is_some() {
                warnings.push(format!("{path}.labels[{key}]: has no effect as a label; set it as an annotation"));
            }
        }
        warnings
    }

    fn problem(&self, key: &str, value: &str, is_enabled: bool) -> Option<String> {
        let meant = probable_key(key)?;
        if key != meant {
            return Some(format!("unknown annotation, which has no effect; did you mean {meant}?"));
        }
        if let Some(right_place) = self.right_place(key) {
            return Some(format!("has no effect here; set it on {right_place}"));
        }
        if let Some(expected) = expected_value(key, value) {
            let shown: String = value.chars().take(40).collect();
            return Some(format!("invalid value {shown:?}, which is ignored; use {expected}"));
        }
        if !is_enabled && value != OFF && value != "false" {
            return Some("has no effect until all masters are upgraded; then run `barque upgrade finish`".to_owned());
        }
        None
    }

    /// Where an annotation belongs; `None` if that is here.
    fn right_place(&self, key: &str) -> Option<&'static str> {
        if key == REBALANCE {
            let is_right = self.kind == if self.is_template { "Deployment" } else { "Pod" };
            return (!is_right).then_some("the pod template of a Deployment, in spec.template.metadata.annotations");
        }
        let is_right_kind =
            matches!(self.kind, "Deployment" | "Namespace") || (self.kind == "Eviction" && key == EVICTION);
        (self.is_template || !is_right_kind).then_some("a Deployment or a namespace, in metadata.annotations")
    }
}

/// The values that a key takes; `None` if this is one of them.
fn expected_value(key: &str, value: &str) -> Option<&'static str> {
    match key {
        EVICTION if Eviction::parse(value).is_none() => Some(r#""move" or "off""#),
        ROLLBACK if Rollback::parse(value).is_none() => Some(r#"a duration such as "5m", or "off""#),
        REBALANCE if parse_rebalance(value).is_none() => Some(r#""true" or "false""#),
        _ => None,
    }
}

/// The annotation that a key is, or was probably meant to be.
fn probable_key(key: &str) -> Option<&'static str> {
    if key.len() > KEY_BYTES_MAX || key == ROLLBACK_ACKNOWLEDGED {
        return None;
    }
    let (domain, name) = key.split_once('/')?;
    let is_ours = domain.contains("barque") || (domain.len() <= 11 && strsim::osa_distance(domain, "barque.io") <= 2);
    // Domains such as `volumes.barque` belong to other features.
    if !is_ours || domain.ends_with(".barque") {
        return None;
    }
    let name = name.to_ascii_lowercase();
    if matches!(name.as_str(), "move" | "moves") {
        return Some(EVICTION);
    }
    let resembles = |known: &str, words: &[&str]| {
        let known_name = known.trim_start_matches("barque.io/");
        strsim::osa_distance(&name, known_name) <= 2 || words.iter().any(|word| name.contains(word))
    };
    KEYS.into_iter().find(|(known, words)| resembles(known, words)).map(|(known, _)| known)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::annotations::{MOVE_TARGET, REPLACES};

    fn on_object(kind: &str, key: &str, value: &str) -> String {
        warnings(kind, &json!({"metadata": {"annotations": {key: value}}}), true).join("\n")
    }

    fn on_template(kind: &str, key: &str, value: &str) -> String {
        warnings(kind, &json!({"spec": {"template": {"metadata": {"annotations": {key: value}}}}}), true).join("\n")
    }

    #[test]
    fn valid_and_unrelated_annotations_get_no_warning() {
        for (kind, key, value) in [
            ("Deployment", EVICTION, "move"),
            ("Eviction", EVICTION, "move"),
            ("Namespace", ROLLBACK, "1h30m"),
            ("Deployment", ROLLBACK, "off"),
            ("Pod", REBALANCE, "false"),
            ("Pod", REPLACES, "web-1"),
            ("Pod", MOVE_TARGET, "a"),
            ("Node", ROLLBACK_ACKNOWLEDGED, "1"),
            ("Node", "volumes.barque/move-on-drain", "true"),
            ("StatefulSet", "barque.io/failover", "true"),
            ("Pod", "descheduler.alpha.kubernetes.io/evict", "true"),
        ] {
            assert_eq!(on_object(kind, key, value), "", "{kind} {key}");
        }
        assert_eq!(on_template("Deployment", REBALANCE, "true"), "");
    }

    #[test]
    fn mistyped_key_gets_its_probable_spelling() {
        for (key, meant) in [
            ("barque.io/rolback", ROLLBACK),
            ("barque.io/roll-back", ROLLBACK),
            ("barque.io/autoRollback", ROLLBACK),
            ("barqeu.io/rollback", ROLLBACK),
            ("barque.com/eviction", EVICTION),
            ("barque/evict", EVICTION),
            ("barque.io/move", EVICTION),
            ("barque.io/rebalancing", REBALANCE),
        ] {
            let expected =
                format!("metadata.annotations[{key}]: unknown annotation, which has no effect; did you mean {meant}?");
            assert_eq!(on_object("Deployment", key, "5m"), expected);
        }
    }

    #[test]
    fn invalid_value_gets_the_valid_ones() {
        assert!(on_object("Deployment", EVICTION, "true").ends_with(r#"use "move" or "off""#));
        assert!(
            on_object("Namespace", ROLLBACK, "5").contains(r#"invalid value "5", which is ignored; use a duration"#)
        );
        assert!(on_template("Deployment", REBALANCE, "off").ends_with(r#"use "true" or "false""#));
    }

    #[test]
    fn annotation_in_the_wrong_place_gets_the_right_one() {
        let on_deployment = "set it on a Deployment or a namespace, in metadata.annotations";
        assert!(on_object("StatefulSet", ROLLBACK, "5m").ends_with(on_deployment));
        assert!(on_template("Deployment", EVICTION, "move").ends_with(on_deployment));
        assert!(on_object("Deployment", REBALANCE, "false").contains("the pod template of a Deployment"));
        assert!(on_template("StatefulSet", REBALANCE, "true").contains("the pod template of a Deployment"));
        let labelled = json!({"metadata": {"labels": {ROLLBACK: "5m"}}});
        assert!(warnings("Deployment", &labelled, true)[0].ends_with("set it as an annotation"));
    }

    #[test]
    fn copies_on_the_replica_set_of_a_deployment_get_no_warning() {
        let set = json!({"metadata": {"annotations": {ROLLBACK: "5m"}, "ownerReferences": [{}]}});
        assert!(warnings("ReplicaSet", &set, true).is_empty());
    }

    #[test]
    fn opting_in_before_the_upgrade_is_finished_names_the_remedy() {
        let annotated = |value: &str| json!({"metadata": {"annotations": {ROLLBACK: value}}});
        assert!(warnings("Deployment", &annotated("5m"), false)[0].contains("barque upgrade finish"));
        assert!(warnings("Deployment", &annotated("off"), false).is_empty());
    }
}

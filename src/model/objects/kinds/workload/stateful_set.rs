//! StatefulSets.
//!
//! Follows `pkg/apis/apps/v1/{defaults,conversion}.go`, `pkg/apis/apps/validation/validation.go` and
//! `pkg/registry/apps/statefulset/strategy.go`.

use std::borrow::Cow;
use std::collections::HashMap;

use serde_json::{Map, Value, json};

use super::{
    TEMPLATE_COLUMNS, counters, fill_template, is_zero, number_or_percent, replicas_and_template, tolerated_status,
};
use crate::columns::{AGE, Column, NAME};
use crate::kinds::declaration::Declaration;
use crate::kinds::declaration::DefaultValue::{Number, Struct, Text};
use crate::kinds::equality::is_equal_field;
use crate::kinds::persistent_volume::{claim_spec, fill_claim};
use crate::kinds::pod;
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{ensure_struct, number, object, objects, set_default};

pub(in crate::kinds) static STATEFUL_SET: Declaration = Declaration {
    short_names: &["sts"],
    categories: &["all"],
    status: true,
    scale: true,
    generation: true,
    // Names of its pods start with it, and are host names.
    validate_name: names::dns_label,
    defaults: &[
        ("spec.podManagementPolicy", Text("OrderedReady")),
        ("spec.replicas", Number(1)),
        ("spec.revisionHistoryLimit", Number(10)),
        ("spec.persistentVolumeClaimRetentionPolicy", Struct),
        ("spec.persistentVolumeClaimRetentionPolicy.whenDeleted", Text("Retain")),
        ("spec.persistentVolumeClaimRetentionPolicy.whenScaled", Text("Retain")),
        ("spec.updateStrategy", Struct),
    ],
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    warn: Some(|warnings, old, set| {
        super::warn(warnings, old, set);
        for (path, claim) in list("spec.volumeClaimTemplates", &set["spec"]["volumeClaimTemplates"]) {
            pod::warnings::claim(warnings, &path, &claim["spec"]);
        }
        if set["spec"]["revisionHistoryLimit"].as_i64().is_some_and(|limit| limit < 0) {
            let words = "a negative value retains all historical revisions; a value >= 0 is recommended";
            warnings.push(format!("spec.revisionHistoryLimit: {words}"));
        }
    }),
    validate_update: Some(validate_update),
    prepare_create: Some(|value| value["status"] = json!({"replicas": 0, "availableReplicas": 0})),
    columns: &[
        NAME,
        Column::text("Ready", "Number of the pod with ready state").made(|object, _| {
            json!(format!("{}/{}", number(&object["status"]["readyReplicas"]), number(&object["spec"]["replicas"])))
        }),
        AGE,
        TEMPLATE_COLUMNS[0],
        TEMPLATE_COLUMNS[1],
    ],
    ..Declaration::plain("apps", "v1", "StatefulSet", "statefulsets")
};

const IMMUTABLE: [&str; 4] = ["selector", "volumeClaimTemplates", "serviceName", "podManagementPolicy"];

const SETTLED: &str = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
                       'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and \
                       'minReadySeconds' are forbidden";

fn set_defaults(map: &mut Map<String, Value>) {
    let Some(spec) = object(map.get_mut("spec")) else { return };
    if let Some(strategy) = object(spec.get_mut("updateStrategy")) {
        if strategy.get("type").is_none_or(|kind| kind.is_null() || kind == "") {
            strategy.insert("type".into(), json!("RollingUpdate"));
            ensure_struct(strategy, "rollingUpdate");
        }
        if strategy.get("type").is_some_and(|kind| kind == "RollingUpdate")
            && let Some(rolling) = object(strategy.get_mut("rollingUpdate"))
        {
            set_default(rolling, "partition", 0);
            set_default(rolling, "maxUnavailable", 1);
        }
    }
    fill_template(spec, "template");
    for claim in objects(spec.get_mut("volumeClaimTemplates")) {
        claim.insert("apiVersion".into(), json!("v1"));
        claim.insert("kind".into(), json!("PersistentVolumeClaim"));
        fill_claim(claim);
    }
}

fn validate(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    let policies = ["OrderedReady", "Parallel"];
    faults.supported("spec.podManagementPolicy", &spec["podManagementPolicy"], &policies);
    update_strategy(faults, &spec["updateStrategy"]);
    for key in ["whenDeleted", "whenScaled"] {
        let path = format!("spec.persistentVolumeClaimRetentionPolicy.{key}");
        faults.supported(&path, &spec["persistentVolumeClaimRetentionPolicy"][key], &["Delete", "Retain"]);
    }
    faults.not_negative("spec.minReadySeconds", &spec["minReadySeconds"]);
    faults.not_negative("spec.ordinals.start", &spec["ordinals"]["start"]);
    faults.may_be_named("spec.serviceName", &spec["serviceName"], names::dns_label);
    for (path, claim) in list("spec.volumeClaimTemplates", &spec["volumeClaimTemplates"]) {
        claim_spec(faults, &format!("{path}.spec"), &claim["spec"]);
    }
    replicas_and_template(faults, &with_claims(spec), "StatefulSet");
    let fields = ["replicas", "readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"];
    counters(faults, &value["status"], &fields);
}

fn validate_update(faults: &mut Faults, old: &Value, new: &Value) {
    validate(faults, new);
    tolerated_status(faults, old, new);
    let is_unchanged =
        |key: &str| is_equal_field("k8s.io.api.apps.v1.StatefulSetSpec", key, &old["spec"][key], &new["spec"][key]);
    if !IMMUTABLE.into_iter().all(is_unchanged) {
        faults.forbidden("spec", SETTLED);
    }
}

/// The spec with the template as it will be in pods: each claim is a volume, in place of one with its name, and the
/// host names are left out, which the StatefulSet sets.
fn with_claims(spec: &Value) -> Cow<'_, Value> {
    let template = &spec["template"]["spec"];
    let is_named = ["hostname", "subdomain"].iter().any(|field| !is_empty(&template[*field]));
    if is_empty(&spec["volumeClaimTemplates"]) && !is_named {
        return Cow::Borrowed(spec);
    }
    let mut spec = spec.clone();
    let claims = spec["volumeClaimTemplates"].take();
    if let Some(template) = spec.pointer_mut("/template/spec").and_then(Value::as_object_mut) {
        template.remove("hostname");
        template.remove("subdomain");
        let volumes = template.entry("volumes").or_insert(Value::Null);
        let mut all = volumes.as_array().cloned().unwrap_or_default();
        let mut positions: HashMap<Value, usize> =
            all.iter().enumerate().rev().map(|(at, one)| (one["name"].clone(), at)).collect();
        for (_, claim) in list("", &claims) {
            let name = &claim["metadata"]["name"];
            let volume = json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
            let at = *positions.entry(name.clone()).or_insert(all.len());
            match all.get_mut(at) {
                Some(own) => *own = volume,
                None => all.push(volume),
            }
        }
        *volumes = Value::Array(all);
    }
    Cow::Owned(spec)
}

fn update_strategy(faults: &mut Faults, strategy: &Value) {
    let rolling = &strategy["rollingUpdate"];
    match text(strategy, "type") {
        "" => faults.required("spec.updateStrategy", ""),
        "OnDelete" => {
            if !rolling.is_null() {
                let detail = "only allowed for updateStrategy 'RollingUpdate'";
                faults.invalid("spec.updateStrategy.rollingUpdate", rolling, detail);
            }
        }
        "RollingUpdate" => {
            faults.not_negative("spec.updateStrategy.rollingUpdate.partition", &rolling["partition"]);
            let most = &rolling["maxUnavailable"];
            let path = "spec.updateStrategy.rollingUpdate.maxUnavailable";
            number_or_percent(faults, path, most, true);
            if is_zero(most) {
                faults.invalid(path, most, "cannot be 0");
            }
        }
        _ => {
            let detail = "must be 'RollingUpdate' or 'OnDelete'";
            faults.invalid("spec.updateStrategy", strategy, detail);
        }
    }
}

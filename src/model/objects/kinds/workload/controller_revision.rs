//! ControllerRevisions: earlier templates of StatefulSets and DaemonSets.
//!
//! Follows `pkg/apis/apps/validation/validation.go` and `pkg/registry/apps/controllerrevision/strategy.go`.

use serde_json::{Value, json};

use crate::columns::{AGE, Column, NAME};
use crate::kinds::declaration::Declaration;
use crate::validation::Faults;
use crate::values;

pub(in crate::kinds) static CONTROLLER_REVISION: Declaration = Declaration {
    validate: Some(validate),
    validate_update: Some(|faults, old, new| {
        validate(faults, new);
        faults.immutable("data", &old["data"], &new["data"]);
    }),
    columns: &[
        NAME,
        Column::text("Controller", "Controller of the object").made(|object, _| json!(controller(object))),
        Column::text("Revision", "Number of the revision.").number("revision"),
        AGE,
    ],
    ..Declaration::plain("apps", "v1", "ControllerRevision", "controllerrevisions")
};

fn validate(faults: &mut Faults, value: &Value) {
    if value["data"].is_null() {
        faults.required("data", "data is mandatory");
    } else if !value["data"].is_object() {
        faults.tolerate(|faults| faults.required("data", "data must be a valid JSON object"));
    }
    faults.not_negative("revision", &value["revision"]);
}

/// `statefulset.apps/web`, as kubectl names objects.
fn controller(object: &Value) -> String {
    let owners = values::list(&object["metadata"]["ownerReferences"]);
    let Some(owner) = owners.iter().find(|owner| owner["controller"] == true) else { return "<none>".into() };
    let kind = values::text(&owner["kind"]).to_lowercase();
    let group = values::text(&owner["apiVersion"]).split_once('/').map_or("", |(group, _)| group);
    let dot = if group.is_empty() { "" } else { "." };
    format!("{kind}{dot}{group}/{}", values::text(&owner["name"]))
}

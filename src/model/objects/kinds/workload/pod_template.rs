//! PodTemplates.
//!
//! Follows `pkg/apis/core/validation/validation.go` (ValidatePodTemplate) and
//! `pkg/registry/core/podtemplate/strategy.go`.

use serde_json::{Value, json};

use super::{containers, fill_template, no_ephemeral, pod_template};
use crate::columns::{self, Column, NAME};
use crate::kinds::declaration::Declaration;
use crate::kinds::pod;
use crate::validation::Faults;

pub(in crate::kinds) static POD_TEMPLATE: Declaration = Declaration {
    stored_only: true,
    generation: true,
    set_defaults: Some(|map| fill_template(map, "template")),
    validate: Some(validate),
    warn: Some(|warnings, _, object| pod::warnings::pod(warnings, "template", &object["template"])),
    columns: &[
        NAME,
        Column::text("Containers", "Names of each container in the template.")
            .made(|object, _| json!(containers(&object["template"], "name"))),
        Column::text("Images", "Images referenced by each container in the template.")
            .made(|object, _| json!(containers(&object["template"], "image"))),
        Column::text("Pod Labels", "Labels of the pods.")
            .made(|object, _| json!(columns::labels(&object["template"]["metadata"]["labels"]))),
    ],
    returns_deleted: true,
    ..Declaration::plain("", "v1", "PodTemplate", "podtemplates")
};

fn validate(faults: &mut Faults, value: &Value) {
    pod_template(faults, "template", &value["template"]);
    no_ephemeral(faults, "template", &value["template"]);
}

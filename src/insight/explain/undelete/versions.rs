//! Custom resources of an API version that their CRD no longer serves.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Restoration;
use super::backed_up::{elements, is_custom};
use crate::text::printable;

impl Restoration {
    /// The names of the CRDs that the steps need.
    pub fn definitions(&self) -> BTreeSet<String> {
        self.steps.iter().map(|step| step.object.resource.clone()).filter(|resource| is_custom(resource)).collect()
    }

    /// Gives the objects of a CRD a version that it serves. As in the API server, only `apiVersion` changes, and only if
    /// the CRD has no conversion webhook.
    pub fn adapt_to_definition(&mut self, definition: &Value) {
        let text = |path: &str| definition.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let resource = text("/metadata/name");
        let kind = text("/spec/names/kind");
        let name_of =
            |version: &Value| format!("{}/{}", text("/spec/group"), version["name"].as_str().unwrap_or_default());
        let served = || elements(&definition["spec"]["versions"]).filter(|version| version["served"] == true);
        let Some(present) = served().max_by_key(|version| version["storage"] == true).map(name_of) else { return };
        let mut notes = BTreeSet::new();
        for step in self.steps.iter_mut().filter(|step| step.object.resource == resource) {
            let former = step.manifest["apiVersion"].as_str().unwrap_or_default().to_owned();
            if served().any(|version| name_of(version) == former) {
                continue;
            }
            let cause = format!("The cluster does not serve {kind} as {former}");
            if text("/spec/conversion/strategy") == "Webhook" {
                notes.insert(format!("{cause}, which needs conversion: install a CRD that serves that version."));
                continue;
            }
            notes.insert(format!(
                "{cause}, so {present} is used. If that refuses an object's fields, install a CRD that serves both."
            ));
            step.path = step.path.replacen(&former, &present, 1);
            step.manifest["apiVersion"] = json!(present);
            let entries = step.manifest.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
            for entry in entries.into_iter().flatten() {
                entry["apiVersion"] = json!(present);
            }
            self.converted.insert(resource.to_owned());
        }
        self.notes.extend(notes.iter().map(|note| printable(note)));

        let group = format!("{}/", text("/spec/group"));
        for step in &mut self.steps {
            let owners = step.manifest.pointer_mut("/metadata/ownerReferences").and_then(Value::as_array_mut);
            for owner in owners.into_iter().flatten().filter(|owner| owner["kind"] == kind) {
                let former = owner["apiVersion"].as_str().unwrap_or_default();
                if former.starts_with(&group) && served().all(|version| name_of(version) != former) {
                    owner["apiVersion"] = json!(present);
                }
            }
        }
    }
}

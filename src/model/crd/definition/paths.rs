//! JSON paths of a definition that are accepted, as upstream accepts them, although they find no value.

use objects::Cause;
use objects::validation::invalid;
use serde_json::Value;

use crate::faults::Faults;
use crate::json::{list, text};
use crate::jsonpath::JsonPath;

/// The printed columns whose paths cannot be parsed.
pub fn unsupported_columns(definition: &Value) -> Vec<Cause> {
    let mut faults = Faults::default();
    for (at, version) in list(&definition["spec"]["versions"]).iter().enumerate() {
        for (index, column) in list(&version["additionalPrinterColumns"]).iter().enumerate() {
            if let Err(error) = JsonPath::parse(text(&column["jsonPath"])) {
                let field = format!("spec.versions[{at}].additionalPrinterColumns[{index}].jsonPath");
                faults.push(invalid(&field, &column["jsonPath"], error));
            }
        }
    }
    faults.into_causes()
}

/// The paths of `/scale` that have more than names of fields.
pub fn unsupported_scale_paths(definition: &Value) -> Vec<Cause> {
    let mut faults = Faults::default();
    for (at, version) in list(&definition["spec"]["versions"]).iter().enumerate() {
        for (key, path) in version["subresources"]["scale"].as_object().into_iter().flatten() {
            if text(path).split('.').skip(1).any(str::is_empty) || text(path).contains(['[', ']']) {
                let field = format!("spec.versions[{at}].subresources.scale.{key}");
                faults.push(invalid(&field, path, "is not in the dot notation"));
            }
        }
    }
    faults.into_causes()
}

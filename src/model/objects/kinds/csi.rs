//! CSIDrivers, CSINodes and CSIStorageCapacities.
//!
//! Follows `pkg/apis/storage/v1/defaults.go`, `pkg/apis/storage/validation/validation.go` and
//! `pkg/registry/storage/{csidriver,csinode,csistoragecapacity}/strategy.go`.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::declaration::Declaration;
use super::declaration::DefaultValue::{Flag, Text};
use super::label_selector;
use super::tolerated;
use crate::columns::{AGE, Column, NAME};
use crate::quantity::Quantity;
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, object};

pub(super) static CSI_DRIVER: Declaration = Declaration {
    generation: true,
    defaults: &[
        ("spec.attachRequired", Flag(true)),
        ("spec.podInfoOnMount", Flag(false)),
        ("spec.storageCapacity", Flag(false)),
        ("spec.fsGroupPolicy", Text("ReadWriteOnceWithFSType")),
        ("spec.requiresRepublish", Flag(false)),
        ("spec.seLinuxMount", Flag(false)),
    ],
    set_defaults: Some(set_defaults),
    validate: Some(driver),
    immutable: &["spec.attachRequired", "spec.volumeLifecycleModes"],
    tolerated: Some(tolerated::storage::csi_driver),
    columns: &[
        NAME,
        Column::boolean("AttachRequired", "Whether volumes are attached first.")
            .made(|object, _| json!(object["spec"]["attachRequired"] != false)),
        Column::boolean("PodInfoOnMount", "Whether the driver is told about the pod.")
            .made(|object, _| json!(object["spec"]["podInfoOnMount"] == true)),
        Column::boolean("StorageCapacity", "Whether scheduling considers storage capacity.")
            .made(|object, _| json!(object["spec"]["storageCapacity"] == true)),
        Column::text("TokenRequests", "Audiences of the tokens the driver gets.")
            .made(|object, _| json!(audiences(object))),
        Column::boolean("RequiresRepublish", "Whether volumes are published again and again.")
            .made(|object, _| json!(object["spec"]["requiresRepublish"] == true)),
        Column::text("Modes", "Which volumes the driver makes.").made(|object, _| {
            let modes: Vec<&str> =
                values::list(&object["spec"]["volumeLifecycleModes"]).iter().map(values::text).collect();
            json!(if modes.is_empty() { "<none>".into() } else { modes.join(",") })
        }),
        AGE,
    ],
    requires_resource_version: true,
    returns_deleted: true,
    ..Declaration::cluster("storage.k8s.io", "v1", "CSIDriver", "csidrivers")
};

pub(super) static CSI_NODE: Declaration = Declaration {
    validate: Some(node),
    tolerated: Some(tolerated::storage::csi_node),
    columns: &[NAME, Column::integer("Drivers", "How many drivers run on the node.").counting("spec.drivers"), AGE],
    requires_resource_version: true,
    returns_deleted: true,
    ..Declaration::cluster("storage.k8s.io", "v1", "CSINode", "csinodes")
};

pub(super) static CSI_STORAGE_CAPACITY: Declaration = Declaration {
    validate: Some(capacity),
    immutable: &["nodeTopology", "storageClassName"],
    columns: &[
        NAME,
        Column::text("StorageClassName", "Storage class that the capacity applies to.").showing("storageClassName"),
        Column::text("Capacity", "Available capacity.").showing_or("capacity", "<unset>"),
    ],
    requires_resource_version: true,
    ..Declaration::plain("storage.k8s.io", "v1", "CSIStorageCapacity", "csistoragecapacities")
};

fn set_defaults(map: &mut Map<String, Value>) {
    if let Some(spec) = object(map.get_mut("spec"))
        && is_empty(spec.get("volumeLifecycleModes").unwrap_or(&Value::Null))
    {
        spec.insert("volumeLifecycleModes".into(), json!(["Persistent"]));
    }
}

fn driver(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    for key in ["attachRequired", "podInfoOnMount", "storageCapacity"] {
        if spec[key].is_null() {
            faults.required(&format!("spec.{key}"), "");
        }
    }
    let policies = ["File", "None", "ReadWriteOnceWithFSType"];
    faults.supported("spec.fsGroupPolicy", &spec["fsGroupPolicy"], &policies);
    for (path, mode) in list("spec.volumeLifecycleModes", &spec["volumeLifecycleModes"]) {
        faults.one_of(&path, mode, &["Ephemeral", "Persistent"]);
    }
    let mut seen = HashSet::new();
    for (path, request) in list("spec.tokenRequests", &spec["tokenRequests"]) {
        let audience = text(request, "audience");
        if !seen.insert(audience) {
            faults.duplicate(&format!("{path}.audience"), &request["audience"]);
        }
        let seconds = &request["expirationSeconds"];
        if seconds.as_i64().is_some_and(|seconds| seconds < 600) {
            let detail = "may not specify a duration less than 10 minutes";
            faults.invalid(&format!("{path}.expirationSeconds"), seconds, detail);
        }
    }
}

fn node(faults: &mut Faults, value: &Value) {
    let mut seen = HashSet::new();
    for (path, driver) in list("spec.drivers", &value["spec"]["drivers"]) {
        let at = |field: &str| format!("{path}.{field}");
        faults.needs_name(&at("name"), &driver["name"], names::driver_name);
        if !seen.insert(text(driver, "name")) {
            faults.duplicate(&at("name"), &driver["name"]);
        }
        if faults.needs(&at("nodeID"), &driver["nodeID"]) && text(driver, "nodeID").len() > 256 {
            faults.too_long(&at("nodeID"), 256);
        }
        faults.not_negative(&at("allocatable.count"), &driver["allocatable"]["count"]);
        let mut keys = HashSet::new();
        for (path, key) in list(&at("topologyKeys"), &driver["topologyKeys"]) {
            faults.needs_name(&path, key, names::label_key);
            if !keys.insert(key) {
                faults.duplicate(&path, key);
            }
        }
    }
}

fn capacity(faults: &mut Faults, value: &Value) {
    faults.needs_name("storageClassName", &value["storageClassName"], names::dns_subdomain);
    label_selector::validate(faults, "nodeTopology", &value["nodeTopology"]);
    for key in ["capacity", "maximumVolumeSize"] {
        if Quantity::from_value(&value[key]).is_ok_and(|amount| amount.sign() < 0) {
            faults.invalid(key, &value[key], "must be greater than or equal to 0");
        }
    }
}

fn audiences(object: &Value) -> String {
    let all: Vec<&str> = values::list(&object["spec"]["tokenRequests"])
        .iter()
        .map(|request| values::text(&request["audience"]))
        .collect();
    if all.is_empty() { "<unset>".into() } else { all.join(",") }
}

//! The CustomResourceDefinitions of AddressPools and FloatingAddresses. Created once the cluster's level allows them, and
//! again after a deletion.
//!
//! They are not built-in kinds, because those need rows in the generated table of upstream's fields.

use futures::FutureExt;
use futures::future::BoxFuture;
use network_model::floating::{GROUP, POOLS, RECORD_KIND, RECORDS};
use objects::records::level;
use objects::{Key, Resource};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, EventKind, State};

use super::views::is_enabled;
use crate::extensions::custom_resources::crds;
use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

/// The outline of an address, a CIDR or a range. The pool's status reports other mistakes.
const RANGE: &str = "^[0-9a-fA-F.:]+(/[0-9]{1,3}| *- *[0-9a-fA-F.:]+)?$";

/// The controller.
pub(crate) struct FloatingAddressKinds {
    context: Context,
}

impl FloatingAddressKinds {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if is_enabled(&state) && state.get(key).is_none() {
            let kind = kind_named("apiextensions.k8s.io/v1", "CustomResourceDefinition")?;
            let mut draft = Draft::new();
            let definition = if &*key.name == POOLS { pools() } else { records() };
            draft.create(&self.context.registry, &state, kind, definition).await?;
            draft.commit(&self.context.store).await?;
        }
        Ok(Requeue::Never)
    }
}

impl Controller for FloatingAddressKinds {
    fn name(&self) -> &'static str {
        "floating-address-kinds-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![crds(), level::LEVELS.into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        [POOLS, RECORDS].map(|name| Key::new(crds(), "", name)).into()
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        if event.kind == EventKind::Deleted || level::is_record(event.key()) {
            self.all_keys(state)
        } else {
            Vec::new()
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

fn field(kind: &str, description: &str) -> Value {
    json!({"type": kind, "description": description})
}

/// A definition. `columns` are names, paths and types.
fn definition(kind: &str, resource: &str, schema: Value, columns: &[(&str, &str, &str)]) -> Value {
    let columns = columns.iter().chain(&[("Age", ".metadata.creationTimestamp", "date")]);
    let columns: Vec<Value> =
        columns.map(|(name, path, kind)| json!({"name": name, "jsonPath": path, "type": kind})).collect();
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": resource},
        "spec": {
            "group": GROUP, "scope": "Cluster",
            "names": {"kind": kind, "listKind": format!("{kind}List"), "plural": Resource::from(resource).plural(),
                "singular": kind.to_lowercase()},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema},
                "additionalPrinterColumns": columns}],
        },
    })
}

fn pools() -> Value {
    let text = json!({"type": "string"});
    let spec = json!({"type": "object", "required": ["addresses"], "properties": {
        "addresses": {"type": "array", "minItems": 1, "maxItems": 64,
            "items": {"type": "string", "maxLength": 100, "pattern": RANGE},
            "description": "Unused addresses of the nodes' networks: single ones, CIDRs, or ranges such as \
                192.168.1.50-192.168.1.59."},
        "autoAssign": {"type": "boolean", "default": true,
            "description": "Whether new Services get its addresses without naming the pool or an address."},
    }});
    let condition = json!({"type": "object", "properties": {"type": text, "status": text, "reason": text,
        "message": text, "lastTransitionTime": {"type": "string", "format": "date-time"}}});
    let status = json!({"type": "object", "properties": {
        "observedGeneration": field("integer", "The generation that was validated last."),
        "conditions": {"type": "array", "items": condition, "description": "Ready: whether the pool can be used."},
        "ranges": {"type": "array", "items": text, "description": "The usable addresses."},
        "size": field("string", "The number of usable addresses, which may not fit into an integer."),
        "used": field("integer", "How many of the listed addresses are allocated."),
    }});
    let schema = json!({"type": "object", "required": ["spec"], "properties": {"spec": spec, "status": status},
        "description": "Floating addresses for Services of type LoadBalancer."});
    let columns = [
        ("Addresses", ".spec.addresses", "string"),
        ("Auto", ".spec.autoAssign", "boolean"),
        ("Ready", ".status.conditions[0].status", "string"),
        ("Used", ".status.used", "integer"),
        ("Size", ".status.size", "string"),
    ];
    let mut definition = definition("AddressPool", POOLS, schema, &columns);
    definition["spec"]["versions"][0]["subresources"] = json!({"status": {}});
    definition
}

fn records() -> Value {
    let service = json!({"type": "object", "required": ["namespace", "name"],
        "properties": {"namespace": {"type": "string"}, "name": {"type": "string"}}});
    let spec = json!({"type": "object", "required": ["address"], "properties": {
        "address": field("string", "The address."),
        "pool": field("string", "The AddressPool that it was taken from."),
        "services": {"type": "array", "items": service, "description": "The Services that have the address."},
    }});
    let status = json!({"type": "object", "properties": {
        "holder": field("string", "The node that announces the address."),
        "epoch": {"type": "integer", "minimum": 0, "description": "Grows with every change of holder."},
        "formerHolderAddress": field("string", "The machine that serves the connections from before the last move."),
        "reason": field("string", "Why the address may not answer."),
        "message": field("string", "The same in words, with the remedy."),
    }});
    let schema = json!({"type": "object", "required": ["spec"], "properties": {"spec": spec, "status": status},
        "description": "An allocated address of an AddressPool. Written by the leader."});
    let columns = [
        ("Pool", ".spec.pool", "string"),
        ("Namespace", ".spec.services[0].namespace", "string"),
        ("Service", ".spec.services[0].name", "string"),
        ("Holder", ".status.holder", "string"),
        ("Problem", ".status.reason", "string"),
    ];
    definition(RECORD_KIND, RECORDS, schema, &columns)
}

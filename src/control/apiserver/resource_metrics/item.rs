//! A NodeMetrics or PodMetrics, from an object and its sample, in the forms that clients accept. Pure.

use jiff::Timestamp;
use objects::quantity::Quantity;
use objects::time;
use serde_json::{Map, Value, json};
use state::Stored;
use store::usage::{NodeUsage, PodUsage};

use crate::describe::object::{partial, without_type};
use crate::describe::table::Include;
use crate::http::negotiate::Form;

/// The usage of one node or pod.
pub struct Item<'a> {
    object: &'a Stored,
    timestamp_ms: i64,
    window_ms: u64,
    /// Nanocores and bytes; for a pod the sums over its containers.
    total: (u64, u64),
    /// `None` for a node.
    pod: Option<&'a PodUsage>,
}

impl<'a> Item<'a> {
    /// The item of a node.
    pub fn of_node(object: &'a Stored, usage: &NodeUsage) -> Self {
        let total = (usage.cpu_nanocores, usage.memory_bytes);
        Self { object, timestamp_ms: usage.timestamp_ms, window_ms: usage.window_ms, total, pod: None }
    }

    /// The item of a pod; `None` if the sample is that of an earlier pod with the same name.
    pub fn of_pod(object: &'a Stored, usage: &'a PodUsage) -> Option<Self> {
        let total = usage.containers.iter().fold((0_u64, 0_u64), |(cpu, memory), container| {
            (cpu.saturating_add(container.cpu_nanocores), memory.saturating_add(container.memory_bytes))
        });
        let item =
            Self { object, timestamp_ms: usage.timestamp_ms, window_ms: usage.window_ms, total, pod: Some(usage) };
        (*object.meta().uid == *usage.uid).then_some(item)
    }
}

/// How items are shown in one response.
pub struct Presentation {
    /// `NodeMetrics` or `PodMetrics`.
    pub kind: &'static str,
    /// Group and version of the request.
    pub api_version: String,
    /// The form that the client accepts.
    pub form: Form,
    /// Whether the entries are items of a list.
    pub is_list: bool,
    /// How much of its item a table row carries.
    pub include: Include,
    /// The time of the request, which is the `creationTimestamp` of all items.
    pub now: Timestamp,
}

impl Presentation {
    /// A list or table up to its first entry. `]}` closes it.
    pub fn head(&self) -> String {
        let (kind, api_version, entries) = match self.form {
            Form::Object => (format!("{}List", self.kind), self.api_version.clone(), "\"items\"".to_owned()),
            Form::Metadata(version) => {
                ("PartialObjectMetadataList".to_owned(), format!("meta.k8s.io/{version}"), "\"items\"".to_owned())
            }
            Form::Table(version) => {
                let entries = format!("\"columnDefinitions\":{},\"rows\"", columns());
                ("Table".to_owned(), format!("meta.k8s.io/{version}"), entries)
            }
        };
        format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{{}},{entries}:[")
    }

    /// An entry of a list, or a row of a table.
    pub fn entry(&self, item: &Item<'_>) -> Value {
        let object = self.object(item);
        match self.form {
            Form::Object if self.is_list => without_type(object),
            Form::Object => object,
            Form::Metadata(version) => partial(version, &object),
            Form::Table(version) => {
                let total = usage(item.total.0, item.total.1);
                let cells = json!([&*item.object.key.name, total["cpu"], total["memory"], object["window"]]);
                let object = match self.include {
                    Include::Nothing => Value::Null,
                    Include::Metadata => partial(version, &object),
                    Include::Object => object,
                };
                json!({"cells": cells, "object": object})
            }
        }
    }

    /// The response to a GET, from the one entry.
    pub fn alone(&self, entry: String) -> String {
        if matches!(self.form, Form::Table(_)) { format!("{}{entry}]}}", self.head()) } else { entry }
    }

    fn object(&self, item: &Item<'_>) -> Value {
        let (key, labels) = (&item.object.key, &item.object.meta().labels);
        let mut metadata = json!({"name": &*key.name, "creationTimestamp": time::format(self.now)});
        if !key.namespace.is_empty() {
            metadata["namespace"] = json!(&*key.namespace);
        }
        if !labels.is_empty() {
            let labels: Map<String, Value> =
                labels.iter().map(|(key, value)| (key.to_string(), json!(value))).collect();
            metadata["labels"] = Value::Object(labels);
        }
        let timestamp = time::format(Timestamp::from_millisecond(item.timestamp_ms).unwrap_or(self.now));
        let mut object = json!({
            "kind": self.kind, "apiVersion": self.api_version, "metadata": metadata, "timestamp": timestamp,
            "window": format!("{}s", item.window_ms as f64 / 1000.0),
        });
        match item.pod {
            Some(pod) => {
                let containers = pod.containers.iter().map(|container| {
                    json!({"name": container.name, "usage": usage(container.cpu_nanocores, container.memory_bytes)})
                });
                object["containers"] = containers.collect();
            }
            None => object["usage"] = usage(item.total.0, item.total.1),
        }
        object
    }
}

/// A resource list with canonical quantities; without memory where the node cannot measure it.
fn usage(cpu_nanocores: u64, memory_bytes: u64) -> Value {
    let cpu = format!("{cpu_nanocores}n").parse().unwrap_or(Quantity::ZERO);
    let mut usage = json!({"cpu": cpu.to_string()});
    if memory_bytes > 0 {
        usage["memory"] = json!(Quantity::from_bytes(i64::try_from(memory_bytes).unwrap_or(i64::MAX)).to_string());
    }
    usage
}

/// The columns that metrics-server has.
fn columns() -> Value {
    let column = |name: &str, format: &str, description: &str| {
        json!({"name": name, "type": "string", "format": format, "description": description,
            "priority": 0})
    };
    json!([
        column("Name", "name", "The name of the node or pod."),
        column("cpu", "quantity", "Mean CPU usage over the window, in cores."),
        column("memory", "quantity", "The working set, in bytes."),
        column("Window", "duration", "The time over which CPU usage was measured."),
    ])
}

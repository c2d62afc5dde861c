//! The FloatingAddress: the record of one allocated address. Its name is the address, so no address is allocated twice.
//!
//! Agents announce only what records say, because tenants' controllers can write a Service's status. The record's
//! `epoch` is at least the revision at which its holder was chosen, so it orders holders even across a release of the
//! address.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::floating::{API_VERSION, Problem, RECORD_KIND};

/// A FloatingAddress, without its metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The allocation.
    pub spec: RecordSpec,
    /// Who announces the address.
    #[serde(default)]
    pub status: RecordStatus,
}

impl views::View for Record {}

/// The allocation of an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSpec {
    /// The address.
    pub address: IpAddr,
    /// The pool that it was taken from.
    #[serde(default)]
    pub pool: String,
    /// The Services that have it, in the order in which they got it.
    #[serde(default)]
    pub services: Vec<ServiceRef>,
}

/// A reference to a Service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRef {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// The holder of an address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RecordStatus {
    /// The node that announces the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Grows with every change of holder. Of two nodes that announce an address, the one with the lower epoch yields.
    pub epoch: u64,
    /// The former holder's own address in the subnet, if that machine could still serve its open connections at the move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_holder_address: Option<IpAddr>,
    /// Why the address may not answer; empty if nothing is wrong.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The same in words, with the remedy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl Record {
    /// The record as a new object.
    pub fn object(&self) -> Value {
        json!({
            "apiVersion": API_VERSION, "kind": RECORD_KIND, "metadata": {"name": record_name(self.spec.address)},
            "spec": self.spec, "status": self.status,
        })
    }
}

impl RecordStatus {
    /// Sets the holder. A new epoch is at least `revision`, the state's, so it also exceeds those of deleted records.
    pub fn assign(&mut self, holder: Option<String>, revision: u64) {
        if self.holder != holder {
            self.holder = holder;
            self.former_holder_address = None;
            self.epoch = self.epoch.saturating_add(1).max(revision);
        }
    }

    /// Sets or clears the problem.
    pub fn report(&mut self, problem: Option<Problem>) {
        (self.reason, self.message) = problem.map(|problem| (problem.reason, problem.message)).unwrap_or_default();
    }

    /// The problem, if there is one.
    pub fn problem(&self) -> Option<Problem> {
        (!self.reason.is_empty()).then(|| Problem::new(&self.reason, &self.message))
    }
}

/// The name of the record of an address. Names cannot contain colons, so IPv6 addresses are written in full, with dashes.
pub fn record_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:04x}")).join("-"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_grows_only_with_a_change_of_holder() {
        let mut status = RecordStatus::default();
        for (holder, revision, epoch) in
            [(Some("a"), 40, 40), (Some("a"), 50, 40), (Some("b"), 40, 41), (None, 60, 60), (Some("a"), 7, 61)]
        {
            status.assign(holder.map(str::to_owned), revision);
            assert_eq!((status.holder.as_deref(), status.epoch), (holder, epoch));
        }
    }

    #[test]
    fn a_record_is_named_after_its_address() {
        for (address, name) in [("10.0.0.5", "10.0.0.5"), ("fd00::A", "fd00-0000-0000-0000-0000-0000-0000-000a")] {
            let record: Record = serde_json::from_value(json!({"spec": {"address": address}})).unwrap();
            assert_eq!(record.object()["metadata"]["name"], name);
            assert_eq!(serde_json::from_value::<Record>(record.object()).unwrap(), record);
        }
    }
}

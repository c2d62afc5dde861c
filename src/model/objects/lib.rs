//! Kubernetes objects as values: decoding, defaulting, validation, patches, field ownership, deletion and printed
//! columns.
//!
//! Every function is pure: no async, no clock, no I/O. The caller passes the time, uids and random suffixes, so that a
//! decision can be replayed.

pub mod allocation;
pub mod canonical;
pub mod columns;
pub mod conditions;
pub mod config_check;
pub mod custom;
pub mod defaulting;
pub mod error;
pub mod fields;
pub mod fields_v1;
pub mod key;
pub mod kind;
mod kinds;
pub mod lifecycle;
pub mod log_text;
pub mod managed_fields;
pub mod merge_schema;
pub mod node_claims;
pub mod object;
pub mod patch;
pub mod pod_phase;
pub mod pod_resources;
pub mod policy_enforcement;
#[cfg(test)]
mod property_tests;
pub mod protobuf;
pub mod qos;
pub mod quantity;
pub mod re2;
pub mod records;
pub mod references;
pub mod runtime_handlers;
pub mod schedule;
pub mod sealing;
pub mod selector;
mod sort;
pub mod status;
pub mod sysctls;
pub mod time;
pub mod typed;
pub mod validation;
mod values;
pub mod yaml;

pub use custom::CustomKind;
pub use error::Error;
pub use key::{Key, Resource};
pub use kind::Kind;
pub use object::{FieldValues, IndexedMeta, Object, Owner};
pub use sealing::Sealer;
pub use sort::CompactSort;
pub use status::{Cause, Status};
pub use views::json;

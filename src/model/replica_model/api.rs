//! What nodes and administrators send to the masters.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::{Record, Request, Version};

/// Where a node posts a [`Message`].
pub const EXCHANGE: &str = "/barque/v1/replicas";
/// Where an administrator posts a [`Promotion`].
pub const PROMOTE: &str = "/barque/v1/replicas/promote";
/// The TCP ports of a node's replicas. Each is also the minor number of its device.
pub const PORTS: RangeInclusive<u16> = 7800..=7999;

/// A node's message about one volume. It reads the record, and may change it first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Message {
    /// The name of the PersistentVolume.
    pub volume: String,
    /// Its uid. A message for another uid changes nothing.
    pub uid: String,
    /// The newest epoch that the node has saved. A message of another epoch changes nothing either.
    pub epoch: u64,
    /// The record that the node has saved.
    pub saved: Option<Record>,
    /// A request that is based on that record.
    pub request: Option<Request>,
    /// The state of its replica; `None` before it has examined that.
    pub report: Option<Report>,
}

/// The state of a replica, for its peer and for people. The safety of data does not depend on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// Where it listens.
    pub address: Option<SocketAddr>,
    /// Whether its image file exists.
    pub has_image: bool,
    /// The size to which its device can grow.
    pub bytes: u64,
    /// Whether pods can use it.
    pub is_published: bool,
    /// The last [handover](crate::Replication::handover) after which it was not mounted.
    pub handover: Option<i64>,
    /// How much of a resynchronization it has received.
    pub percent: Option<u8>,
    /// Why it cannot work, and what to do.
    pub failure: Option<String>,
    /// Whether its last attempt to connect has timed out.
    pub cannot_connect: bool,
}

/// The answer to a [`Message`], from a linearizable read. It has a secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Answer<Volume> {
    /// The masters' epoch.
    pub epoch: u64,
    /// The PersistentVolume, if it exists.
    pub volume: Option<Volume>,
    /// The current pairing and its secret, for the two nodes of the record.
    pub secret: Option<(Version, String)>,
}

/// An administrator's choice of a copy that may lack writes.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Promotion {
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The node with that copy.
    pub node: String,
    /// The version of the record that the administrator has seen.
    pub based_on: Version,
}

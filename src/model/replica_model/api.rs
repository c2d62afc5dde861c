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
    /// The fault of its disk. Release 0.4.0 sends none of the fields from here on, and its masters drop them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_fault: Option<DiskFault>,
    /// The peer to which its connection has stalled or broken repeatedly, and has not lasted since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broken_link: Option<String>,
    /// Whether DRBD has refused its last connection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_refused: bool,
    /// Whether its node has no DRBD that it could use.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_drbd: bool,
    /// Whether its image was created empty, and no synchronization has completed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_incomplete: Option<bool>,
    /// Whether its disk has space to keep its image beside a new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub can_keep_image: Option<bool>,
    /// Whether an earlier image of the volume is among its node's deleted volumes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_replaced_image: bool,
    /// The last comparison of the two copies that its node has completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
}

impl Report {
    /// Whether its disk is dead or hung, so that the replica cannot take part in the protocol.
    pub fn has_lost_disk(&self) -> bool {
        // An agent of release 0.4.0 says only that it cannot save the replica's state.
        let is_unsaved = |failure: &str| failure.starts_with("failed to write ") && failure.contains(".replica: ");
        matches!(self.disk_fault, Some(DiskFault::Hung | DiskFault::Failed))
            || self.failure.as_deref().is_some_and(is_unsaved)
    }

    /// Whether its node has killed the volume's pods because of its disk. Their processes may never exit.
    pub fn has_killed_pods(&self) -> bool {
        matches!(self.disk_fault, Some(DiskFault::Hung | DiskFault::Failed)) && !self.is_published
    }

    /// Whether the node has none of the volume's data, or only a part that a first synchronization has copied.
    pub fn was_never_complete(&self) -> bool {
        // An agent of release 0.4.0 replaces a missing image by an empty one, and does not say so afterwards.
        self.is_incomplete.unwrap_or(!self.has_image && self.failure.is_none())
    }
}

/// A fault of the disk that a replica is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DiskFault {
    /// Requests have waited for some seconds. The disk may only be slow.
    Stalled,
    /// Requests have waited for so long that the disk is given up.
    Hung,
    /// It returns errors, or is read-only.
    Failed,
    /// A block of the primary's image cannot be read, so no second copy can be made of it.
    Unreadable,
}

/// The result of reading and comparing all blocks of both copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Comparison {
    /// When it ended, in Unix seconds.
    pub ended: i64,
    /// How much differed. The primary's blocks have replaced the secondary's.
    pub differing_kib: u64,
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

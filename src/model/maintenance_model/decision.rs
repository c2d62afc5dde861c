//! What the leader does after one pass.

use crate::orders::OrderId;
use crate::record::{MachineId, Operation};

/// The result of [`advance`](crate::advance()).
///
/// The leader first writes the record, on the condition that it is unchanged since the pass read it, and does the rest
/// only if that succeeds. Except for `rebalance`, a later pass asks again for whatever has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// The new record; `None` if it has not changed.
    pub operation: Option<Operation>,
    /// The machines to ask now, each with the order for [`Ask::begin`](crate::orders::Ask::begin).
    pub begin: Vec<(MachineId, OrderId)>,
    /// Changes of Nodes, by their names.
    pub nodes: Vec<(String, NodeChange)>,
    /// The cordoned nodes whose pods are to be moved or evicted.
    pub drain: Vec<String>,
    /// The master that is to take over leadership.
    pub transfer_leadership: Option<String>,
    /// Whether to back up the state, unless this leader is doing that already.
    pub back_up: bool,
    /// Whether to start a rebalancing.
    pub rebalance: bool,
}

/// A change of a Node's cordon, and of its [`annotations`](crate::annotations).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeChange {
    /// Set `REBOOTING`. Unless the node is cordoned already, cordon it and set `CORDONED`.
    Cordon,
    /// If the node has `CORDONED`, uncordon it and remove that annotation.
    Uncordon,
    /// As `Uncordon`, and remove `REBOOTING`.
    Release,
}

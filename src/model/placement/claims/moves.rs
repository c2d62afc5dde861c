//! Moves of local volumes from one node to another.
//!
//! A move is written down at the volume, by the scheduler, which promises the room on the other node. The node that has the data
//! copies them while pods go on. Then the pods stop, the node copies what has changed since, and the volume belongs to the other
//! node.

use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::{Value, json};

use crate::claims::NODE_LABEL;
use crate::claims::binding::annotate;

/// The annotation of a claim by which a person asks for its volume on another node.
pub const MOVE_TO: &str = "volumes.barque/move-to";
/// The annotation of a Node whose volumes are to follow their pods when it is drained.
pub const MOVE_ON_DRAIN: &str = "volumes.barque/move-on-drain";
/// The annotation of a volume that is being moved, with the node that gets it.
pub const MOVES_TO: &str = "volumes.barque/moves-to";
/// The annotation of a volume with the state of its move, which its node writes.
pub const MOVE_STATE: &str = "volumes.barque/move-state";

/// How far the move of a volume is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveState {
    /// Its data are copied while pods use them.
    Copying,
    /// Pods have to stop, so that the rest can be copied.
    Stopping,
    /// The other node has all data.
    Copied,
}

impl MoveState {
    /// The text in the annotation.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Copying => "Copying",
            Self::Stopping => "Stopping",
            Self::Copied => "Copied",
        }
    }
}

/// The node to which a local volume is being moved, and how far that is.
pub fn move_of(volume: &PersistentVolume) -> Option<(&str, MoveState)> {
    let annotation = |name: &str| volume.metadata.annotations.as_ref()?.get(name).map(String::as_str);
    let target = annotation(MOVES_TO).filter(|_| crate::claims::is_local(volume))?;
    let states = [MoveState::Stopping, MoveState::Copied];
    let state = states.into_iter().find(|state| annotation(MOVE_STATE) == Some(state.as_str()));
    Some((target, state.unwrap_or(MoveState::Copying)))
}

/// Begins to move a volume to a node.
pub fn begin_move(volume: &mut Value, node: &str) {
    annotate(volume, MOVES_TO, node);
    annotate(volume, MOVE_STATE, MoveState::Copying.as_str());
}

/// Ends the move of a volume, without another node for it.
pub fn end_move(volume: &mut Value) {
    if let Some(annotations) = volume["metadata"]["annotations"].as_object_mut() {
        [MOVES_TO, MOVE_STATE].iter().for_each(|name| drop(annotations.remove(*name)));
    }
}

/// Gives a volume to the node that has a copy of its data.
pub fn give_to(volume: &mut Value, node: &str) {
    end_move(volume);
    volume["metadata"]["labels"][NODE_LABEL] = json!(node);
    volume["spec"]["nodeAffinity"] = crate::claims::provisioning::only_on(&[node]);
}

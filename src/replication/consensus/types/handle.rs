//! The handle of openraft. Its type names the state machine, which depends on the other types.

use openraft::errors::Fatal;
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use super::{Payload, TypeConfig};
use crate::raft_storage::state_machine::StateMachine;

pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Hands an entry to openraft; returns the receiver of its outcome.
pub async fn submit(
    raft: &Raft,
    payload: Payload,
) -> Result<oneshot::Receiver<ClientWriteResult<TypeConfig>>, Fatal<TypeConfig>> {
    let (responder, outcome) = OneshotResponder::new_pair();
    raft.client_write_ff(payload, Some(responder)).await.map(|()| outcome)
}

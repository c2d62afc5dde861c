//! Forwarding of usage reports and lookups to the leader's table.

use store::{Error, UsageRequest, UsageResponse};
use tokio::time::{Instant, timeout_at};

use crate::consensus::Inner;
use crate::leadership::Leadership;
use crate::network::{Request, Response};

/// Handles a request with the table of the leader, whichever master that is by the deadline.
pub async fn forward(inner: &Inner, request: UsageRequest, deadline: Instant) -> Result<UsageResponse, Error> {
    let mut leadership = inner.leadership.subscribe();
    loop {
        let view = *leadership.borrow_and_update();
        let reason = match view {
            Leadership::Leader { .. } => return Ok(inner.liveness.usage().handle(request)),
            Leadership::Follower { leader: Some(leader) } => match ask(inner, leader, &request, deadline).await {
                Ok(response) => return Ok(response),
                Err(reason) => reason,
            },
            Leadership::Follower { leader: None } => inner.why_no_leader(),
        };
        let pause = Instant::now() + super::RETRY_AFTER;
        if pause >= deadline || inner.stopping.is_stopping() {
            return Err(Error::Unavailable(reason));
        }
        // After a change of leader it is tried at once.
        let _ = timeout_at(pause, leadership.changed()).await;
    }
}

async fn ask(inner: &Inner, leader: u64, request: &UsageRequest, deadline: Instant) -> Result<UsageResponse, String> {
    // This master may have been the leader.
    inner.liveness.usage().remove_expired();
    let peer = inner.peer(leader).ok_or("the leader's address is unknown")?;
    // An older release would close the connection, which carries all other requests too.
    if !peer.features().ok_or("the leader is not connected")?.usage {
        return Ok(UsageResponse::default());
    }
    match peer.call(&Request::Usage(request.clone()), deadline.min(super::response_deadline(inner))).await {
        Ok(Response::Usage(response)) => Ok(response),
        Ok(Response::Unavailable(reason) | Response::Refused(reason)) => Err(reason),
        Ok(_) => Err("unexpected response from the leader".into()),
        Err(error) => Err(error.to_string()),
    }
}

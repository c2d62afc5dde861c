//! Messages of the leader to all other masters, which have to be taken by each of them before something else is done.

use std::time::Duration;

use openraft::rt::WatchReceiver;
use tokio::time::Instant;

use crate::network::{Request, Response};
use crate::{Consensus, Error, membership};

/// How long one master may take.
const DEADLINE: Duration = Duration::from_secs(5);

impl Consensus {
    /// As the leader: gives `message` to every other master ([`Options::announced`](crate::Options::announced)), and then waits
    /// for `then`. No master is added or removed meanwhile.
    ///
    /// # Errors
    /// [`Error::Refused`] with the masters that did not take it; [`Error::Unavailable`] when this master does not lead.
    pub async fn announce<F: Future>(&self, message: &[u8], then: F) -> Result<F::Output, Error> {
        let inner = self.inner();
        membership::check_leader(inner)?;
        let _turn = inner.membership_change.lock().await;
        if !membership::left_over(inner).is_empty() {
            // It would hear it, too.
            return Err(Error::Refused("a master is being removed: wait until that has finished".into()));
        }
        let members = inner.raft.metrics().borrow_watched().membership_config.clone();
        let mut obstacles = Vec::new();
        for (id, member) in members.membership().nodes().filter(|(id, _)| **id != inner.id) {
            let (peer, deadline) = (inner.peers.get(*id, &member.peer), Instant::now() + DEADLINE);
            let obstacle = match peer.call(&Request::Announcement(message.to_vec()), deadline).await {
                Ok(Response::Done) => continue,
                Ok(Response::Refused(reason) | Response::Unavailable(reason)) => reason,
                Ok(other) => format!("unexpected response: {other:?}"),
                Err(error) => format!("{error}; start it, upgrade it, or remove it"),
            };
            obstacles.push(format!("master {}: {obstacle}", member.name));
        }
        if obstacles.is_empty() { Ok(then.await) } else { Err(Error::Refused(obstacles.join("; "))) }
    }
}

//! Search for masters that have moved, at addresses that the configuration names. When all masters get new addresses at
//! once, the log has none that leads to another, and nobody is left to write the new ones into it.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::rt::WatchReceiver;
use tracing::info;

use crate::Member;
use crate::network::Peers;
use crate::types::Raft;

/// Interval between two rounds.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// Looks for silent masters for as long as it is not dropped. `own` is the id of this master. The certificate of whoever
/// answers proves its id.
pub async fn run(own: u64, raft: Raft, peers: Arc<Peers>, addresses: Vec<String>) {
    loop {
        tokio::time::sleep(SEARCH_EVERY).await;
        let members = raft.metrics().borrow_watched().membership_config.clone();
        let silent = members.membership().nodes().filter(|(id, _)| **id != own && !peers.is_alive(**id));
        join_all(silent.map(|(id, member)| look_for(&peers, *id, member, &addresses))).await;
    }
}

/// Tries all addresses at once, because each one of a dead machine takes until its deadline.
async fn look_for(peers: &Peers, id: u64, member: &Member, addresses: &[String]) {
    let tried = peers.moved_to(id).unwrap_or_else(|| member.peer.clone());
    let reach = |address| async move { peers.reach(id, address).await.map(|_| address) };
    let mut attempts: FuturesUnordered<_> =
        addresses.iter().map(String::as_str).filter(|address| *address != tried).map(reach).collect();
    while let Some(attempt) = attempts.next().await {
        if let Ok(address) = attempt {
            info!(master = %member.name, %address, "found master at a new address");
            return peers.moved(id, address);
        }
    }
}

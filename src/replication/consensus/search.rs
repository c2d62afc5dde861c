//! Search for masters that have moved, at addresses that the configuration names. When all masters get new addresses at
//! once, the log has none that leads to another, and nobody is left to write the new ones into it.

use std::sync::Arc;
use std::time::Duration;

use tracing::info;

use crate::network::Peers;
use crate::types::Raft;

/// Interval between two rounds.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// Looks for silent masters for as long as it is not dropped. `own` is the id of this master. The certificate of whoever
/// answers proves its id.
pub async fn run(own: u64, raft: Raft, peers: Arc<Peers>, addresses: Vec<String>) {
    loop {
        tokio::time::sleep(SEARCH_EVERY).await;
        let members = raft.metrics().borrow().membership_config.clone();
        for (id, member) in members.membership().nodes().filter(|(id, _)| **id != own) {
            if peers.is_alive(*id) {
                continue;
            }
            let tried = peers.moved_to(*id).unwrap_or_else(|| member.peer.clone());
            for address in addresses.iter().filter(|address| **address != tried) {
                if peers.reach(*id, address).await.is_ok() {
                    info!(master = %member.name, %address, "found master at a new address");
                    peers.moved(*id, address);
                    break;
                }
            }
        }
    }
}

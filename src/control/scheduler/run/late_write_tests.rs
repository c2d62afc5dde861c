//! A binding whose write times out, and is applied later.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use serde_json::Value;
use state::{Command, Committed, Origin, Transaction};
use store::testing::DirectProposer;
use store::{NodeHeartbeat, Proposer, Store, UsageRequest, UsageResponse};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::tests::{node, pod, put, registry, until};
use super::*;

/// Reports the leader's first write as timed out, and applies it just before the leader's next one.
struct Late {
    direct: Arc<DirectProposer>,
    has_held: AtomicBool,
    held: Mutex<Option<Transaction>>,
    holds: Notify,
}

impl Proposer for Late {
    fn propose(&self, transaction: Transaction, deadline: Instant) -> BoxFuture<'_, Result<Committed, store::Error>> {
        let mut held = self.held.lock().unwrap();
        if matches!(transaction.origin, Origin::Leader(_)) {
            if !self.has_held.swap(true, Ordering::SeqCst) {
                *held = Some(transaction);
                return Box::pin(async {
                    self.holds.notify_one();
                    // The test creates its second pod meanwhile.
                    tokio::task::yield_now().await;
                    Err(store::Error::Unknown("timed out".into()))
                });
            }
            self.direct.apply(&Command::Transact(held.take().into_iter().collect()));
        }
        self.direct.propose(transaction, deadline)
    }

    fn read_barrier(&self, deadline: Instant) -> BoxFuture<'_, Result<(), store::Error>> {
        self.direct.read_barrier(deadline)
    }

    fn heartbeat(&self, beat: NodeHeartbeat, deadline: Instant) -> BoxFuture<'_, Result<Vec<String>, store::Error>> {
        self.direct.heartbeat(beat, deadline)
    }

    fn usage(&self, request: UsageRequest, deadline: Instant) -> BoxFuture<'_, Result<UsageResponse, store::Error>> {
        self.direct.usage(request, deadline)
    }
}

#[tokio::test]
async fn capacity_of_a_binding_that_timed_out_is_not_given_to_another_pod() {
    let (_, direct) = DirectProposer::start();
    let (replica, token) = (Arc::clone(&direct.replica), direct.lead(1));
    let late = Arc::new(Late { direct, has_held: false.into(), held: Mutex::default(), holds: Notify::new() });
    let (store, shutdown) = (Store::new(replica, Arc::clone(&late) as Arc<dyn Proposer>), base::Shutdown::new());
    put(&store, node("n1", "1")).await;
    put(&store, pod("first", "600m")).await;
    tokio::spawn(run(FencedStore::new(store.clone(), token), registry(&store), Arc::default(), shutdown.stopping()));
    late.holds.notified().await;
    let mut second = pod("second", "600m");
    (second["spec"]["priority"], second["spec"]["preemptionPolicy"]) = (1.into(), "Never".into());
    put(&store, second).await;
    let pods = until(&store, "both decided", |pod| pod["status"]["conditions"].is_array()).await;
    let bound: Vec<&Value> = pods.iter().filter(|pod| pod["spec"]["nodeName"] == "n1").collect();
    assert_eq!(bound.iter().map(|pod| &pod["metadata"]["name"]).collect::<Vec<_>>(), ["first"]);
}

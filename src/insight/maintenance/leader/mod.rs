//! The leader's loop: advances the running operation, and starts one in each window of the schedule.
//!
//! A pass observes, lets the model decide, writes the record, and only then acts. Each write carries the tenure's token
//! and the revision of the record that was decided on. So neither a deposed leader nor a decision from before `cancel`
//! changes anything. Without an operation or a schedule the loop only waits for a change of the records.

mod background;
mod drain;
mod effects;
mod events;
mod idle;
mod observer;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use base::{Shutdown, Stopping};
use consensus::Leadership;
use futures::future::BoxFuture;
use maintenance_model::record::Operation;
use maintenance_model::{Clock, Memory};
use registry::events::Recorder;
use state::{Precondition, Revision, State, Token};
use store::FencedStore;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use self::observer::Observer;
use crate::{LeaderEnvironment, Service, records};

/// The pause between two passes over a running operation.
const PASS_PAUSE: Duration = Duration::from_secs(1);

/// Runs the loop in each tenure of this master, until it is `stopping`.
pub fn run(
    service: Arc<Service>,
    environment: Arc<dyn LeaderEnvironment>,
    mut leadership: watch::Receiver<Leadership>,
    stopping: Stopping,
) -> BoxFuture<'static, ()> {
    let follow_tenures = async move {
        loop {
            let present = *leadership.borrow_and_update();
            let work = async {
                match present {
                    Leadership::Leader { token } => lead(&service, &environment, token).await,
                    Leadership::Follower { .. } => std::future::pending().await,
                }
            };
            let has_consensus_ended = async { leadership.wait_for(|next| *next != present).await.is_err() };
            tokio::select! {
                biased;
                has_ended = has_consensus_ended => if has_ended { return },
                () = Box::pin(work) => {}
            }
        }
    };
    Box::pin(async move {
        stopping.unless(follow_tenures).await;
    })
}

/// The loop's access to the cluster, within one tenure.
struct Leader {
    service: Arc<Service>,
    environment: Arc<dyn LeaderEnvironment>,
    store: FencedStore,
    recorder: Recorder,
    began: Instant,
}

/// A leader's memory of one operation between passes. The next leader does without it.
#[derive(Default)]
struct Progress {
    /// The id of the operation.
    operation: String,
    memory: Memory,
    observer: Observer,
}

/// How the loop waits for its next turn.
enum Pause {
    /// Not even the leader's own write ends this pause, so a node whose reports keep changing cannot flood the log.
    BetweenPasses,
    /// Until a record changes, but at most for this time.
    UntilChange(Option<Duration>),
}

/// Never returns. Dropping the future ends all that it has started.
async fn lead(service: &Arc<Service>, environment: &Arc<dyn LeaderEnvironment>, token: Token) {
    let scope = Shutdown::new();
    let store = FencedStore::new(service.store.clone(), token);
    let leader = Leader {
        service: Arc::clone(service),
        environment: Arc::clone(environment),
        recorder: registry::events::recorder(store.clone(), scope.stopping()),
        store,
        began: Instant::now(),
    };
    let _scope = scope.trigger_on_drop();

    let mut progress = Progress::default();
    let mut last_error = None;
    loop {
        let state = leader.store.current();
        let revision = state.revision();
        let outcome = match records::running_operation(&state, &service.cluster) {
            Some(operation) => {
                if progress.operation != operation.id {
                    progress = Progress { operation: operation.id.clone(), ..Progress::default() };
                }
                leader.pass(&state, &operation, &mut progress).await.map(|()| Pause::BetweenPasses)
            }
            None => {
                progress = Progress::default();
                leader.idle(&state).await.map(Pause::UntilChange)
            }
        };
        // A copy of the state would keep its old objects in memory during the wait.
        drop(state);
        if let Err(error) = &outcome
            && last_error.as_ref() != Some(error)
        {
            warn!(error, "failed to advance a reboot or an upgrade, retrying");
        }
        last_error = outcome.as_ref().err().cloned();
        match outcome {
            Ok(Pause::UntilChange(limit)) => leader.wait_for_change(revision, limit).await,
            Ok(Pause::BetweenPasses) | Err(_) => tokio::time::sleep(PASS_PAUSE).await,
        }
    }
}

impl Leader {
    /// Advances the operation of `state` by one decision.
    async fn pass(&self, state: &State, operation: &Operation, progress: &mut Progress) -> Result<(), String> {
        let mut unchanged = records::unchanged(state, records::operation_key());
        let watchlist = maintenance_model::watchlist(operation, &progress.memory);
        let (observation, observed) = progress.observer.observe(self, operation, &watchlist).await?;
        if observed.check(&unchanged).is_err() {
            return Ok(());
        }

        let clock = Clock { now: self.service.environment.now(), uptime: self.began.elapsed() };
        let decision = maintenance_model::advance(operation, &observation, &mut progress.memory, clock);
        if let Some(next) = &decision.operation {
            let Some(revision) = self.write_operation(vec![unchanged], next).await? else { return Ok(()) };
            unchanged = Precondition::Unchanged { key: records::operation_key(), revision };
            events::report(&self.recorder, &observed, operation, next);
        }
        self.carry_out(operation, &decision, &unchanged, &mut progress.observer).await
    }

    /// Writes the operation's record, and returns its revision; `None` if a precondition or the tenure has ended.
    async fn write_operation(
        &self,
        preconditions: Vec<Precondition>,
        operation: &Operation,
    ) -> Result<Option<Revision>, String> {
        let change = records::put(records::operation_key(), operation).map_err(|status| status.message)?;
        match self.store.transact(preconditions, vec![change]).await {
            Ok(committed) => Ok(Some(committed.revision())),
            Err(store::Error::Refused(_)) => Ok(None),
            Err(error) => Err(format!("failed to write the operation: {error}")),
        }
    }

    /// Waits until a record has changed after `revision`, but at most for `limit`.
    async fn wait_for_change(&self, revision: Revision, limit: Option<Duration>) {
        let mut watch = self.store.watch(records::RESOURCE, revision);
        // After a compaction or a timeout the caller reads the records again, as it does after a change.
        match limit {
            Some(limit) => drop(tokio::time::timeout(limit, watch.next()).await),
            None => drop(watch.next().await),
        }
    }
}

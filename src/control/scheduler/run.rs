//! Scheduling loop: it follows the changes of the state, plans the pods that are due, and writes the results.
//!
//! Pods that arrive while one plan is written make up the next, so plans grow with the load.
//!
//! One plan is written before the next is made, so a failed write is simply taken out of the snapshot. Planning runs on
//! a blocking thread. Pods without claims are bound in batches, and one by one if a batch is refused.

mod backlogs;
mod engine;
mod mirror;
pub(crate) mod new_volumes;
mod nominations;
mod pod_reader;
mod queue;
pub(crate) mod rebalancing;
pub(crate) mod standby;
pub(crate) mod stepper;
mod storage;
pub(crate) mod verdicts;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Stopping};
use futures::future::BoxFuture;
use registry::{Registry, events};
use state::State;
use store::FencedStore;
use tokio::time::{Instant, timeout_at};

use engine::Engine;
use standby::Standby;
use writes::{Writer, Writes};

/// Unschedulable pods are tried again after this time even without a relevant change, as upstream does.
const RETRY_ANYWAY_AFTER: Duration = Duration::from_secs(300);
/// After a plan with unschedulable pods, their retries pause this many times as long as it took. This limits the CPU time
/// that they take in a full cluster that keeps changing.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Most revisions that are followed on a thread of the async runtime, which also serves requests.
const INLINE_REVISIONS_MAX: u64 = 64;

/// Schedules pods until `stopping`, or until another leader has taken over. It reads only what `standby` has not read.
pub fn run(
    store: FencedStore,
    registry: Arc<Registry>,
    standby: Arc<Standby>,
    stopping: Stopping,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let recorder = events::recorder(store.clone(), stopping.clone());
        stopping.unless(schedule(Writer { store, registry, recorder }, &standby)).await;
    })
}

async fn schedule(writer: Writer, standby: &Standby) {
    let mut engine = Box::<Engine>::default();
    engine.mirror = standby.take().await;
    let mut has_planned = false;
    let mut changes = writer.store.changes();
    let mut backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_secs(2));
    let (mut paused_until, mut retry_all_at) = (Instant::now(), Instant::now() + RETRY_ANYWAY_AFTER);
    let mut retry_failed_at: Option<Instant> = None;
    loop {
        changes.borrow_and_update();
        let (state, now) = (writer.store.current(), Instant::now());
        if retry_failed_at.take_if(|at| *at <= now).is_some() {
            engine.retry_failed();
        }
        if retry_all_at <= now {
            retry_all_at = now + RETRY_ANYWAY_AFTER;
            engine.mirror.changes.cluster = true;
        }
        engine.mirror.queue.backlogs.advance(now);
        let is_paused = now < paused_until;
        let behind = engine.mirror.revision.map(|known| state.revision().0.saturating_sub(known.0));
        let is_near = has_planned && behind.is_some_and(|behind| behind <= INLINE_REVISIONS_MAX);
        if is_near {
            engine.catch_up(&state, is_paused);
        }
        if is_near && !engine.has_work() {
            standby.report_handled(state.revision());
            drop(state);
            let resume_at = engine.mirror.queue.has_due().then_some(paused_until);
            let vacancy_ends_at = engine.mirror.queue.backlogs.next_expiry();
            let wake_at =
                [retry_failed_at, resume_at, vacancy_ends_at].into_iter().flatten().fold(retry_all_at, Instant::min);
            if let Ok(Err(_)) = timeout_at(wake_at, changes.changed()).await {
                return;
            }
            continue;
        }
        let Some((returned, writes)) = decide(engine, state.clone(), is_paused).await else { return };
        engine = returned;
        has_planned = true;
        if writes.has_unschedulable {
            paused_until = paused_until.max(Instant::now() + (now.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
        }
        let failed = writer.write(writes, &state).await;
        if failed.is_fenced {
            return;
        }
        standby.report_handled(state.revision());
        engine.undo(&failed);
        if failed.any {
            retry_failed_at.get_or_insert_with(|| Instant::now() + backoff.next_delay());
        } else if retry_failed_at.is_none() {
            backoff.reset();
        }
    }
}

/// Follows the state and plans, on a thread that serves no requests. `None` when the runtime shuts down.
async fn decide(mut engine: Box<Engine>, state: State, is_paused: bool) -> Option<(Box<Engine>, Writes)> {
    let now = Instant::now();
    let planning = base::spawn_blocking(move || {
        engine.catch_up(&state, is_paused);
        let writes = engine.decide(&state, now);
        (engine, writes)
    });
    match planning.await {
        Ok(planned) => Some(planned),
        // The supervisor of this task reports the panic.
        Err(error) => error.try_into_panic().ok().and_then(|panic| std::panic::resume_unwind(panic)),
    }
}

#[cfg(test)]
mod backlog_tests;
#[cfg(test)]
mod differential_tests;
#[cfg(test)]
mod engine_tests;
#[cfg(test)]
mod image_tests;
#[cfg(test)]
mod late_write_tests;
#[cfg(test)]
mod preemption_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod volume_tests;

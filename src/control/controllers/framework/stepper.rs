//! The controllers of workloads for a simulation: they sync when they are asked to, and only what has changed since it began.
//!
//! The catalog says which controllers these are.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use identity::Seal;
use jiff::SignedDuration;
use objects::{Key, Object, kind};
use registry::events::{Note, Recorder};
use registry::{Draft, Registry};
use state::Revision;
use store::FencedStore;
use tokio::sync::mpsc::Receiver;

use crate::framework::runner::{Controller, Requeue};
use crate::{Context, Error, Options, catalog, node};

/// Room for the events of one sync.
const NOTES_MAX: usize = 16_384;

/// A controller with its queues.
struct Stepped {
    controller: Arc<dyn Controller>,
    /// The revision up to which its events were read.
    position: Revision,
    due: BTreeSet<Key>,
    /// Keys that have failed or wait for a time, until [`Stepper::wake`].
    parked: BTreeSet<Key>,
}

/// Controllers that are driven from outside.
pub struct Stepper {
    context: Context,
    all: Vec<Stepped>,
    notes: Receiver<Note>,
    /// How far the clock of taints is ahead.
    skipped_seconds: Arc<AtomicI64>,
}

impl Stepper {
    /// Those for the store of a sandbox. They use `seal` for nothing.
    pub fn new(store: FencedStore, registry: Arc<Registry>, seal: Arc<Seal>) -> Self {
        let skipped_seconds = Arc::new(AtomicI64::new(0));
        let skipped = Arc::clone(&skipped_seconds);
        let options = Options {
            node_grace: Duration::ZERO,
            job_backoff: false,
            node_clock: Arc::new(move || {
                base::clock::now() + SignedDuration::from_secs(skipped.load(Ordering::Relaxed))
            }),
            ..Options::new("simulated", seal, Arc::new(|_| Box::pin(std::future::ready(Ok(())))))
        };
        let ((recorder, notes), state) = (Recorder::to_channel(NOTES_MAX), store.current());
        let context = Context { store, registry, recorder, options: Arc::new(options) };
        let controllers = catalog::for_plans(&catalog::Dependencies::new(context.clone(), Arc::default()));
        let stepped = |controller: Arc<dyn Controller>| {
            // Some build their indexes here.
            controller.all_keys(&state);
            Stepped { controller, position: state.revision(), due: BTreeSet::new(), parked: BTreeSet::new() }
        };
        Self { all: controllers.into_iter().map(stepped).collect(), context, notes, skipped_seconds }
    }

    /// Lets each controller sync once what is due. Returns whether anything was.
    ///
    /// # Errors
    /// When the copy refuses the event about a pod that was not admitted.
    pub fn step(&mut self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let mut has_synced = false;
            for Stepped { controller, position, due, parked } in &mut self.all {
                let state = self.context.store.current();
                for resource in controller.resources() {
                    for event in state.events_after(&resource, *position).into_iter().flatten() {
                        due.extend(controller.keys_for_event(event, &state));
                    }
                }
                *position = state.revision();
                for key in std::mem::take(due) {
                    has_synced = true;
                    match controller.sync(&key).await {
                        Ok(Requeue::Never) => parked.remove(&key),
                        Ok(Requeue::Now) => due.insert(key),
                        Ok(Requeue::Soon(delay)) => {
                            tokio::time::sleep(delay).await;
                            due.insert(key)
                        }
                        Ok(Requeue::After(_) | Requeue::Refused(_)) | Err(_) => parked.insert(key),
                    };
                    record_refusals(&self.context, &mut self.notes).await?;
                }
            }
            Ok(has_synced)
        })
    }

    /// Makes the keys due that have failed or wait for a time.
    pub fn wake(&mut self) {
        self.all.iter_mut().for_each(|one| one.due.append(&mut one.parked));
    }

    /// Moves the clock of taints and tolerations forward.
    pub fn skip(&mut self, seconds: i64) {
        self.skipped_seconds.fetch_add(seconds, Ordering::Relaxed);
        self.wake();
    }

    /// Marks nodes as the leader does when their machines have died together. Returns whether evictions are held.
    ///
    /// # Errors
    /// When the copy refuses a write.
    pub fn lose<'a>(&'a self, nodes: &'a [Key]) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { node::mark_lost(&self.context, nodes).await })
    }
}

/// Writes the first event of each owner whose pod was refused; only a ReplicaSet has a condition for that.
async fn record_refusals(context: &Context, notes: &mut Receiver<Note>) -> Result<(), Error> {
    while let Ok(note) = notes.try_recv() {
        let Some(kind) = kind::by_kind("v1", "Event").filter(|_| note.reason == "FailedCreate") else { continue };
        // The message may name a pod, which has another name at each attempt.
        let key = Key::new("events", note.namespace(), &format!("{}.refused", note.regarding.uid));
        if context.store.current().get(&key).is_none() {
            let (mut draft, event) = (Draft::new(), note.event(None, 1, base::clock::now(), &base::random::uid()));
            draft.record(key, Object::new(kind, &event)?);
            draft.commit(&context.store).await?;
        }
    }
    Ok(())
}

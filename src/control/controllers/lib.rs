//! Controllers: reconcile the cluster's actual state with the desired one, as kube-controller-manager does.
//!
//! Each has a file or a folder: pure decisions (mostly in `decide.rs`), and a thin `reconcile` that reads and writes.
//! All run on the leader, within its tenure. They decide by the current state and never by the event that queued a key,
//! so that a missed or repeated event does no harm.

mod access;
mod catalog;
mod custom_dns;
pub mod error;
mod extensions;
mod framework;
mod garbage_collector;
mod images;
mod namespace;
mod network;
mod node;
pub mod options;
mod pods;
mod priority_classes;
mod reachability;
mod real_time;
mod resource_quota;
mod retention;
mod service;
mod system_namespaces;
mod volumes;
mod workloads;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::{Stopping, TaskGroup};
use futures::FutureExt;
use futures::future::BoxFuture;
use registry::events::{Note, Recorder, Regarding};
use registry::{Registry, events};
use state::Stored;
use store::{FencedStore, Liveness};

use framework::first_pass::FirstPass;
use framework::runner::supervise;

pub use access::certificates::{CertificateRequest, Signer};
pub use error::Error;
pub use framework::backlog::Backlog;
pub use framework::first_pass::SchedulerProgress;
pub use framework::stepper::Stepper;
pub use options::{AskAgent, Clock, Compact, ControllerStatus, MasterUrls, Options};
pub use real_time::RealTime;

/// What every controller needs to read, to write and to record Kubernetes Events.
#[derive(Clone)]
pub(crate) struct Context {
    /// The store, for writes within this tenure only.
    pub store: FencedStore,
    /// Completes, admits and validates what is written.
    pub registry: Arc<Registry>,
    pub recorder: Recorder,
    pub options: Arc<Options>,
}

impl Context {
    /// Tells how much time has really passed since a timestamp.
    pub fn real_time(&self) -> &RealTime {
        &self.options.real_time
    }

    /// Records a Kubernetes Event about an object, reported by a component.
    pub fn record_event(&self, component: &'static str, about: &Stored, warning: bool, reason: &str, message: String) {
        let (regarding, reason) = (Regarding::of(about), reason.to_owned());
        self.recorder.record(Note { regarding, warning, reason, message, component });
    }

    /// As [`Context::record_event`], with the text of a decision.
    pub fn record(&self, component: &'static str, about: &Stored, text: EventText) {
        self.record_event(component, about, text.warning, &text.reason, text.message);
    }
}

/// The text of a Kubernetes Event that a decision asks to record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventText {
    pub warning: bool,
    pub reason: String,
    pub message: String,
}

impl EventText {
    pub fn new(warning: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { warning, reason: reason.to_owned(), message: message.into() }
    }
}

/// Runs all controllers until `stopping`, or until the tenure is over.
///
/// To be called once in a tenure, after the tenure's first entry is applied here: from then on the state holds all that
/// was committed before. `liveness` is renewed: a new leader has seen no heartbeats yet.
pub fn run(
    store: FencedStore,
    registry: Arc<Registry>,
    liveness: Arc<Liveness>,
    options: Options,
    stopping: Stopping,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        liveness.reset();
        let Some(options) = network::settle(&store, options, &stopping).await else { return };
        let tenure = stopping.child();
        let recorder = events::recorder(store.clone(), tenure.stopping());
        let context = Context { store, registry, recorder, options: Arc::new(options) };
        let group = TaskGroup::new("controllers");
        let dependencies = catalog::Dependencies::new(context, liveness);
        let controllers = catalog::starting(catalog::Start::AtOnce, &dependencies);
        let indexed = catalog::starting(catalog::Start::AfterIndexes, &dependencies);
        let catalog::Dependencies { context, health, indexes, .. } = dependencies;
        let activities = framework::backlog::Activities::new(context.store.clone());
        let first_pass = Arc::new(FirstPass::new(context.store.clone(), context.options.scheduler.clone()));
        // The index gets the first turn, because the controllers that use it handle no events until it is built.
        let turn = first_pass.turn().await;
        for controller in controllers {
            let name = controller.name();
            let running =
                supervise(controller, context.clone(), activities.add(name), Arc::clone(&first_pass), tenure.clone());
            group.spawn(name, running);
        }
        // These start once the index is built, so that no lookup blocks an async worker meanwhile.
        let building = framework::reads::scan(context.store.current(), move |state| {
            indexes.update(state);
            drop(turn);
        });
        // After a panic they start all the same, and their supervisors retry.
        let built = std::panic::AssertUnwindSafe(building).catch_unwind().map(drop).boxed().shared();
        for controller in indexed {
            let name = controller.name();
            let running =
                supervise(controller, context.clone(), activities.add(name), Arc::clone(&first_pass), tenure.clone());
            group.spawn(name, built.clone().then(|()| running));
        }
        drop(built);
        context.options.status.set_activities(&activities);
        group.spawn("suspension-detector", node::detect_suspensions(health, tenure.stopping()));
        group.spawn("retention", retention::supervise(context, tenure.clone()));
        tenure.stopping().stopped().await;
        group.abort_and_join().await;
    })
}

//! The scheduler for a simulation: it does one pass when it is asked to, and records no events.

use std::sync::Arc;

use futures::future::BoxFuture;
use registry::Registry;
use registry::events::Recorder;
use store::FencedStore;
use tokio::time::Instant;

use super::engine::Engine;
use super::writes::Writer;

/// A scheduler that is driven from outside.
pub struct Stepper {
    engine: Box<Engine>,
    writer: Writer,
}

impl Stepper {
    /// One for the store of a sandbox.
    pub fn new(store: FencedStore, registry: Arc<Registry>) -> Self {
        Self { engine: Box::default(), writer: Writer { store, registry, recorder: Recorder::to_channel(1).0 } }
    }

    /// Plans the pods that are due, and writes the results. Returns whether there were any.
    pub fn step(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let state = self.writer.store.current();
            self.engine.catch_up(&state, false);
            if !self.engine.has_work() {
                return false;
            }
            let failed = self.writer.write(self.engine.decide(&state, Instant::now()), &state).await;
            self.engine.undo(&failed);
            // A write that fails without a change of the state would fail again.
            if failed.any && self.writer.store.current().revision() != state.revision() {
                self.engine.retry_failed();
            }
            true
        })
    }
}

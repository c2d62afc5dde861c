//! The connection of a caller that is not on a master. It has one call under way, and fails over to any other master.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::SmallRng;
use registry::Registry;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Duration, sleep};

use crate::machine::Machine;
use crate::shared::now;

/// Longest time that a request takes to its master.
const LATENCY_MAX: u64 = 40;

pub struct Connection {
    /// The machine that is called; `None` after a failure.
    machine: Option<usize>,
    /// When the call under way began, and whether its master has answered.
    call: Option<(u64, oneshot::Receiver<bool>)>,
    /// For how long it waits for an answer. A call that is given up goes on in its master.
    patience: u64,
    random: SmallRng,
}

impl Connection {
    pub fn new(patience: u64, random: SmallRng) -> Self {
        Self { machine: None, call: None, patience, random }
    }

    /// Runs `work` on a master, unless a call is under way. It returns whether that master is of use.
    pub fn call<F>(&mut self, machines: &[Machine], work: impl FnOnce(Arc<Registry>) -> F + Send + 'static)
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let has_served = match self.call.as_mut().map(|(since, answer)| (*since, answer.try_recv())) {
            Some((since, Err(TryRecvError::Empty))) if now() < since + self.patience => return,
            Some((_, answer)) => answer == Ok(true),
            None => false,
        };
        // Connections also end without a failure.
        if !has_served || self.random.random_bool(0.02) {
            self.machine = None;
        }
        let machine = *self.machine.get_or_insert_with(|| self.random.random_range(0..machines.len()));
        let latency = Duration::from_millis(self.random.random_range(0..=LATENCY_MAX));
        let (answer, answered) = oneshot::channel();
        self.call = Some((now(), answered));
        machines[machine].spawn(|master| async move {
            let Some(registry) = master.registry else { return };
            sleep(latency).await;
            // The caller may have given up.
            let _ = answer.send(work(registry).await);
        });
    }
}

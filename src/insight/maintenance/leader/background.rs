//! The work that takes too long for a pass: plans of drains, and the backup of the state. It ends with its owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plan_model::Drain;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::{Environment, LeaderEnvironment};

/// The age at which a plan is made again. It stays in use until then, so that the reason of a wait does not flicker.
const PLAN_AGE_MAX: Duration = Duration::from_secs(10);

/// The plans of the nodes whose turn has come. One is made at a time, as the API server allows.
#[derive(Default)]
pub struct Plans {
    finished: BTreeMap<String, (Instant, Result<Drain, String>)>,
    running: JoinSet<(String, Result<Drain, String>)>,
}

impl Plans {
    /// Keeps only the plans of these nodes, and begins the one that is missing or the oldest.
    pub fn refresh(&mut self, environment: Arc<dyn Environment>, nodes: &[&str]) {
        // After a panic the plan is still missing, and is made again.
        if let Some(Ok((node, plan))) = self.running.try_join_next() {
            self.finished.insert(node, (Instant::now(), plan));
        }
        self.finished.retain(|node, _| nodes.contains(&node.as_str()));
        if !self.running.is_empty() {
            return;
        }
        let finished_at = |node: &str| self.finished.get(node).map(|(at, _)| *at);
        let Some(oldest) = nodes.iter().copied().min_by_key(|node| finished_at(node)) else { return };
        if finished_at(oldest).is_some_and(|at| at.elapsed() < PLAN_AGE_MAX) {
            return;
        }
        let node = oldest.to_owned();
        self.running.spawn(async move {
            let plan = environment.plan_drain(&node).await;
            (node, plan)
        });
    }

    pub fn get(&self, node: &str) -> Option<&Result<Drain, String>> {
        self.finished.get(node).map(|(_, plan)| plan)
    }
}

/// The backup of the state before an upgrade.
#[derive(Default)]
pub struct Backup {
    running: JoinSet<Result<(), String>>,
    has_succeeded: bool,
}

impl Backup {
    /// Begins the backup, unless it is running or has succeeded.
    pub fn begin(&mut self, environment: Arc<dyn LeaderEnvironment>) {
        if self.running.is_empty() && !self.has_succeeded {
            self.running.spawn(async move { environment.back_up().await });
        }
    }

    /// The outcome of the backup, once it has ended. A failure is returned only once, so that `resume` tries again.
    pub fn outcome(&mut self) -> Option<Result<(), String>> {
        if self.has_succeeded {
            return Some(Ok(()));
        }
        let outcome = self.running.try_join_next()?.unwrap_or_else(|error| Err(error.to_string()));
        self.has_succeeded = outcome.is_ok();
        Some(outcome)
    }
}

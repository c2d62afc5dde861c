//! Carries out a decision whose record has been written.

use std::time::Duration;

use futures::{StreamExt, stream};
use maintenance_model::decision::{Decision, NodeChange};
use maintenance_model::orders::Ask;
use maintenance_model::record::Operation;
use registry::Draft;
use rollout_model::rebalancing::{Action, Record};
use state::{Change, Precondition};
use tokio::time::Instant;
use tracing::{info, warn};

use super::Leader;
use super::drain::Eviction;
use super::observer::Observer;
use crate::{asks, nodes, records};

/// How many evictions are under way at once.
const EVICTIONS_MAX: usize = 16;
/// After this time a pass begins no further eviction. A webhook can make each one slow.
const EVICTING_MAX: Duration = Duration::from_secs(10);

impl Leader {
    /// `unchanged` holds as long as the record is the one of the decision. A failed effect does not hold back the others.
    pub(super) async fn carry_out(
        &self,
        operation: &Operation,
        decision: &Decision,
        unchanged: &Precondition,
        observer: &mut Observer,
    ) -> Result<(), String> {
        // Orders come first, while the facts that allow them are fresh.
        let orders = decision.begin.iter().cloned();
        let requests = orders.map(|(machine, order)| (machine, Ask { begin: Some(order) })).collect();
        asks::ask_all(&*self.service.environment, &self.store.current(), requests, asks::PASS_DEADLINE).await;

        let mut outcome = Ok(());
        for (node, change) in &decision.nodes {
            let changed = self.change_node(node, *change, &operation.id, unchanged).await;
            outcome = outcome.and(changed);
        }
        self.evict(operation, &decision.drain, unchanged, observer).await;
        if decision.back_up {
            observer.backup.begin(self.environment.clone());
        }
        if decision.rebalance
            && let Err(error) = self.request_rebalancing().await
        {
            warn!(error, "failed to start a rebalancing after the reboots; run `barque rebalance`");
        }
        if let Some(successor) = &decision.transfer_leadership {
            info!(operation = operation.id, successor, "transferring leadership for an operation");
            let transferred = self.environment.transfer_leadership(successor).await;
            transferred.map_err(|error| format!("failed to transfer leadership to master {successor}: {error}"))?;
        }
        outcome
    }

    /// Cordons, uncordons or releases a node for the operation with this id. A node that was deleted needs nothing.
    pub(super) async fn change_node(
        &self,
        name: &str,
        change: NodeChange,
        operation: &str,
        unchanged: &Precondition,
    ) -> Result<(), String> {
        let state = self.store.current();
        let Some(node) = state.get(&nodes::key(name)) else { return Ok(()) };
        let failed = |error: registry::Error| format!("failed to change the cordon of node {name}: {error}");
        let mut draft = Draft::new();
        if draft.edit(node, |node| nodes::apply(node, change, operation)).map_err(failed)? {
            draft.require(unchanged.clone());
            draft.commit(&self.store).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Sends the evictions that are due on these nodes. It stops early if an administrator changes the operation.
    async fn evict(&self, operation: &Operation, nodes: &[String], unchanged: &Precondition, observer: &mut Observer) {
        let state = self.store.current();
        let now = self.service.environment.now();
        let mut due: Vec<Eviction> = Vec::new();
        for node in nodes {
            due.extend(observer.drain(node, operation).due(&state, now));
        }
        due.sort_by_key(|eviction| eviction.last_attempt);

        let end = Instant::now() + EVICTING_MAX;
        let attempts = stream::iter(due).map(|eviction| async move {
            if Instant::now() >= end || self.store.current().check(unchanged).is_err() {
                return None;
            }
            let answer = self.environment.evict(self.store.token(), &eviction.pod, &eviction.uid).await;
            Some((eviction, answer))
        });
        let answers: Vec<_> = attempts.buffer_unordered(EVICTIONS_MAX).collect().await;
        for (eviction, answer) in answers.into_iter().flatten() {
            observer.drain(&eviction.node, operation).note_answer(&eviction, answer);
        }
    }

    /// Does what `barque rebalance` does.
    async fn request_rebalancing(&self) -> Result<(), String> {
        let state = self.store.current();
        let mut record = Record::clone(&registry::rebalancing::record(&state));
        record.apply(Action::Start);
        let object = record.object().map_err(|error| error.to_string())?;
        let change = Change::Put { key: Record::key(), object: object.into() };
        let written = self.store.transact(vec![records::unchanged(&state, Record::key())], vec![change]).await;
        written.map(drop).map_err(|error| error.to_string())
    }
}

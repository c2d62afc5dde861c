//! What a run with nodes does before and after its steps: it creates workloads, and requires them to converge.

use crate::control::{Callers, Phase, administrator};
use crate::invariants::cluster::model::Objects;
use crate::invariants::cluster::settled;
use crate::outcome::{Checked, Path, ensure};
use crate::trace;
use crate::world::World;

const PREPARATION_DEADLINE: u64 = 20_000;
/// Time for each stage of the convergence. A controller's longest back-off is 30 s.
const CONVERGENCE_DEADLINE: u64 = 60_000;
/// Time for the last revocation to reach the agent, which also tries masters that were removed.
const DELIVERY_DEADLINE: u64 = 20_000;

impl World {
    /// Starts the agents, and creates the first workloads.
    pub fn create_workloads(&mut self) -> Checked {
        self.callers = Some(Callers::new(&self.settings));
        let is_prepared =
            self.run_until(PREPARATION_DEADLINE, |world| Ok(administrator::is_prepared(&world.reference.newest())))?;
        ensure!(is_prepared, "no-cluster", "the first workloads were not created in {PREPARATION_DEADLINE} ms");
        self.begin(Phase::Steps);
        Ok(())
    }

    /// In a healed cluster, first every pod that fits must be bound: a new node would hide a pod that the scheduler has
    /// forgotten. Then, with capacity for all, every workload must reach its replicas.
    pub fn check_workloads(&mut self) -> Checked {
        self.settle("pods-do-not-settle", settled::pods)?;
        trace::note(None, format_args!("ADDED a large node, and lifted the quota"));
        self.begin(Phase::Expansion);
        self.settle("workloads-do-not-converge", settled::workloads)
    }

    /// Checks that the agent of a healed cluster gets every acknowledged revocation.
    pub fn check_revocations(&mut self) -> Checked {
        let are_delivered = |world: &World| world.callers.iter().all(|callers| callers.revocations.are_delivered());
        let is_done = self.run_until(DELIVERY_DEADLINE, |world| Ok(are_delivered(world)))?;
        ensure!(is_done, "revocation-not-delivered", "the agent lacks a revocation after {DELIVERY_DEADLINE} ms");
        let is_enforcing = self.callers.iter().any(|callers| callers.revocations.is_enforcing());
        self.reached.extend(is_enforcing.then_some(Path::Revocation));
        Ok(())
    }

    fn begin(&mut self, phase: Phase) {
        self.callers.iter_mut().for_each(|callers| callers.phase = phase);
    }

    fn settle(&mut self, invariant: &str, check: fn(&Objects) -> Result<(), String>) -> Checked {
        let mut reason = None;
        self.run_until(CONVERGENCE_DEADLINE, |world| {
            reason = world.reference.cluster.as_ref().and_then(|cluster| check(&cluster.objects).err());
            Ok(reason.is_none())
        })?;
        ensure!(reason.is_none(), invariant, "after {CONVERGENCE_DEADLINE} ms, {}", reason.unwrap_or_default());
        Ok(())
    }
}

//! Disruption budgets with `minAvailable`.
//!
//! An eviction is decided by the budget's status, which lags behind pods that fail. So the promise is: a status allows
//! no more evictions than there were spare healthy pods at some time since the budget's previous change or eviction.

use std::collections::BTreeMap;

use super::model::{Change, Objects, is_healthy, kind, name, number, selects, uid};
use crate::outcome::{Checked, ensure};

pub const EVICTED: &str = "EvictionByEvictionAPI";

#[derive(Default)]
struct Account {
    /// Evictions that may still happen.
    allowed: i64,
    /// Most healthy pods since the last change of the budget, and since the last eviction.
    peak: i64,
}

/// The accounts of all budgets, by uid.
#[derive(Default)]
pub struct Budgets(BTreeMap<String, Account>);

impl Budgets {
    /// `objects` has the change already.
    pub fn check(&mut self, objects: &Objects, change: &Change<'_>) -> Checked {
        let object = change.object;
        if kind(object) == "PodDisruptionBudget" {
            let account = self.0.entry(uid(object).into()).or_default();
            if change.is_by_leader() {
                // A preemption lowers the status without counting again.
                let kept = account.allowed.min(number(&object["status"]["disruptionsAllowed"]));
                account.allowed = kept.max(account.peak - number(&object["spec"]["minAvailable"]));
            } else if change.old.is_none_or(|old| old["spec"] != object["spec"]) {
                account.allowed = 0;
            }
            account.peak = objects.healthy(object);
        }
        if kind(object) != "Pod" {
            return Ok(());
        }
        for budget in objects.near("PodDisruptionBudget", object).filter(|budget| selects(budget, object)) {
            let (account, healthy) = (self.0.entry(uid(budget).into()).or_default(), objects.healthy(budget));
            if change.disruption() == EVICTED && change.old.is_some_and(is_healthy) {
                ensure!(
                    account.allowed > 0,
                    "budget-exceeded",
                    "the eviction of {} leaves {healthy} healthy pods, and the budget {} needs {}",
                    name(object),
                    name(budget),
                    budget["spec"]["minAvailable"]
                );
                *account = Account { allowed: account.allowed - 1, peak: healthy };
            }
            account.peak = account.peak.max(healthy);
        }
        Ok(())
    }
}

//! The workloads that suffer from a drain, from its plan.

use maintenance_model::stop::{Harm, Workload};
use plan_model::{Drain, DrainedWorkload, Effect, Hindrance, Refusal};

/// Returns the workloads of a planned drain that are down for a while, or cannot leave the node.
pub fn workloads(drain: &Drain) -> Vec<Workload> {
    let mut harmed = Vec::new();
    for drained in &drain.workloads {
        let Some(harm) = harm(drained) else { continue };
        // The plan expects the volume to follow its pod. A reboot moves no volumes.
        let is_copied = drained.hindrance == Some(Hindrance::LocalVolume) && !drained.waits_for_node;
        let reason = if is_copied { format!("its volume is on {}", drain.node) } else { drained.reason.clone() };
        harmed.push(Workload { name: drained.workload.to_string(), harm, reason });
    }
    harmed
}

fn harm(drained: &DrainedWorkload) -> Option<Harm> {
    match (drained.effect, drained.hindrance) {
        (Effect::Lost, _) => Some(Harm::Deleted),
        (Effect::Fails, _) => Some(Harm::JobFails),
        (Effect::Stays, _) => Some(match drained.refusal {
            Some(Refusal::Budget) => Harm::BudgetExhausted,
            Some(Refusal::FailingWebhook) => Harm::WebhookFails,
            None => Harm::EvictionRefused,
        }),
        (Effect::Down | Effect::Evicted, Some(Hindrance::Capacity)) => Some(Harm::NoCapacity),
        (Effect::Down, Some(Hindrance::LocalVolume | Hindrance::Constraints)) => Some(Harm::DownUntilBack),
        (Effect::Down, None) => Some(Harm::DownUntilReplaced),
        (Effect::Evicted, Some(Hindrance::LocalVolume)) => Some(Harm::LacksPodUntilBack),
        // A workload with one replica on each node is built to lack one. An interrupted Job starts again.
        (Effect::Evicted, Some(Hindrance::Constraints) | None) | (Effect::Interrupted | Effect::ReplacedFirst, _) => {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use explain::ObjectRef;
    use objects::Key;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_outages_and_pods_that_cannot_leave_are_harms() {
        for (effect, hindrance, expected) in [
            ("lost", None, Some(Harm::Deleted)),
            ("fails", None, Some(Harm::JobFails)),
            ("stays", None, Some(Harm::EvictionRefused)),
            ("down", Some("capacity"), Some(Harm::NoCapacity)),
            ("down", Some("local-volume"), Some(Harm::DownUntilBack)),
            ("down", Some("constraints"), Some(Harm::DownUntilBack)),
            ("down", None, Some(Harm::DownUntilReplaced)),
            ("evicted", Some("capacity"), Some(Harm::NoCapacity)),
            ("evicted", Some("local-volume"), Some(Harm::LacksPodUntilBack)),
            ("evicted", Some("constraints"), None),
            ("evicted", None, None),
            ("interrupted", Some("capacity"), None),
            ("replaced-first", None, None),
        ] {
            let drained = DrainedWorkload {
                workload: ObjectRef::built_in(&Key::new("deployments.apps", "shop", "web")),
                pods: 1,
                effect: serde_json::from_value(json!(effect)).unwrap(),
                waits_for_node: hindrance.is_some(),
                hindrance: serde_json::from_value(json!(hindrance)).unwrap(),
                refusal: None,
                reason: String::new(),
            };
            let found = workloads(&Drain { workloads: vec![drained], ..Drain::default() });
            assert_eq!(found.first().map(|workload| workload.harm), expected, "{effect} {hindrance:?}");
        }
    }

    #[test]
    fn cause_of_a_refusal_decides_the_harm() {
        for (refusal, expected) in
            [(Refusal::Budget, Harm::BudgetExhausted), (Refusal::FailingWebhook, Harm::WebhookFails)]
        {
            let drained = DrainedWorkload {
                workload: ObjectRef::built_in(&Key::new("deployments.apps", "shop", "web")),
                pods: 1,
                effect: Effect::Stays,
                waits_for_node: false,
                hindrance: None,
                refusal: Some(refusal),
                reason: String::new(),
            };
            assert_eq!(harm(&drained), Some(expected));
        }
    }
}

//! The status for a user who may not read all namespaces.
//!
//! Every user of `barque kubeconfig` may read the status, which names claims, workloads and pods that have a problem. Such
//! a user gets only the names that they may read. The counts stay, so that a check by monitoring still fails.

use apiserver::{Allows, Permission};
use backup_model::{Problems, Summary};
use backups::backup_store;
use explain::images::ImageFacts;
use explain::outages::WorkloadFacts;
use explain::{Access, Inspector};
use health::facts::LargestConsumer;
use objects::Key;
use serde::Deserialize;
use serde_json::{Value, json};
use state::State;

const CLAIMS: &str = "persistentvolumeclaims";

/// The permissions of the user who asks.
pub(crate) struct Reader(pub Allows);

impl Access for Reader {
    fn allows(&self, verb: &str, Key { resource, namespace, name }: &Key, subresource: &str) -> bool {
        (self.0)(Permission { verb, resource, subresource, namespace, name })
    }
}

/// Replaces the parts of a status that name what the user of `view` may not read.
pub(crate) fn restrict(status: &mut Value, state: &State, view: &Inspector<'_>, store: &backup_store::Api) {
    if !view.may_list(CLAIMS, "") {
        status["volumes"] = json!(explain::volumes::facts(state, &|namespace| view.may_list(CLAIMS, namespace)));
        let may_name = |record: &Summary| record.subject.is_state() || explain::backups::is_visible(view, record);
        if let Some(facts) = store.facts(state, &may_name) {
            status["backup_store"] = json!(facts);
        }
    }
    hide_workloads(status, view);
}

fn hide_workloads(status: &mut Value, view: &Inspector<'_>) {
    if let Ok(largest) = LargestConsumer::deserialize(&status["largest_consumer"]) {
        status["largest_consumer"] = json!(anonymized(largest, view));
    }
    if let Ok(mut workloads) = WorkloadFacts::deserialize(&status["workloads"]) {
        workloads.restrict(view);
        status["workloads"] = json!(workloads);
    }
    if let Ok(mut images) = ImageFacts::deserialize(&status["images"]) {
        images.restrict(view);
        status["images"] = json!(images);
    }
    if view.may_list("pods", "") {
        return;
    }
    if let Some(namespaces) = status.pointer_mut("/backup_store/still_running") {
        *namespaces = json!(Problems::default());
    }
    // These texts can name pods, budgets and claims.
    for path in ["/maintenance/operation/reason", "/maintenance/schedule_problem"] {
        if let Some(reason) = status.pointer_mut(path)
            && reason.is_string()
        {
            *reason = json!("An administrator can see the reason.");
        }
    }
    if let Some(next) = status.pointer_mut("/maintenance/operation/next") {
        *next = Value::Null;
    }
    for node in status["nodes"].as_array_mut().into_iter().flatten() {
        if let Some(message) = node.get_mut("unknown_pods") {
            *message = json!("it runs pods that the cluster does not know");
        }
    }
}

fn anonymized(mut largest: LargestConsumer, view: &Inspector<'_>) -> LargestConsumer {
    if !view.may_list(&largest.resource, &largest.namespace) {
        "objects that you may not read".clone_into(&mut largest.resource);
        largest.namespace.clear();
        largest.workload = None;
    }
    largest.workload.take_if(|workload| !view.may_list(&workload.resource, &workload.namespace));
    largest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::SharedJudge;

    #[test]
    fn workloads_and_pods_are_named_only_to_users_who_may_list_them() {
        let shown_to = |own: &'static str| {
            let job = json!({"kind": "Job", "resource": "jobs.batch", "namespace": "bank", "name": "audit"});
            let mut status = json!({
                "largest_consumer": {"resource": "pods", "namespace": "bank", "workload": job, "stopped": true},
                "backup_store": {"still_running": {"count": 1, "names": ["bank"]}},
                "maintenance": {"operation": {"reason": "pod bank/teller stays", "next": "Evict bank/teller."}},
                "nodes": [{"name": "n1", "unknown_pods": "it runs bank/teller"}, {"name": "n2"}],
            });
            let reader = Reader(Box::new(move |wanted: Permission<'_>| own.is_empty() || wanted.namespace == own));
            let (state, judge) = (State::default(), SharedJudge::default());
            let placement = judge.at(&state);
            hide_workloads(&mut status, &Inspector::new(&state, &[], &reader, &placement, base::clock::now()));
            assert_eq!(status["largest_consumer"]["stopped"], true);
            assert!(status["nodes"][0]["unknown_pods"].is_string() && status["nodes"][1]["unknown_pods"].is_null());
            ["bank", "audit", "teller"].map(|name| status.to_string().contains(name))
        };
        assert_eq!(shown_to(""), [true, true, true]);
        assert_eq!(shown_to("bank"), [true, true, false]);
        assert_eq!(shown_to("shop"), [false, false, false]);
    }

    #[test]
    fn imports_are_named_only_to_administrators_and_images_of_workloads_to_their_tenant() {
        let shown_to = |own: &'static str| {
            let teller =
                json!({"kind": "Deployment", "resource": "deployments.apps", "namespace": "bank", "name": "teller"});
            let image = json!({"workload": teller, "image": "counter:1", "node": "a", "remedy": ""});
            let import = json!({"name": "vault:1", "nodes": [], "unavailable_nodes": [], "failure": null});
            let mut status = json!({"images": {
                "degraded": {"count": 1, "named": [import]},
                "at_risk": {"count": 1, "named": [image]},
            }});
            let reader = Reader(Box::new(move |wanted: Permission<'_>| own.is_empty() || wanted.namespace == own));
            let state = State::default();
            let judge = SharedJudge::default();
            let placement = judge.at(&state);
            hide_workloads(&mut status, &Inspector::new(&state, &[], &reader, &placement, base::clock::now()));
            assert_eq!(status["images"]["degraded"]["count"], 1);
            ["vault", "counter"].map(|name| status.to_string().contains(name))
        };
        assert_eq!(shown_to(""), [true, true]);
        assert_eq!(shown_to("bank"), [false, true]);
        assert_eq!(shown_to("shop"), [false, false]);
    }

    #[test]
    fn outages_are_counted_for_everyone_named_to_their_tenant_and_explained_to_administrators() {
        let shown_to = |own: &'static str| {
            let teller =
                json!({"kind": "Deployment", "resource": "deployments.apps", "namespace": "bank", "name": "teller"});
            let explanation = json!({"cause": "A pod of another tenant has its host port.", "remedy": ""});
            let outage = json!({"workload": teller, "since": "2030-01-01T00:00:00Z", "explanation": explanation});
            let crowding =
                json!({"workload": teller, "node": "a", "replicas_on_node": 2, "replicas": 2, "free_node": "b"});
            let mut status = json!({"workloads": {
                "down": {"count": 1, "named": [outage]},
                "rolled_back": {"count": 1, "named": [{"workload": teller, "message": ""}]},
                "crowded": {"count": 1, "named": [crowding]},
            }});
            let reader = Reader(Box::new(move |wanted: Permission<'_>| own.is_empty() || wanted.namespace == own));
            let state = State::default();
            let judge = SharedJudge::default();
            let placement = judge.at(&state);
            hide_workloads(&mut status, &Inspector::new(&state, &[], &reader, &placement, base::clock::now()));
            assert_eq!(status["workloads"]["down"]["count"], 1);
            ["teller", "another tenant"].map(|words| status.to_string().matches(words).count())
        };
        assert_eq!(shown_to(""), [3, 1]);
        assert_eq!(shown_to("bank"), [3, 0]);
        assert_eq!(shown_to("shop"), [0, 0]);
    }
}

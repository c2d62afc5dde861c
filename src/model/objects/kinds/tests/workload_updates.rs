//! Updates that the differential suite cannot make: those that Kubernetes accepts only after 1.34, and those of objects
//! that an earlier release has stored.

use serde_json::json;

use super::{created, of, shown, updated};
use crate::validation;

#[test]
fn resources_and_placement_of_a_job_change_only_while_it_is_suspended_without_pods() {
    let start = "2026-07-24T08:00:00Z";
    let suspended = json!([{"type": "Suspended", "status": "True"}]);
    for (suspend, status, is_mutable) in [
        (true, json!({}), true),
        (true, json!({"startTime": start, "conditions": suspended}), true),
        (true, json!({"startTime": start, "conditions": suspended, "active": 1}), false),
        (true, json!({"startTime": start}), false),
        (false, json!({}), false),
    ] {
        let mut old = created("Job", json!({"spec": {"suspend": suspend}}));
        old["status"] = status;
        for (field, is_accepted) in [
            ("containers/0/resources/limits/cpu", is_mutable),
            ("nodeSelector/a", is_mutable),
            ("containers/0/image", false),
        ] {
            let mut new = old.clone();
            *new.pointer_mut(&format!("/spec/template/spec/{field}")).unwrap() = json!("2");
            assert_eq!(validation::update(of("Job"), &old, &new).is_empty(), is_accepted, "{field} {}", old["status"]);
        }
    }
}

#[test]
fn pod_with_the_defaults_of_an_earlier_release_can_be_updated() {
    let mut old = created("Pod", json!({}));
    old["spec"]["terminationGracePeriodSeconds"] = json!(-1);
    old["spec"]["containers"][0]["image"] = json!("INVALID");
    old["spec"]["containers"][0]["imagePullPolicy"] = json!("Always");
    for subresource in [None, Some("status")] {
        let new = updated("Pod", &old, json!({"metadata": {"labels": {"a": "b"}}}), subresource);
        assert_eq!(shown(&validation::update(of("Pod"), &old, &new)), [""; 0]);
        assert_eq!(new["spec"]["containers"], old["spec"]["containers"]);
    }
}

//! Findings about rolling reboots and upgrades, and which other findings are only their planned stops.

use explain::text::{counted, names, printable};

use crate::finding::Finding;
use crate::finding::Severity::{Info, Warning};
use crate::maintenance::{OperationFacts, OperationState};
use crate::observation::Observation;

pub fn find(seen: &Observation) -> Vec<Finding> {
    let maintenance = &seen.cluster.maintenance;
    let mut found = Vec::new();
    found.extend(maintenance.operation.as_ref().and_then(|operation| of_operation(seen, operation)));
    if let Some(problem) = &maintenance.schedule_problem {
        found.push(Warning.finding(
            "reboot-schedule-blocked",
            format!("The schedule could not reboot every machine that needs it. {}", sentence(problem)),
            "`barque reboot --all --if-required --dry-run` shows what is in the way now.",
        ));
    }
    found
}

/// Whether a finding only describes a machine that an advancing operation has stopped, and so is no reason for an alarm.
pub fn is_planned(seen: &Observation, finding: &Finding) -> bool {
    let Some(operation) = seen.cluster.advancing_operation() else { return false };
    match finding.code {
        "master-unreachable" | "master-lags" | "master-cut-off" => operation.stopped_masters.contains(&finding.subject),
        "node-not-ready" => operation.stopped_nodes.contains(&finding.subject),
        "no-fault-tolerance" => seen.cluster.are_masters_down_as_planned(),
        "volume-degraded" => seen.cluster.are_volumes_degraded_as_planned(),
        _ => false,
    }
}

fn of_operation(seen: &Observation, operation: &OperationFacts) -> Option<Finding> {
    let title = printable(&operation.title);
    let reason = operation.reason.as_deref().map(sentence).unwrap_or_default();
    let next = operation.next.as_deref().map(sentence).unwrap_or_default();
    let follow = "`barque maintenance status --follow` shows each machine's step.";
    let finding = match operation.state {
        OperationState::Running => {
            let progress =
                format!("The {title} is running: {} of {} machines are done.", operation.finished, operation.machines);
            Info.finding("maintenance-running", join(&progress, &present_machines(operation)), follow)
        }
        OperationState::Returning => {
            Info.finding("maintenance-running", join(&format!("The {title} is being taken back."), &reason), follow)
        }
        OperationState::Halted => Warning.finding(
            "maintenance-halted",
            join(&format!("The {title} has halted."), &reason),
            join(&next, "`barque maintenance status` shows each machine's step."),
        ),
        OperationState::Returned if operation.has_ended_lately(seen.now) => Warning.finding(
            "upgrade-returned",
            join(&format!("The {title} has failed, and was taken back."), &reason),
            "Every machine runs its previous release. `barque maintenance status` shows the log of the failure.",
        ),
        OperationState::Rebooted if operation.has_ended_lately(seen.now) => Info.finding(
            "scheduled-reboots-done",
            join(&format!("The schedule has rebooted {}.", counted(operation.finished, "machine")), &next),
            "`barque maintenance status` lists them.",
        ),
        OperationState::Returned | OperationState::Rebooted | OperationState::Ended => return None,
    };
    // The failure of the next operation is another problem, and is notified again.
    Some(finding.about(printable(&operation.id)))
}

/// A sentence that names the stopped machines; empty if there are none.
fn present_machines(operation: &OperationFacts) -> String {
    let mut machines: Vec<&str> = operation.stopped_masters.iter().map(String::as_str).collect();
    let nodes = operation.stopped_nodes.iter().filter(|node| !operation.stopped_masters.contains(node));
    machines.extend(nodes.map(String::as_str));
    if machines.is_empty() {
        return String::new();
    }
    printable(&format!("It is the turn of {}.", names(&machines)))
}

/// Text from the operation's record, which may come from a machine, as a sentence. Its first word may be a name.
fn sentence(text: &str) -> String {
    format!("{}.", printable(text).trim_end_matches('.'))
}

fn join(first: &str, second: &str) -> String {
    format!("{first} {second}").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::samples::{fail, observed};

    fn operation(state: &str) -> Value {
        json!({
            "id": "op1", "title": "upgrade to 0.6.0", "state": state, "machines": 5, "finished": 2,
            "reason": "m2: barque-master has \u{1b}exited", "next": "Run `barque maintenance resume`.",
            "ended_at": "2030-06-01T11:00:00Z", "stopped_masters": ["m2"], "stopped_nodes": ["m2", "n1"],
        })
    }

    fn findings(maintenance: Value) -> Vec<Finding> {
        crate::findings::find(&observed(|views| views[0]["maintenance"] = maintenance))
    }

    #[test]
    fn each_state_of_an_operation_has_its_finding() {
        for (state, code, words) in [
            ("running", "maintenance-running", "2 of 5 machines are done. It is the turn of m2"),
            ("returning", "maintenance-running", "is being taken back. m2: barque-master has"),
            ("halted", "maintenance-halted", "exited. Run `barque maintenance resume`."),
            ("returned", "upgrade-returned", "to 0.6.0 has failed, and was taken back. m2: barque-master has"),
            ("rebooted", "scheduled-reboots-done", "The schedule has rebooted 2 machines."),
        ] {
            let found = findings(json!({"operation": operation(state)}));
            let [finding] = found.as_slice() else { panic!("{state}: {found:?}") };
            assert_eq!((finding.code, finding.subject.as_str()), (code, "op1"));
            assert!(finding.text().contains(words) && !finding.text().contains('\u{1b}'), "{}", finding.text());
        }
    }

    #[test]
    fn operation_that_has_ended_well_or_long_ago_is_no_finding() {
        let mut old = operation("returned");
        old["ended_at"] = json!("2030-05-31T23:00:00Z");
        for operation in [old, operation("ended"), operation("state-of-a-later-release")] {
            assert_eq!(findings(json!({"operation": operation})), []);
        }
    }

    #[test]
    fn schedule_that_cannot_start_is_a_finding() {
        let found = findings(json!({"schedule_problem": "Master m3 is unreachable."}));
        assert_eq!(found[0].code, "reboot-schedule-blocked");
        assert!(found[0].message.ends_with("Master m3 is unreachable."), "{found:?}");
    }

    #[test]
    fn only_the_stops_of_an_advancing_operation_are_planned() {
        let unplanned = |state: &str, master: usize| {
            let seen = observed(|views| {
                views[0]["maintenance"] = json!({"operation": operation(state)});
                views[0]["nodes"] = json!([{"name": "n1", "ready": false}]);
                fail(views, master, "timed out");
            });
            let found = crate::findings::find(&seen);
            let alarms = found.iter().filter(|finding| finding.severity > Info && !is_planned(&seen, finding));
            alarms.map(|finding| finding.code).collect::<Vec<_>>()
        };
        assert_eq!(unplanned("running", 2), [""; 0]);
        assert_eq!(unplanned("running", 3), ["no-fault-tolerance", "master-unreachable"]);
        assert_eq!(
            unplanned("halted", 2),
            ["no-fault-tolerance", "master-unreachable", "node-not-ready", "maintenance-halted"]
        );
    }

    #[test]
    fn degraded_volumes_are_planned_only_if_each_has_a_copy_on_a_stopped_node() {
        for (state, holders, expected) in [
            ("running", json!([["n1", "n2"], ["n3", "n1"]]), true),
            ("running", json!([["n1", "n2"], ["n2", "n3"]]), false),
            ("running", json!([["n1", "n2"], []]), false),
            ("running", json!([]), false),
            ("halted", json!([["n1", "n2"]]), false),
        ] {
            let seen = observed(|views| {
                views[0]["maintenance"] = json!({"operation": operation(state)});
                let degraded = json!({"count": 2, "names": ["shop/data"]});
                views[0]["volumes"] = json!({"degraded": degraded, "degraded_holders": holders});
            });
            let found = crate::findings::find(&seen);
            let finding = found.iter().find(|finding| finding.code == "volume-degraded").unwrap();
            assert_eq!(is_planned(&seen, finding), expected, "{state} {holders}");
        }
    }

    #[test]
    fn upgrade_is_not_called_unfinished_while_it_is_on_trial() {
        let codes = |state: &str| {
            let seen = observed(|views| {
                for view in views {
                    view["level"] = json!({"cluster": 4, "known": 5});
                    view["maintenance"] = json!({"operation": operation(state)});
                }
            });
            crate::findings::find(&seen).iter().map(|finding| finding.code).collect::<Vec<_>>()
        };
        assert_eq!(codes("running"), ["maintenance-running"]);
        assert_eq!(codes("ended"), ["upgrade-unfinished"]);
    }
}

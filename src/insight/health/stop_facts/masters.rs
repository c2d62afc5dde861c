//! The facts about masters and the whole cluster, from the status answers of any release.

use maintenance_model::stop::{Cluster, Condition, Master};
use objects::CompactSort;
use state::damage::{Damage, Stage};

use crate::facts::{Facts, MemberFacts};
use crate::observation::{LAG_SECONDS_MAX, Observation, ObservedMaster};

/// The most entries that a current master may lack: what a busy leader writes within about one heartbeat.
const LAG_MAX: u64 = 128;

/// Returns the facts that the leader's own status has. They include no volumes and no stopped machines.
///
/// The leader knows which entries a master has stored, but not which it has applied: [`from_observation`] knows both.
pub fn from_leader(leader: &Facts) -> Cluster {
    let mut masters = Vec::new();
    for member in &leader.members {
        let condition = if let Some(damage) = &member.damage {
            condition_of_damage(damage, member.is_connected())
        } else if !member.is_connected() {
            Condition::Unreachable
        } else if is_reported_behind(leader, member) || (member.id == leader.id && is_impaired(leader)) {
            Condition::Behind
        } else {
            Condition::Current
        };
        let has_different_state = has_different_state(leader, member);
        masters.push(Master { name: member.name.clone(), is_voter: member.voter, condition, has_different_state });
    }
    // With long timers a leader reports a quorum for many seconds after losing it.
    let connected = leader.members.iter().filter(|member| member.voter && member.is_connected()).count();
    cluster(leader, masters, leader.quorum && connected > voters(leader) / 2)
}

/// Returns the facts that a survey of all masters has. They include no volumes.
pub fn from_observation(seen: &Observation) -> Cluster {
    let mut masters = Vec::new();
    for master in &seen.masters {
        let member = master.member.as_ref();
        masters.push(Master {
            name: master.name.clone(),
            is_voter: member.is_some_and(|member| member.voter),
            condition: observed_condition(seen, master),
            has_different_state: member.is_some_and(|member| has_different_state(&seen.cluster, member)),
        });
    }
    let mut cluster = cluster(&seen.cluster, masters, seen.cluster.quorum && !seen.lacks_quorum());
    if let Some(operation) = seen.cluster.maintenance.unfinished_operation() {
        cluster.stopped_masters.extend(operation.stopped_masters.iter().cloned());
        cluster.stopped_nodes.extend(operation.stopped_nodes.iter().cloned());
    }
    cluster
}

fn cluster(view: &Facts, mut masters: Vec<Master>, has_quorum: bool) -> Cluster {
    masters.compact_sort_by(|one, other| one.name.cmp(&other.name));
    Cluster {
        has_quorum,
        masters,
        is_restoring: view.backup_store.as_ref().is_some_and(|store| store.restoring.count > 0),
        is_replacing_keys: view.replaces_keys,
        are_evictions_paused: view.evictions_held,
        ..Cluster::default()
    }
}

fn observed_condition(seen: &Observation, master: &ObservedMaster) -> Condition {
    let Some(member) = &master.member else { return Condition::Unreachable };
    let is_running = match &master.facts {
        Ok(facts) => facts.role != "stopped" && !seen.is_cut_off(master),
        Err(_) => seen.is_hidden(master),
    };
    if let Some(damage) = seen.damage(member.id) {
        return condition_of_damage(damage, is_running);
    }
    if !is_running {
        return Condition::Unreachable;
    }
    let newest = seen.answering().map(|(_, facts)| facts.last_applied).max().unwrap_or(0);
    let says_it_is_behind = |facts: &Facts| is_impaired(facts) || newest.saturating_sub(facts.last_applied) > LAG_MAX;
    if is_reported_behind(&seen.cluster, member) || master.facts.as_ref().is_ok_and(says_it_is_behind) {
        return Condition::Behind;
    }
    Condition::Current
}

fn condition_of_damage(damage: &Damage, is_running: bool) -> Condition {
    match damage.stage {
        Stage::Serving if is_running => Condition::ServingFromMemory,
        Stage::Serving => Condition::Unreachable,
        Stage::Waiting | Stage::Postponed | Stage::Refilling | Stage::Diverged => Condition::Repairing,
    }
}

/// Whether a view shows that a member lacks entries.
fn is_reported_behind(view: &Facts, member: &MemberFacts) -> bool {
    let lag_seconds = view.health.as_ref().and_then(|health| health.lag_seconds.get(&member.id));
    member.rolled_back
        || member.diverged
        || member.lag.is_some_and(|lag| lag > LAG_MAX)
        || lag_seconds.is_some_and(|seconds| *seconds > LAG_SECONDS_MAX)
}

/// Whether a master says that it has lost entries, or cannot store new ones.
fn is_impaired(facts: &Facts) -> bool {
    facts.rolled_back || facts.disk_stall_ms.is_some()
}

/// A view compares each state with that of its own master. If a majority differs from it, that master is the odd one.
fn has_different_state(view: &Facts, member: &MemberFacts) -> bool {
    let differing = view.members.iter().filter(|member| member.voter && member.state_differs).count();
    if differing > voters(view) / 2 { !member.state_differs } else { member.state_differs }
}

fn voters(view: &Facts) -> usize {
    view.members.iter().filter(|member| member.voter).count()
}

#[cfg(test)]
mod tests {
    use Condition::{Behind, Current, Repairing, ServingFromMemory, Unreachable};
    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;
    use crate::samples::{fail, observed, view};

    fn conditions(cluster: &Cluster) -> Vec<Condition> {
        cluster.masters.iter().map(|master| master.condition).collect()
    }

    fn of_leader(view: &Value) -> Cluster {
        from_leader(&Facts::deserialize(view).unwrap())
    }

    #[test]
    fn leader_and_survey_agree_on_what_the_members_show() {
        let damage = |stage: &str| json!({"reason": "a checksum is wrong", "stage": stage});
        for (field, value, expected) in [
            ("lag", json!(128), Current),
            ("lag", json!(129), Behind),
            ("rolled_back", json!(true), Behind),
            ("diverged", json!(true), Behind),
            ("damage", damage("serving"), ServingFromMemory),
            ("damage", damage("waiting"), Repairing),
            ("damage", damage("refilling"), Repairing),
        ] {
            let mut leader = view(1, "leader");
            leader["members"][2][field] = value.clone();
            let seen = observed(|views| views.iter_mut().for_each(|view| view["members"][2][field] = value.clone()));
            assert_eq!(conditions(&of_leader(&leader)), [Current, Current, expected], "{field}: {value}");
            assert_eq!(from_observation(&seen), of_leader(&leader), "{field}: {value}");
        }
    }

    #[test]
    fn survey_adds_what_a_master_says_of_itself() {
        for (field, value, expected) in [
            ("last_applied", json!(8_872), Current),
            ("last_applied", json!(8_871), Behind),
            ("rolled_back", json!(true), Behind),
            ("disk_stall_ms", json!(9_000), Behind),
            ("role", json!("stopped"), Unreachable),
        ] {
            let seen = observed(|views| views[1][field] = value.clone());
            assert_eq!(conditions(&from_observation(&seen)), [Current, expected, Current], "{field}: {value}");
        }
    }

    #[test]
    fn master_that_answers_without_contact_to_the_leader_is_unreachable() {
        let seen = observed(|views| {
            views[0]["members"][1]["last_contact_ms"] = json!(60_000);
            views[1]["quorum"] = json!(false);
        });
        assert_eq!(conditions(&from_observation(&seen)), [Current, Unreachable, Current]);
    }

    #[test]
    fn master_that_lacks_an_entry_for_long_is_behind() {
        let mut leader = view(1, "leader");
        leader["health"]["lag_seconds"] = json!({"2": 10, "3": 11});
        assert_eq!(conditions(&of_leader(&leader)), [Current, Current, Behind]);
    }

    #[test]
    fn quorum_that_a_leader_reports_needs_contact_with_a_majority() {
        for (failed, has_quorum) in [(&[3][..], true), (&[2, 3], false)] {
            let seen = observed(|views| failed.iter().for_each(|id| fail(views, *id, "refused")));
            for cluster in [from_observation(&seen), from_leader(&seen.cluster)] {
                assert_eq!(cluster.has_quorum, has_quorum, "{failed:?}");
                assert_eq!(cluster.masters[2].condition, Unreachable);
            }
        }
    }

    #[test]
    fn leader_whose_state_differs_from_a_majority_is_the_odd_one() {
        for (differing, expected) in [(&[1][..], [false, true, false]), (&[1, 2], [true, false, false])] {
            let mut leader = view(1, "leader");
            for position in differing {
                leader["members"][*position]["state_differs"] = json!(true);
            }
            let found: Vec<bool> = of_leader(&leader).masters.iter().map(|it| it.has_different_state).collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn restore_key_replacement_and_paused_evictions_are_read() {
        let mut leader = view(1, "leader");
        leader["backup_store"] = json!({"restoring": {"count": 1, "names": []}});
        leader["replaces_keys"] = json!(true);
        leader["evictions_held"] = json!(true);
        let cluster = of_leader(&leader);
        assert!(cluster.is_restoring && cluster.is_replacing_keys && cluster.are_evictions_paused);
    }

    #[test]
    fn status_without_the_fields_of_later_releases_shows_a_healthy_cluster() {
        let first_fields = ["id", "role", "term", "leader", "quorum", "last_applied", "members"];
        let seen = observed(|views| {
            for view in views {
                view.as_object_mut().unwrap().retain(|field, _| first_fields.contains(&field.as_str()));
            }
        });
        let masters = ["m1", "m2", "m3"].map(Master::voter).to_vec();
        assert_eq!(from_observation(&seen), Cluster { has_quorum: true, masters, ..Cluster::default() });
    }

    #[test]
    fn survey_has_the_machines_that_an_unfinished_operation_has_stopped() {
        for (state, counts) in [("running", true), ("returning", true), ("halted", true), ("returned", false)] {
            let operation = json!({"state": state, "stopped_masters": ["m2"], "stopped_nodes": ["n1"]});
            let seen = observed(|views| {
                for view in views {
                    view["maintenance"] = json!({"operation": operation});
                }
            });
            let cluster = from_observation(&seen);
            assert_eq!(cluster.stopped_masters.contains("m2"), counts, "{state}");
            assert_eq!(cluster.stopped_nodes.contains("n1"), counts, "{state}");
        }
    }
}

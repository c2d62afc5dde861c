//! The Raft group as the dashboard draws it. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use dashboard::raft::{Election, Group, Member, Report, Warning};
use health::finding::{Finding, Severity};
use health::findings;
use health::observation::{Observation, ObservedMaster};
use objects::CompactSort;

/// How many elections are drawn.
const ELECTIONS_MAX: usize = 20;

pub fn of(seen: &Observation) -> Group {
    let member = |master: &ObservedMaster| Member {
        name: master.name.clone(),
        address: master.address.to_string(),
        report: master.facts.as_ref().ok().map(|facts| Report {
            term: facts.term,
            written: facts.last_log,
            applied: facts.last_applied,
            fsync_us: facts.fsync_recent_us,
        }),
        role: seen.role(master).map(str::to_owned),
        last_contact_ms: master.member.as_ref().and_then(|member| member.last_contact_ms),
    };
    // Nodes are left to `why`, which knows who may read them.
    let is_of_node = |code: &str| code.starts_with("node-") || code == "unknown-pods";
    let mut warnings = findings::find(seen);
    warnings.retain(|one| one.severity > Severity::Info && !is_of_node(one.code));
    // `why` reports the other problems of workloads. It is silent about one that runs.
    warnings.extend(findings::find_workloads(seen).into_iter().filter(|one| one.code == findings::IMAGE_AT_RISK));
    let is_fault = |one: &Finding| {
        let is_down = one.code == "master-unreachable" && down(seen).any(|master| master.name == one.subject);
        one.severity == Severity::Critical || is_down || one.code == "maintenance-halted"
    };
    let mut members: Vec<Member> = seen.masters.iter().map(member).collect();
    members.compact_sort_by(|one, other| one.name.cmp(&other.name));
    Group {
        now: seen.now,
        leader: seen.leader().map(|leader| leader.name.clone()),
        term: seen.cluster.term,
        tolerates: seen.tolerates(),
        members,
        elections: elections(seen),
        warnings: warnings
            .into_iter()
            .map(|one| Warning { is_fault: is_fault(&one), message: one.message, remedy: one.remedy })
            .collect(),
    }
}

/// The masters that answer neither this machine nor the other masters.
pub fn down(seen: &Observation) -> impl Iterator<Item = &ObservedMaster> {
    let is_silent = |master: &&ObservedMaster| master.member.as_ref().is_some_and(|member| !member.is_connected());
    seen.masters.iter().filter(|master| master.facts.is_err()).filter(is_silent)
}

/// Whether a master that does not answer this machine is not yet [`down`], but has been silent to the others for all of `window`.
pub fn has_undecided(seen: &Observation, window: Duration) -> bool {
    let unreachable = seen.masters.iter().filter(|master| master.facts.is_err());
    let connected = unreachable.filter_map(|master| master.member.as_ref()).filter(|member| member.is_connected());
    connected.filter_map(|member| member.last_contact_ms).any(|ms| Duration::from_millis(ms) >= window)
}

/// Those that any master remembers. One that has restarted learns of a term late, so the earliest time counts.
fn elections(seen: &Observation) -> Vec<Election> {
    let mut by_term = BTreeMap::<u64, Election>::new();
    for one in seen.answering().filter_map(|(_, facts)| facts.health.as_ref()).flat_map(|health| &health.elections) {
        let known =
            by_term.entry(one.term).or_insert(Election { term: one.term, leader: one.leader.clone(), at: one.at });
        known.at = known.at.min(one.at);
    }
    let older = by_term.len().saturating_sub(ELECTIONS_MAX);
    by_term.into_values().skip(older).collect()
}

#[cfg(test)]
mod tests {
    use health::samples::observed;
    use serde_json::json;

    use super::*;

    #[test]
    fn unreachable_master_has_unknown_state_until_peers_confirm_or_lose_contact() {
        assert!(!has_undecided(&observed(|_| {}), Duration::ZERO));
        for (contact_ms, window_ms, is_undecided, dead) in
            [(0, 0, true, 0), (900, 800, true, 0), (20, 200, false, 0), (1_999, 2_000, false, 0), (2_000, 0, false, 1)]
        {
            let seen = observed(|views| {
                views[2] = json!("refused");
                views[0]["members"][2]["last_contact_ms"] = json!(contact_ms);
            });
            let found = (has_undecided(&seen, Duration::from_millis(window_ms)), down(&seen).count());
            assert_eq!(found, (is_undecided, dead), "contact {contact_ms} ms ago, window of {window_ms} ms");
        }
    }

    #[test]
    fn every_critical_finding_is_a_fault_for_why_and_the_dashboard() {
        let mut seen = observed(|views| {
            views[0]["evictions_held"] = json!(true);
            views[0]["nodes"][0]["went_back"] = json!("it saw revision 9");
            views[1]["disk"]["free"] = json!(0);
        });
        seen.others.push(("192.0.2.1:6443".parse().unwrap(), health::survey::OTHER_EPOCH.to_owned()));
        let critical = findings::find(&seen).into_iter().filter(|finding| finding.severity == Severity::Critical);
        let expected: Vec<String> = critical.map(|finding| finding.message).collect();
        let faults = of(&seen).warnings.into_iter().filter(|warning| warning.is_fault);
        assert_eq!(faults.map(|warning| warning.message).collect::<Vec<_>>(), expected);
        assert_eq!(expected.len(), 4, "{expected:#?}");
    }

    #[test]
    fn operation_is_a_fault_only_while_it_has_halted() {
        for (state, expected) in [("running", false), ("halted", true)] {
            let operation = json!({"id": "op1", "title": "reboot", "state": state});
            let seen = observed(|views| views[0]["maintenance"] = json!({"operation": operation}));
            assert_eq!(of(&seen).warnings.iter().any(|warning| warning.is_fault), expected, "{state}");
        }
    }
}

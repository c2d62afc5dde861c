//! The output of `barque status`, as JSON and as text. Pure.

use std::fmt::Write;

use explain::text::printable;
use health::capacity::describe_capacity;
use health::finding::Finding;
use health::findings;
use health::observation::{Observation, ObservedMaster};
use serde::Serialize;

/// The stable form of `-o json`.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Id of the cluster, which its containers carry in the label `io.barque.cluster`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    leader: Option<String>,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_address: Option<ApiAddress>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<StateSize>,
    masters: Vec<Master>,
    nodes: Vec<Node>,
    /// The state and the claims in the backup store.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<backup_model::Summary>,
    /// The replicated volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<placement::claims::Copies>,
    /// How many more machines may fail, counting masters, nodes and the copies of volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    applications_tolerate: Option<usize>,
    #[serde(skip)]
    now: jiff::Timestamp,
    /// How many more masters may fail, counting only those that are known to run and to keep up with the leader.
    tolerates: usize,
    /// The text of each finding.
    warnings: Vec<String>,
    /// The most urgent first.
    pub findings: Vec<Finding>,
    /// The findings about workloads, which monitors of `findings` and `warnings` do not expect. Absent if no master reports
    /// on workloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload_findings: Option<Vec<Finding>>,
}

/// The size of all objects, and its limit.
#[derive(Debug, Serialize)]
struct StateSize {
    bytes: u64,
    bytes_max: u64,
}

/// The floating address of the API.
#[derive(Debug, Serialize)]
pub struct ApiAddress {
    /// Its URL.
    pub url: String,
    /// The name of the master that answers for it.
    pub holder: Option<String>,
}

impl ApiAddress {
    /// That of an observation, if the cluster has one.
    pub fn of(seen: &Observation) -> Option<Self> {
        let url = format!("https://{}", seen.cluster.api_address.as_ref()?.address);
        let holders = seen.answering().filter(|(_, facts)| facts.api_address.as_ref().is_some_and(|own| own.holds));
        // The former holder answers until it has heard its successor.
        let holder = holders.max_by_key(|(_, facts)| seen.cluster.leader == Some(facts.id));
        Some(Self { url, holder: holder.map(|(master, _)| master.name.clone()) })
    }

    /// Its line of text.
    pub fn line(&self) -> String {
        format!("API address {}, held by {}", self.url, self.holder.as_deref().unwrap_or("no reachable master"))
    }
}

#[derive(Debug, Serialize)]
struct Master {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    url: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<i32>,
    /// leader, follower, learner, candidate or unreachable.
    role: String,
    last_applied: u64,
    lag: u64,
    /// Why it is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Debug, Serialize)]
struct Node {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<i32>,
    ready: bool,
}

impl Report {
    /// The report of an observation; `pid` finds the process of a master or node of a local cluster.
    pub fn new(seen: &Observation, pid: impl Fn(&str) -> Option<i32>) -> Self {
        let newest = seen.answering().map(|(_, facts)| facts.last_applied).max().unwrap_or(0);
        let row = |master: &ObservedMaster| {
            let facts = master.facts.as_ref().ok();
            Master {
                name: master.name.clone(),
                id: facts.map(|facts| facts.id).or(master.member.as_ref().map(|member| member.id)),
                url: master.address.to_string(),
                pid: pid(&master.name),
                role: seen.role(master).unwrap_or("unreachable").to_owned(),
                last_applied: facts.map_or(0, |facts| facts.last_applied),
                lag: facts.map_or(0, |facts| newest - facts.last_applied),
                reason: master.facts.as_ref().err().cloned(),
            }
        };
        let nodes = seen.cluster.nodes.iter();
        let findings = findings::find(seen);
        let size = &seen.cluster.size;
        Self {
            cluster: seen.cluster.cluster.clone(),
            leader: seen.leader().map(|leader| leader.name.clone()),
            term: seen.cluster.term,
            api_address: ApiAddress::of(seen),
            state: (size.bytes_max > 0).then_some(StateSize { bytes: size.bytes, bytes_max: size.bytes_max }),
            masters: seen.masters.iter().map(row).collect(),
            nodes: nodes
                .map(|node| Node { name: node.name.clone(), pid: pid(&node.name), ready: node.ready })
                .collect(),
            backups: Vec::new(),
            volumes: Vec::new(),
            applications_tolerate: seen.applications_tolerate(),
            now: seen.now,
            tolerates: seen.tolerates(),
            warnings: findings.iter().map(Finding::text).collect(),
            findings,
            workload_findings: seen.workloads().map(|_| findings::find_workloads(seen)),
        }
    }

    /// The text. Scripts read the columns by position, and take lines that begin with `!` for findings about the
    /// cluster. Those about workloads therefore have neither that mark nor a severity.
    pub fn render(&self) -> String {
        let mut out = String::new();
        let leader = self.leader.as_deref().unwrap_or("none");
        let shown = |pid: Option<i32>| pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        // Writing to a string cannot fail.
        let _ = writeln!(out, "Leader {leader}, term {}, tolerates {} more failure(s)", self.term, self.tolerates);
        let _ = writeln!(out, "Cluster {}", self.cluster.as_deref().unwrap_or("unknown"));
        let _ = writeln!(out, "{}", self.api_address.as_ref().map(|it| it.line() + "\n").unwrap_or_default());
        let _ = writeln!(out, "{:<14} {:<12} {:>12} {:>6} {:>8}  URL", "MASTER", "ROLE", "APPLIED", "LAG", "PID");
        for Master { name, role, last_applied, lag, pid, url, reason, .. } in &self.masters {
            // A master that is hidden from this machine has a role, but has reported no numbers.
            let is_hidden = reason.is_some() && role != "unreachable";
            let [last_applied, lag] =
                [last_applied, lag].map(|number| if is_hidden { "-".to_owned() } else { number.to_string() });
            let _ = writeln!(out, "{name:<14} {role:<12} {last_applied:>12} {lag:>6} {:>8}  {url}", shown(*pid));
        }
        let _ = writeln!(out, "\n{:<14} {:<12} {:>8}", "NODE", "READY", "PID");
        for Node { name, pid, ready } in &self.nodes {
            let _ = writeln!(out, "{name:<14} {:<12} {:>8}", if *ready { "yes" } else { "NO" }, shown(*pid));
        }
        if let Some(StateSize { bytes, bytes_max }) = self.state {
            let _ = writeln!(out, "\nRoom for {}, {} MiB used", describe_capacity(bytes_max), bytes.div_ceil(1 << 20));
        }
        if let Some(failures) = self.applications_tolerate {
            let _ = writeln!(out, "\nApplications tolerate the loss of {failures} more machine(s)");
        }
        if !self.volumes.is_empty() {
            let _ = write!(out, "\n{}", crate::admin::volume::table(&self.volumes));
        }
        if !self.backups.is_empty() {
            let _ = write!(out, "\n{}", crate::admin::backup_store::overview::rows(&self.backups, self.now));
        }
        for finding in &self.findings {
            let _ = writeln!(out, "\n! {} [{}: {}]", finding.text(), finding.severity.name(), finding.code);
        }
        for finding in self.workload_findings.iter().flatten() {
            let _ = writeln!(out, "\n* {} [{}]", printable(&finding.text()), finding.code);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use health::samples::{fail, observed};
    use serde_json::json;

    use super::*;

    #[test]
    fn healthy_cluster_tolerates_one_master_failure() {
        let report = Report::new(&observed(|views| views[1]["last_applied"] = json!(8_999)), |_| None);
        assert_eq!((report.leader.as_deref(), report.term, report.tolerates), (Some("m1"), 4, 1));
        assert_eq!(report.masters.iter().map(|master| master.lag).collect::<Vec<_>>(), [0, 1, 0]);
    }

    #[test]
    fn dead_master_is_listed_as_unreachable_and_lowers_the_fault_tolerance() {
        let report = json!(Report::new(&observed(|views| fail(views, 2, "frozen")), |_| None));
        let expected = json!({
            "name": "m2", "id": 2, "url": "https://127.0.0.1:2", "role": "unreachable", "last_applied": 0, "lag": 0,
            "reason": "frozen",
        });
        assert_eq!((&report["masters"][1], &report["tolerates"]), (&expected, &json!(0)));
        assert!(report["warnings"][0].as_str().unwrap().contains("one more failure"), "{report}");
        assert_eq!(report["findings"][0]["severity"], "warning");
    }

    #[test]
    fn partitioned_master_does_not_determine_the_cluster_status() {
        let seen = observed(|views| {
            (views[2]["term"], views[2]["quorum"]) = (json!(7), json!(false));
            views[0]["members"][2]["last_contact_ms"] = json!(9_000);
        });
        let report = Report::new(&seen, |_| None);
        assert_eq!((report.leader.as_deref(), report.term, report.tolerates), (Some("m1"), 4, 0));
    }

    #[test]
    fn the_api_address_is_shown_with_its_holder() {
        for (holders, expected) in [([true, false, true], "m1"), ([false; 3], "no reachable master")] {
            let seen = observed(|views| {
                for (view, holds) in views.iter_mut().zip(holders) {
                    view["api_address"] = json!({"address": "192.0.2.100:6443", "holds": holds});
                }
            });
            let text = Report::new(&seen, |_| None).render();
            assert!(
                text.contains(&format!("\nAPI address https://192.0.2.100:6443, held by {expected}\n\n")),
                "{text}"
            );
        }
    }

    #[test]
    fn the_table_fits_eighty_columns() {
        let text = Report::new(&observed(|views| fail(views, 3, "frozen")), |_| Some(4_000_000)).render();
        assert!(text.lines().any(|line| line == "Cluster c1"), "{text}");
        assert!(text.contains("\nRoom for 100 MiB of objects (about 12,000 pods), 1 MiB used\n"), "{text}");
        assert!(text.lines().filter(|line| !line.starts_with('!')).all(|line| line.chars().count() <= 80), "{text}");
    }
}

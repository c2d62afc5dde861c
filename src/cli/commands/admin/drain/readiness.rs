//! Asks the stop decision about the machine of a drained node.
//!
//! A drain stops no machine, and may be the way out of a problem. So the command only shows the verdict.

use std::net::IpAddr;

use client::Client;
use explain::text::{names, paragraph};
use health::observation::Observation;
use health::stop_facts;
use k8s_openapi::api::core::v1::Node;
use maintenance_model::stop::{self, Action, Harm, Outage, Stop, Verdict};
use plan_model::Drain;

use crate::Error;
use crate::admin::volume::Volumes;
use crate::admin::{quorum, status};

/// Returns the verdict on a reboot of the node's machine. Without a plan, it ignores the node's pods.
pub async fn of_machine(client: &Client, node: &Node, plan: Option<&Drain>) -> Result<Verdict, Error> {
    let seen = status::observation_of(status::masters(client).await?);
    let mut cluster = stop_facts::from_observation(&seen);
    cluster.volumes = quorum::guard(client, Volumes::fetch(client)).await?.stop_facts();
    let mut stop = Stop::new(Action::Reboot, master_beside(node, &seen), node.metadata.name.as_deref());
    stop.workloads = plan.map(stop_facts::workloads).unwrap_or_default();
    Ok(stop::decide(&cluster, &stop))
}

/// Returns the name of the master that has the node's name or address. The members of a local cluster share the
/// loopback address, and each stands for a machine of its own.
fn master_beside<'a>(node: &Node, seen: &'a Observation) -> Option<&'a str> {
    let addresses = node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
    for master in &seen.masters {
        let host = master.address.host();
        let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let has_address = !is_loopback && addresses.iter().any(|own| own.address == host);
        if has_address || node.metadata.name.as_ref() == Some(&master.name) {
            return Some(&master.name);
        }
    }
    None
}

/// Returns the block of unavoidable outages. Workloads are only named, because the plan has explained each.
pub fn outages(verdict: &Verdict) -> String {
    let mut lines = Vec::new();
    let mut down = Vec::new();
    let mut short = Vec::new();
    for outage in &verdict.outages {
        match outage {
            Outage::Api { .. } => lines.push(outage.to_string()),
            Outage::Workload(workload) if workload.harm == Harm::JobFails => lines.push(outage.to_string()),
            // Deleted pods are listed with the other losses.
            Outage::Workload(workload) if workload.harm == Harm::Deleted => {}
            Outage::Workload(workload) if workload.harm == Harm::LacksPodUntilBack => short.push(&workload.name),
            Outage::Workload(workload) => down.push(&workload.name),
        }
    }
    if !down.is_empty() {
        lines.push(format!("No pod of {} is ready for a while.", names(&down)));
    }
    if !short.is_empty() {
        lines.push(format!("A pod of {} stops with its local volume.", names(&short)));
    }
    block("Unavoidable outages of a drain and a reboot", &lines)
}

/// Returns the block of what must pass before the machine stops.
pub fn obstacles(verdict: &Verdict) -> String {
    let lines: Vec<String> = verdict.obstacles.iter().map(ToString::to_string).collect();
    block("The machine should not stop yet", &lines)
}

/// Returns a heading, a list and an empty line; or nothing if the list is empty.
fn block(heading: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let list: String = lines.iter().map(|line| paragraph("  - ", line)).collect();
    format!("{heading}\n{list}\n")
}

#[cfg(test)]
mod tests {
    use client::Address;
    use health::samples::observed;
    use maintenance_model::stop::Workload;
    use serde_json::json;

    use super::*;

    #[test]
    fn master_is_beside_a_node_with_its_name_or_its_address_unless_that_is_loopback() {
        let mut seen = observed(|_| ());
        seen.masters[2].address = Address::new("10.0.0.3", 6443).unwrap();
        for (name, address, expected) in
            [("m2", "10.0.0.2", Some("m2")), ("n", "10.0.0.3", Some("m3")), ("n", "127.0.0.1", None)]
        {
            let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
            let node = views::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap();
            assert_eq!(master_beside(&node, &seen), expected, "{name} {address}");
        }
    }

    #[test]
    fn outages_name_the_api_and_the_workloads_but_not_the_deleted_pods() {
        let workload = |name: &str, harm| Outage::Workload(Workload { name: name.into(), harm, reason: "why".into() });
        let verdict = Verdict {
            outages: vec![
                Outage::Api { master: "m1".into(), voters: 1 },
                workload("Pod a/bare", Harm::Deleted),
                workload("Job a/migrate", Harm::JobFails),
                workload("Deployment a/web", Harm::DownUntilReplaced),
                workload("StatefulSet a/db", Harm::LacksPodUntilBack),
            ],
            ..Verdict::default()
        };
        let text = outages(&verdict);
        assert!(text.contains("The API is down") && text.contains("No pod of Deployment a/web is ready"), "{text}");
        assert!(text.contains("A pod of StatefulSet a/db stops") && !text.contains("bare"), "{text}");
        assert!(text.contains("Job a/migrate would be aborted"), "{text}");
        assert_eq!(outages(&Verdict::default()) + &obstacles(&verdict), "");
    }
}

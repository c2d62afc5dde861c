//! Checks of the other members as this machine sees them: their ports and clocks, the findings of `barque status`, and
//! the faults of `barque net check`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use client::refusal;
use client::{Address, Call, Client, Endpoints};
use commands::admin::net;
use commands::admin::status::{self, Severity};
use commands::args::Role;
use commands::kubeconfig;
use futures::StreamExt;
use identity::{CaBundle, Credential, ReloadableCert, tls};
use serde_json::{Value, json};

use super::check::Check;
use super::check::Status::{Failure, Warning};
use super::probe;
use super::target::Target;
use crate::{Error, root};

/// Deadline of a TCP connection; it allows for one lost SYN.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// Deadline of a request that needs a quorum.
const REQUEST_DEADLINE: Duration = Duration::from_secs(5);
/// Deadline for the network checks of all agents.
const NETWORK_DEADLINE: Duration = Duration::from_secs(40);
/// Connections that are tried at once.
const PARALLEL: usize = 128;

/// What was learned about the cluster.
#[derive(Default)]
pub struct Cluster {
    pub checks: Vec<Check>,
    /// Set while the API serves requests.
    pub client: Option<Client>,
    /// The report of `barque status`.
    pub status: Option<Value>,
    /// The report of `barque net check`.
    pub network: Option<Value>,
}

/// Runs the checks, with the kubeconfig's credentials or else with the machine's own.
pub async fn check(target: &Target, kubeconfig: Option<&Path>) -> Cluster {
    let only = |check| Cluster { checks: vec![check], ..Cluster::default() };
    match connect(target, kubeconfig) {
        Ok(Some(client)) => Box::pin(survey(target, client)).await,
        Ok(None) if target.configured.is_empty() => Cluster::default(),
        Ok(None) | Err(_) if kubeconfig.is_none() && !root::is_root() => {
            only(Check::skipped("cluster", "needs root or --kubeconfig"))
        }
        Ok(None) => {
            let masters = configured_masters(target).into_iter().map(|address| ("master".to_owned(), address));
            let mut checks = vec![Check::skipped("cluster", "this machine has not joined one yet")];
            checks.extend(reach("api", masters.collect()).await);
            Cluster { checks, ..Cluster::default() }
        }
        Err(error) => only(Failure.check(
            "cluster",
            format!("Failed to load credentials: {error}."),
            "Name a valid kubeconfig:\n  barque doctor --kubeconfig FILE",
        )),
    }
}

/// The API addresses in the machine's files.
fn configured_masters(target: &Target) -> Vec<Address> {
    let mut texts = target.node.as_ref().map(|node| node.masters.clone()).unwrap_or_default();
    if let Some(master) = &target.master {
        texts.push(master.api.advertise.clone().unwrap_or_else(|| master.api.listen.to_string()));
        texts.extend(master.join.iter().flat_map(|join| join.masters.clone()));
    }
    let learned = target.data_dir(Role::Node).map(|dir| agent::read_masters(&node::agent_folder(dir)));
    let mut all: Vec<Address> =
        texts.iter().filter_map(|text| text.parse().ok()).chain(learned.into_iter().flatten()).collect();
    all.sort();
    all.dedup();
    all
}

/// A client; `None` if the machine is no member.
fn connect(target: &Target, kubeconfig: Option<&Path>) -> Result<Option<Client>, Error> {
    if let Some(path) = kubeconfig {
        return Ok(Some(kubeconfig::administrator(&[path.to_owned()])?.0));
    }
    let dir = |role| target.data_dir(role).filter(|_| target.configured.contains(&role));
    let (trust, credential) = if let Some(dir) = dir(Role::Master).filter(|dir| dir.join("master.json").exists()) {
        let (authority, credential) = master::temporary_administrator(dir)?;
        (authority.serving()?, Some(credential))
    } else if let Some(dir) = dir(Role::Node)
        && let Some(record) = node::join::known(dir)?
    {
        let newer = agent::read_authorities(&node::agent_folder(dir));
        let trust = CaBundle::from_pem(newer.map_or(record.serving_authority, |newer| newer.serving))?;
        (trust, Credential::load(&dir.join("client.json"))?)
    } else {
        return Ok(None);
    };
    let tls = tls::api_client(&trust, credential.map(ReloadableCert::new).transpose()?)?;
    Ok(Some(Client::new(Endpoints::new(configured_masters(target))?, tls)))
}

async fn survey(target: &Target, client: Client) -> Cluster {
    let (report, members) = match status::diagnose(&client).await {
        Ok(found) => found,
        Err(error) => return Cluster { checks: vec![judge_refusal(&error)], ..Cluster::default() },
    };
    let mut checks: Vec<Check> = report.findings.iter().filter_map(judge_finding).collect();
    if checks.is_empty() {
        checks.push(Check::ok("cluster", "`barque status` has no warnings; the clocks of all members agree."));
    }
    let named = |name: &str, address: &str| Some((format!("master {name}"), address.parse::<Address>().ok()?));
    let mut apis: Vec<_> = members.iter().filter_map(|member| named(&member.name, &member.api)).collect();
    if apis.is_empty() {
        apis.extend(client.endpoints().addresses().into_iter().map(|address| ("master".to_owned(), address)));
    }
    // Only masters need the peer ports, and only members the agents' ports.
    let is_master = target.configured.contains(&Role::Master);
    let peers = members.iter().filter(|_| is_master).filter_map(|member| named(&member.name, &member.peer));
    let (api, peer, nodes) = tokio::join!(
        reach("api", apis),
        reach("peer", peers.collect()),
        probe::within(REQUEST_DEADLINE, client.list("/api/v1/nodes")),
    );
    checks.extend(api.into_iter().chain(peer));
    let mut cluster = Cluster { checks, status: Some(json!(report)), ..Cluster::default() };
    let nodes = match &nodes {
        Ok(list) => list["items"].as_array().map_or(&[][..], Vec::as_slice),
        Err(reason) => {
            let skipped = |code| Check::skipped(code, format!("failed to list nodes: {reason}"));
            cluster.checks.extend(["reach.agent", "network"].map(skipped));
            return cluster;
        }
    };
    let agents = nodes.iter().filter(|_| !target.configured.is_empty()).filter_map(agent_address);
    let (agent, network) = tokio::join!(reach("agent", agents.collect()), Box::pin(check_network(&client, nodes)));
    cluster.checks.extend(agent);
    match network {
        Ok(report) => {
            cluster.checks.extend(judge_network(&report));
            cluster.network = Some(json!(report));
        }
        Err(reason) => cluster.checks.push(Check::skipped("network", reason)),
    }
    Cluster { client: Some(client), ..cluster }
}

/// A missing permission is no fault of the machine, but an invalid credential is.
fn judge_refusal(error: &client::Error) -> Check {
    if refusal::lacks_permission(error) {
        return Check::skipped("cluster", refusal::describe(error));
    }
    Failure.check(
        "cluster",
        format!("The masters refuse the credential: {error}."),
        "Log in again, or ask an administrator for a new kubeconfig. A revoked node needs a new join token.",
    )
}

fn agent_address(node: &Value) -> Option<(String, Address)> {
    let status = &node["status"];
    let host = status["addresses"].as_array()?.iter().find(|it| it["type"] == "InternalIP")?["address"].as_str()?;
    let port = status["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64()?.try_into().ok()?;
    Some((format!("node {}", node["metadata"]["name"].as_str()?), Address::new(host, port).ok()?))
}

async fn check_network(client: &Client, nodes: &[Value]) -> Result<net::Report, String> {
    if nodes.is_empty() {
        return Err("the cluster has no nodes".to_owned());
    }
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": {"verb": "get", "resource": "nodes", "subresource": "proxy"}},
    });
    let call = Call::new(http::Method::POST, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews").json(&review);
    if probe::within(REQUEST_DEADLINE, client.json(call)).await?["status"]["allowed"] != true {
        return Err("needs an administrator; run this on a master, or with --kubeconfig".to_owned());
    }
    probe::within(NETWORK_DEADLINE, net::diagnose(client, nodes)).await
}

/// Connects to one kind of port on all members that have it.
async fn reach(kind: &'static str, members: Vec<(String, Address)>) -> Vec<Check> {
    let attempt = async |(name, address): (String, Address)| {
        let stream = tokio::net::TcpStream::connect((address.host(), address.port()));
        (format!("{name} at {}", address.authority()), probe::within(CONNECT_DEADLINE, stream).await.map(drop))
    };
    judge_reach(kind, futures::stream::iter(members).map(attempt).buffered(PARALLEL).collect().await)
}

/// One check for each reason of failure, or one that passes.
fn judge_reach(kind: &str, attempts: Vec<(String, Result<(), String>)>) -> Vec<Check> {
    let (code, count) = (format!("reach.{kind}"), attempts.len());
    let mut failed: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (member, reason) in attempts.into_iter().filter_map(|(member, outcome)| Some((member, outcome.err()?))) {
        failed.entry(reason).or_default().push(member);
    }
    if failed.is_empty() && count > 0 {
        return vec![Check::ok(code, format!("{count} of {count} {kind} ports are reachable."))];
    }
    let unit = if kind == "agent" { Role::Node.unit() } else { Role::Master.unit() };
    let failure = |(reason, members): (String, Vec<String>)| {
        let remedy = if reason.contains("refused") {
            format!(
                "Nothing listens there, or a firewall rejects the port. On that machine:\n  systemctl status {unit}\n  barque doctor"
            )
        } else {
            "Check that the machine is up, and that firewalls and security groups allow the port. On that machine:\n  barque doctor"
                .to_owned()
        };
        Failure.check(&code, format!("Failed to connect to {}: {reason}.", members.join(", ")), remedy)
    };
    failed.into_iter().map(failure).collect()
}

fn judge_finding(finding: &status::Finding) -> Option<Check> {
    let status = match finding.severity {
        Severity::Info => return None,
        Severity::Warning => Warning,
        Severity::Critical => Failure,
    };
    Some(status.check(format!("cluster.{}", finding.code), &finding.message, &finding.remedy))
}

fn judge_network(report: &net::Report) -> Vec<Check> {
    let faults = report.faults.iter().map(|fault| (Failure, fault));
    let problems = faults.chain(report.warnings.iter().map(|fault| (Warning, fault)));
    let checks =
        problems.map(|(status, fault)| status.check("network", &fault.problem, format!("To fix it: {}", fault.remedy)));
    let passed = report.faults.is_empty().then(|| Check::ok("network", "All nodes reach each other, DNS and the API."));
    passed.into_iter().chain(checks).collect()
}

#[cfg(test)]
mod tests {
    use super::super::check::Status;
    use super::*;

    #[test]
    fn unreachable_members_are_grouped_by_reason() {
        let attempt =
            |name: &str, reason: Option<&str>| (name.to_owned(), reason.map_or(Ok(()), |it| Err(it.to_owned())));
        assert_eq!(judge_reach("peer", Vec::new()), []);
        judge_reach("api", vec![attempt("a", None)])[0].assert(Status::Ok, "1 of 1");
        let (refused, silent) = (Some("Connection refused"), Some("timed out"));
        let checks = judge_reach(
            "agent",
            vec![attempt("a", None), attempt("b", silent), attempt("c", refused), attempt("d", silent)],
        );
        checks[0].assert(Failure, "systemctl status barque-node");
        checks[1].assert(Failure, "to b, d: timed out");
        assert_eq!(checks.len(), 2);
    }

    #[test]
    fn status_findings_become_doctor_checks_with_the_same_code_and_fix() {
        let judge = |severity: Severity| judge_finding(&severity.finding("clock-offset", "Late.", "Sync."));
        assert_eq!(judge(Severity::Info), None);
        assert_eq!(judge(Severity::Warning), Some(Warning.check("cluster.clock-offset", "Late.", "Sync.")));
        judge(Severity::Critical).unwrap().assert(Failure, "Sync.");
    }
}

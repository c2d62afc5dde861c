//! The campaign for informers: clients list and watch several kinds on every master and through the gateway, while
//! writers write and the leader is killed repeatedly. Each must see every change once and in order, and must never have
//! to list again.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{Call, Client};
use harness::figures::table;
use harness::{Cluster, Error};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::time::Instant;

use super::subject::{CONFIG_MAPS, Subject};
use super::traffic::{Pace, Traffic};
use super::{CALM, judged};
use crate::check::{self, Verdict, Wanted};
use crate::history::History;

/// What is watched: built-in kinds, a custom one, and pods, which controllers and agents write.
static SUBJECTS: [Subject; 5] = [
    CONFIG_MAPS,
    Subject { name: "secrets", kind: "Secret", path: "/api/v1/namespaces/default/secrets", ..CONFIG_MAPS },
    // Not leases: to replace one that is gone makes a new one, which the model does not know.
    Subject {
        name: "network policies",
        api_version: "networking.k8s.io/v1",
        kind: "NetworkPolicy",
        path: "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies",
        spec: Some(r#"{"podSelector": {}}"#),
        ..CONFIG_MAPS
    },
    Subject {
        name: "buoys (custom)",
        api_version: "example.com/v1",
        kind: "Buoy",
        path: BUOYS,
        replaceable: false,
        ..CONFIG_MAPS
    },
    Subject {
        name: "pods",
        kind: "Pod",
        path: "/api/v1/namespaces/default/pods",
        spec: Some(r#"{"containers": [{"name": "main", "image": "web:1"}]}"#),
        ours: false,
        ..CONFIG_MAPS
    },
];
const BUOYS: &str = "/apis/example.com/v1/namespaces/default/buoys";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
/// What the writers do through each way, to each kind.
const PACE: Pace = Pace { clients: 1, pause: Duration::from_millis(100) };
/// How long the cluster may take for one of its own steps.
const PATIENCE: Duration = Duration::from_secs(30);

/// What the informers saw.
#[derive(Debug)]
pub struct Informed {
    verdict: Verdict,
    header: Vec<String>,
    rows: Vec<Vec<String>>,
    kills: usize,
}

impl Informed {
    /// Whether every informer saw every change once and in order, and enough of them.
    pub fn passed(&self) -> bool {
        self.verdict.holds()
    }

    /// The report for people.
    pub fn shown(&self) -> String {
        let header: Vec<&str> = self.header.iter().map(String::as_str).collect();
        let table = table(&header, &self.rows);
        let what = "Changes that happened, and those that were seen through each way (in so many watches, one after the other)";
        format!("{what}; {} leaders were killed.\n\n{table}\n{}", self.kills, judged(&self.verdict))
    }
}

/// Runs informers and writers on a cluster whose leader is killed again and again for so long.
///
/// # Errors
/// [`Error`] when the cluster cannot be driven, which is not a finding.
pub async fn run(cluster: &Cluster, lasting: Duration, seed: u64) -> Result<Informed, Error> {
    let gateway = cluster.gateway_client()?;
    let masters: Vec<String> = cluster.masters()?.into_iter().map(|master| master.name).collect();
    let ways: Vec<String> = masters.iter().cloned().chain(["gateway".to_owned()]).collect();
    let connect = |way: usize| match masters.get(way) {
        Some(master) => cluster.master_client(master),
        None => cluster.gateway_client(),
    };
    define_buoys(&gateway).await?;
    let mut traffics = Vec::new();
    for subject in &SUBJECTS {
        let pace = if subject.ours { PACE } else { Pace { clients: 0, ..PACE } };
        traffics.push(Traffic::start(subject, &ways, connect, pace, seed).await?);
    }
    super::promises::create(&gateway, DEPLOYMENTS, &deployment()).await?;
    let kills = kill_leaders(cluster, &gateway, lasting).await?;
    for traffic in &traffics {
        traffic.quiesce().await;
    }
    let (mut verdict, mut rows) = (Verdict::Holds, Vec::new());
    for (subject, traffic) in SUBJECTS.iter().zip(traffics) {
        traffic.write_last().await?;
        let history = traffic.finish().await;
        let events = if subject.ours { usize::try_from(lasting.as_secs()).unwrap_or(usize::MAX) } else { kills };
        let wanted = Wanted { watches: ways.len(), events, ..Wanted::default() };
        let judged = if subject.ours { check::all(&history) } else { check::observed(&history) };
        verdict = verdict.and(judged).and(check::coverage(&history, &wanted).into());
        rows.push(row(subject, &history));
    }
    let header = ["kind".to_owned(), "changes".to_owned()].into_iter().chain(ways).collect();
    Ok(Informed { verdict, header, rows, kills })
}

fn row(subject: &Subject, history: &History) -> Vec<String> {
    let seen = history.watches.iter().flat_map(|watching| watching.events.iter().map(|event| event.revision));
    let changes = seen.collect::<BTreeSet<u64>>().len();
    let through = history.watches.iter().map(|watching| format!("{} ({})", watching.events.len(), watching.opened));
    [subject.name.to_owned(), changes.to_string()].into_iter().chain(through).collect()
}

/// Kills one leader after the other; each comes back before the next dies. Returns how many there were.
async fn kill_leaders(cluster: &Cluster, client: &Client, lasting: Duration) -> Result<usize, Error> {
    let began = Instant::now();
    let mut kills = 0;
    while began.elapsed() < lasting {
        tokio::time::sleep(CALM).await;
        let leader = cluster.leader()?;
        cluster.signal(leader.pid, Signal::SIGKILL)?;
        cluster.ended(leader.pid)?;
        kills += 1;
        // Every other one is back before the rest have noticed.
        if kills % 2 == 0 {
            cluster.up()?;
        }
        // New pods, while there is no leader or a young one.
        let round = json!({"spec": {"template": {"metadata": {"annotations": {"round": kills.to_string()}}}}});
        let call = Call::new(Method::PATCH, format!("{DEPLOYMENTS}/rolled"))
            .body("application/merge-patch+json", round.to_string());
        client.json(call.deadline(PATIENCE).repeatable()).await?;
        cluster.up()?;
    }
    Ok(kills)
}

/// Defines the custom kind, and waits until it is served.
async fn define_buoys(client: &Client) -> Result<(), Error> {
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "buoys.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "buoys", "singular": "buoy", "kind": "Buoy"},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}},
            }],
        },
    });
    super::promises::create(client, DEFINITIONS, &definition).await?;
    crate::fleet::wait("the custom kind", PATIENCE, async || Ok(Some(client.json(Call::get(BUOYS)).await?))).await?;
    Ok(())
}

/// Pods with the campaign's label.
fn deployment() -> serde_json::Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "rolled"},
        "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "chaos"}}, "template": {
            "metadata": {"labels": {"app": "chaos"}},
            "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": "web:1"}]}}},
    })
}

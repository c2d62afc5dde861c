//! `barque volume`: the commands for local and replicated volumes.
//!
//! - `list` shows the nodes with each volume's copies, and their health.
//! - `promote` continues with a stale copy after the one with all writes is lost.
//! - `recover` makes a new claim from the copy that such a promotion has replaced.
//!
//! `barque status` and `barque drain` also read the cluster's [`Volumes`].

mod promote;
mod recover;

use std::collections::BTreeSet;

use client::Client;
use explain::text::printable;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use objects::CompactSort;
use placement::claims::{Copies, Health, replicas};
use replica_model::Replication;
use serde_json::{Value, json};

use crate::args::{Output, VolumeCommand};
use crate::output::aligned;
use crate::output::print_out;
use crate::{Error, kubeconfig};

/// The PersistentVolumes of a cluster.
pub struct Volumes {
    pub all: Vec<PersistentVolume>,
    /// The names of the nodes that are Ready, on which the health of a copy depends.
    pub ready: BTreeSet<String>,
}

/// The volume of a claim that is being replicated.
struct ReplicatedVolume<'a> {
    volume: &'a PersistentVolume,
    replication: Replication,
    copies: Copies,
}

#[derive(Debug, thiserror::Error)]
#[error("it has no replicated volume; see `barque volume list`, and name its namespace with -n")]
struct NotReplicated;

/// The result of a subcommand, in both output formats.
struct Outcome {
    json: Value,
    text: String,
}

impl Volumes {
    /// Lists the volumes and nodes. A node's permissions suffice for that.
    pub async fn fetch(client: &Client) -> Result<Self, client::Error> {
        let nodes: Vec<Node> = list(client, "/api/v1/nodes").await?;
        let ready = nodes.into_iter().filter(is_ready).filter_map(|node| node.metadata.name).collect();
        Ok(Self { all: list(client, "/api/v1/persistentvolumes").await?, ready })
    }

    /// Returns the copies of each local or replicated volume, sorted by claim.
    pub fn copies(&self) -> Vec<Copies> {
        let is_ready = |node: &str| self.ready.contains(node);
        let mut copies: Vec<Copies> = self.all.iter().filter_map(|volume| Copies::of(volume, &is_ready)).collect();
        copies.compact_sort_by_key(Copies::name);
        copies
    }

    /// Returns what the stop decision has to know of each local or replicated volume.
    pub fn stop_facts(&self) -> Vec<maintenance_model::stop::Volume> {
        let is_ready = |node: &str| self.ready.contains(node);
        self.all.iter().filter_map(|volume| health::stop_facts::volume(volume, &is_ready)).collect()
    }

    fn by_name(&self, name: &str) -> Option<&PersistentVolume> {
        self.all.iter().find(|volume| volume.metadata.name.as_deref() == Some(name))
    }

    fn replicated(&self, namespace: &str, claim: &str) -> Result<ReplicatedVolume<'_>, NotReplicated> {
        for copies in self.copies() {
            if copies.namespace == namespace
                && copies.claim == claim
                && let Some(volume) = self.by_name(&copies.volume)
                && let Some(replication) = replicas::active(volume)
            {
                return Ok(ReplicatedVolume { volume, replication, copies });
            }
        }
        Err(NotReplicated)
    }
}

impl Outcome {
    fn print(self, output: Output) -> Result<(), Error> {
        let text = if output == Output::Json { format!("{}\n", self.json) } else { self.text };
        print_out(text.as_bytes())
    }
}

pub async fn run(command: VolumeCommand) -> Result<(), Error> {
    match command {
        VolumeCommand::List { namespace, options } => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;
            list_copies(&client, namespace.as_deref()).await?.print(options.output)
        }
        VolumeCommand::Promote { claim, namespace, node, accept_data_loss, options } => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig)?)?;
            let claim = claim.trim_start_matches("pvc/");
            let request = promote::Request { namespace: &namespace, claim, node: node.as_deref(), accept_data_loss };
            promote::run(&client, &request).await?.print(options.output)
        }
        VolumeCommand::Recover { claim, namespace, node, new_claim, options } => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig)?)?;
            let claim = claim.trim_start_matches("pvc/");
            let new_claim = new_claim.trim_start_matches("pvc/");
            let request = recover::Request { namespace: &namespace, claim, node: &node, new_claim };
            recover::run(&client, &request).await?.print(options.output)
        }
    }
}

/// `barque volume list`: a table, followed by an explanation for each volume that is not healthy.
async fn list_copies(client: &Client, namespace: Option<&str>) -> Result<Outcome, Error> {
    let mut volumes = Volumes::fetch(client).await?.copies();
    if let Some(namespace) = namespace {
        volumes.retain(|copies| copies.namespace == namespace);
    }

    let mut text =
        if volumes.is_empty() { "No claim has a local or replicated volume.\n".to_owned() } else { table(&volumes) };
    for copies in &volumes {
        if !matches!(copies.health, Health::Local | Health::InSync) {
            text += &format!("\n{}: {}\n", copies.name(), printable(&copies.text()));
        }
    }
    Ok(Outcome { json: json!({"volumes": volumes}), text })
}

/// Formats a table with one row for each volume.
pub fn table(volumes: &[Copies]) -> String {
    aligned(Copies::COLUMNS, volumes.iter().map(Copies::cells).collect())
}

/// Lists the objects at an API path as typed views.
pub async fn list<T: views::View>(client: &Client, path: &str) -> Result<Vec<T>, client::Error> {
    views::items(&client.list(path).await?)
        .map_err(|error| client::Error::Answer { what: path.to_owned(), reason: error.to_string() })
}

pub fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

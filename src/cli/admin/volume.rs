//! `barque volume`: lists the copies of volumes, and promotes a stale one.

use std::collections::BTreeSet;

use client::{Call, Client};
use explain::text::printable;
use http::Method;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use objects::CompactSort;
use placement::claims::{Copies, Health, replicas};
use replica_model::Replication;
use replica_model::api::{PROMOTE, Promotion};
use serde_json::json;

use crate::args::{Output, VolumeCommand};
use crate::manual::print_out;
use crate::output::aligned;
use crate::{Error, kubeconfig};

/// The volumes of a cluster, and its nodes that are Ready.
pub struct Volumes {
    pub all: Vec<PersistentVolume>,
    pub ready: BTreeSet<String>,
}

impl Volumes {
    /// Needs no more than a node's permissions.
    pub async fn fetch(client: &Client) -> Result<Self, client::Error> {
        let is_ready = |node: &Node| {
            let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
            conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        };
        let nodes: Vec<Node> = list(client, "/api/v1/nodes").await?;
        let ready = nodes.into_iter().filter(is_ready).filter_map(|node| node.metadata.name).collect();
        Ok(Self { all: list(client, "/api/v1/persistentvolumes").await?, ready })
    }

    /// Their copies, by claim.
    pub fn copies(&self) -> Vec<Copies> {
        let mut all =
            Vec::from_iter(self.all.iter().filter_map(|it| Copies::of(it, &|node| self.ready.contains(node))));
        all.compact_sort_by_key(Copies::name);
        all
    }
}

/// The objects at a path.
pub async fn list<T: views::View>(client: &Client, path: &str) -> Result<Vec<T>, client::Error> {
    views::items(&client.list(path).await?)
        .map_err(|error| client::Error::Answer { what: path.to_owned(), reason: error.to_string() })
}

/// Runs a subcommand.
pub async fn run(command: VolumeCommand) -> Result<(), Error> {
    let (output, value, text) = match command {
        VolumeCommand::List { namespace, options } => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;
            let mut all = Volumes::fetch(&client).await?.copies();
            all.retain(|one| namespace.as_ref().is_none_or(|wanted| *wanted == one.namespace));
            let noted = all.iter().filter(|one| !matches!(one.health, Health::Local | Health::InSync));
            let notes: String = noted.map(|one| format!("\n{}: {}\n", one.name(), printable(&one.text()))).collect();
            let text = if all.is_empty() {
                "No claim has a local or replicated volume.\n".to_owned()
            } else {
                table(&all) + &notes
            };
            (options.output, json!({"volumes": all}), text)
        }
        VolumeCommand::Promote { claim, namespace, node, accept_data_loss, options } => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig)?)?;
            let name = format!("{namespace}/{}", claim.trim_start_matches("pvc/"));
            let (promotion, loss) = choose(&Volumes::fetch(&client).await?, &name, node.as_deref())
                .map_err(|reason| Error::Machine(format!("cannot promote a copy of claim {name}: {reason}")))?;
            if !accept_data_loss {
                return Err(Error::Machine(format!("nothing was changed. {loss}\nTo do that, add --accept-data-loss")));
            }
            let answer = client.json(Call::new(Method::POST, PROMOTE).json(&json!(promotion))).await?;
            (options.output, answer, format!("Claim {name} continues with the copy on {}.\n", promotion.node))
        }
    };
    print_out(if output == Output::Json { format!("{value}\n") } else { text }.as_bytes())
}

/// The table of volumes.
pub fn table(all: &[Copies]) -> String {
    aligned(Copies::COLUMNS, all.iter().map(Copies::cells).collect())
}

/// The copy to promote, and what that loses.
fn choose(volumes: &Volumes, claim: &str, wanted: Option<&str>) -> Result<(Promotion, String), String> {
    let found = volumes.copies().into_iter().filter(|copies| copies.name() == claim).find_map(|copies| {
        let volume = volumes.all.iter().find(|volume| volume.metadata.name.as_ref() == Some(&copies.volume))?;
        Some((replicas::active(volume)?, copies))
    });
    let (Replication { record, reports, stale_since, .. }, copies) =
        found.ok_or("it has no replicated volume; see `barque volume list`, and name its namespace with -n")?;
    if copies.health != Health::Unavailable && !record.awaits_report() {
        return Err(format!("it has a current copy. {}", copies.message));
    }
    let was_complete =
        |node: &String| *node == record.primary.node || stale_since.is_some() || record.has_current_secondary();
    let has_copy = |node: &&String| {
        volumes.ready.contains(*node) && was_complete(node) && reports.get(*node).is_some_and(|report| report.has_image)
    };
    let candidates =
        Vec::from_iter(copies.nodes.iter().filter(has_copy).filter(|it| wanted.is_none_or(|wanted| wanted == *it)));
    let node = match candidates[..] {
        [node] => node.clone(),
        [] => {
            return Err(format!(
                "no such node is up and has a complete copy; use `barque restore`. {}",
                copies.message
            ));
        }
        _ => return Err(format!("choose {} with --node. {}", copies.nodes.join(" or "), copies.message)),
    };
    let mut loss = format!(
        "{} Promoting {node} loses the writes that only the other copy has, because that is overwritten. If the other \
         node is down, make sure that it is powered off.",
        copies.message
    );
    if node == record.secondary.node && record.was_partly_overwritten() {
        loss += " If a resynchronization had begun, this copy may be corrupt: prefer a backup.";
    }
    Ok((Promotion { volume: copies.volume, node, based_on: record.version }, loss))
}

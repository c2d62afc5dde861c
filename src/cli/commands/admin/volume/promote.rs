//! `barque volume promote`: lets pods continue with a copy of a replicated volume that may lack writes.
//!
//! Pods wait when the only copy with all writes is lost, because only an administrator can give those writes up. This command
//! chooses the copy, says what is lost and what becomes of the other copy, and acts only with `--accept-data-loss`.

use client::{Call, Client};
use http::Method;
use placement::claims::{Copies, Health};
use replica_model::api::{PROMOTE, Promotion};
use serde_json::json;

use super::{Outcome, ReplicatedVolume, Volumes};
use crate::Error;

/// The arguments of the command.
pub(super) struct Request<'a> {
    pub namespace: &'a str,
    pub claim: &'a str,
    /// The node whose copy the administrator has chosen, if any.
    pub node: Option<&'a str>,
    pub accept_data_loss: bool,
}

struct Plan {
    promotion: Promotion,
    /// The warning about the writes that are lost.
    loss: String,
    /// Says whether the other copy is kept, and how to get it back.
    recovery_advice: String,
}

pub(super) async fn run(client: &Client, request: &Request<'_>) -> Result<Outcome, Error> {
    let Request { namespace, claim, .. } = request;
    let volumes = Volumes::fetch(client).await?;
    let Plan { promotion, loss, recovery_advice } = plan(&volumes, request)
        .map_err(|reason| Error::Failed(format!("cannot promote a copy of claim {namespace}/{claim}: {reason}")))?;
    if !request.accept_data_loss {
        let message = format!("nothing was changed. {loss}\n{recovery_advice}\nTo do that, add --accept-data-loss");
        return Err(Error::Failed(message));
    }

    let mut answer = client.json(Call::new(Method::POST, PROMOTE).json(&json!(promotion))).await?;
    answer["wayBack"] = json!(recovery_advice);
    let text = format!("Claim {namespace}/{claim} continues with the copy on {}.\n{recovery_advice}\n", promotion.node);
    Ok(Outcome { json: answer, text })
}

/// Returns the plan, or the reason why no copy can be promoted.
fn plan(volumes: &Volumes, request: &Request<'_>) -> Result<Plan, String> {
    let volume = volumes.replicated(request.namespace, request.claim).map_err(|error| error.to_string())?;
    let record = &volume.replication.record;
    // Masters that were restored from a backup also need a decision, if one of the two nodes never reports to them.
    if volume.copies.health != Health::Unavailable && !record.awaits_report() {
        return Err(format!("it has a current copy. {}", volume.copies.message));
    }

    let node = choose_node(volumes, &volume, request.node)?;
    Ok(Plan {
        loss: loss(&volume, node),
        recovery_advice: recovery_advice(&volume, record.peer_of(node)),
        promotion: Promotion { volume: volume.copies.volume.clone(), node: node.to_owned(), based_on: record.version },
    })
}

/// Returns the one node that is up and has a copy that was once complete. `wanted` restricts the choice to that node.
fn choose_node<'a>(
    volumes: &Volumes,
    volume: &'a ReplicatedVolume<'_>,
    wanted: Option<&str>,
) -> Result<&'a str, String> {
    let ReplicatedVolume { replication, copies, .. } = volume;
    let mut candidates = Vec::new();
    for node in &copies.nodes {
        let has_disk = replication.reports.get(node).is_some_and(|report| !report.has_lost_disk());
        let is_wanted = wanted.is_none_or(|wanted| wanted == node);
        if is_wanted && volumes.ready.contains(node) && has_disk && replication.was_complete(node) {
            candidates.push(node.as_str());
        }
    }
    match candidates[..] {
        [node] => Ok(node),
        [] => Err(format!(
            "no such node is up and has a copy that was ever complete; use `barque restore`. {}",
            copies.message
        )),
        _ => Err(format!("choose {} with --node. {}", copies.nodes.join(" or "), copies.message)),
    }
}

fn loss(volume: &ReplicatedVolume<'_>, node: &str) -> String {
    let mut loss = format!(
        "{} Promoting {node} loses the writes that only the other copy has. If the other node is down, make sure that it \
         is powered off.",
        volume.copies.message
    );
    let record = &volume.replication.record;
    if node == record.secondary.node && record.was_partly_overwritten() {
        loss += " If a resynchronization had begun, this copy may be corrupt: prefer a backup.";
    }
    loss
}

/// Says what becomes of the copy on the node `other`, which the promotion replaces.
fn recovery_advice(replicated: &ReplicatedVolume<'_>, other: &str) -> String {
    let Copies { namespace, claim, volume, .. } = &replicated.copies;
    let save_by_hand =
        format!("To keep it, copy {volume}.img from that node's volumes directory before its agent starts.");
    match replicated.replication.reports.get(other).and_then(|report| report.can_keep_image) {
        Some(true) => format!(
            "When {other} is up, it sets its copy aside, and keeps that for a day unless its space is needed. To get it back:\n  \
             barque volume recover {claim} -n {namespace} --node {other} --as {claim}-replaced"
        ),
        Some(false) => {
            format!("The copy on {other} will be overwritten: its disk has no space to keep it. {save_by_hand}")
        }
        None => format!(
            "The copy on {other} may be overwritten: its agent has not reported that it can keep it, as those of release \
             0.4.0 cannot. {save_by_hand}"
        ),
    }
}

//! The plan of `barque volume promote`: which copy continues, what that loses, and what becomes of the other one.

use placement::claims::{Copies, Health};
use replica_model::Replication;
use replica_model::api::Promotion;

use super::Volumes;

pub(super) struct Plan {
    pub promotion: Promotion,
    pub loss: String,
    /// Whether the other copy is kept, and the command that brings it back.
    pub way_back: String,
}

/// `wanted` is the node that the administrator has chosen.
pub(super) fn plan(volumes: &Volumes, namespace: &str, claim: &str, wanted: Option<&str>) -> Result<Plan, String> {
    let (_, replication, copies) = volumes.replicated(namespace, claim)?;
    let record = &replication.record;
    if copies.health != Health::Unavailable && !record.awaits_report() {
        return Err(format!("it has a current copy. {}", copies.message));
    }
    let is_candidate = |node: &&String| {
        let has_disk = replication.reports.get(*node).is_some_and(|report| !report.has_lost_disk());
        volumes.ready.contains(*node)
            && has_disk
            && replication.was_complete(node)
            && wanted.is_none_or(|wanted| wanted == *node)
    };
    let candidates: Vec<&String> = copies.nodes.iter().filter(is_candidate).collect();
    let node = match candidates[..] {
        [node] => node.clone(),
        [] => {
            return Err(format!(
                "no such node is up and has a copy that was ever complete; use `barque restore`. {}",
                copies.message
            ));
        }
        _ => return Err(format!("choose {} with --node. {}", copies.nodes.join(" or "), copies.message)),
    };
    let mut loss = format!(
        "{} Promoting {node} loses the writes that only the other copy has. If the other node is down, make sure that it \
         is powered off.",
        copies.message
    );
    if node == record.secondary.node && record.was_partly_overwritten() {
        loss += " If a resynchronization had begun, this copy may be corrupt: prefer a backup.";
    }
    let other = if node == record.primary.node { &record.secondary.node } else { &record.primary.node };
    let way_back = way_back(&replication, &copies, other);
    Ok(Plan { promotion: Promotion { volume: copies.volume, node, based_on: record.version }, loss, way_back })
}

/// Says whether the copy on the node `other` is kept.
fn way_back(replication: &Replication, copies: &Copies, other: &str) -> String {
    let Copies { namespace, claim, volume, .. } = copies;
    let save_it = format!("To keep it, copy {volume}.img from that node's volumes directory before its agent starts.");
    match replication.reports.get(other).and_then(|report| report.can_keep_image) {
        Some(true) => format!(
            "When {other} is up, it sets its copy aside, and keeps that for a day unless its space is needed. To get it back:\n  \
             barque volume recover {claim} -n {namespace} --node {other} --as {claim}-replaced"
        ),
        Some(false) => format!("The copy on {other} will be overwritten: its disk has no space to keep it. {save_it}"),
        None => format!(
            "The copy on {other} may be overwritten: its agent has not reported that it can keep it, as those of release \
             0.4.0 cannot. {save_it}"
        ),
    }
}

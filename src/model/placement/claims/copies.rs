//! Where the data of a volume is, and what people are told about that: one judgement for claims, commands, metrics and
//! the dashboard.

use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::jiff::Timestamp;
use objects::quantity::Quantity;
use replica_model::api::PORTS;
use replica_model::{Phase, Replication};
use serde::Serialize;

use crate::claims::{REPLICAS, capacity_bytes, local_node, replicas};

/// The state of a volume's copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Health {
    /// It is not replicated.
    Local,
    /// Both copies are current.
    InSync,
    /// The second copy is being made or brought up to date.
    Syncing,
    /// It works with one copy.
    Degraded,
    /// No pod can use it.
    Unavailable,
}

/// The copies of a claim's volume. The fields are the stable form of `barque volume list -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Copies {
    /// The claim's namespace.
    pub namespace: String,
    /// The claim.
    pub claim: String,
    /// The PersistentVolume.
    pub volume: String,
    /// Its size.
    pub bytes: i64,
    /// How many copies it should have.
    pub wanted: usize,
    /// The nodes with a copy, the primary first.
    pub nodes: Vec<String>,
    /// Those of them that are up, and have every acknowledged write.
    pub current: Vec<String>,
    /// Its state.
    pub health: Health,
    /// The details, as a sentence.
    pub message: String,
    /// What to do; empty if nothing.
    pub remedy: String,
}

impl Copies {
    /// The titles of [`Self::cells`].
    pub const COLUMNS: [&str; 5] = ["Claim", "Size", "Copies", "Nodes", "State"];

    /// `None` for a volume of another driver, or without a bound claim. `is_up` says whether a node is Ready.
    pub fn of(volume: &PersistentVolume, is_up: &dyn Fn(&str) -> bool) -> Option<Self> {
        let is_released = volume.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Released");
        let (node, claim) = (local_node(volume)?, volume.spec.as_ref()?.claim_ref.as_ref().filter(|_| !is_released)?);
        let mut copies = Self {
            namespace: claim.namespace.clone()?,
            claim: claim.name.clone()?,
            volume: volume.metadata.name.clone()?,
            bytes: capacity_bytes(volume),
            wanted: 1 + usize::from(replicas::is_replicated(volume)),
            nodes: vec![node.to_owned()],
            current: Vec::from_iter(is_up(node).then(|| node.to_owned())),
            health: Health::Local,
            message: format!("The only copy is on {node}."),
            remedy: String::new(),
        };
        match replicas::active(volume) {
            Some(replication) => copies.judge(&replication, is_up),
            None if volume.metadata.deletion_timestamp.is_some() && copies.wanted > 1 => return None,
            None if !is_up(node) => {
                copies.set(
                    Health::Unavailable,
                    format!("The only copy is on {node}, which is down."),
                    "Bring it back.",
                );
            }
            None if copies.wanted > 1 => {
                let remedy = format!("The claim's events say why. To use one copy, annotate it with {REPLICAS}=1.");
                copies.set(Health::Unavailable, "It waits for a node for its second copy.".to_owned(), &remedy);
            }
            None => {}
        }
        Some(copies)
    }

    /// The claim, with its namespace.
    pub fn name(&self) -> String {
        format!("{}/{}", self.namespace, self.claim)
    }

    /// Message and remedy.
    pub fn text(&self) -> String {
        format!("{} {}", self.message, self.remedy).trim_end().to_owned()
    }

    /// Its row in a table.
    pub fn cells(&self) -> [String; 5] {
        let (size, count) = (Quantity::from_bytes(self.bytes), format!("{}/{}", self.current.len(), self.wanted));
        [self.name(), size.to_string(), count, self.nodes.join(","), format!("{:?}", self.health)]
    }

    fn set(&mut self, health: Health, message: String, remedy: &str) {
        (self.health, self.message, self.remedy) = (health, message, remedy.to_owned());
    }

    fn judge(&mut self, replication: &Replication, is_up: &dyn Fn(&str) -> bool) {
        let record = &replication.record;
        let (primary, secondary) = (&record.primary.node, &record.secondary.node);
        let [first, second] = [primary, secondary].map(|it| replication.reports.get(it).cloned().unwrap_or_default());
        let [first_fault, second_fault] = [(primary, &first), (secondary, &second)].map(|(node, report)| {
            let failure = report.failure.as_ref().map(|failure| format!("The copy on {node} has failed: {failure}."));
            if is_up(node) { failure } else { Some(format!("Node {node} is down.")) }
        });
        let has_crashed = record.phase.pairing().is_some() && record.primary.has_crashed;
        let is_first_current = is_up(primary) && !has_crashed && (first.is_published || first.failure.is_none());
        let is_second_current = is_up(secondary) && record.has_current_secondary() && !record.awaits_report();
        self.nodes.push(secondary.clone());
        let current = [(primary, is_first_current), (secondary, is_second_current)];
        self.current = current.into_iter().filter(|(_, is)| *is).map(|(node, _)| node.clone()).collect();
        let promote = format!("`barque volume promote {} -n {}`", self.claim, self.namespace);
        let fault = first_fault.clone().unwrap_or_else(|| format!("The copy on {primary} has crashed."));
        if record.awaits_report() && record.phase != Phase::Adopting {
            let message = format!("The masters were restored, and wait for both {primary} and {secondary} to report.");
            let health = if is_first_current && first.is_published { Health::Degraded } else { Health::Unavailable };
            self.set(health, message, &format!("Start both. If one is lost for good, see {promote}."));
        } else if !is_first_current && is_second_current {
            self.set(Health::Degraded, format!("{fault} The copy on {secondary} is current, and takes over."), "");
        } else if !is_first_current {
            let stale = replication.stale_since.and_then(|since| Timestamp::from_second(since).ok());
            let other = second_fault.unwrap_or_else(|| match stale {
                Some(since) => format!("The copy on {secondary} may lack the writes since {since}."),
                None => format!("The copy on {secondary} was never completed."),
            });
            let remedy = format!("Bring the nodes back, restore a backup, or accept a loss with {promote}.");
            self.set(Health::Unavailable, format!("{fault} {other}"), &remedy);
        } else if first_fault.is_some() {
            self.set(Health::Degraded, fault, "");
        } else if let Some(fault) = second_fault {
            let remedy = match replication.needs_spare {
                true => "It is rebuilt as soon as another node has DRBD and enough space for volumes.",
                false if is_second_current => "",
                false => "After ten minutes, the copy is rebuilt on another node.",
            };
            self.set(Health::Degraded, fault, remedy);
        } else if is_second_current {
            self.set(Health::InSync, format!("The copies on {primary} and {secondary} are current."), "");
        } else if first.cannot_connect {
            let remedy = format!(
                "Allow TCP ports {} to {} between them, in both directions; `dmesg` shows other causes.",
                PORTS.start(),
                PORTS.end()
            );
            self.set(Health::Degraded, format!("DRBD on {primary} cannot connect to {secondary}."), &remedy);
        } else if record.phase == Phase::Adopting {
            let message = format!("Replication starts once {primary} has the data, and earlier pods have stopped.");
            self.set(Health::Syncing, message, "Delete running pods that have no controller.");
        } else {
            let percent = second.percent.unwrap_or(0);
            self.set(Health::Syncing, format!("The copy on {secondary} is being synchronized: {percent} %."), "");
        }
    }
}

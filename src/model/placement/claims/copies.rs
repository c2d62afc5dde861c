//! Where the data of a volume is, and what people are told about that: one judgement for claims, commands, metrics and
//! the dashboard.

use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::jiff::Timestamp;
use objects::quantity::Quantity;
use replica_model::api::{DiskFault, PORTS, Report};
use replica_model::{Phase, Record, Replication};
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
        let primary = Side::of(replication, &record.primary.node, is_up);
        let secondary = Side::of(replication, &record.secondary.node, is_up);
        let is_secondary_current = secondary.is_current_secondary(record);
        let is_primary_current = primary.is_current_primary(record, is_secondary_current);
        self.nodes.push(secondary.node.to_owned());
        self.current.clear();
        if is_primary_current {
            self.current.push(primary.node.to_owned());
        }
        if is_secondary_current {
            self.current.push(secondary.node.to_owned());
        }

        if record.awaits_report() && record.phase != Phase::Adopting {
            let message = format!(
                "The masters were restored, and wait for both {} and {} to report.",
                primary.node, secondary.node
            );
            let is_served = is_primary_current && primary.report.is_published;
            let health = if is_served { Health::Degraded } else { Health::Unavailable };
            self.set(health, message, &format!("Start both. If one is lost for good, see {}.", self.promote_command()));
        } else if is_primary_current {
            self.judge_served(replication, &primary, &secondary, is_secondary_current);
        } else if is_secondary_current {
            let message = format!("{} The copy on {} is current, and takes over.", primary.outage(), secondary.node);
            self.set(Health::Degraded, message, &primary.remedy());
        } else {
            self.judge_unavailable(replication, &primary, &secondary);
        }
    }

    /// Judges a volume of which no node can serve a current copy.
    fn judge_unavailable(&mut self, replication: &Replication, primary: &Side<'_>, secondary: &Side<'_>) {
        let node = secondary.node;
        let stale_since = replication.stale_since.and_then(|since| Timestamp::from_second(since).ok());
        let other = secondary.fault().unwrap_or_else(|| match stale_since {
            Some(since) if replication.was_complete(node) => {
                format!("The copy on {node} may lack the writes since {since}.")
            }
            Some(_) if !secondary.report.has_image => format!("The copy on {node} is missing."),
            _ => format!("The copy on {node} was never completed."),
        });
        let down: Vec<&str> = [primary, secondary].iter().filter(|side| !side.is_up).map(|side| side.node).collect();
        let mut remedy = if down.is_empty() {
            "Restore a backup".to_owned()
        } else {
            format!("Bring {} back, or restore a backup", down.join(" and "))
        };
        if [primary, secondary].iter().any(|side| side.is_up && replication.was_complete(side.node)) {
            remedy += &format!(", or accept a loss with {}", self.promote_command());
        }
        remedy.push('.');
        if !primary.remedy().is_empty() {
            remedy = format!("{} As a last resort: {remedy}", primary.remedy());
        }
        self.set(Health::Unavailable, format!("{} {other}", primary.outage()), &remedy);
    }

    /// Judges a volume whose primary is current.
    fn judge_served(
        &mut self,
        replication: &Replication,
        primary: &Side<'_>,
        secondary: &Side<'_>,
        is_secondary_current: bool,
    ) {
        let first = primary.node;
        let second = secondary.node;
        let rebuild = if replication.needs_spare {
            "It is rebuilt as soon as another node has DRBD and enough space for volumes."
        } else if is_secondary_current {
            ""
        } else {
            "After ten minutes, the copy is rebuilt on another node."
        };
        if let Some(fault) = primary.fault() {
            self.set(Health::Degraded, fault, &primary.remedy());
        } else if let Some(fault) = secondary.fault() {
            self.set(Health::Degraded, fault, format!("{} {rebuild}", secondary.remedy()).trim());
        } else if is_secondary_current {
            let message = format!("The copies on {first} and {second} are current.{}", last_comparison(replication));
            self.set(Health::InSync, message, "");
        } else if replication.has_broken_link() && !primary.report.cannot_connect {
            let message = format!(
                "The link between {first} and {second} loses packets or breaks repeatedly. Writes continue on {first} \
                 alone, and pause at each new attempt."
            );
            let remedy = format!("Check the MTU and the errors of the network between them. {rebuild}");
            self.set(Health::Degraded, message, &remedy);
        } else if primary.report.cannot_connect {
            let remedy = format!(
                "Allow TCP ports {} to {} between them, in both directions; `dmesg` shows other causes.",
                PORTS.start(),
                PORTS.end()
            );
            self.set(Health::Degraded, format!("DRBD on {first} cannot connect to {second}."), &remedy);
        } else if replication.record.phase == Phase::Adopting {
            let message = format!("Replication starts once {first} has the data, and earlier pods have stopped.");
            self.set(Health::Syncing, message, "Delete running pods that have no controller.");
        } else {
            let percent = secondary.report.percent.unwrap_or(0);
            self.set(Health::Syncing, format!("The copy on {second} is being synchronized: {percent} %."), "");
        }
    }

    fn promote_command(&self) -> String {
        format!("`barque volume promote {} -n {}`", self.claim, self.namespace)
    }
}

/// One of the two replicas of a volume.
struct Side<'a> {
    node: &'a str,
    is_up: bool,
    report: Report,
}

impl<'a> Side<'a> {
    fn of(replication: &Replication, node: &'a str, is_up: &dyn Fn(&str) -> bool) -> Self {
        Self { node, is_up: is_up(node), report: replication.reports.get(node).cloned().unwrap_or_default() }
    }

    fn is_current_secondary(&self, record: &Record) -> bool {
        let works = self.is_up && !self.report.has_lost_disk() && !self.report.lacks_drbd;
        works && record.has_current_secondary() && !record.awaits_report()
    }

    fn is_current_primary(&self, record: &Record, is_secondary_current: bool) -> bool {
        let has_crashed = record.phase.pairing().is_some() && record.primary.has_crashed;
        if !self.is_up || has_crashed || self.report.disk_fault == Some(DiskFault::Hung) {
            return false;
        }
        // A primary that only cannot save its state serves on, unless it can hand over.
        if self.report.has_lost_disk() && is_secondary_current {
            return false;
        }
        self.report.is_published || self.report.failure.is_none()
    }

    /// A sentence about its fault, if it has one.
    fn fault(&self) -> Option<String> {
        let node = self.node;
        if !self.is_up {
            return Some(format!("Node {node} is down."));
        }
        match (&self.report.failure, self.report.disk_fault) {
            (_, Some(DiskFault::Stalled)) => Some(format!("Requests to the disk of {node} are standing still.")),
            (Some(failure), _) => Some(format!("The copy on {node} has failed: {failure}.")),
            (None, _) => None,
        }
    }

    /// A sentence that says why it is not current.
    fn outage(&self) -> String {
        self.fault().unwrap_or_else(|| format!("The copy on {} has crashed.", self.node))
    }

    /// The remedy for its fault; empty if the fault's sentence has that.
    fn remedy(&self) -> String {
        let node = self.node;
        match self.report.disk_fault {
            _ if !self.is_up => String::new(),
            Some(DiskFault::Unreadable) => format!(
                "No second copy can be made of it. Copy the files to a new claim or restore a backup, and replace the \
                 disk of {node}."
            ),
            Some(_) => format!("Check the disk of {node}: `dmesg` there shows its errors."),
            None if self.report.lacks_drbd => {
                format!("To continue with one copy and without DRBD, annotate the claim with {REPLICAS}=1.")
            }
            None => String::new(),
        }
    }
}

/// A sentence about the newest comparison of the copies, with a leading space; empty if there was none.
fn last_comparison(replication: &Replication) -> String {
    let comparisons = replication.reports.values().filter_map(|report| report.comparison);
    let Some(newest) = comparisons.max_by_key(|comparison| comparison.ended) else { return String::new() };
    let time = Timestamp::from_second(newest.ended).unwrap_or_default();
    match newest.differing_kib {
        0 => format!(" A comparison at {time} found them equal."),
        kib => format!(" A comparison at {time} found {kib} KiB different, which were copied from the primary."),
    }
}

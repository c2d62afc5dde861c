//! All that masters store about a replicated volume: its record, and what is known about its replicas.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::api::{Message, Report};
use crate::{Phase, Record};

/// The replication of one volume. Times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replication {
    /// The uid of the PersistentVolume. One that was created again from its manifest starts without a record.
    pub uid: String,
    /// Who may write.
    pub record: Record,
    /// The last report of each replica, by node.
    pub reports: BTreeMap<String, Report>,
    /// Since when the secondary lacks writes; `None` if it is in sync, or never was.
    pub stale_since: Option<i64>,
    /// Since when the secondary, or the link to it, has been failing.
    pub failing_since: Option<i64>,
    /// Since when a planned takeover waits for the primary to unmount the volume, which writes what pods have not synced.
    pub handover: Option<i64>,
    /// Whether the leader wants to replace the secondary.
    pub needs_spare: bool,
    /// The node on which the scheduler has reserved space for that.
    pub spare: Option<String>,
    /// Whether the leader asks the primary to write alone, because only then can the secondary be replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_pairing: bool,
}

impl Replication {
    /// A replication about whose replicas nothing is known yet.
    pub fn new(uid: &str, record: Record) -> Self {
        let (uid, reports) = (uid.to_owned(), BTreeMap::new());
        Self {
            uid,
            record,
            reports,
            stale_since: None,
            failing_since: None,
            handover: None,
            needs_spare: false,
            spare: None,
            ends_pairing: false,
        }
    }

    /// Replaces the record.
    pub fn set_record(&mut self, record: Record, now: i64) {
        let before = std::mem::replace(&mut self.record, record);
        let (record, secondary) = (&self.record, &self.record.secondary.node);
        if record.has_current_secondary() || before.replica(secondary).is_none() {
            self.stale_since = None;
        } else if before.has_current_secondary() || before.primary.node == *secondary {
            self.stale_since = Some(now);
        }
        if before.secondary.node != *secondary || matches!(record.phase, Phase::Adopting | Phase::Retired) {
            self.failing_since = None;
            self.needs_spare = false;
            self.spare = None;
            self.ends_pairing = false;
        }
        self.reports.retain(|node, _| record.replica(node).is_some() && record.phase != Phase::Retired);
    }

    /// Whether the copy on a node has had all of the volume's data at some time, so that it can be promoted.
    pub fn was_complete(&self, node: &str) -> bool {
        let has_image = self.reports.get(node).is_some_and(|it| it.has_image && !it.was_never_complete());
        let was_current =
            node == self.record.primary.node || self.stale_since.is_some() || self.record.has_current_secondary();
        has_image && was_current
    }

    /// Whether either node reports that its connection to the other stalls or breaks.
    pub fn has_broken_link(&self) -> bool {
        let mut peers = self.reports.values().filter_map(|report| report.broken_link.as_deref());
        peers.any(|peer| self.record.replica(peer).is_some())
    }

    /// Whether the secondary cannot be a copy. A current one that only fails to grow, for example, still is one.
    fn is_secondary_failing(&self) -> bool {
        let is_current = self.record.has_current_secondary();
        let report = self.reports.get(&self.record.secondary.node);
        let has_failed = report.is_some_and(|it| it.has_lost_disk() || it.failure.is_some() && !is_current);
        has_failed || self.has_broken_link()
    }

    /// The replication after a node's message. `holder` is the node that the volume names as the one with its data.
    pub fn after(stored: Option<&Self>, holder: &str, node: &str, message: &Message, now: i64) -> Option<Self> {
        let (epoch, saved) = (message.epoch, message.saved.as_ref().filter(|it| it.version.epoch <= message.epoch));
        let active = stored.filter(|stored| stored.record.phase != Phase::Retired);
        if active.map_or(node != holder, |active| active.record.replica(node).is_none()) {
            return None;
        }
        let mut next = stored.cloned().or_else(|| Some(Self::new(&message.uid, saved?.clone())))?;
        // Only masters that were restored or rolled back are behind a node.
        if let Some(saved) = saved.filter(|saved| saved.version > next.record.version) {
            next.set_record(saved.clone(), now);
        }
        let granted = || next.record.grant(epoch, node, saved?.version, message.request?);
        if let Some(record) = next.record.with_report(epoch, node, saved).or_else(granted) {
            next.set_record(record, now);
        }
        // The secondary, which may be down, cannot know more about an image that was never replicated.
        let has_local_image = message.saved.is_none() && message.report.as_ref().is_some_and(|it| it.has_image);
        if has_local_image
            && node == next.record.primary.node
            && next.record.version.number == 1
            && let Some(record) = next.record.with_report(epoch, &next.record.secondary.node, None)
        {
            next.set_record(record, now);
        }
        let is_member = next.record.phase != Phase::Retired && next.record.replica(node).is_some();
        if let Some(report) = message.report.as_ref().filter(|_| is_member) {
            let is_secondary = node == next.record.secondary.node;
            // An agent of release 0.4.0 does not remember that it has replaced its image.
            if is_secondary && report.is_incomplete.is_none() && report.was_never_complete() {
                next.stale_since = None;
            }
            let before = next.reports.insert(node.to_owned(), report.clone());
            // Masters of release 0.4.0 judge the secondary differently. The primary's repeated reports must not undo that,
            // because each change makes both nodes report again.
            if is_secondary || before.as_ref() != Some(report) {
                next.failing_since = next.is_secondary_failing().then(|| next.failing_since.unwrap_or(now));
            }
        }
        Some(next).filter(|next| Some(next) != stored)
    }
}

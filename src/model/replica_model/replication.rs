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
    /// Since when the secondary reports a failure.
    pub failing_since: Option<i64>,
    /// Since when a planned takeover waits for the primary to unmount the volume, which writes what pods have not synced.
    pub handover: Option<i64>,
    /// Whether the leader wants to replace the secondary.
    pub needs_spare: bool,
    /// The node on which the scheduler has reserved space for that.
    pub spare: Option<String>,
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
        if before.secondary.node != *secondary || record.phase != Phase::Single {
            (self.failing_since, self.needs_spare, self.spare) = (None, false, None);
        }
        self.reports.retain(|node, _| record.replica(node).is_some() && record.phase != Phase::Retired);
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
        let is_member = next.record.phase != Phase::Retired && next.record.replica(node).is_some();
        if let Some(report) = message.report.as_ref().filter(|_| is_member) {
            if node == next.record.secondary.node {
                next.failing_since = report.failure.as_ref().and(next.failing_since.or(Some(now)));
            }
            next.reports.insert(node.to_owned(), report.clone());
        }
        Some(next).filter(|next| Some(next) != stored)
    }
}

//! What the node knows of its images and of the masters' wishes, and when it has something to report. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::Backoff;
use image_model::api::{FailedAssignment, Instructions, PodId, Report, Started};
use image_model::retention::Retention;
use image_model::{Digest, Image, Origin, Purpose, Reference};
use jiff::Timestamp;
use runtime::{ImageIdentity, ListedImage};
use tokio::time::Instant;

use super::limits::ASSIGNMENT_RETRY;
use crate::data_folder::ExchangedImages;

/// What the response to a heartbeat says about images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// The version of the node's instructions.
    pub version: String,
    /// Empty until the Node is registered.
    pub node_uid: String,
    /// Changes when the cluster is restored or rolled back, or registers the node again.
    pub history: String,
    /// How much longer than a second the interval of heartbeats is. It grows with the cluster.
    pub slowdown: Duration,
}

/// A pod has begun to run an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Start {
    pub pod: PodId,
    pub reference: Reference,
    pub image: runtime::Image,
    pub origin: Origin,
    pub time: Timestamp,
    pub is_reported: bool,
}

/// An assignment whose image could not be fetched or kept.
#[derive(Debug)]
pub(super) struct Setback {
    /// Set once the masters are to be told.
    pub reason: Option<String>,
    pub backoff: Backoff,
    pub retry_at: Instant,
    /// Whether there was no source, so that a new one ends the wait.
    pub lacked_source: bool,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub saved: ExchangedImages,
    /// The last heartbeat with a version.
    pub heartbeat: Option<Heartbeat>,
    /// When a master last accepted a heartbeat.
    pub heartbeat_at: Option<Instant>,
    /// Whether `copy_ids` and `saved.started` are newer than the engine's last event.
    pub is_listed: bool,
    /// The engine's ids of the copies.
    pub copy_ids: BTreeMap<Digest, String>,
    /// The last start of each pod's images, by the pod's uid and the image's name.
    pub starts: BTreeMap<(String, Reference), Start>,
    pub setbacks: BTreeMap<Digest, Setback>,
    /// Whether fresh instructions are needed although nothing has changed.
    pub wants_instructions: bool,
    /// When the last instructions came.
    pub instructed_at: Option<i64>,
    /// The names of the assigned images.
    assigned_names: Vec<(Reference, Digest)>,
    /// The last accepted report, and the version of its answer.
    accepted: Option<(Report, String)>,
}

impl State {
    pub fn new(mut saved: ExchangedImages, now: i64) -> Self {
        for copy in saved.copies.values_mut() {
            copy.record_use(now);
        }
        Self { saved, ..Self::default() }
    }

    pub fn retention(&mut self, digest: &Digest) -> &mut Retention {
        self.saved.copies.entry(digest.clone()).or_default()
    }

    /// Records that the engine has this copy now.
    pub fn record_copy(&mut self, digest: &Digest, id: &str, now: i64) {
        if self.copy_ids.insert(digest.clone(), id.to_owned()).is_none() {
            self.retention(digest).record_arrival(now);
        }
        self.retention(digest).record_use(now);
        if !self.is_unsendable(digest) {
            self.setbacks.remove(digest);
        }
    }

    /// Records what the engine has said about its image `id`.
    pub fn record_identity(&mut self, id: &str, identity: &ImageIdentity) {
        if !identity.can_be_saved {
            self.saved.unsavable.insert(id.to_owned());
        }
    }

    /// Whether the node has the image only in a form that its engine cannot save. An export prefers the copy.
    pub fn is_unsendable(&self, digest: &Digest) -> bool {
        match self.copy_ids.get(digest) {
            Some(id) => self.saved.unsavable.contains(id),
            None => self.saved.unsavable.iter().any(|id| self.saved.started.get(id) == Some(digest)),
        }
    }

    /// Whether the node has a copy that serves this purpose. The holder of an import must be able to send it.
    pub fn has_copy_for(&self, digest: &Digest, purpose: Purpose) -> bool {
        self.copy_ids.contains_key(digest) && (purpose == Purpose::Standby || !self.is_unsendable(digest))
    }

    /// Takes the engine's list of images.
    pub fn record_list(&mut self, images: &[ListedImage], now: i64) {
        self.copy_ids.clear();
        for image in images.iter().filter(|image| image.is_own_copy) {
            let Some(digest) = &image.configuration else { continue };
            // A copy that was loaded in place of an unsavable one wins.
            if !self.copy_ids.contains_key(digest) || !self.saved.unsavable.contains(&image.id) {
                self.copy_ids.insert(digest.clone(), image.id.clone());
            }
        }
        for digest in self.copy_ids.keys() {
            self.saved.copies.entry(digest.clone()).or_insert_with(|| {
                let mut copy = Retention::default();
                copy.record_arrival(now);
                copy
            });
        }
        // A list that was taken just before a load must not end the promise that followed that load.
        self.saved.copies.retain(|digest, copy| self.copy_ids.contains_key(digest) || copy.is_promised(now));
        let is_settled =
            |digest: &Digest| self.copy_ids.get(digest).is_some_and(|id| !self.saved.unsavable.contains(id));
        self.setbacks.retain(|digest, _| !is_settled(digest));
        let ids: BTreeSet<&str> = images.iter().map(|image| image.id.as_str()).collect();
        self.saved.started.retain(|id, _| ids.contains(id.as_str()));
        self.saved.unsavable.retain(|id| ids.contains(id.as_str()));
    }

    /// Records a start, unless it is the same as the pod's last one.
    pub fn record_start(&mut self, start: Start) {
        let key = (start.pod.uid.clone(), start.reference.clone());
        let is_same = |known: &Start| known.image.id == start.image.id && known.origin == start.origin;
        if !self.starts.get(&key).is_some_and(is_same) {
            self.starts.insert(key, start);
        }
    }

    /// Records a failure of an assignment, and postpones its next attempt.
    pub fn record_setback(&mut self, digest: &Digest) -> &mut Setback {
        let setback = self.setbacks.entry(digest.clone()).or_insert_with(|| Setback {
            reason: None,
            backoff: Backoff::doubling(ASSIGNMENT_RETRY.0, ASSIGNMENT_RETRY.1),
            retry_at: Instant::now(),
            lacked_source: false,
        });
        setback.retry_at = Instant::now() + setback.backoff.next_delay();
        setback.lacked_source = false;
        setback
    }

    /// Whether the masters have other instructions than those that they last gave.
    pub fn is_outdated(&self) -> bool {
        let Some(heartbeat) = &self.heartbeat else { return false };
        let is_current = self.accepted.as_ref().is_some_and(|(_, version)| *version == heartbeat.version);
        !is_current || heartbeat.history != self.saved.history
    }

    /// The report to send, if there is a reason for one.
    pub fn due_report(&mut self, now: i64) -> Option<Report> {
        let heartbeat = self.heartbeat.clone().filter(|heartbeat| !heartbeat.node_uid.is_empty())?;
        if heartbeat.history != self.saved.history {
            self.record_lost_history(heartbeat.history, now);
        }
        let held: BTreeSet<&Digest> = self.copy_ids.keys().chain(self.saved.started.values()).collect();
        let failed = self.setbacks.iter().filter_map(|(digest, setback)| {
            Some(FailedAssignment { digest: digest.clone(), reason: setback.reason.clone()? })
        });
        let unreported = self.starts.values().filter(|start| !start.is_reported);
        let report = Report {
            node_uid: heartbeat.node_uid,
            unsendable: held.iter().copied().filter(|digest| self.is_unsendable(digest)).cloned().collect(),
            held: held.into_iter().cloned().collect(),
            started: unreported.filter_map(|start| self.describe(start)).collect(),
            failed: failed.collect(),
        };
        let is_known = self.accepted.as_ref().is_some_and(|(last, _)| {
            last.held == report.held && last.unsendable == report.unsendable && last.failed == report.failed
        });
        let is_instructed = |digest: &Digest| self.saved.copies.get(digest).is_some_and(Retention::is_instructed);
        let is_settled = is_known && report.started.is_empty() && self.copy_ids.keys().all(is_instructed);
        (!is_settled || self.wants_instructions || self.is_outdated()).then_some(report)
    }

    fn record_lost_history(&mut self, history: String, now: i64) {
        self.saved.history = history;
        self.accepted = None;
        for copy in self.saved.copies.values_mut() {
            copy.record_lost_history(now);
        }
        for start in self.starts.values_mut() {
            start.is_reported = false;
        }
    }

    /// A start as it is reported; `None` until the digest of its image is known.
    fn describe(&self, start: &Start) -> Option<Started> {
        let image = Image {
            digest: self.saved.started.get(&start.image.id)?.clone(),
            architecture: start.image.architecture.clone(),
            size_bytes: start.image.size_bytes,
        };
        let Start { pod, reference, origin, time, .. } = start.clone();
        Some(Started { pod, reference, image, origin, time })
    }

    /// Takes the answer to `report`. `min_age` is how long unused images are kept.
    pub fn record_instructions(&mut self, report: Report, instructions: &Instructions, now: i64, min_age: i64) {
        for started in &report.started {
            let key = (started.pod.uid.clone(), started.reference.clone());
            // A newer start of that pod may have replaced it.
            if let Some(start) = self.starts.get_mut(&key).filter(|start| start.time == started.time) {
                start.is_reported = true;
            }
        }
        let assignments = instructions.assignments.iter().map(|(assignment, _)| assignment);
        let purposes: BTreeMap<_, _> = assignments.clone().map(|it| (&it.image.digest, it.purpose)).collect();
        let referenced: BTreeSet<&Digest> = instructions.referenced.iter().collect();
        for digest in &report.held {
            if let Some(copy) = self.saved.copies.get_mut(digest) {
                copy.instruct(purposes.get(digest).copied(), referenced.contains(digest), now, min_age);
            }
        }
        self.setbacks.retain(|digest, _| purposes.contains_key(digest));
        self.assigned_names = assignments.map(|it| (it.name.clone(), it.image.digest.clone())).collect();
        // The last heartbeat is older than this answer, so its version calls for no further report.
        if let Some(heartbeat) = &mut self.heartbeat {
            heartbeat.version.clone_from(&instructions.version);
        }
        self.accepted = Some((report, instructions.version.clone()));
        self.wants_instructions = false;
        self.instructed_at = Some(now);
    }

    /// The names under which assignments and pods know the copies, by the engine's id.
    pub fn copy_names(&self) -> BTreeMap<String, Vec<Reference>> {
        let assigned = self.assigned_names.iter().map(|(name, digest)| (name, digest));
        let started = self.starts.values();
        let started = started.filter_map(|start| Some((&start.reference, self.saved.started.get(&start.image.id)?)));
        let pairs: BTreeSet<(&Reference, &Digest)> = assigned.chain(self.saved.imported()).chain(started).collect();
        let mut names: BTreeMap<String, Vec<Reference>> = BTreeMap::new();
        for (name, digest) in pairs {
            if let Some(id) = self.copy_ids.get(digest) {
                names.entry(id.clone()).or_default().push(name.clone());
            }
        }
        names
    }
}

//! An entry of the journal, and which events get one.

use std::sync::Arc;

use objects::{Key, Object, sealing};
use serde::{Deserialize, Serialize};

use crate::digest;
use crate::event::{Event, EventKind};
use crate::stored::{Revision, Stored};

/// What an entry counts for besides its texts and objects.
const OVERHEAD_BYTES: u64 = 512;
/// Resources that change all the time, or only follow from others.
const IGNORED: [&str; 6] = [
    "events",
    "leases.coordination.k8s.io",
    "endpointslices.discovery.k8s.io",
    "ipaddresses.networking.k8s.io",
    "volumeattachments.storage.k8s.io",
    "csistoragecapacities.storage.k8s.io",
];
/// Resources whose objects, if they have a controller, are made again by it.
const DERIVED: [&str; 4] = ["pods", "replicasets.apps", "controllerrevisions.apps", "jobs.batch"];

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// It was created. The entry has no content: the next one has it as `before`.
    Created,
    /// It was changed.
    Changed,
    /// Its deletion was asked for; finalizers may have kept it longer.
    Deleted,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The revision of the change.
    pub revision: Revision,
    /// The log's time of the change, by which the entry expires; in milliseconds since the epoch.
    pub at_ms: u64,
    /// The time that is shown: by the wall clock for a client's change, else no earlier than the entry before.
    pub wall_ms: u64,
    /// The object.
    pub key: Key,
    /// Its uid if it was deleted; otherwise empty.
    pub uid: Box<str>,
    /// What happened.
    pub verb: Verb,
    /// The user; empty for the cluster's own controllers and agents.
    pub user: Arc<str>,
    /// The field manager, which names the user's program.
    pub manager: Arc<str>,
    /// Whether it follows from the deletion of its namespace, definition or owner; `user` is the one who asked for that.
    pub is_cascade: bool,
    /// Whether it is the creation of a name that had no change or deletion in the journal. The limits of one object leave
    /// it out, so the creator stays known, and a create needs no index.
    pub is_first: bool,
    /// The object before the change; of a Secret, sealed and only for a while.
    pub before: Option<Arc<Object>>,
    /// The object after a change, likewise.
    pub after: Option<Arc<Object>>,
}

/// What an entry says beyond its event. The history's row of the event stores it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Note {
    pub wall_ms: u64,
    pub verb: Verb,
    pub user: Arc<str>,
    pub manager: Arc<str>,
    pub is_cascade: bool,
    pub is_first: bool,
}

impl Entry {
    pub(super) fn new(event: &Event, note: Note) -> Self {
        let Note { wall_ms, verb, user, manager, is_cascade, is_first } = note;
        Self {
            revision: event.revision(),
            at_ms: event.at_ms,
            wall_ms,
            key: event.key().clone(),
            uid: if verb == Verb::Deleted { event.current.meta().uid.clone() } else { Box::default() },
            verb,
            user,
            manager,
            is_cascade,
            is_first,
            before: event.previous.as_ref().map(|stored| Arc::clone(&stored.object)),
            after: (verb == Verb::Changed).then(|| Arc::clone(&event.current.object)),
        }
    }

    /// All its fields, for the digest.
    pub(super) fn content(&self) -> impl Serialize {
        let Self { revision, at_ms, wall_ms, key, uid, verb, user, manager, is_cascade, is_first, before, after } =
            self;
        let objects = [before, after].map(|object| object.as_deref().map(digest::of_object));
        (revision, at_ms, wall_ms, key, uid, verb, user, manager, is_cascade, is_first, objects)
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.before.iter().chain(&self.after)
    }

    pub(super) fn bytes(&self) -> u64 {
        let contents: usize = self.objects().map(|object| object.size()).sum();
        OVERHEAD_BYTES + (contents + self.user.len() + self.manager.len()) as u64
    }

    pub(super) fn has_secret(&self) -> bool {
        self.is_sealed() && self.before.is_some()
    }

    pub(super) fn is_sealed(&self) -> bool {
        sealing::is_sealed(&self.key.resource)
    }

    /// `None` for a Secret's entry, which always has a row of its own.
    pub(super) fn note(&self) -> Option<Note> {
        (!self.is_sealed()).then(|| Note {
            wall_ms: self.wall_ms,
            verb: self.verb,
            user: Arc::clone(&self.user),
            manager: Arc::clone(&self.manager),
            is_cascade: self.is_cascade,
            is_first: self.is_first,
        })
    }
}

/// What an event is for the journal; `None` if nothing.
pub(super) fn verb(event: &Event, is_edit: bool) -> Option<Verb> {
    let (resource, current) = (&event.key().resource, event.current.meta());
    let previous = event.previous.as_deref().map(Stored::meta);
    let verb = match previous {
        None => Verb::Created,
        // Who removed the last finalizer has not asked for the deletion.
        Some(previous) if previous.deleting && event.kind == EventKind::Deleted => return None,
        Some(previous) if !previous.deleting && (current.deleting || event.kind == EventKind::Deleted) => Verb::Deleted,
        Some(_) => Verb::Changed,
    };
    let is_derived =
        || resource.as_str() == "endpoints" || current.controller().is_some() && DERIVED.contains(&resource.as_str());
    let matters = is_edit
        || match verb {
            Verb::Created => false,
            // As by an autoscaler.
            Verb::Changed => previous.is_some_and(|it| it.generation != current.generation) && !is_derived(),
            Verb::Deleted => !is_derived(),
        };
    // The group `barque` has the cluster's hidden records.
    (matters && resource.group() != "barque" && !IGNORED.contains(&resource.as_str())).then_some(verb)
}

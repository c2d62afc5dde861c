//! One run: the history of one kind, three masters, and a node that follows them.

use std::collections::BTreeMap;

use network_model::view::Slice;
use network_model::view::compact::{self, Kind};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::objects::{self, Kept};
use super::{Bug, Checked};

const STEPS: usize = 300;
const MASTERS: usize = 3;
const OBJECTS: usize = 3;

/// The change of one object.
struct Change {
    revision: u64,
    name: String,
    previous: Option<Value>,
    /// After a deletion, the last content.
    current: Value,
    is_deletion: bool,
}

#[derive(Clone, Copy, Default)]
struct Master {
    /// Whether it only knows plain watches.
    is_old: bool,
    applied: u64,
    /// The changes up to this revision are gone from its history.
    compacted: u64,
}

/// The open watch of the node.
#[derive(Clone, Copy)]
struct Watch {
    master: usize,
    /// The revision up to which the master has sent the changes.
    position: u64,
}

pub struct World {
    random: SmallRng,
    bug: Option<Bug>,
    traces: bool,
    kind: Kind,
    history: Vec<Change>,
    /// The last revision that was given to a change. A rollback does not lower it: see [`Self::roll_back`].
    revision: u64,
    masters: [Master; MASTERS],
    view: BTreeMap<String, Kept>,
    /// The revision up to which the node takes its view for complete; `None` when it has to list.
    reached: Option<u64>,
    watch: Option<Watch>,
    /// Whether the node may have changes that the cluster has lost.
    missed_rollback: bool,
}

impl World {
    pub fn new(seed: u64, bug: Option<Bug>, traces: bool) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let kind = [Kind::Slice, Kind::Slice, Kind::Service, Kind::Node][random.random_range(0..4)];
        let masters = std::array::from_fn(|_| Master { is_old: random.random_bool(0.3), ..Master::default() });
        Self {
            random,
            bug,
            traces,
            kind,
            history: Vec::new(),
            revision: 0,
            masters,
            view: BTreeMap::new(),
            reached: None,
            watch: None,
            missed_rollback: false,
        }
    }

    pub fn run(mut self) -> Checked {
        // After a rollback, most invariants cannot be checked until the node has listed again.
        let has_rollbacks = self.random.random_bool(0.3);
        for _ in 0..STEPS {
            let master = self.random.random_range(0..MASTERS);
            match self.random.random_range(0..100) {
                0..45 => self.write(),
                45..65 => self.masters[master].applied = self.revision,
                65..92 => self.follow(master)?,
                92..95 => self.watch = None,
                95..97 => self.replace_release(master),
                97..99 => self.masters[master].compacted = self.masters[master].applied,
                _ if has_rollbacks => self.roll_back(),
                _ => {}
            }
        }
        Ok(())
    }

    fn trace(&self, line: std::fmt::Arguments) {
        if self.traces {
            println!("{line}");
        }
    }

    /// The objects at a revision.
    fn objects_at(&self, revision: u64) -> BTreeMap<&str, &Value> {
        let mut objects = BTreeMap::new();
        for change in self.history.iter().filter(|change| change.revision <= revision) {
            if change.is_deletion {
                objects.remove(change.name.as_str());
            } else {
                objects.insert(change.name.as_str(), &change.current);
            }
        }
        objects
    }

    /// Creates, changes or deletes an object. Other kinds use up revisions too.
    fn write(&mut self) {
        let name = format!("object-{}", self.random.random_range(0..OBJECTS));
        let previous = self.objects_at(self.revision).remove(name.as_str()).cloned();
        let mut current = previous.clone().unwrap_or_else(|| json!({"metadata": {"namespace": "n", "name": name}}));
        let is_deletion = previous.is_some() && self.random.random_bool(0.05);
        if !is_deletion {
            objects::change(self.kind, &mut current, &mut self.random);
        }
        self.revision += self.random.random_range(1..4);
        current["metadata"]["resourceVersion"] = json!(self.revision.to_string());
        self.history.push(Change { revision: self.revision, name, previous, current, is_deletion });
    }

    /// Upgrades or downgrades a master, which ends its watches.
    fn replace_release(&mut self, master: usize) {
        self.masters[master].is_old ^= true;
        self.watch = self.watch.filter(|watch| watch.master != master);
    }

    /// All masters lose the last changes, and pass their former revision with other kinds before the node is back.
    fn roll_back(&mut self) {
        self.trace(format_args!("rollback"));
        self.history.truncate(self.history.len().saturating_sub(self.random.random_range(1..10)));
        self.watch = None;
        self.missed_rollback = true;
    }

    /// The node's next step: it lists or opens a watch at `master`, or gets a batch from the watch that it has.
    fn follow(&mut self, master: usize) -> Checked {
        match (self.reached, self.watch) {
            (None, _) => self.list(master),
            (Some(reached), None) => {
                // A watch begins with a linearizable read.
                self.masters[master].applied = self.revision;
                let repeated = u64::from(self.bug == Some(Bug::EventIsRepeated));
                self.watch = Some(Watch { master, position: reached.saturating_sub(repeated) });
                self.trace(format_args!("watch from {reached} on master {master}"));
                Ok(())
            }
            (Some(_), Some(watch)) => self.deliver(watch),
        }
    }

    fn list(&mut self, master: usize) -> Checked {
        self.trace(format_args!("list at {} on master {master}", self.revision));
        self.masters[master].applied = self.revision;
        let mut view = BTreeMap::new();
        for (name, object) in self.objects_at(self.revision) {
            view.insert(name.to_owned(), Kept::decode(self.kind, object, None)?);
        }
        self.view = view;
        self.reached = Some(self.revision);
        self.missed_rollback = false;
        self.check_view()
    }

    fn list_next(&mut self) {
        self.reached = None;
        self.watch = None;
    }

    /// Delivers a batch, or a part of it before the watch breaks.
    fn deliver(&mut self, watch: Watch) -> Checked {
        let master = self.masters[watch.master];
        if watch.position < master.compacted {
            self.list_next();
            return Ok(());
        }
        self.watch = Some(Watch { position: master.applied, ..watch });
        for (revision, line) in self.batch(master, watch.position) {
            if self.random.random_bool(0.05) {
                self.watch = None;
                return Ok(());
            }
            self.trace(format_args!("{line}"));
            if let Err(reason) = self.apply(&line) {
                self.list_next();
                return if self.missed_rollback { Ok(()) } else { Err(format!("needless-list: {reason}")) };
            }
            self.reached = Some(revision);
            self.check_slice_of(revision)?;
            self.check_view()?;
        }
        self.check_revision(master)?;
        let has_bookmark = self.random.random_bool(0.2);
        if has_bookmark {
            self.reached = Some(master.applied);
        }
        self.check_view()
    }

    /// The lines that a master sends for its changes after a revision, each with its own revision.
    fn batch(&self, master: Master, after: u64) -> Vec<(u64, String)> {
        let changes: Vec<&Change> =
            self.history.iter().filter(|change| after < change.revision && change.revision <= master.applied).collect();
        let mut lines = Vec::new();
        for (index, change) in changes.iter().enumerate() {
            let is_superseded = changes[index + 1..].iter().any(|later| later.name == change.name);
            if self.bug == Some(Bug::BatchIsMerged) && is_superseded {
                continue;
            }
            if let Some(object) = self.object_of(master, change) {
                lines.push((change.revision, json!({"deleted": change.is_deletion, "object": object}).to_string()));
            }
        }
        lines
    }

    fn object_of(&self, master: Master, change: &Change) -> Option<Value> {
        if master.is_old {
            return Some(change.current.clone());
        }
        if change.is_deletion {
            return Some(compact::encode_deletion(&change.current));
        }
        if self.bug == Some(Bug::UnchangedSliceIsOmitted) && self.kind == Kind::Slice {
            let content = |object: &Value| Slice { revision: 0, ..Slice::read(object) };
            if change.previous.as_ref().map(content) == Some(content(&change.current)) {
                return None;
            }
        }
        compact::encode(self.kind, change.previous.as_ref(), &change.current)
    }

    /// Applies a line to the node's view, as a reflector does.
    fn apply(&mut self, line: &str) -> Result<(), String> {
        let event: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let object = &event["object"];
        let name = object["metadata"]["name"].as_str().ok_or("an event has no name")?;
        if event["deleted"] == true {
            self.view.remove(name);
            return Ok(());
        }
        if self.bug == Some(Bug::BaseIsIgnored)
            && let Some(Kept::Slice(known)) = self.view.get_mut(name)
        {
            known.revision = object["compact"]["base"].as_u64().unwrap_or_default();
        }
        let kept = Kept::decode(self.kind, object, self.view.get(name))?;
        self.view.insert(name.to_owned(), kept);
        Ok(())
    }

    fn check_view(&self) -> Checked {
        let Some(reached) = self.reached else { return Ok(()) };
        let objects = self.objects_at(reached).into_iter();
        let expected =
            BTreeMap::from_iter(objects.map(|(name, object)| (name.to_owned(), Kept::read(self.kind, object))));
        if self.missed_rollback || self.view == expected {
            return Ok(());
        }
        Err(format!("view-differs: at revision {reached} the node has {:?} instead of {expected:?}", self.view))
    }

    /// The slice that an event has changed is right, even if the rest of the view is not.
    fn check_slice_of(&self, revision: u64) -> Checked {
        let change = self.history.iter().find(|change| change.revision == revision && !change.is_deletion);
        let Some(change) = change else { return Ok(()) };
        match self.view.get(&change.name).and_then(Kept::slice) {
            Some(slice) if *slice != Slice::read(&change.current) => Err(format!("wrong-slice: {slice:?}")),
            _ => Ok(()),
        }
    }

    fn check_revision(&self, master: Master) -> Checked {
        let newest = self.objects_at(master.applied).into_values().map(|object| Slice::read(object).revision).max();
        if self.kind == Kind::Slice && self.reached < newest {
            return Err(format!("revision-lags: the node has reached {:?}, and a slice has {newest:?}", self.reached));
        }
        Ok(())
    }
}

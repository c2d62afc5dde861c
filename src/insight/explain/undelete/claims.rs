//! The claims that come back with a restoration, and the volumes that have their data.
//!
//! A claim's name can have had several volumes: a StatefulSet or a GitOps tool replaces a deleted claim by an empty one.
//! Masters cannot see which of them is empty, so the caller has to choose.

use std::collections::{BTreeMap, BTreeSet};

use backup_model::inheritance;
use backup_model::template::FORMER_UID;
use objects::{Key, Status};
use serde_json::Value;
use state::Stored;
use state::journal::Entry;

use super::manifest::{remove, step};
use super::mounts::Mounts;
use super::volumes::{CLAIMS, Obstacle, Volumes};
use super::{Request, Restoration, Step, is_deletion};
use crate::history::{content, is_of_former_namespace, is_readable, shown_time, time_of};
use crate::inspector::Inspector;
use crate::text::{names, printable};

/// Why a claim is part of a restoration.
#[derive(Clone, Copy)]
enum Need<'a> {
    /// This deletion of it is undone.
    Deleted(&'a Entry),
    /// A restored workload mounts it.
    Mounted,
    /// A StatefulSet would mount it with more replicas, or its owner may use it.
    Spare,
}

/// A deleted claim that had a volume.
struct Former<'a> {
    deletion: &'a Entry,
    volume: String,
    /// The step that frees or recreates the volume, if it needs one.
    access: Result<Option<Step>, Obstacle>,
}

impl Former<'_> {
    fn has_data(&self) -> bool {
        matches!(self.access, Ok(_) | Err(Obstacle::Deleting))
    }

    fn is_gone(&self) -> bool {
        matches!(self.access, Err(Obstacle::Gone(_)))
    }

    /// The flag that chooses it.
    fn choice(&self) -> String {
        format!("--volume={} (deleted {})", self.volume, shown_time(time_of(self.deletion)))
    }
}

/// Collects the claims of a restoration.
pub(super) struct Claims<'a> {
    view: &'a Inspector<'a>,
    request: &'a Request,
    volumes: Volumes<'a>,
    /// The deletions of each claim, the newest first.
    deletions: BTreeMap<Key, Vec<&'a Entry>>,
    needs: BTreeMap<Key, Need<'a>>,
}

impl<'a> Claims<'a> {
    pub fn new(view: &'a Inspector<'a>, request: &'a Request, deletion: &Entry) -> Self {
        let mut deletions: BTreeMap<Key, Vec<&Entry>> = BTreeMap::new();
        for entry in view.state.journal().entries().rev() {
            // Not those of an earlier tenant of the namespace.
            let is_own = || is_readable(view, entry, false) || !is_of_former_namespace(view, entry);
            if is_deletion(entry) && entry.key.resource.as_str() == CLAIMS && is_own() {
                deletions.entry(entry.key.clone()).or_default().push(entry);
            }
        }
        Self { view, request, volumes: Volumes::new(view, time_of(deletion)), deletions, needs: BTreeMap::new() }
    }

    /// Adds a claim whose deletion is undone.
    pub fn add_deleted(&mut self, deletion: &'a Entry) {
        self.needs.insert(deletion.key.clone(), Need::Deleted(deletion));
    }

    /// Adds the claims of a workload, whenever they were deleted.
    pub fn add_mounted(&mut self, workload: &Key, manifest: &Value) {
        let (mounts, namespace) = (Mounts::of(workload, manifest), &workload.namespace);
        let mut needs: Vec<_> =
            mounts.named.iter().map(|name| (Key::new(CLAIMS, namespace, name), Need::Mounted)).collect();
        for prefix in &mounts.prefixes {
            let first = Key::new(CLAIMS, namespace, prefix);
            let has_prefix = |key: &&Key| key.namespace == *namespace && key.name.starts_with(prefix);
            let deleted = self.deletions.range(&first..).map(|(key, _)| key).take_while(has_prefix);
            let present = self.view.state.list_from(first.clone()).map(|it| &it.key).take_while(has_prefix);
            let bound = self.volumes.by_claim().range(&first..).map(|(key, _)| key).take_while(has_prefix);
            for key in deleted.chain(present).chain(bound) {
                let Ok(ordinal) = key.name[prefix.len()..].parse() else { continue };
                needs.push((key.clone(), if mounts.ordinals.contains(&ordinal) { Need::Mounted } else { Need::Spare }));
            }
        }
        for (key, need) in needs {
            if matches!(self.needs.get(&key), None | Some(Need::Spare)) {
                self.needs.insert(key, need);
            }
        }
    }

    /// Adds the claims that were deleted before their owners, which have these uids. An operator would replace them.
    pub fn add_owned(&mut self, uids: &BTreeSet<&str>) {
        for (key, deletions) in &self.deletions {
            let mut owners = deletions.iter().flat_map(|entry| &entry.before).flat_map(|claim| &claim.meta.owners);
            if owners.any(|owner| &*owner.kind != "Pod" && uids.contains(&*owner.uid)) {
                self.needs.entry(key.clone()).or_insert(Need::Spare);
            }
        }
    }

    /// How to get back the data of a claim that has been replaced by `present`; empty if there are none.
    pub fn way_back(&self, present: &Stored) -> String {
        let (formers, volume) = (self.formers(&present.key), volume_of(present.to_value().ok()));
        let others = formers.iter().filter(|it| it.has_data() && Some(&it.volume) != volume.as_ref());
        let choices: Vec<String> = others.map(Former::choice).collect();
        if choices.is_empty() {
            return String::new();
        }
        format!(
            " Its former data still exist. To get them back, scale its workload to zero, run `{}`, and undelete again \
             with {}.",
            self.view.name(&present.key).kubectl("delete"),
            choices.join(" or ")
        )
    }

    /// Adds the steps and losses of all claims. `deleted` are the uids of the objects whose deletion is undone.
    ///
    /// # Errors
    /// 400 if a chosen volume is not one of theirs.
    pub fn restore(&self, deleted: &BTreeSet<&str>, out: &mut Restoration) -> Result<(), Status> {
        let mut unused: Vec<&String> = self.request.volumes.iter().collect();
        for (key, need) in &self.needs {
            let formers = self.formers(key);
            let chosen = formers.iter().find(|former| self.request.volumes.contains(&former.volume));
            unused.retain(|name| chosen.is_none_or(|former| former.volume != **name));
            let Some(present) = self.view.state.get(key) else {
                if self.deletions.contains_key(key) {
                    self.restore_missing(key, *need, &formers, chosen, out);
                } else if let Some(reserved) = self.reserve_volume(key, *need, out) {
                    unused.retain(|name| *name != reserved);
                }
                continue;
            };
            let owners = &present.meta().owners;
            let is_garbage = !owners.is_empty() && owners.iter().all(|owner| deleted.contains(&*owner.uid));
            let volume = volume_of(present.to_value().ok());
            let is_same = |former: &Former<'_>| Some(&former.volume) == volume.as_ref();
            let is_kept = volume.as_ref().is_some_and(|volume| self.request.volumes.contains(volume));
            unused.retain(|name| Some(*name) != volume.as_ref());
            let is_replaced = match (chosen, need) {
                (Some(chosen), _) => !is_same(chosen),
                _ if is_kept || formers.iter().any(is_same) => false,
                (None, Need::Deleted(deletion)) => self.former_volume(deletion).is_some(),
                (None, Need::Mounted) => !formers.iter().all(Former::is_gone),
                (None, Need::Spare) => false,
            };
            let name = self.view.name(key);
            if present.meta().deleting || is_garbage {
                out.lose_data(
                    &name,
                    &format!("it is still being deleted: see `barque why {}`.", name.arguments()),
                    true,
                );
            } else if is_replaced {
                let keep = volume.map(|it| format!(" To keep the new claim, pass --volume={it}.")).unwrap_or_default();
                out.lose_data(&name, &format!("a new claim has its name.{}{keep}", self.way_back(present)), false);
            }
            if let Need::Deleted(deletion) = need {
                self.add_step(deletion, false, out);
            }
        }
        if unused.is_empty() {
            return Ok(());
        }
        let message =
            format!("--volume {}: choose one former volume of each claim; --dry-run lists them", names(&unused));
        Err(Status::bad_request(printable(&message)))
    }

    /// For a claim that the journal lacks: reserves the chosen volume for the next claim of its name, and returns it.
    fn reserve_volume(&self, key: &Key, need: Need<'_>, out: &mut Restoration) -> Option<&String> {
        let (name, mut choices) = (self.view.name(key), Vec::new());
        for volume in self.volumes.by_claim().get(key).filter(|_| matches!(need, Need::Mounted))? {
            match self.volumes.access(volume, key) {
                Ok(step) if step.is_none() || self.request.volumes.contains(volume) => {
                    out.steps.extend(step);
                    return Some(volume);
                }
                Ok(_) => choices.push(format!("--volume={volume}")),
                Err(Obstacle::Gone(_)) => {}
                Err(obstacle) => out.lose_data(&name, obstacle.reason(), matches!(obstacle, Obstacle::Deleting)),
            }
        }
        if !choices.is_empty() {
            let choices = choices.join(" or ");
            let why =
                format!("the journal lacks the claim. To give its volume to a new claim of that name, pass {choices}.");
            out.lose_data(&name, &why, false);
        }
        None
    }

    fn restore_missing(
        &self,
        key: &Key,
        need: Need<'_>,
        formers: &[Former<'_>],
        chosen: Option<&Former<'_>>,
        out: &mut Restoration,
    ) {
        let deletion = match (need, self.deletions.get(key).and_then(|all| all.first())) {
            (Need::Deleted(deletion), _) => deletion,
            (_, Some(newest)) => newest,
            (_, None) => return,
        };
        // A retention policy has deleted a spare claim with its pod, as it was told to.
        let is_discarded = deletion.before.iter().flat_map(|it| &it.meta.owners).any(|owner| &*owner.kind == "Pod");
        let is_gone = formers.iter().all(Former::is_gone);
        if matches!(need, Need::Spare) && (is_discarded || is_gone) {
            return;
        }
        let name = self.view.name(key);
        if !is_readable(self.view, deletion, false) {
            return out.lose_data(&name, "you may not read the claim: ask an administrator.", false);
        }
        let volume = self.former_volume(deletion);
        let last = formers.iter().find(|former| Some(&former.volume) == volume.as_ref());
        let is_candidate = |former: &&Former<'_>| former.has_data() || Some(&former.volume) == volume.as_ref();
        let candidates: Vec<&Former<'_>> = formers.iter().filter(is_candidate).collect();
        let is_exact = self.request.revision.is_some() && matches!(need, Need::Deleted(_));
        let decided = chosen.or(last.filter(|_| is_exact));
        if decided.is_none() && candidates.len() > 1 {
            let choices: Vec<String> = candidates.iter().filter(|it| it.has_data()).map(|it| it.choice()).collect();
            let why =
                format!("it has had several volumes, and the newest may be empty. Choose {}.", choices.join(" or "));
            out.lose_data(&name, &why, false);
        }
        let Some(former) = decided.or(last).or(candidates.first().copied()) else {
            return self.add_step(deletion, false, out);
        };
        match &former.access {
            Ok(step) => out.steps.extend(step.clone()),
            Err(obstacle) => out.lose_data(&name, obstacle.reason(), matches!(obstacle, Obstacle::Deleting)),
        }
        self.add_step(former.deletion, former.access.is_ok(), out);
    }

    fn add_step(&self, deletion: &Entry, has_volume: bool, out: &mut Restoration) {
        let Some(mut manifest) = content(self.view, deletion, deletion.before.as_ref()) else { return };
        if !has_volume {
            remove(&mut manifest, "/spec", &["volumeName"]);
        }
        if let Some(volume) = manifest["spec"]["volumeName"].as_str()
            && !inheritance::is_named_after_uid(volume)
            && !self.volumes.was_replaced_since(volume, deletion)
        {
            manifest["metadata"]["annotations"][FORMER_UID] = Value::from(&*deletion.uid);
        }
        out.add_owners(self.view, deletion);
        out.steps.push(step(self.view, deletion, manifest));
    }

    fn former_volume(&self, deletion: &Entry) -> Option<String> {
        volume_of(content(self.view, deletion, deletion.before.as_ref()))
    }

    /// The last deletion of the claim for each volume that it has had, the newest first.
    fn formers(&self, key: &Key) -> Vec<Former<'a>> {
        let mut seen = BTreeSet::new();
        let former = |&deletion: &&'a Entry| {
            let volume = self.former_volume(deletion).filter(|volume| seen.insert(volume.clone()))?;
            Some(Former { deletion, access: self.volumes.access(&volume, key), volume })
        };
        self.deletions.get(key).into_iter().flatten().filter_map(former).collect()
    }
}

fn volume_of(claim: Option<Value>) -> Option<String> {
    views::from_value::<k8s_openapi::api::core::v1::PersistentVolumeClaim>(claim?).ok()?.spec?.volume_name
}

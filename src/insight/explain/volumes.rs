//! Counts the copies of the volumes on the nodes' disks, for `barque status`, `barque volume list` and the dashboard.
//!
//! A *local* volume is one that Barque keeps on a node's disk. A *replicated* volume is a local volume with copies on
//! several nodes. A copy is *current* if its node is up and the copy has all writes. `Problems` is a number of claims,
//! with the names of the first ones.

use std::collections::BTreeSet;

use backup_model::Problems;
use k8s_openapi::api::core::v1::PersistentVolume;
use objects::Key;
use placement::claims::{self, Copies, Health};
use serde::{Deserialize, Serialize};
use state::{State, Stored};

use crate::backups;
use crate::inspector::Inspector;
use crate::summaries::{self, Node};

/// The most claims that one finding of `barque status` names.
const NAMED_MAX: usize = 50;
/// The most elements of [`VolumeFacts::degraded_holders`].
const HOLDERS_MAX: usize = 500;

/// The health of all volumes, as a master reports it to `barque status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeFacts {
    /// The number of replicated volumes.
    pub replicated: usize,
    /// The fewest current copies that a volume on the nodes' disks has; `None` without such volumes.
    pub copies_min: Option<usize>,
    /// The claims of replicated volumes that work with one copy, and are not being synchronized.
    pub degraded: Problems,
    /// For each of those volumes, the nodes with its copies. An empty list stands for the volumes that the user may not
    /// see, or that are too many.
    pub degraded_holders: BTreeSet<Vec<String>>,
    /// The claims of replicated volumes that no pod can use.
    pub unavailable: Problems,
    /// The claims that have one copy and no backup.
    pub unprotected: Problems,
    /// The cause for the first degraded claim, as sentences.
    pub degraded_because: Option<String>,
    /// The cause for the first unavailable claim.
    pub unavailable_because: Option<String>,
    /// The claims that have two current copies, but whose pods could not start on the node of the second copy. Each
    /// comes with the reason. Finding them runs the scheduler's filters, so a master fills this field only on request.
    pub without_failover: Problems,
}

/// The copies of a PersistentVolume; `None` if it is not on the nodes' disks.
pub fn copies(state: &State, volume: &Stored) -> Option<Copies> {
    let volume = volume.typed::<PersistentVolume>().ok()?;
    Copies::of(&volume, &|node| is_up(state, node))
}

/// Whether a node exists and is Ready.
pub(crate) fn is_up(state: &State, node: &str) -> bool {
    state.get(&Key::new("nodes", "", node)).is_some_and(|stored| summaries::of::<Node>(stored).is_ready())
}

/// Builds [`VolumeFacts::without_failover`]. Each element of `claims` is `((namespace, name), reason)`.
///
/// `may_name` says whether the user may see the claims of a namespace. The other claims are counted, but not named.
pub fn without_failover(claims: &[((String, String), String)], may_name: &dyn Fn(&str) -> bool) -> Problems {
    let mut names = Vec::new();
    for ((namespace, name), reason) in claims {
        if names.len() < NAMED_MAX && may_name(namespace) {
            names.push(format!("{namespace}/{name} ({reason})"));
        }
    }
    Problems { count: claims.len(), names }
}

/// The copies of all volumes.
pub fn all(state: &State) -> Vec<Copies> {
    state.list(&"persistentvolumes".into()).filter_map(|volume| copies(state, volume)).collect()
}

/// The copies of the volumes whose claims the user may list. `view` has that user's permissions.
pub fn visible(view: &Inspector<'_>) -> Vec<Copies> {
    let mut volumes = all(view.state);
    if !view.may_list("persistentvolumeclaims", "") {
        volumes.retain(|volume| {
            view.may_list("persistentvolumeclaims", &volume.namespace) && claim_exists(view.state, volume)
        });
    }
    volumes
}

/// Whether the very claim that a volume was bound to still exists.
///
/// A volume can outlast its namespace. It must not be shown to the users of a new namespace of the same name.
fn claim_exists(state: &State, copies: &Copies) -> bool {
    let Some(claim) = state.get(&Key::new("persistentvolumeclaims", &copies.namespace, &copies.claim)) else {
        return false;
    };
    let Some(stored) = state.get(&Key::new("persistentvolumes", "", &copies.volume)) else { return false };
    let Ok(volume) = stored.typed::<PersistentVolume>() else { return false };
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    reference.is_some_and(|reference| reference.uid.as_deref() == Some(&*claim.meta().uid))
}

/// Sums up the health of all volumes. `may_name` says whether the user may see the claims of a namespace. The other
/// claims are counted, but not named.
pub fn facts(state: &State, may_name: &dyn Fn(&str) -> bool) -> VolumeFacts {
    let mut facts = VolumeFacts::default();
    for volume in state.list(&"persistentvolumes".into()) {
        let Some(claim) = claim_with_data_on_nodes(state, volume) else { continue };
        let may_name_claim = may_name(&claim.key.namespace);

        match copies(state, volume) {
            Some(copies) if copies.wanted > 1 => facts.add_replicated(copies, claim, may_name_claim),
            _ => facts.add_unreplicated(state, claim, may_name_claim),
        }
    }
    facts
}

impl VolumeFacts {
    fn add_replicated(&mut self, copies: Copies, claim: &Stored, may_name_claim: bool) {
        self.replicated += 1;
        self.lower_copies_min(copies.current.len());
        if copies.health == Health::Degraded {
            let is_listed = may_name_claim && self.degraded_holders.len() < HOLDERS_MAX;
            self.degraded_holders.insert(if is_listed { copies.nodes } else { Vec::new() });
        }
        let (problems, first_cause) = match copies.health {
            Health::Degraded => (&mut self.degraded, &mut self.degraded_because),
            Health::Unavailable => (&mut self.unavailable, &mut self.unavailable_because),
            _ => return,
        };
        add_claim(problems, claim, may_name_claim);
        if may_name_claim && first_cause.is_none() {
            *first_cause = Some(copies.message);
        }
    }

    /// Counts a volume with a single copy. Only a backup protects its data.
    fn add_unreplicated(&mut self, state: &State, claim: &Stored, may_name_claim: bool) {
        self.lower_copies_min(1);
        let has_backup = backups::of_claim(state, claim).is_some_and(|record| record.last_backup.is_some());
        if !has_backup {
            add_claim(&mut self.unprotected, claim, may_name_claim);
        }
    }

    fn lower_copies_min(&mut self, copies: usize) {
        if self.copies_min.is_none_or(|least| copies < least) {
            self.copies_min = Some(copies);
        }
    }
}

/// Counts a claim among the problems, and lists its name if `may_name_claim`.
fn add_claim(problems: &mut Problems, claim: &Stored, may_name_claim: bool) {
    problems.count += 1;
    if may_name_claim && problems.names.len() < NAMED_MAX {
        problems.names.push(format!("{}/{}", claim.key.namespace, claim.key.name));
    }
}

/// Returns the claim that is bound to a volume, if the volume is on the nodes' disks and its data are meant to last.
fn claim_with_data_on_nodes<'s>(state: &'s State, stored: &Stored) -> Option<&'s Stored> {
    let volume = stored.typed::<PersistentVolume>().ok()?;
    let spec = volume.spec.as_ref()?;
    let is_on_nodes = claims::is_local(&volume) || spec.local.is_some() || spec.host_path.is_some();
    if !is_on_nodes {
        return None;
    }

    let reference = spec.claim_ref.as_ref()?;
    let key = Key::new("persistentvolumeclaims", reference.namespace.as_deref()?, reference.name.as_deref()?);
    let claim = state.get(&key)?;
    let typed_claim = claim.typed().ok()?;
    let is_bound = claims::bound_volume(&typed_claim) == Some(&stored.key.name);
    // The claim of an ephemeral volume ends with its pod anyway.
    let is_ephemeral = claim.meta().controller().is_some_and(|owner| &*owner.kind == "Pod");
    (is_bound && !is_ephemeral).then_some(claim)
}

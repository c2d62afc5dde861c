//! What garbage collection does about an object, by its owners and dependents. Pure.
//!
//! Follows upstream's `controller/garbagecollector/garbagecollector.go` (`attemptToDeleteItem`,
//! `processDeletingDependentsItem`).

use objects::lifecycle::Propagation;
use objects::{IndexedMeta, Owner};

/// Finalizer of an owner whose dependents are deleted first.
pub(super) const FOREGROUND: &str = "foregroundDeletion";
/// Finalizer of an owner whose dependents become orphans.
pub(super) const ORPHAN: &str = "orphan";

/// The state of an owner, in upstream's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerState {
    /// The owner exists, and does not wait for its dependents.
    Solid,
    /// The owner is being deleted, and waits for its dependents.
    Waiting,
    /// The owner does not exist, or an object of the same name has another uid.
    Dangling,
}

/// A dependent of the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dependent {
    /// Whether it blocks the deletion of its owner (`blockOwnerDeletion`).
    pub blocks: bool,
    /// Whether it waits for dependents of its own.
    pub waiting: bool,
}

/// What to do about an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Nothing.
    None,
    /// Remove the references to these owners; it has others.
    RemoveRefs(Vec<Box<str>>),
    /// Delete it with this propagation. With `unblock`, it must no longer block its owners first, which breaks cycles.
    Delete { how: Propagation, unblock: bool },
    /// Remove this finalizer: there are no blocking dependents.
    RemoveFinalizer(&'static str),
    /// Remove the references of all dependents to it, and then the finalizer.
    Orphan,
}

/// Decides about an object by its metadata, the states of its owners, and its dependents.
pub(super) fn action(
    meta: &IndexedMeta,
    owner_state: impl Fn(&Owner) -> OwnerState,
    dependents: &[Dependent],
) -> Action {
    let has = |name: &str| meta.finalizers.iter().any(|finalizer| &**finalizer == name);
    if meta.deleting {
        if has(ORPHAN) {
            return Action::Orphan;
        }
        let blocked = dependents.iter().any(|dependent| dependent.blocks);
        return if has(FOREGROUND) && !blocked { Action::RemoveFinalizer(FOREGROUND) } else { Action::None };
    }
    if meta.owners.is_empty() {
        return Action::None;
    }
    let of = |wanted: OwnerState| meta.owners.iter().filter(|owner| owner_state(owner) == wanted).collect::<Vec<_>>();
    let (solid, waiting, gone) = (of(OwnerState::Solid), of(OwnerState::Waiting), of(OwnerState::Dangling));
    if !solid.is_empty() {
        if waiting.is_empty() && gone.is_empty() {
            return Action::None;
        }
        return Action::RemoveRefs(waiting.iter().chain(&gone).map(|owner| owner.uid.clone()).collect());
    }
    if !waiting.is_empty() && !dependents.is_empty() {
        return Action::Delete {
            how: Propagation::Foreground,
            unblock: dependents.iter().any(|dependent| dependent.waiting),
        };
    }
    let how = if has(ORPHAN) {
        Propagation::Orphan
    } else if has(FOREGROUND) {
        Propagation::Foreground
    } else {
        Propagation::Background
    };
    Action::Delete { how, unblock: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(owners: &str, finalizers: &[&str], deleting: bool, dependents: &[Dependent], expected: Action) {
        let owner = |uid: char| Owner {
            api_version: "v1".into(),
            kind: "ConfigMap".into(),
            name: uid.to_string().into(),
            uid: uid.to_string().into(),
            controller: false,
            block_owner_deletion: true,
        };
        let meta = IndexedMeta {
            owners: owners.chars().map(owner).collect(),
            finalizers: finalizers.iter().map(|name| (*name).into()).collect(),
            deleting,
            ..IndexedMeta::default()
        };
        // Owners are named by the first letter of their state.
        let owner_state = |owner: &Owner| match &*owner.uid {
            "s" => OwnerState::Solid,
            "w" => OwnerState::Waiting,
            _ => OwnerState::Dangling,
        };
        assert_eq!(action(&meta, owner_state, dependents), expected, "{owners} {finalizers:?} {deleting}");
    }

    #[test]
    fn dependent_is_deleted_only_when_no_owner_remains() {
        let background = Action::Delete { how: Propagation::Background, unblock: false };
        check("", &[], false, &[], Action::None);
        check("s", &[], false, &[], Action::None);
        check("sg", &[], false, &[], Action::RemoveRefs(vec!["g".into()]));
        check("swg", &[], false, &[], Action::RemoveRefs(vec!["w".into(), "g".into()]));
        check("g", &[], false, &[], background.clone());
        check("gg", &[], false, &[], background.clone());
        check("w", &[], false, &[], background);
        check("g", &[FOREGROUND], false, &[], Action::Delete { how: Propagation::Foreground, unblock: false });
        check("g", &[ORPHAN], false, &[], Action::Delete { how: Propagation::Orphan, unblock: false });
        check("g", &[], true, &[], Action::None);
    }

    #[test]
    fn foreground_deletion_deletes_dependents_first() {
        let blocking = Dependent { blocks: true, waiting: false };
        let free = Dependent { blocks: false, waiting: false };
        let cycle = Dependent { blocks: true, waiting: true };
        check("w", &[], false, &[free], Action::Delete { how: Propagation::Foreground, unblock: false });
        check("w", &[], false, &[cycle], Action::Delete { how: Propagation::Foreground, unblock: true });
        check("", &[FOREGROUND], true, &[blocking], Action::None);
        check("", &[FOREGROUND], true, &[free], Action::RemoveFinalizer(FOREGROUND));
        check("", &[FOREGROUND], true, &[], Action::RemoveFinalizer(FOREGROUND));
        check("", &[ORPHAN], true, &[blocking], Action::Orphan);
    }
}

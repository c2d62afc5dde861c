//! Lookups of imports, usages, holdings, assignments and failures.

use std::sync::Arc;

use image_model::{
    ASSIGNMENTS, Access, Assignment, DIGEST_LABEL, Digest, FAILURES, Failure, HOLDINGS, Holding, IMPORTS, Import,
    NODE_LABEL, OWNER_LABEL, Origin, Owner, REFERENCE_LABEL, Reference, SCOPE_LABEL, USAGES, Usage,
};
use objects::Key;
use state::{State, Stored, Term};
use views::View;

/// The record in a stored object, such as that of an event; `None` if the object is no `T`.
pub fn record<T: View + Send + Sync + 'static>(stored: &Stored) -> Option<Arc<T>> {
    let decoded = stored.summary(|stored| stored.decode::<T>().ok().map(Arc::new));
    Option::clone(&decoded)
}

fn get<T: View + Send + Sync + 'static>(state: &State, key: &Key) -> Option<Arc<T>> {
    record(state.get(key)?)
}

fn labeled<T: View + Send + Sync + 'static>(state: &State, resource: &str, label: &str, value: &str) -> Vec<Arc<T>> {
    state.find(&resource.into(), "", Term::Label(label, value)).filter_map(|stored| record(stored)).collect()
}

pub fn import(state: &State, name: &Reference) -> Option<Arc<Import>> {
    get(state, &Import::key_of(name))
}

/// All imports, in no useful order.
pub fn imports(state: &State) -> Vec<Arc<Import>> {
    state.list(&IMPORTS.into()).filter_map(|stored| record(stored)).collect()
}

/// The imports that have the image.
pub fn imports_of_digest(state: &State, digest: &Digest) -> Vec<Arc<Import>> {
    labeled(state, IMPORTS, &Import::label_of(digest), "")
}

pub fn usage(
    state: &State,
    namespace: &str,
    owner: &Owner,
    reference: &Reference,
    architecture: &str,
) -> Option<Arc<Usage>> {
    get(state, &Usage::key_of(namespace, owner, reference, architecture))
}

/// All usages, in no useful order.
pub fn usages(state: &State) -> Vec<Arc<Usage>> {
    state.list(&USAGES.into()).filter_map(|stored| record(stored)).collect()
}

/// The usages of a name in all namespaces.
pub fn usages_of_reference(state: &State, reference: &Reference) -> Vec<Arc<Usage>> {
    labeled(state, USAGES, REFERENCE_LABEL, &reference.id())
}

/// The usages of a name in one namespace.
pub fn usages_in_namespace(state: &State, namespace: &str, reference: &Reference) -> Vec<Arc<Usage>> {
    labeled(state, USAGES, SCOPE_LABEL, &Usage::scope_of(namespace, reference))
}

/// The usages of all revisions of an owner. Callers check their namespace, because any pod can name any uid as its owner.
pub fn usages_of_owner(state: &State, uid: &str) -> Vec<Arc<Usage>> {
    labeled(state, USAGES, OWNER_LABEL, uid)
}

pub fn usages_of_digest(state: &State, digest: &Digest) -> Vec<Arc<Usage>> {
    labeled(state, USAGES, DIGEST_LABEL, digest.hex())
}

/// The name, with a digest, under which a registry has served an image of `reference` without a login.
pub fn public_name(state: &State, digest: &Digest, reference: &Reference) -> Option<Reference> {
    /// Every workload that runs a popular image has a usage.
    const SEARCHED_MAX: usize = 32;
    let found = state.find(&USAGES.into(), "", Term::Label(DIGEST_LABEL, digest.hex())).take(SEARCHED_MAX);
    let usages = found.filter_map(|stored| record::<Usage>(stored));
    usages.filter(|usage| usage.reference == *reference).find_map(|usage| match &usage.origin {
        Origin::Registry { manifest: Some(manifest), access: Access::Public } => Some(reference.with_digest(manifest)),
        Origin::Registry { .. } | Origin::Machine => None,
    })
}

/// Whether an import or a usage refers to the image.
pub fn is_referenced(state: &State, digest: &Digest) -> bool {
    let import_label = Import::label_of(digest);
    let is_imported = state.find(&IMPORTS.into(), "", Term::Label(&import_label, "")).next().is_some();
    is_imported || state.find(&USAGES.into(), "", Term::Label(DIGEST_LABEL, digest.hex())).next().is_some()
}

/// The holdings of an image, including those of nodes that no longer exist. [`holders`](crate::holders) omits those.
pub fn holdings_of_digest(state: &State, digest: &Digest) -> Vec<Arc<Holding>> {
    labeled(state, HOLDINGS, DIGEST_LABEL, digest.hex())
}

/// The holdings of a node, including those of an earlier node of that name.
pub fn holdings_of_node(state: &State, node: &str) -> Vec<Arc<Holding>> {
    labeled(state, HOLDINGS, NODE_LABEL, node)
}

pub fn assignment(state: &State, digest: &Digest, node: &str) -> Option<Arc<Assignment>> {
    get(state, &Assignment::key_of(digest, node))
}

pub fn assignments_of_digest(state: &State, digest: &Digest) -> Vec<Arc<Assignment>> {
    labeled(state, ASSIGNMENTS, DIGEST_LABEL, digest.hex())
}

pub fn assignments_of_node(state: &State, node: &str) -> Vec<Arc<Assignment>> {
    labeled(state, ASSIGNMENTS, NODE_LABEL, node)
}

pub fn failure(state: &State, digest: &Digest, node: &str) -> Option<Arc<Failure>> {
    get(state, &Failure::key_of(digest, node))
}

pub fn failures_of_digest(state: &State, digest: &Digest) -> Vec<Arc<Failure>> {
    labeled(state, FAILURES, DIGEST_LABEL, digest.hex())
}

pub fn failures_of_node(state: &State, node: &str) -> Vec<Arc<Failure>> {
    labeled(state, FAILURES, NODE_LABEL, node)
}

//! The writes of `barque image import` and `barque image remove`.

use std::collections::BTreeSet;
use std::sync::Arc;

use image_model::api::Commit;
use image_model::{Holding, IMPORTS, Image, Import, RESERVED_REGISTRY, Reference};
use image_state::NodeFacts;
use objects::{Kind, Object, Status};
use serde_json::json;
use state::State;
use tracing::warn;

use super::edits::{Edits, write};
use crate::Writer;

/// Most imported names in a cluster.
const IMPORTS_MAX: usize = 4096;
/// Most names and architectures in one commit, and most nodes for each architecture.
const NAMES_MAX: usize = 64;
const ARCHITECTURES_MAX: usize = 8;
const NODES_MAX: usize = 16;

/// What a commit has changed.
pub struct Bound {
    /// The names that did not mean these images before.
    pub changed: Vec<Reference>,
    /// The state before the commit.
    pub before: State,
}

/// Checks a commit without the state.
///
/// # Errors
/// 400, with what is wrong.
pub fn check_commit(commit: &Commit) -> Result<(), Status> {
    let invalid = |reason: String| Err(Status::bad_request(format!("cannot import the image: {reason}")));
    if !(1..=NAMES_MAX).contains(&commit.names.len()) {
        return invalid(format!("it needs between 1 and {NAMES_MAX} names"));
    }
    for name in &commit.names {
        if name.digest().is_some() {
            return invalid(format!("only a registry can resolve the digest in {name}: use a name with a tag"));
        }
        if name.registry() == RESERVED_REGISTRY {
            return invalid(format!("the registry {RESERVED_REGISTRY} is reserved: use another name than {name}"));
        }
    }
    if !(1..=ARCHITECTURES_MAX).contains(&commit.images.len()) {
        return invalid(format!("it needs between 1 and {ARCHITECTURES_MAX} architectures"));
    }
    let mut architectures = BTreeSet::new();
    let mut digests = BTreeSet::new();
    for (image, nodes) in &commit.images {
        if !architectures.insert(&image.architecture) || !digests.insert(&image.digest) {
            return invalid("a name needs exactly one image for each of its architectures".to_owned());
        }
        if nodes.len() > NODES_MAX {
            return invalid(format!("a commit can name at most {NODES_MAX} nodes"));
        }
    }
    Ok(())
}

/// Binds names to images, and records the nodes that have confirmed each image, in one transaction.
///
/// # Errors
/// 409 at the limit of imports or before the level, and the errors of the store.
pub async fn commit(
    writer: &dyn Writer,
    names: &BTreeSet<Reference>,
    images: &[(Image, Vec<Arc<NodeFacts>>)],
) -> Result<Bound, Status> {
    let mut wanted: Vec<Image> = images.iter().map(|(image, _)| image.clone()).collect();
    wanted.sort_by(|left, right| left.architecture.cmp(&right.architecture));
    let decide = |state: &State, edits: &mut Edits<'_>| {
        check_count(state, names)?;
        let changed: Vec<Reference> = names.iter().filter(|name| !means(state, name, &wanted)).cloned().collect();
        for name in &changed {
            let user = writer.caller().user.clone();
            let import = Import { name: name.clone(), images: wanted.clone(), time: base::clock::now(), user };
            edits.put(import.key(), import.object())?;
        }
        for (image, holders) in images {
            for node in holders {
                let holding = Holding {
                    node: node.name.clone(),
                    node_uid: node.uid.clone(),
                    digest: image.digest.clone(),
                    is_unsendable: false,
                };
                edits.put(holding.key(), holding.object())?;
            }
        }
        if !changed.is_empty() {
            announce_change(edits)?;
        }
        Ok(Bound { changed, before: state.clone() })
    };
    let bound = write(writer, decide).await?;
    // The names are bound, and an import takes precedence over usages, so this failure is not one of the commit.
    if let Err(status) = forget_usages(writer, names, &wanted).await {
        warn!(reason = status.message, "failed to forget the earlier images of imported names: import them again");
    }
    Ok(bound)
}

/// Removes an import. Its nodes then remove their copies, unless something else refers to the image.
///
/// # Errors
/// 404 if the name is not imported, 409 before the level, and the errors of the store.
pub async fn remove(writer: &dyn Writer, name: &Reference) -> Result<(), Status> {
    let decide = |state: &State, edits: &mut Edits<'_>| {
        if image_state::import(state, name).is_none() {
            let message = format!("image {name} is not imported: `barque image list` shows the imported names");
            return Err(Status::new(404, "NotFound", message));
        }
        edits.delete(Import::key_of(name));
        announce_change(edits)
    };
    write(writer, decide).await
}

/// Whether a name is imported with exactly these images. Their sizes are estimates, and do not count.
fn means(state: &State, name: &Reference, images: &[Image]) -> bool {
    image_state::import(state, name).is_some_and(|import| {
        import.images.iter().map(|image| &image.digest).eq(images.iter().map(|image| &image.digest))
    })
}

fn check_count(state: &State, names: &BTreeSet<Reference>) -> Result<(), Status> {
    let new = names.iter().filter(|name| image_state::import(state, name).is_none()).count();
    if new == 0 || state.count(&IMPORTS.into()) + new <= IMPORTS_MAX {
        return Ok(());
    }
    let message = format!("a cluster can have {IMPORTS_MAX} imported names: remove some with `barque image remove`");
    Err(Status::new(409, "TooManyImages", message))
}

/// Changes the version in the heartbeats of all nodes.
fn announce_change(edits: &mut Edits<'_>) -> Result<(), Status> {
    let key = image_state::imports_changed_key();
    let kind = Kind::undeclared("barque", "v1", "ImageImportChange", key.resource.plural(), false);
    let metadata = json!({"name": &*key.name, "uid": base::random::uid()});
    let record = json!({"apiVersion": "barque/v1", "kind": "ImageImportChange", "metadata": metadata});
    edits.put(key, Object::new(&kind, &record))
}

/// Deletes the usages of other images under imported names. They would keep copies of those images, and apply again after a
/// removal. A usage of an `imported` image stays: it shows that its pods need no restart.
async fn forget_usages(writer: &dyn Writer, names: &BTreeSet<Reference>, imported: &[Image]) -> Result<(), Status> {
    let decide = |state: &State, edits: &mut Edits<'_>| {
        for usage in names.iter().flat_map(|name| image_state::usages_of_reference(state, name)) {
            if edits.is_full() {
                break;
            }
            if imported.iter().all(|image| image.digest != usage.image.digest) {
                edits.delete(usage.key());
            }
        }
        Ok(edits.is_full())
    };
    while write(writer, &decide).await? {}
    Ok(())
}

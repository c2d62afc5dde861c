//! The pull of a standby copy that no other node can send.
//!
//! Before 29.9, Docker's containerd store does not download a layer that it has unpacked from another archive, such as an
//! imported image with the same base. The pulled image runs, but `docker save` omits its files.

use image_model::{Access, Digest, Reference};
use runtime::PullSpec;

use super::access;
use super::cleanup::record_pull;
use crate::context::Context;

/// Pulls `name` without a login, and keeps it as this node's copy of the image `digest`.
///
/// # Errors
/// The reason why the node has no copy.
pub(crate) async fn pull_copy(context: &Context, name: &Reference, digest: &Digest) -> Result<(), String> {
    let reference = name.as_str();
    let Some(turn) = context.images.wait_for_turn(reference).await else {
        return Err("timed out waiting for earlier pulls on this node".to_owned());
    };
    let before = context.runtime.image_present(reference).await.ok().flatten().map(|image| image.id);
    let spec = PullSpec { reference: reference.to_owned(), credentials: None };
    let image = context.runtime.pull_image(spec, None).await.map_err(|error| error.to_string())?;
    drop(turn);
    access::record(context, &image.id, &Access::Public).await;
    record_pull(context, reference, &image.id, before.as_deref()).await;

    // The name is another node's claim, so it may mean another image.
    let identity = context.runtime.identify_image(&image.id).await.map_err(|error| error.to_string())?;
    let Some(identity) = identity.filter(|identity| identity.digest == *digest) else {
        return Err(format!("{reference} is not image {}", digest.short()));
    };
    context.exchange.adopt(&image.id, &identity).await.map_err(|error| error.to_string())?;
    tracing::info!(image = reference, "pulled a standby copy that no node could send");
    Ok(())
}

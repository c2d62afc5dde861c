//! Local volumes that other nodes move to this one.

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims;

use crate::context::Context;
use crate::local::LocalVolume;

/// Receives a round of the volume `name`, of `size` bytes in all, from the node `from`. The data are on the disk when this
/// returns.
///
/// # Errors
/// With a message for the node that sends them.
pub async fn receive(
    context: &Context,
    name: &str,
    from: &str,
    size: u64,
    (is_first, is_last): (bool, bool),
    data: impl Stream<Item = Result<Bytes, String>> + Send,
) -> Result<(), String> {
    let volume = expected(context, name, from).await?;
    // The move may have been given up meanwhile. Pods then write to what was sent.
    let still_comes = async { expected(context, name, from).await.map(|_| Bytes::new()) };
    let data = data.chain(stream::once(Box::pin(still_comes)));
    context.local.receive(&volume, size, (is_first, is_last), data).await
}

/// The volume of this name, if the leader has written down that it moves from that node to this one.
async fn expected(context: &Context, name: &str, from: &str) -> Result<LocalVolume, String> {
    if !claims::is_file_name(name) {
        return Err("invalid volume name".to_owned());
    }
    let found = context.client.get(&format!("/api/v1/persistentvolumes/{name}")).await;
    let found = found.map_err(|error| format!("volume {name:?}: {error}"))?;
    let volume: PersistentVolume = views::from_value(found).map_err(|error| error.to_string())?;
    let comes =
        claims::move_of(&volume).is_some_and(|(to, state)| to == context.node && state != claims::MoveState::Copied);
    match LocalVolume::of(&volume).transpose()? {
        Some(local) if comes && claims::local_node(&volume) == Some(from) => Ok(local),
        _ => Err(format!("volume {name:?} is not being moved from {from} to {}", context.node)),
    }
}

//! The masters and nodes that may no longer call this agent. The response to a heartbeat has the list when it has changed.

use access_model::{Certificate, MemberRevocations};
use serde::Deserialize;
use serde_json::Value;

use crate::context::Context;

/// Enforces the list in a response, if there is one, and saves it for a start without masters.
pub(crate) async fn follow(context: &Context, answer: &Value) {
    let Some(newer) = answer.get(MemberRevocations::HEARTBEAT_FIELD) else { return };
    let Ok(mut newer) = MemberRevocations::deserialize(newer) else { return };
    let (folder, saved) = (context.data_folder.clone(), newer.clone());
    if let Err(reason) = base::blocking(move || folder.save_revocations(&saved)).await {
        // The next response brings it again.
        newer.version = "unsaved".to_owned();
        if context.revocations.borrow().version != newer.version {
            tracing::warn!(reason, "failed to save revocations, retrying");
        }
    }
    context.revocations.send_replace(newer);
}

/// Returns what ends when a caller's certificate is revoked; `None` if it already is.
pub(crate) fn until_revoked(
    context: &Context,
    certificate: Option<Certificate>,
) -> Option<impl Future<Output = ()> + use<>> {
    let mut lists = context.revocations.subscribe();
    let is_revoked = move |list: &MemberRevocations| certificate.as_ref().is_some_and(|own| list.covers(own));
    let is_valid = !is_revoked(&lists.borrow());
    is_valid.then_some(async move { drop(lists.wait_for(is_revoked).await) })
}

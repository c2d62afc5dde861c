//! GET of one object.

use objects::Status;

use super::revision;
use crate::context::RequestContext;
use crate::http::metered;
use crate::http::reply::Response;
use registry::Target;

/// Answers with the object; the stored bytes are copied where possible.
///
/// # Errors
/// 404 when there is none, 429 without memory; and as [`revision::state`].
pub async fn get(context: &RequestContext, target: &Target) -> Result<Response, Status> {
    let key = target.key();
    let state = revision::state(context, revision::of_get(&context.query)?, &key.resource).await?;
    let mut stored = state.get(&key).cloned().ok_or_else(|| target.not_found())?;
    drop(state);
    let bytes = stored.object.size();
    // Most objects are small. Charging only their response halves the updates of the counters that all threads share.
    let _reservation = if context.memory.fits_unreserved(bytes) {
        None
    } else {
        let mut reservation = match context.memory.try_reserve(bytes) {
            Some(reservation) => reservation,
            None => {
                drop(stored);
                let reservation = context.reserve(bytes).await?;
                stored = context.api.store.shared().get(&key).cloned().ok_or_else(|| target.not_found())?;
                reservation
            }
        };
        reservation.set_awaits_client(false);
        Some(reservation)
    };
    let shown = context.api.registry.conversions.read_one(&target.kind, stored, context.deadline).await?;
    Ok(metered::charge(&context.memory, context.reply(&target.kind, 200, &shown)?))
}

//! The answer to `barque access`.

use std::sync::Arc;

use access_model::api::Inventory;
use objects::Status;
use objects::records::level;
use registry::access::{authentication, inventory, records};

use super::request::{authorize_path, latest};
use crate::context::RequestContext;

pub async fn list(context: &RequestContext) -> Result<Inventory, Status> {
    authorize_path(context).await?;
    let (state, issuers) = (latest(&context.api).await?, context.api.cluster.client_issuers());
    let raised = state.get(&level::record_key()).and_then(|record| record.to_value().ok()).unwrap_or_default();
    Ok(Inventory {
        credentials: inventory::credentials(&state, None, &issuers, base::clock::now()),
        issuers: authentication(&state).iter().flat_map(|it| it.issuers()).map(|(url, _)| url.to_owned()).collect(),
        roles: inventory::roles(&state),
        revocations: records::list(&state, "").into_iter().map(Arc::unwrap_or_clone).collect(),
        recorded_since: raised["metadata"]["creationTimestamp"].as_str().and_then(|time| time.parse().ok()),
    })
}

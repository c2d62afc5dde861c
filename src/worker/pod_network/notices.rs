//! Events about Services, for what a single node finds out about them.

use crate::context::Context;
use pods::events::{AgentEvent, Involved};

/// Reports a fault of a Service on this node. Returns false if the Service could not be asked for, so that the caller
/// tries again; one that is gone needs no event.
pub(crate) async fn report(
    context: &Context,
    namespace: &str,
    name: &str,
    reason: &'static str,
    message: String,
) -> bool {
    let service = match context.client.get(&format!("/api/v1/namespaces/{namespace}/services/{name}")).await {
        Ok(service) => service,
        Err(error) => return error.is_not_found(),
    };
    let uid = service["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    let object = Involved { kind: "Service", namespace: namespace.to_owned(), name: name.to_owned(), uid };
    context.events.record(AgentEvent { object, field_path: None, warning: true, reason: reason.to_owned(), message });
    true
}

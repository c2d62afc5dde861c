//! What the handlers of the agent's server share: its state, the lookup of a container by its path, and error
//! responses.

use crate::context::Context;
use axum::body::Body;
use axum::extract::Path;
use axum::response::Response;
use base::Stopping;
use k8s_openapi::api::core::v1::Pod;
use objects::Status;
use pods::view;
use runtime::Container;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The state of the server, which every handler gets.
#[derive(Clone)]
pub(crate) struct ServerState {
    pub context: Arc<Context>,
    /// Permits for sessions: logs, exec, attach, port-forward.
    pub sessions: Arc<Semaphore>,
    /// Permits for connections to pods' ports.
    pub pod_connections: Arc<Semaphore>,
    pub stopping: Stopping,
}

impl ServerState {
    /// A permit for one more session.
    ///
    /// # Errors
    /// 503 when the limit is reached.
    pub fn session_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        let permit = Arc::clone(&self.sessions).try_acquire_owned();
        permit.map_err(|_| Status::unavailable("too many sessions on this node"))
    }
}

/// The path of a request about a container: namespace, pod and container.
pub(crate) type ContainerPath = Path<(String, String, String)>;

/// The pod of a path, and the instances of its container, the newest first.
pub(crate) fn find_container(context: &Context, path: &ContainerPath) -> Result<(Arc<Pod>, Vec<Container>), Status> {
    let Path((namespace, name, container)) = path;
    let pod = context.pod_by_name(namespace, name).ok_or_else(|| Status::not_found("", "pods", name))?;
    if view::container(&pod, container).is_none() {
        return Err(Status::bad_request(format!("container {container} is not valid for pod {name}")));
    }
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let snapshot = context.runtime_cache.snapshot();
    let found = snapshot.pods.get(uid).map(|(_, observed)| observed.instances(container).cloned().collect());
    Ok((pod, found.unwrap_or_default()))
}

/// The response for a failed request: a `Status` object.
pub(crate) fn error_response(status: &Status) -> Response {
    let code = http::StatusCode::from_u16(status.code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = Response::new(Body::from(status.to_value().to_string()));
    *response.status_mut() = code;
    let json = http::HeaderValue::from_static("application/json");
    response.headers_mut().insert(http::header::CONTENT_TYPE, json);
    response
}

/// The `Status` for an error of the container runtime.
pub(crate) fn runtime_status(error: &runtime::Error) -> Status {
    match error {
        runtime::Error::NotFound { .. } => Status::new(404, "NotFound", error.to_string()),
        runtime::Error::NotRunning { .. } | runtime::Error::Invalid { .. } => Status::bad_request(error.to_string()),
        runtime::Error::Timeout { .. } => Status::timeout(error.to_string()),
        runtime::Error::EngineUnreachable { .. } => Status::unavailable(error.to_string()),
        _ => Status::internal(error),
    }
}

//! Subresources: status, scale, and the operations on pods, service accounts and namespaces.

mod binding;
mod connect;
pub mod eviction;
mod exec;
mod log;
mod portforward;
pub mod proxy;
mod scale;
mod token;

use hyper::upgrade::OnUpgrade;
use objects::{Kind, Status};

use crate::access::attributes::Verb;
use crate::access::limiter::Permit;
use crate::context::RequestContext;
use crate::errors;
use crate::http::reply::Response;
use crate::http::websocket::{self, Framing};
use crate::verbs::{get, patch, update};
use registry::Target;

/// A subresource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subresource {
    /// The status of an object.
    Status,
    /// The number of replicas.
    Scale,
    /// Removes the finalizers of a namespace.
    Finalize,
    /// Approves or denies a certificate signing request.
    Approval,
    /// Assigns a pod to a node.
    Binding,
    /// Adds debug containers to a pod.
    EphemeralContainers,
    /// Changes the resources of a pod's containers.
    Resize,
    /// Deletes a pod, if its disruption budget allows it.
    Eviction,
    /// Issues tokens of a service account.
    Token,
    /// The output of a container.
    Log,
    /// Runs a program in a container.
    Exec,
    /// Connects to the streams of a container's main process.
    Attach,
    /// Connects to a pod's ports.
    PortForward,
    /// Forwards an HTTP request; see [`proxy`].
    Proxy,
}

impl Subresource {
    /// The subresource of a kind by its name.
    ///
    /// # Errors
    /// 404 when the kind has none of that name.
    pub fn of(kind: &Kind, name: &str) -> Result<Self, Status> {
        let declared = kind.subresources.iter().any(|one| one.name == name);
        match name {
            "status" if kind.has_status => Ok(Self::Status),
            "scale" if kind.has_scale => Ok(Self::Scale),
            "finalize" if declared => Ok(Self::Finalize),
            "approval" if declared => Ok(Self::Approval),
            "binding" if declared => Ok(Self::Binding),
            "ephemeralcontainers" if declared => Ok(Self::EphemeralContainers),
            "resize" if declared => Ok(Self::Resize),
            "eviction" if declared => Ok(Self::Eviction),
            "token" if declared => Ok(Self::Token),
            "log" if declared => Ok(Self::Log),
            "exec" if declared => Ok(Self::Exec),
            "attach" if declared => Ok(Self::Attach),
            "portforward" if declared => Ok(Self::PortForward),
            "proxy" if declared => Ok(Self::Proxy),
            _ => Err(Status::no_such_path()),
        }
    }

    /// Whether the response has a table form.
    pub fn has_table(self) -> bool {
        matches!(self, Self::Status | Self::Scale | Self::Finalize)
    }

    /// Whether the response is a stream of bytes.
    pub fn streams(self) -> bool {
        matches!(self, Self::Log | Self::Exec | Self::Attach | Self::PortForward | Self::Proxy)
    }
}

/// The verb by which a request is authorized. Connections to pods need `create`, whatever the HTTP method (upstream
/// since 1.35: `AuthorizePodWebsocketUpgradeCreatePermission`).
pub fn verb(target: &Target, verb: Verb) -> &'static str {
    let connects = matches!(target.subresource.as_deref(), Some("exec" | "attach" | "portforward"));
    let pods = target.kind.group.is_empty() && target.kind.plural == "pods";
    if connects && pods { Verb::Create.as_str() } else { verb.as_str() }
}

/// Answers a request to a subresource.
///
/// # Errors
/// 405 for verbs that it does not have, and those of its handler.
pub async fn answer(
    context: &RequestContext,
    target: &Target,
    subresource: Subresource,
    verb: Verb,
    bytes: &[u8],
    permit: Permit,
    upgrade: OnUpgrade,
) -> Result<Response, Status> {
    connect::admit(context, target).await?;
    match (subresource, verb) {
        (Subresource::Finalize, Verb::Update) => update::update(context, target, bytes).await,
        // Each of these changes a part of the object itself.
        (
            Subresource::Status | Subresource::Approval | Subresource::EphemeralContainers | Subresource::Resize,
            verb,
        ) => match verb {
            Verb::Get => get::get(context, target).await,
            Verb::Update => update::update(context, target, bytes).await,
            Verb::Patch => patch::patch(context, target, bytes).await,
            _ => Err(errors::method_not_allowed()),
        },
        (Subresource::Scale, Verb::Get | Verb::Update | Verb::Patch) => {
            scale::answer(context, target, verb, bytes).await
        }
        (Subresource::Binding, Verb::Create) => binding::bind(context, target, bytes).await,
        (Subresource::Eviction, Verb::Create) => eviction::evict(context, target, bytes).await,
        (Subresource::Token, Verb::Create) => token::issue(context, target, bytes).await,
        (Subresource::Log, Verb::Get) => {
            let output = log::log(context, target, permit).await?;
            websocket::upgrade_if_asked(
                &context.method,
                &context.headers,
                || context.stream_end(),
                output,
                upgrade,
                Framing::Bytes,
                &context.memory,
            )
            .await
        }
        (Subresource::Exec, Verb::Get | Verb::Create) => exec::exec(context, target, "exec", permit, upgrade).await,
        (Subresource::Attach, Verb::Get | Verb::Create) => exec::exec(context, target, "attach", permit, upgrade).await,
        (Subresource::PortForward, Verb::Get | Verb::Create) => {
            portforward::port_forward(context, target, permit, upgrade).await
        }
        _ => Err(errors::method_not_allowed()),
    }
}

#[cfg(test)]
mod tests {
    use objects::kind;

    use super::*;
    use crate::route::{self, Route};

    #[test]
    fn exec_attach_and_port_forward_are_authorized_as_create() {
        let rows = [
            ("/api/v1/namespaces/d/pods/p/exec", Verb::Get, "create"),
            ("/api/v1/namespaces/d/pods/p/attach", Verb::Get, "create"),
            ("/api/v1/namespaces/d/pods/p/portforward", Verb::Get, "create"),
            ("/api/v1/namespaces/d/pods/p/portforward", Verb::Create, "create"),
            ("/api/v1/namespaces/d/pods/p/log", Verb::Get, "get"),
            ("/api/v1/namespaces/d/pods/p", Verb::Get, "get"),
            ("/api/v1/namespaces/d/services/exec/status", Verb::Get, "get"),
        ];
        for (path, method, expected) in rows {
            let find = |group: &str, version: &str, plural: &str| kind::by_plural(group, version, plural).cloned();
            let Ok(Route::Resource(target)) = route::parse(path, &find) else { panic!("{path}") };
            assert_eq!(verb(&target, method), expected, "{path}");
        }
    }
}

//! Admission of connections: the options that describe an exec, attach, port-forward or proxy request for policies and
//! webhooks.

use objects::Status;
use serde_json::json;

use crate::context::RequestContext;
use crate::route::split_proxied;
use registry::Target;
use registry::admission;

/// Admits a request to a pod, Service or node; other subresources pass.
///
/// # Errors
/// The refusal of a policy or a webhook.
pub async fn admit(context: &RequestContext, target: &Target) -> Result<(), Status> {
    let subresource = target.subresource.as_deref().unwrap_or("");
    let kind = match subresource {
        "exec" => "PodExecOptions".to_owned(),
        "attach" => "PodAttachOptions".to_owned(),
        "portforward" => "PodPortForwardOptions".to_owned(),
        // Of a pod, a Service or a node.
        "proxy" => format!("{}ProxyOptions", target.kind.kind),
        _ => return Ok(()),
    };
    let mut options = json!({"kind": kind, "apiVersion": "v1"});
    match subresource {
        "portforward" => {
            let ports = context.query.all("ports").flat_map(|all| all.split(','));
            let ports: Vec<u16> = ports.filter_map(|port| port.parse().ok()).collect();
            if !ports.is_empty() {
                options["ports"] = json!(ports);
            }
        }
        "proxy" => {
            options["path"] = json!(split_proxied(context.uri.path()).1);
        }
        _ => {
            for field in ["stdin", "stdout", "stderr", "tty"] {
                // The handler of the stream refuses invalid values.
                if matches!(context.query.flag(field), Ok(Some(true))) {
                    options[field] = json!(true);
                }
            }
            if let Some(container) = context.query.get("container") {
                options["container"] = json!(container);
            }
            let command: Vec<&str> = context.query.all("command").collect();
            if !command.is_empty() {
                options["command"] = json!(command);
            }
        }
    }
    admission::connect(context, target, options).await
}

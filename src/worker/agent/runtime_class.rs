//! The runtime handler of a pod that names a RuntimeClass.
//!
//! It is chosen when a sandbox is created, so a running pod is never affected. A node that lacks the handler creates no
//! sandbox, like a kubelet. Releases up to 0.3.0 ran such pods under the engine's default handler, and that continues until
//! the masters announce the cluster level that ends it. The announcement is saved, so that a reboot without masters does
//! not undo it.

use std::collections::BTreeMap;
use std::time::Duration;

use client::Call;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::node::v1::RuntimeClass;
use pods::view;

use crate::context::Context;

/// How long the masters may take to answer.
const DEADLINE: Duration = Duration::from_secs(10);

fn class_name(pod: &Pod) -> Option<&str> {
    view::spec(pod).runtime_class_name.as_deref().filter(|name| !name.is_empty())
}

/// The handler for a new sandbox of a pod; `None` is the engine's default.
///
/// # Errors
/// With the reason why the pod cannot have a sandbox now.
pub(crate) async fn choose_handler(context: &Context, pod: &Pod) -> Result<Option<String>, String> {
    // A hollow node stands in for any machine.
    let Some(class) = class_name(pod).filter(|_| !context.options.hollow) else { return Ok(None) };
    let pod_ref = view::pod_ref(pod);
    // A restart needs no master.
    if let Some(handler) = earlier_handler(context, &pod_ref.uid) {
        return Ok(Some(handler));
    }
    let failed = |error: String| format!("failed to get RuntimeClass {class:?}: {error}");
    let call = Call::get(format!("/apis/node.k8s.io/v1/runtimeclasses/{class}")).deadline(DEADLINE);
    let problem = match context.client.json(call).await {
        Ok(found) => {
            let handler = views::from_value::<RuntimeClass>(found).map_err(|error| failed(error.to_string()))?.handler;
            let available = read_handlers(context).await?;
            if available.contains(&handler) {
                return Ok(Some(handler));
            }
            format!(
                "RuntimeClass {class:?} needs the handler {handler:?}, but node {} has only {}: add it to \"runtimes\" \
                 in Docker's daemon.json, or give the class a scheduling.nodeSelector",
                context.options.node,
                available.join(", ")
            )
        }
        Err(error) if error.is_not_found() => format!("RuntimeClass {class:?} not found: create it again"),
        // Masters up to release 0.3.0 do not let nodes read classes.
        Err(error) if error.code() == Some(403) => failed(format!("{error}: upgrade all masters")),
        Err(_) if keeps_default_handler(context, &pod_ref.uid) => return Ok(None),
        Err(error) => return Err(failed(error.to_string())),
    };
    let mut enforced = context.enforces_handlers.subscribe();
    let _ = tokio::time::timeout(DEADLINE, async { enforced.wait_for(Option::is_some).await.is_ok() }).await;
    if *enforced.borrow() != Some(false) {
        return Err(problem);
    }
    let message = format!("Using the default handler, which is refused after `barque upgrade finish`. {problem}");
    context.record_event(&pod_ref, None, true, "RuntimeHandlerIgnored", message);
    Ok(None)
}

/// Whether a pod that had no handler of its own may restart like that while its class cannot be read.
fn keeps_default_handler(context: &Context, uid: &str) -> bool {
    let snapshot = context.runtime_cache.snapshot();
    let has_run = snapshot.pods.get(uid).is_some_and(|pod| !pod.1.sandboxes.is_empty());
    let announced = *context.enforces_handlers.borrow();
    has_run && announced != Some(true) && !context.data_folder.handlers_enforced()
}

/// Records whether a master says that handlers are enforced.
pub(crate) async fn set_enforcement(context: &Context, is_enforced: bool) {
    let before = *context.enforces_handlers.borrow();
    // A master that lags behind must not turn it off again.
    context.enforces_handlers.send_modify(|known| *known = Some(is_enforced).max(*known));
    if is_enforced && before != Some(true) {
        let folder = context.data_folder.clone();
        if let Err(error) = base::blocking(move || folder.save_handlers_enforced()).await {
            tracing::warn!(%error, "failed to save that runtime handlers are enforced, retrying at the next start");
        }
    }
}

fn earlier_handler(context: &Context, uid: &str) -> Option<String> {
    let snapshot = context.runtime_cache.snapshot();
    let sandbox = snapshot.pods.get(uid)?.1.sandboxes.iter().find(|sandbox| sandbox.handler.is_requested)?;
    Some(sandbox.handler.name.clone())
}

/// Reads the engine's handlers, also for the Node's status. Docker gets new ones without a restart.
async fn read_handlers(context: &Context) -> Result<Vec<String>, String> {
    let handlers = context.runtime.info().await.map_err(|error| error.to_string())?.handlers;
    context.runtime_handlers.send_replace(Some(handlers.clone()));
    Ok(handlers)
}

/// The value of [`objects::runtime_handlers::DEFAULT_HANDLER_PODS`]; `None` without such pods.
pub(crate) fn default_handler_pods(context: &Context) -> Option<String> {
    if context.options.hollow {
        return None;
    }
    let pods = context.pods();
    let uids = pods.iter().filter(|pod| class_name(pod).is_some()).filter_map(|pod| pod.metadata.uid.as_deref());
    let sandboxes = uids.filter_map(|uid| context.sandbox(uid)).filter(|sandbox| !sandbox.handler.is_requested);
    let handlers: BTreeMap<_, _> = sandboxes.map(|sandbox| (sandbox.pod.uid, sandbox.handler.name)).collect();
    (!handlers.is_empty()).then(|| serde_json::json!(handlers).to_string())
}

//! `/portforward`: connections to the ports of a pod, through the agent of its node.

use hyper::upgrade::OnUpgrade;
use objects::Status;

use crate::access::limiter::Permit;
use crate::context::RequestContext;
use crate::http::reply::Response;
use crate::proxy::pod_agent::PodAgent;
use crate::proxy::upgrade;
use registry::Target;

/// Answers with the 101 of the agent, and joins the connections. The streams name the ports; a WebSocket without SPDY
/// has them in the parameter `ports`.
///
/// # Errors
/// 404 when there is no such pod, 400 when it has no node, and as [`upgrade::join_agent`].
pub async fn port_forward(
    context: &RequestContext,
    target: &Target,
    permit: Permit,
    upgrading: OnUpgrade,
) -> Result<Response, Status> {
    let (_, pod) = registry::read(context, target).await?;
    let agent = PodAgent::for_pod(context, target, &pod)?;
    upgrade::join_agent(context, &agent, "portForward", &["ports"], permit, upgrading).await
}

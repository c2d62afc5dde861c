//! `/exec` and `/attach`: the streams of a program in a container.

use hyper::upgrade::OnUpgrade;
use objects::Status;
use objects::pod_phase;

use crate::access::limiter::Permit;
use crate::context::RequestContext;
use crate::http::reply::Response;
use crate::proxy::pod_agent::PodAgent;
use crate::proxy::upgrade;
use registry::Target;

/// Query parameters for the agent.
const PARAMETERS: [&str; 5] = ["command", "stdin", "stdout", "stderr", "tty"];

/// Answers with the 101 of the agent, and joins the connections.
///
/// # Errors
/// 404 when there is no such pod, 400 for a pod that has ended and without a command, and as [`upgrade::join_agent`].
pub async fn exec(
    context: &RequestContext,
    target: &Target,
    action: &'static str,
    permit: Permit,
    upgrading: OnUpgrade,
) -> Result<Response, Status> {
    let (_, pod) = registry::read(context, target).await?;
    let phase = pod["status"]["phase"].as_str().unwrap_or_default();
    if pod_phase::is_terminal(phase) {
        let what = if action == "exec" { "exec into" } else { "attach to" };
        return Err(Status::bad_request(format!(
            "cannot {what} a container in a completed pod; current phase is {phase}"
        )));
    }
    let agent = PodAgent::for_container(context, target, &pod)?;
    if action == "exec" && context.query.get("command").is_none() {
        return Err(Status::bad_request("you must specify at least 1 command for the container"));
    }
    upgrade::join_agent(context, &agent, action, &PARAMETERS, permit, upgrading).await
}

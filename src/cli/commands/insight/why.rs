//! `barque why`: asks a master, makes the checks that it wants with the user's own permissions, and shows the answer.

use std::time::Duration;

use base::percent::encode;
use client::{Call, Client};
use explain::text::shortened;
use explain::{Check, Outcome, Question, Report};
use futures::StreamExt;
use messages::authorization::AccessDenied;
use network_model::findings::{NodeFindings, Probe, WayFindings};
use objects::log_text;

use crate::admin::{agent_findings, quorum, status};
use crate::insight::args::WhyArgs;
use crate::insight::request;
use crate::{Error, refusal};

/// How long one check may take; the answer goes without it afterwards.
const CHECK_DEADLINE: Duration = Duration::from_secs(4);
const CHECKS_PARALLEL: usize = 16;
/// A result can lead to further checks: from a log to a Service, and to the log of its pod.
const CHECK_ROUNDS: usize = 3;
/// More than are shown, since stack frames, help texts and a shutdown can follow the error.
const LOG_LINES: usize = 100;
const LOG_BYTES: usize = 256 * 1024;
const LOG_LINE_MAX: usize = 400;

/// Shows the root cause, or everything that is wrong.
pub async fn run(args: WhyArgs) -> Result<(), Error> {
    let (client, usual) = request::connect(args.cluster.kubeconfig)?;
    let namespace = args.namespace.or(usual.filter(|_| args.object.is_some()));
    let mut question = Question { object: args.object, namespace, ..Question::default() };
    if question.object.is_none() && question.namespace.is_none() {
        match Box::pin(status::faults(&client)).await {
            Ok(faults) => question.control_plane = faults,
            Err(error) if refusal::lacks_permission(&error) => question.masters_hidden = true,
            Err(error) => return Err(error.into()),
        }
    }
    let report = quorum::guard(&client, Box::pin(ask(&client, question))).await?;
    request::show(args.cluster.output, &report, || report.render());
    if report.problems() > 0 { Err(Error::ProblemsFound) } else { Ok(()) }
}

/// The report, with the results of its checks.
pub async fn ask(client: &Client, mut question: Question) -> Result<Report<String>, Error> {
    let mut report: Report<String> = request::ask(client, explain::PATH, &question).await?;
    for _ in 0..CHECK_ROUNDS {
        if report.checks.is_empty() {
            break;
        }
        let checks = futures::stream::iter(report.checks).map(|check| async {
            let outcome = tokio::time::timeout(CHECK_DEADLINE, perform(client, &check)).await;
            (check, outcome.unwrap_or_else(|_| Err("no response in time".to_owned())).unwrap_or_else(Outcome::Failed))
        });
        let outcomes: Vec<_> = checks.buffer_unordered(CHECKS_PARALLEL).collect().await;
        question.outcomes.extend(outcomes);
        report = request::ask(client, explain::PATH, &question).await?;
    }
    report.checks.clear();
    Ok(report)
}

async fn perform(client: &Client, check: &Check) -> Result<Outcome, String> {
    match check {
        Check::Log { namespace, pod, container, previous } => {
            let text = log(client, [namespace, pod, container], *previous, (LOG_LINES, LOG_BYTES)).await;
            let text = log_text::plain(&text.map_err(|error| error.to_string())?);
            Ok(Outcome::Lines(text.lines().map(|line| shortened(line, LOG_LINE_MAX)).collect()))
        }
        Check::Admission { namespace, pod } => {
            match client.create(&format!("/api/v1/namespaces/{}/pods?dryRun=All", encode(namespace)), pod).await {
                Ok(_) => Ok(Outcome::Refusal(None)),
                Err(client::Error::Api { message, .. })
                    if AccessDenied::parse(&message).is_some_and(|denied| denied.verb == "create") =>
                {
                    Err("you may not create pods".to_owned())
                }
                Err(client::Error::Api { code: 400..=428 | 500, message, .. }) => Ok(Outcome::Refusal(Some(message))),
                Err(error) => Err(error.to_string()),
            }
        }
        Check::Listeners { node, namespace, pod } | Check::UdpListeners { node, namespace, pod } => {
            let path = format!("way/{}/{}/{}", encode(namespace), encode(pod), agent_findings::NO_SERVICE);
            let way: WayFindings = agent_findings::ask(client, &encode(node), &path).await?;
            let sockets = if matches!(check, Check::Listeners { .. }) { way.listeners } else { way.udp_listeners };
            sockets.map(Outcome::Listeners).ok_or_else(|| "its node does not report that".to_owned())
        }
        Check::Routes { node } => match agent_findings::ask(client, &encode(node), "check").await? {
            NodeFindings::NoRouter(reason) => Err(reason),
            NodeFindings::Router(router) => {
                let silent = router.peers.into_iter().filter(|peer| matches!(peer.small, Probe::Failed(_)));
                Ok(Outcome::Unreached(silent.map(|peer| peer.node).collect()))
            }
        },
        Check::Unknown => Err("this program is older than the masters".to_owned()),
    }
}

/// The end of the log of a container, given by namespace, pod and name: at most so many lines and bytes.
async fn log(
    client: &Client,
    container: [&String; 3],
    previous: bool,
    (mut lines, bytes): (usize, usize),
) -> Result<String, client::Error> {
    let [namespace, pod, container] = container.map(|part| encode(part));
    loop {
        let query = format!("container={container}&previous={previous}&tailLines={lines}&limitBytes={bytes}");
        let call = Call::get(format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?{query}"));
        let response = client.request(call.deadline(CHECK_DEADLINE)).await?;
        if !response.status.is_success() {
            return Err(response.refusal());
        }
        if response.body.len() < bytes || lines <= 1 {
            return Ok(String::from_utf8_lossy(&response.body).into_owned());
        }
        // `limitBytes` has cut off the newest lines.
        lines = lines.div_ceil(4);
    }
}

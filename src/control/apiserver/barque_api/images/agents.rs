//! The requests of agents about images.
//!
//! A node learns of an image, and gets it from a peer or the backup store, only if it has an assignment for the image or if a
//! name in one of its own pods resolves to it.

use std::collections::BTreeSet;

use bytes::Bytes;
use image_model::api::{Instructions, Peer, Question, Report, Resolution, Sources, Transfer};
use image_model::resolve::{Choice, Logins};
use image_model::starts::LOGINS_MAX;
use image_model::{Access, Digest, Origin, Purpose, Usage};
use objects::Status;
use registry::images::LoginKey;
use serde::de::DeserializeOwned;
use serde_json::json;
use state::State;

use super::request::{agent_of, latest, latest_if_enabled, parse};
use crate::api::RequestClass;
use crate::context::RequestContext;
use crate::http::body::{self, Incoming};
use crate::http::reply::{self, Response};

/// The largest question or transfer.
const QUESTION_BYTES_MAX: usize = 16 << 10;
/// The largest report: thousands of images and starts.
const REPORT_BYTES_MAX: usize = 2 << 20;
/// Most peers and unavailable nodes in [`Sources`].
const PEERS_MAX: usize = 3;
const UNAVAILABLE_MAX: usize = 8;

/// Answers a [`Question`]. It takes one linearizable read, and neither waits for memory nor for other requests.
pub async fn resolve(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let node = calling_node(context)?;
    let _permit = context.acquire(RequestClass::ImageQuestion).await?;
    let question: Question = read_question(body).await?;
    let state = latest(context).await?;
    let resolution = match choose(&state, node, &question)? {
        Choice::Imported(image) => Resolution::Imported { sources: sources(&state, &image.digest, node), image },
        Choice::ImportedForOthers(architectures) => Resolution::ImportedForOthers { architectures },
        Choice::LastRun(usage) => {
            let Usage { image, origin, .. } = *usage;
            Resolution::LastRun { sources: sources(&state, &image.digest, node), image, origin }
        }
        Choice::Unknown => Resolution::Unknown,
    };
    Ok(reply::value(200, &json!(resolution)))
}

/// Applies a [`Report`], and returns the node's [`Instructions`].
pub async fn report(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let node = calling_node(context)?;
    let _permit = context.acquire(RequestClass::Write).await?;
    let bytes = context.read_body(body, REPORT_BYTES_MAX).await?;
    let report: Report = parse(&bytes)?;
    registry::images::report(context, node, &report).await?;

    // This master has applied the report, and all writes before it.
    let state = context.api.store.shared();
    let mut assignments = Vec::new();
    for assignment in image_state::assignments_of_node(&state, node) {
        let digest = &assignment.image.digest;
        let mut sources = sources(&state, digest, node);
        if assignment.purpose == Purpose::Standby {
            sources.public_name = image_state::public_name(&state, digest, &assignment.name);
        }
        assignments.push((assignment.as_ref().clone(), sources));
    }
    let referenced = report.held.into_iter().filter(|digest| image_state::is_referenced(&state, digest)).collect();
    let instructions = Instructions { version: image_state::version_for(&state, node), assignments, referenced };
    Ok(reply::value(200, &json!(instructions)))
}

/// Succeeds if the calling holder may make a [`Transfer`].
pub async fn authorize_sender(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let sender = calling_node(context)?;
    let _permit = context.acquire(RequestClass::ImageQuestion).await?;
    let transfer: Transfer = read_question(body).await?;
    let state = latest_if_enabled(context).await?;
    annotate(context, &transfer);
    // Otherwise any node could find out what the others run.
    if !image_state::holds(&state, &transfer.digest, sender) {
        return Err(forbidden(format!("node {sender:?} is not a holder of image {}", transfer.digest.short())));
    }
    check_receiver(&state, &transfer)?;
    Ok(reply::value(200, &json!({})))
}

/// Sends the archive of a [`Transfer`] from the backup store to the calling node.
pub async fn send_from_backup(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let node = calling_node(context)?;
    let _permit = context.acquire(RequestClass::Longrunning).await?;
    let reading = tokio::time::timeout_at(context.deadline, read_question(body)).await;
    let transfer: Transfer = reading.map_err(|_| Status::timeout("the request body did not arrive in time"))??;
    annotate(context, &transfer);
    if transfer.receiver != node {
        return Err(forbidden(format!("node {node:?} cannot fetch an image for another node")));
    }
    check_receiver(&latest_if_enabled(context).await?, &transfer)?;
    let archive = context.api.cluster.image_from_backup(&transfer.digest).await?;
    Ok(reply::of(200, "application/x-tar", Bytes::new()).map(|_| archive))
}

fn calling_node(context: &RequestContext) -> Result<&str, Status> {
    let RequestContext { caller, uri, .. } = context;
    caller.node().ok_or_else(|| forbidden(format!("User {:?} cannot post path {:?}", caller.user, uri.path())))
}

fn forbidden(reason: String) -> Status {
    Status::new(403, "Forbidden", format!("forbidden: {reason}"))
}

async fn read_question<T: DeserializeOwned>(body: Incoming) -> Result<T, Status> {
    parse(&body::read(body, QUESTION_BYTES_MAX).await?)
}

fn annotate(context: &RequestContext, transfer: &Transfer) {
    context.annotate("image.barque/digests", transfer.digest.as_str());
    context.annotate("image.barque/nodes", transfer.receiver.as_str());
}

/// Checks that the receiver of a transfer may have its image.
fn check_receiver(state: &State, transfer: &Transfer) -> Result<(), Status> {
    let Transfer { receiver, digest, question } = transfer;
    if image_state::assignment(state, digest, receiver).is_some() {
        return Ok(());
    }
    if let Some(question) = question
        && choose(state, receiver, question)?.image().is_some_and(|image| image.digest == *digest)
    {
        return Ok(());
    }
    Err(forbidden(format!("node {receiver:?} has neither a pod nor an assignment for image {}", digest.short())))
}

/// What the name in a question of `node` means. The logins in the result are those of the question that have been accepted.
fn choose(state: &State, node: &str, question: &Question) -> Result<Choice, Status> {
    // One message for all cases, so that a node learns nothing about the pods of others.
    let unrelated = || forbidden(format!("node {node:?} has no such pod that names image {}", question.reference));
    let facts = image_state::node(state, node).ok_or_else(unrelated)?;
    let pod = image_state::pod_on_node(state, &question.pod, node).ok_or_else(unrelated)?;
    let images = image_state::images_of(pod);
    let image = images.iter().find(|image| image.reference == question.reference).ok_or_else(unrelated)?;

    let stored_logins = stored_logins(state, question);
    let mut choice = image_state::choose(state, pod, image, &facts.architecture, Logins::Known(&stored_logins));
    if let Choice::LastRun(usage) = &mut choice
        && let Origin::Registry { access: Access::Logins(accepted), .. } = &mut usage.origin
    {
        let pairs = question.logins.iter().zip(&stored_logins);
        let own: BTreeSet<String> =
            pairs.filter(|(_, stored)| accepted.contains(*stored)).map(|(login, _)| login.clone()).collect();
        *accepted = own;
    }
    Ok(choice)
}

/// The logins of a question as usages store them, in the same order.
fn stored_logins(state: &State, question: &Question) -> Vec<String> {
    if question.logins.is_empty() {
        return Vec::new();
    }
    let Some(key) = LoginKey::of(state) else { return Vec::new() };
    question.logins.iter().take(LOGINS_MAX).map(|login| key.stored_form(&question.pod.namespace, login)).collect()
}

/// Where `receiver` can fetch an image. The search ends with the first few Ready holders.
fn sources(state: &State, digest: &Digest, receiver: &str) -> Sources {
    let mut sources = Sources { is_backed_up: image_state::is_backed_up(state, digest), ..Sources::default() };
    for holder in image_state::holders_after(state, digest, receiver) {
        if image_state::is_unsendable(state, digest, &holder.name) {
            continue;
        }
        let agent = if holder.is_ready && holder.is_capable { agent_of(state, &holder.name).ok() } else { None };
        match agent {
            Some(agent) => sources.peers.push(Peer { node: holder.name.clone(), address: agent.address.to_string() }),
            None if sources.unavailable_nodes.len() < UNAVAILABLE_MAX => {
                sources.unavailable_nodes.push(holder.name.clone());
            }
            None => {}
        }
        if sources.peers.len() == PEERS_MAX {
            break;
        }
    }
    sources
}

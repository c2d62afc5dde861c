//! Moves of local volumes from this node to others, as the leader asks for them (`placement::claims::move_of`).
//!
//! While pods use a volume, the other node gets its data round by round, as far as the file system can keep the state of a moment.
//! Then this agent asks for the end of the pods, and sends the rest. From then on the volume belongs to the other node.
//!
//! Data are sent by blocks, not by files. The leader reassigns the volume only when the target has all data on disk, so
//! exactly one node has the valid copy at any time.

// TODO: a move calls the target node twice before its pods stop; once would do.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Stopping, blocking, within};
use client::{PatchKind, Reflector};
use futures::StreamExt;
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use placement::claims;
use placement::claims::MoveState;
use pods::events::{AgentEvent, Involved};
use serde_json::json;
use tokio::net::TcpStream;

use crate::claimed::ClaimedVolumes;
use crate::claims::release_claims;
use crate::context::Context;
use crate::local::{LocalVolume, Round};

/// The most rounds while pods use a volume, and how small one has to be for the rest to be sent at once.
const ROUNDS_MAX: usize = 4;
const SMALL: u64 = 64 << 20;
/// How long it may take to reach another agent.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// The pause after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// How long a round may take: a minute, and a second for each of these bytes.
const ROUND_BASE: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND: u64 = 2 << 20;
/// How often a write is repeated when somebody else has changed the volume.
const WRITES_MAX: usize = 5;
/// The largest answer of another agent that is read.
const ANSWER_BYTES_MAX: usize = 4096;

/// The volumes of which a node has the data of a moment, by name.
type Sent = BTreeMap<String, String>;

/// Moves volumes until `stopping`. Those that move at the same time stop their pods together: a pod may use several.
pub(crate) async fn move_volumes(context: Arc<Context>, volumes: Reflector<PersistentVolume>, stopping: Stopping) {
    let (mut changes, mut releases) = (volumes.subscribe(), context.local.releases());
    let mut sent = Sent::new();
    let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
    loop {
        let list = volumes.snapshot();
        let moving: Vec<&PersistentVolume> =
            list.objects.values().map(|volume| &**volume).filter(|volume| claims::move_of(volume).is_some()).collect();
        if list.synced {
            let names = moving.iter().filter_map(|volume| Some(LocalVolume::of(volume)?.ok()?.name)).collect();
            context.local.keep_sent(&names);
            sent.retain(|name, _| names.contains(name));
        }
        // The namespaces of volumes that cannot go yet: others of the same pods stay with them.
        let mut failed: BTreeSet<Option<String>> = BTreeSet::new();
        for step in [Step::Copy, Step::Stop, Step::Finish] {
            for volume in &moving {
                let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
                let namespace = claim.and_then(|claim| claim.namespace.clone());
                if step == Step::Stop && failed.contains(&namespace) {
                    continue;
                }
                // Objects of the API are large.
                match stopping.unless(Box::pin(advance(&context, volume, step, &mut sent))).await {
                    None => return,
                    Some(Ok(())) => {}
                    Some(Err(reason)) => {
                        failed.insert(namespace);
                        let message = format!("The volume cannot be moved yet: {reason}");
                        record(&context, volume, true, "VolumeMoveFailed", message);
                    }
                }
            }
        }
        let failed = !failed.is_empty();
        let retry = async {
            if failed {
                pause.wait().await;
            } else {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = stopping.stopped() => return,
            // A change is no reason to hurry after a failure.
            changed = changes.changed(), if !failed => if changed.is_err() { return },
            released = releases.changed(), if !failed => if released.is_err() { return },
            () = retry => {}
        }
        if moving.is_empty() {
            pause.reset();
        }
    }
}

/// What is done for all volumes that move, one step after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Copy while pods write.
    Copy,
    /// Copy what has changed meanwhile, and ask for the end of the pods.
    Stop,
    /// Copy the rest, unless a pod still uses the volume.
    Finish,
}

/// Takes a step of the move of a volume, if it is due.
async fn advance(context: &Context, listed: &PersistentVolume, step: Step, sent: &mut Sent) -> Result<(), String> {
    // The steps for other volumes may have taken long.
    let path = format!("/api/v1/persistentvolumes/{}", listed.metadata.name.as_deref().unwrap_or_default());
    let volume = context.client.get(&path).await.map_err(|error| error.to_string())?;
    let volume: PersistentVolume = views::from_value(volume).map_err(|error| error.to_string())?;
    let Some((to, state)) = claims::move_of(&volume) else { return Ok(()) };
    let Some(local) = LocalVolume::of(&volume).transpose()? else { return Ok(()) };
    match (step, state) {
        (Step::Copy, MoveState::Copying) => copy(context, &volume, &local, to, sent).await,
        (Step::Stop, MoveState::Copying) => {
            copy(context, &volume, &local, to, sent).await?;
            write_state(context, &volume, MoveState::Stopping).await?;
            let message = format!("Its pods will stop briefly and restart on {to}");
            record(context, &volume, false, "VolumeMoving", message);
            Ok(())
        }
        (Step::Finish, MoveState::Stopping) => {
            let finished = finish(context, &volume, &local, to, sent).await;
            if finished.is_err() {
                sent.remove(&local.name);
                // Its pods go on here meanwhile.
                write_state(context, &volume, MoveState::Copying).await?;
            }
            finished
        }
        _ => Ok(()),
    }
}

/// Sends what has changed since the last round while pods may write, until little is left.
async fn copy(
    context: &Context,
    volume: &PersistentVolume,
    local: &LocalVolume,
    to: &str,
    sent: &mut Sent,
) -> Result<(), String> {
    if !local.is_made {
        // The other node makes the data, unless they come from here.
        return match &local.copy_of {
            Some(source) => Err(format!("it has not been populated from {source} yet")),
            None => Ok(()),
        };
    }
    for _ in 0..ROUNDS_MAX {
        let is_first = is_first_round(context, sent, local, to);
        let Some(next) = context.local.next_round(&local.name, is_first).await? else {
            let question = context.local.empty_round(&local.name)?;
            return send(context, volume, to, question, (true, false)).await;
        };
        let bytes = next.bytes();
        if let Err(reason) = send(context, volume, to, next, (is_first, false)).await {
            sent.remove(&local.name);
            return Err(reason);
        }
        sent.insert(local.name.clone(), to.to_owned());
        if bytes < SMALL {
            break;
        }
    }
    Ok(())
}

/// Whether all data have to be sent: the other node has none, or this one cannot tell what has changed since.
fn is_first_round(context: &Context, sent: &Sent, local: &LocalVolume, to: &str) -> bool {
    sent.get(&local.name).is_none_or(|known| known != to) || !context.local.has_sent(&local.name)
}

/// Sends the rest of a volume that no pod uses any longer. A pod that comes now sees that the volume leaves.
async fn finish(
    context: &Context,
    volume: &PersistentVolume,
    local: &LocalVolume,
    to: &str,
    sent: &mut Sent,
) -> Result<(), String> {
    let folder = context.folders.clone();
    if blocking(move || ClaimedVolumes::in_use(&folder)).await?.contains(&local.name) {
        return Ok(());
    }
    release_claims(context).await;
    if local.is_made || context.local.names().contains(&local.name) {
        let is_first = is_first_round(context, sent, local, to);
        let rest = context.local.last_round(&local.name, is_first).await?;
        send(context, volume, to, rest, (is_first, true)).await?;
    }
    let noted = context.local.note_moved(&local.name, to);
    noted.map_err(|error| format!("failed to record the move: {error}"))?;
    if !write_state(context, volume, MoveState::Copied).await? {
        context.local.forget_moved(&local.name);
    }
    sent.remove(&local.name);
    context.local.forget_sent(&local.name);
    Ok(())
}

/// Says in the API how far a move is. Nothing is written to a volume that moves elsewhere by now, or not at all: then this
/// returns false.
async fn write_state(context: &Context, volume: &PersistentVolume, state: MoveState) -> Result<bool, String> {
    let path = format!("/api/v1/persistentvolumes/{}", volume.metadata.name.as_deref().unwrap_or_default());
    let mut known = volume.clone();
    for _ in 0..WRITES_MAX {
        if claims::move_of(&known) != claims::move_of(volume) {
            return Ok(false);
        }
        let version = &known.metadata.resource_version;
        let annotations = json!({claims::MOVE_STATE: state.as_str()});
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": annotations}});
        match context.client.patch(&path, PatchKind::Merge, &patch).await {
            Ok(_) => return Ok(true),
            Err(error) if error.is_conflict() => {
                let found = context.client.get(&path).await.map_err(|error| error.to_string())?;
                known = views::from_value(found).map_err(|error| error.to_string())?;
            }
            Err(error) => return Err(error.to_string()),
        }
    }
    Err("failed to update the PersistentVolume: too many conflicts".to_owned())
}

/// Records an event at the claim of a volume.
pub(crate) fn record(
    context: &Context,
    volume: &PersistentVolume,
    warning: bool,
    reason: &'static str,
    message: String,
) {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
    let text = |value: Option<String>| value.unwrap_or_default();
    let object = Involved {
        kind: "PersistentVolumeClaim",
        namespace: text(claim.namespace),
        name: text(claim.name),
        uid: text(claim.uid),
    };
    context.events.record(AgentEvent { object, field_path: None, warning, reason: reason.to_owned(), message });
}

/// Sends a round to another node, and waits until it has the data on its disk.
async fn send(
    context: &Context,
    volume: &PersistentVolume,
    to: &str,
    round: Round,
    (is_first, is_last): (bool, bool),
) -> Result<(), String> {
    let Some(tls) = &context.to_agents else {
        return Err("this agent cannot connect to other agents".to_owned());
    };
    let node = context.client.get(&format!("/api/v1/nodes/{to}")).await.map_err(|error| error.to_string())?;
    let node: Node = views::from_value(node).map_err(|error| error.to_string())?;
    let address = agent_address(&node).ok_or_else(|| format!("{to} has not reported its agent's address"))?;
    let text = |error: &dyn std::fmt::Display| format!("the agent of {to} at {address}: {error}");
    let connecting = within(CONNECT_DEADLINE, "the connection", TcpStream::connect(address));
    let stream = connecting.await.map_err(|error| text(&error))?.map_err(|error| text(&error))?;
    let server = identity::names::agent_server_name(to).map_err(|error| text(&error))?;
    let stream = identity::handshake::connect(Arc::clone(tls), server, stream, CONNECT_DEADLINE).await;
    let stream = stream.map_err(|error| text(&error))?;
    let deadline = ROUND_BASE + Duration::from_secs(round.bytes() / BYTES_PER_SECOND);
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let path = format!("/volumes/{name}?size={}&first={is_first}&last={is_last}", round.size);
    let request = http::Request::post(path)
        .header(http::header::HOST, address.to_string())
        .body(StreamBody::new(round.frames().map(|frame| frame.map(Frame::data)).boxed()))
        .map_err(|error| text(&error))?;
    let exchange = async {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(connection);
        let answer = sender.send_request(request).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        driver.abort();
        Ok::<_, hyper::Error>((status, body.map(|body| body.to_bytes()).unwrap_or_default()))
    };
    let (status, body) = within(deadline, "sending the data", exchange)
        .await
        .map_err(|error| text(&error))?
        .map_err(|error| text(&error))?;
    if status == http::StatusCode::OK {
        return Ok(());
    }
    if status == http::StatusCode::NOT_FOUND {
        return Err(text(&"its release does not support volume moves: upgrade it"));
    }
    Err(text(&String::from_utf8_lossy(&body)))
}

/// Where a node's agent listens.
fn agent_address(node: &Node) -> Option<SocketAddr> {
    let status = node.status.as_ref()?;
    let address = status.addresses.iter().flatten().find(|address| address.type_ == "InternalIP")?;
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    Some(SocketAddr::new(address.address.parse::<IpAddr>().ok()?, u16::try_from(port).ok()?))
}

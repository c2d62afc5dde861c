//! Kubernetes Events of this node, most of them about pods: queued without waiting and posted by one task, which counts repetitions.

use crate::limits::{EVENT_ATTEMPTS_MAX, EVENT_COUNTS_MAX, EVENTS_MAX, WRITE_PAUSE};
use base::Backoff;
use client::{Call, Client, Error};
use http::Method;
use jiff::Timestamp;
use objects::time;
use runtime::PodRef;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// The longest message that the API takes.
const MESSAGE_BYTES_MAX: usize = 1024;

/// The object that an event is about.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Involved {
    /// `Pod`, `Service` or `Node`.
    pub kind: &'static str,
    /// Its namespace; empty for a node.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// kubectl finds the events of an object by its uid.
    pub uid: String,
}

/// An event.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AgentEvent {
    /// The object that it is about.
    pub object: Involved,
    /// The container that the event is about, if it is about one, such as `spec.containers{web}`.
    pub field_path: Option<String>,
    /// Whether its type is `Warning`, not `Normal`.
    pub warning: bool,
    /// One word, such as `Pulled` or `BackOff`.
    pub reason: String,
    /// The text for people.
    pub message: String,
}

impl Involved {
    /// The namespace of its events.
    fn event_namespace(&self) -> &str {
        if self.namespace.is_empty() { "default" } else { &self.namespace }
    }
}

impl From<PodRef> for Involved {
    fn from(pod: PodRef) -> Self {
        Self { kind: "Pod", namespace: pod.namespace, name: pod.name, uid: pod.uid }
    }
}

/// An event, and the time at which it happened.
pub type QueuedEvent = (AgentEvent, Timestamp);

/// Queues events.
#[derive(Debug, Clone)]
pub struct EventRecorder {
    sender: mpsc::Sender<QueuedEvent>,
}

impl EventRecorder {
    /// A recorder, and the queue for [`post_events`].
    pub fn new() -> (Self, mpsc::Receiver<QueuedEvent>) {
        let (sender, receiver) = mpsc::channel(EVENTS_MAX);
        (Self { sender }, receiver)
    }

    /// Queues an event, or drops it when the queue is full.
    pub fn record(&self, event: AgentEvent) {
        if self.sender.try_send((event, base::clock::now())).is_err() {
            tracing::debug!("event queue is full, dropping event");
        }
    }
}

/// Posts the queued events until all recorders are dropped. `permits` limits the concurrent posts of all nodes that
/// share it.
pub async fn post_events(
    client: Arc<Client>,
    node: String,
    mut queue: mpsc::Receiver<QueuedEvent>,
    permits: Option<Arc<Semaphore>>,
) {
    // The suffix of each Event object's name, and its count, by the event's hash: most events never repeat.
    let mut posted: HashMap<u64, (String, i64)> = HashMap::new();
    while let Some((event, at)) = queue.recv().await {
        let _permit = match &permits {
            Some(permits) => permits.acquire().await.ok(),
            None => None,
        };
        if posted.len() >= EVENT_COUNTS_MAX {
            posted.clear();
        }
        let key = posted.hasher().hash_one(&event);
        let path = format!("/api/v1/namespaces/{}/events", event.object.event_namespace());
        let mut pause = Backoff::doubling(WRITE_PAUSE.0, WRITE_PAUSE.1);
        for _ in 0..EVENT_ATTEMPTS_MAX {
            let (suffix, count) = posted.get(&key).cloned().unwrap_or_else(|| (base::random::suffix(10), 0));
            let call = if count == 0 {
                Call::new(Method::POST, path.as_str()).json(&event_object(&event, &node, &suffix, at))
            } else {
                let patch = json!({"count": count + 1, "lastTimestamp": time::format(at)});
                Call::new(Method::PATCH, format!("{path}/{}", event_name(&event, &suffix)))
                    .body("application/merge-patch+json", patch.to_string())
            };
            // Boxed, so that an idle node does not keep the memory of a call.
            match Box::pin(send(&client, call)).await {
                Ok(()) => {
                    posted.insert(key, (suffix, count + 1));
                    break;
                }
                // The Event object has been deleted: create a new one.
                Err(error) if error.is_not_found() && posted.remove(&key).is_some() => {}
                Err(error) if error.is_transient() => pause.wait().await,
                Err(error) => {
                    tracing::debug!(%error, reason = %event.reason, "failed to post event");
                    break;
                }
            }
        }
    }
}

/// Makes a call without parsing a successful response.
async fn send(client: &Client, call: Call) -> Result<(), Error> {
    let response = client.request(call).await?;
    if response.status.is_success() { Ok(()) } else { Err(response.refusal()) }
}

/// The name of an Event object.
fn event_name(event: &AgentEvent, suffix: &str) -> String {
    let name = event.object.name.as_str();
    format!("{}.{suffix}", name.get(..200).unwrap_or(name))
}

/// As much of a message as an event holds. A driver's or a program's error may be of any length.
pub fn bounded(message: &str) -> &str {
    &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]
}

/// The Event object to create.
fn event_object(event: &AgentEvent, node: &str, suffix: &str, at: Timestamp) -> Value {
    let Involved { kind, namespace, name, uid } = &event.object;
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": event_name(event, suffix), "namespace": event.object.event_namespace()},
        "involvedObject": {"apiVersion": "v1", "kind": kind, "namespace": namespace, "name": name, "uid": uid},
        "type": if event.warning { "Warning" } else { "Normal" },
        "reason": event.reason,
        "message": bounded(&event.message),
        "source": {"component": "kubelet", "host": node},
        "reportingComponent": "kubelet",
        "reportingInstance": node,
        "firstTimestamp": time::format(at),
        "lastTimestamp": time::format(at),
        "count": 1,
    });
    if let Some(path) = &event.field_path {
        object["involvedObject"]["fieldPath"] = json!(path);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_queued_with_the_time_at_which_it_was_recorded() {
        let object = PodRef { namespace: "ns".into(), name: "p".into(), uid: "u".into() }.into();
        let event = AgentEvent { object, field_path: None, warning: false, reason: "R".into(), message: "m".into() };
        let (recorder, mut queue) = EventRecorder::new();
        let before = base::clock::now();
        recorder.record(event.clone());
        let after = base::clock::now();
        let (queued, at) = queue.try_recv().unwrap();
        assert_eq!(queued, event);
        assert!((before..=after).contains(&at), "{at}");
    }

    #[test]
    fn events_name_their_pod_and_are_truncated() {
        let pod = PodRef { namespace: "ns".into(), name: "p".into(), uid: "u".into() };
        let event = AgentEvent {
            object: pod.into(),
            field_path: Some("spec.containers{c}".into()),
            warning: true,
            reason: "BackOff".into(),
            message: "ü".repeat(900),
        };
        let object = event_object(&event, "n", "x", Timestamp::UNIX_EPOCH);
        assert_eq!(object["metadata"]["name"], "p.x");
        assert_eq!(object["involvedObject"]["fieldPath"], "spec.containers{c}");
        assert_eq!((&object["involvedObject"]["kind"], &object["involvedObject"]["uid"]), (&json!("Pod"), &json!("u")));
        assert!(object["message"].as_str().unwrap().len() <= MESSAGE_BYTES_MAX);
    }
}

//! Follows which pods are bound or ready, or which nodes are ready, with one watch that resumes on any member.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use harness::Error;
use http::{Method, StatusCode};
use serde::Deserialize;
use testkit::Wait;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::api::{Api, JSON, failed, has_status};
use crate::manifests::{NODES, PODS};

/// Interval between progress lines.
const PROGRESS: Duration = Duration::from_secs(5);
/// A wait fails when its count has not reached a new maximum for this long.
const STALLED: Duration = Duration::from_secs(120);
/// Pause before a watch is reopened.
const RECONNECT: Duration = Duration::from_millis(50);
/// Interval at which [`Tracker::wait_for_matching`] counts.
const RECOUNT: Duration = Duration::from_millis(100);
/// Objects per page of a list.
const PAGE: usize = 2_000;

/// Which objects are tracked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    BoundPods,
    ReadyPods,
    /// The names of the pods must be unique in the cluster.
    ReadyPodsOfAllNamespaces,
    ReadyNodes,
}

impl Subject {
    fn name(self) -> &'static str {
        match self {
            Self::BoundPods => "bound pods",
            Self::ReadyPods | Self::ReadyPodsOfAllNamespaces => "ready pods",
            Self::ReadyNodes => "ready nodes",
        }
    }

    /// The collection, up to where more query parameters can follow. The server drops most events.
    fn path(self) -> String {
        match self {
            Self::BoundPods => format!("{PODS}?fieldSelector=spec.nodeName%21%3D&"),
            Self::ReadyPods => format!("{PODS}?fieldSelector=status.phase%3DRunning&"),
            Self::ReadyPodsOfAllNamespaces => "/api/v1/pods?fieldSelector=status.phase%3DRunning&".to_owned(),
            Self::ReadyNodes => format!("{NODES}?"),
        }
    }

    /// The media types of a list and of a watch.
    fn accept(self) -> (&'static str, &'static str) {
        match self {
            Self::BoundPods => (
                "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
                "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
            ),
            Self::ReadyPods | Self::ReadyPodsOfAllNamespaces | Self::ReadyNodes => (JSON, JSON),
        }
    }

    fn includes(self, object: &Object) -> bool {
        let ready = |condition: &Condition| condition.r#type == "Ready" && condition.status == "True";
        self == Self::BoundPods
            || (object.metadata.deletion_timestamp.is_none() && object.status.conditions.iter().any(ready))
    }
}

/// The tracked objects.
#[derive(Debug, Default)]
pub struct Tracked {
    /// Their names, each with the name of its node if the watch includes it.
    pub members: HashMap<String, String>,
    /// When the watch first showed each pod as ready; only for [`Subject::ReadyPodsOfAllNamespaces`].
    pub ready_at: HashMap<String, Instant>,
    /// How often an object has left the set.
    pub departures: usize,
    /// Why the watch last failed.
    error: Option<String>,
}

impl Tracked {
    /// Applies a watch event and returns its resourceVersion; `None` if a new list is needed.
    fn apply(&mut self, subject: Subject, line: &[u8]) -> Option<String> {
        let Event { r#type, object } = serde_json::from_slice(line).ok()?;
        let included = match r#type.as_str() {
            "ADDED" | "MODIFIED" => subject.includes(&object),
            "DELETED" => false,
            "BOOKMARK" => return Some(object.metadata.resource_version),
            _ => return None,
        };
        if included && subject == Subject::ReadyPodsOfAllNamespaces {
            self.ready_at.entry(object.metadata.name.clone()).or_insert_with(Instant::now);
        }
        if included {
            self.members.insert(object.metadata.name, object.spec.node_name);
        } else if self.members.remove(&object.metadata.name).is_some() {
            self.departures += 1;
        }
        Some(object.metadata.resource_version)
    }

    fn replace(&mut self, members: HashMap<String, String>) {
        self.departures += self.members.keys().filter(|name| !members.contains_key(*name)).count();
        self.members = members;
    }
}

/// Tracks until it is dropped.
pub struct Tracker {
    subject: Subject,
    pub tracked: watch::Receiver<Tracked>,
    task: JoinHandle<()>,
}

impl Tracker {
    /// Lists the objects and then follows their changes.
    pub async fn start(apis: &[Api], subject: Subject) -> Result<Self, Error> {
        let mut own = Vec::new();
        for api in apis {
            own.push(api.connect().await?);
        }
        let (sender, tracked) = watch::channel(Tracked::default());
        let version = list(&own[0], subject, &sender).await?;
        Ok(Self { subject, tracked, task: tokio::spawn(follow(own, subject, sender, version)) })
    }

    /// The number of tracked objects.
    pub fn count(&self) -> usize {
        self.tracked.borrow().members.len()
    }

    /// Returns as soon as `wanted` objects are tracked. `check` is called now and then, and can abort the wait.
    pub async fn wait_for(&self, wanted: usize, check: impl Fn() -> Result<(), Error>) -> Result<(), Error> {
        let (mut tracked, mut progress) = (self.tracked.clone(), Progress::new(wanted));
        loop {
            match timeout(PROGRESS, tracked.wait_for(|tracked| tracked.members.len() >= wanted)).await {
                Ok(reached) => return reached.map(drop).map_err(failed("watch")),
                Err(_) => check()?,
            }
            progress.report(self, self.count())?;
        }
    }

    /// As [`Tracker::wait_for`], but counts only objects whose name and node match, and is less precise.
    pub async fn wait_for_matching(
        &self,
        wanted: usize,
        matches: impl Fn(&str, &str) -> bool,
        check: impl Fn() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (mut progress, mut next) = (Progress::new(wanted), Instant::now() + PROGRESS);
        let outcome = async || {
            // Counting reads every object, on the cores that are being measured.
            if self.count() < wanted && Instant::now() < next {
                return None;
            }
            let count = self.tracked.borrow().members.iter().filter(|(name, node)| matches(name, node)).count();
            if count >= wanted {
                return Some(Ok(()));
            }
            if Instant::now() < next {
                return None;
            }
            next += PROGRESS;
            check().and_then(|()| progress.report(self, count)).err().map(Err)
        };
        // `Progress` ends a wait that stalls.
        Wait::new("matching objects").within(Duration::MAX).every(RECOUNT).poll_async(outcome).await?
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Prints how far a wait is, and detects that it has stalled.
struct Progress {
    wanted: usize,
    began: Instant,
    highest: (usize, Instant),
}

impl Progress {
    fn new(wanted: usize) -> Self {
        Self { wanted, began: Instant::now(), highest: (0, Instant::now()) }
    }

    fn report(&mut self, tracker: &Tracker, count: usize) -> Result<(), Error> {
        let state = format!("{count} of {} {}", self.wanted, tracker.subject.name());
        println!("  {state} after {} s", self.began.elapsed().as_secs());
        if count > self.highest.0 {
            self.highest = (count, Instant::now());
        }
        if self.highest.1.elapsed() < STALLED {
            return Ok(());
        }
        let error = tracker.tracked.borrow().error.clone().unwrap_or_else(|| "none".into());
        Err(Error::Aborted(format!("no progress for {STALLED:?} at {state}; last watch error: {error}")))
    }
}

async fn follow(apis: Vec<Api>, subject: Subject, sender: watch::Sender<Tracked>, version: String) {
    let mut version = Some(version);
    for api in apis.iter().cycle() {
        if let Err(error) = watch_once(api, subject, &sender, &mut version).await {
            sender.send_modify(|tracked| tracked.error = Some(error.to_string()));
        }
        sleep(RECONNECT).await;
    }
}

/// Applies events until the watch ends. `version` is where to resume; `None` means after a new list.
async fn watch_once(
    api: &Api,
    subject: Subject,
    sender: &watch::Sender<Tracked>,
    version: &mut Option<String>,
) -> Result<(), Error> {
    // Unlike a list, this is not retried on a member that is down.
    api.send(Method::GET, "/version", Bytes::new()).await?;
    let from = match version.take() {
        Some(from) => from,
        None => list(api, subject, sender).await?,
    };
    let path = format!("{}watch=true&allowWatchBookmarks=true&resourceVersion={from}", subject.path());
    let opened = api.watch(&path, subject.accept().1).await;
    let expired = opened.as_ref().is_err_and(|error| has_status(error, StatusCode::GONE));
    *version = (!expired).then_some(from);
    let mut lines = opened?;
    while let Some(batch) = lines.next().await {
        sender.send_modify(|tracked| {
            for line in batch {
                *version = tracked.apply(subject, line);
                if version.is_none() {
                    tracked.error = Some(String::from_utf8_lossy(line).into_owned());
                    break;
                }
            }
        });
        if version.is_none() {
            println!("  the watch of {} failed; listing again", subject.name());
            break;
        }
    }
    Ok(())
}

/// Replaces the tracked objects and returns the list's resourceVersion.
async fn list(api: &Api, subject: Subject, sender: &watch::Sender<Tracked>) -> Result<String, Error> {
    let (mut members, mut position) = (HashMap::new(), String::new());
    loop {
        let path = format!("{}limit={PAGE}{position}", subject.path());
        let body = api.attempt(&Method::GET, &path, subject.accept().0, Bytes::new()).await??;
        let page: List = serde_json::from_slice(&body).map_err(failed("parse a list"))?;
        let included = page.items.into_iter().flatten().filter(|object| subject.includes(object));
        members.extend(included.map(|object| (object.metadata.name, object.spec.node_name)));
        if page.metadata.r#continue.is_empty() {
            sender.send_modify(|tracked| tracked.replace(members));
            return Ok(page.metadata.resource_version);
        }
        position = format!("&continue={}", base::percent::encode(&page.metadata.r#continue));
    }
}

#[derive(Deserialize)]
struct Event {
    r#type: String,
    object: Object,
}

#[derive(Deserialize)]
struct List {
    metadata: Metadata,
    items: Option<Vec<Object>>,
}

/// The few fields of an object that benchmarks read.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Object {
    pub metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    name: String,
    pub resource_version: String,
    deletion_timestamp: Option<String>,
    /// Of a list.
    r#continue: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: String,
    status: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(kind: &str, name: &str, ready: &str) -> Vec<u8> {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        let object = json!({"metadata": {"name": name, "resourceVersion": "7"}, "status": status});
        json!({"type": kind, "object": object}).to_string().into_bytes()
    }

    #[test]
    fn only_transitions_from_ready_count_as_departures() {
        let mut tracked = Tracked::default();
        let events = [
            ("ADDED", "a", "False"),
            ("MODIFIED", "a", "True"),
            ("ADDED", "b", "True"),
            ("ADDED", "c", "True"),
            ("MODIFIED", "a", "Unknown"),
            ("MODIFIED", "a", "Unknown"),
            ("DELETED", "b", "True"),
            ("BOOKMARK", "", ""),
        ];
        for (kind, name, ready) in events {
            assert_eq!(tracked.apply(Subject::ReadyNodes, &event(kind, name, ready)).as_deref(), Some("7"));
        }
        assert_eq!((tracked.members.len(), tracked.departures), (1, 2));
        tracked.replace(HashMap::from([("a".to_owned(), String::new())]));
        assert_eq!(tracked.departures, 3, "c is missing from the list");
    }

    #[test]
    fn watch_error_event_forces_a_relist() {
        let expired = br#"{"type":"ERROR","object":{"kind":"Status","status":"Failure","code":410}}"#;
        assert_eq!(Tracked::default().apply(Subject::BoundPods, expired), None);
    }
}

//! `metrics.k8s.io`: the usage of nodes and pods, which `kubectl top` reads.
//!
//! Objects are selected in this master's state, and their samples are looked up on the leader, a batch at a time. As with
//! metrics-server, objects without a sample are left out, and lists have no pages.

mod item;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use objects::{Status, kind};
use registry::Target;
use state::Stored;
use store::usage::NAMES_MAX;
use store::{Store, UsageRequest, UsageResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::access::limiter::Permit;
use crate::context::RequestContext;
use crate::describe::table::Include;
use crate::errors;
use crate::http::negotiate;
use crate::http::reply::{self, Response};
use crate::memory::Reservation;
use crate::outbound::aggregation::metrics_api::GROUP;
use crate::outbound::aggregation::request_info::{RequestInfo, RequestTarget};
use crate::verbs::revision::{self, Consistency};
use crate::verbs::selection::Selection;
use item::{Item, Presentation};

/// The memory of a list: a few rendered batches, and the references to its objects.
const LIST_BYTES: usize = 1 << 20;

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    Nodes,
    Pods,
}

impl Subject {
    fn kind(self) -> &'static str {
        match self {
            Self::Nodes => "NodeMetrics",
            Self::Pods => "PodMetrics",
        }
    }

    /// Whether an object can have metrics: pods only while they run.
    fn is_measured(self, object: &Stored) -> bool {
        self == Self::Nodes || object.meta().field("status.phase") == "Running"
    }
}

/// Answers an authorized request for this version of the group.
///
/// # Errors
/// 404 for an object without a sample and for other resources, 405 for anything but get and list, 503 without a leader.
pub async fn answer(
    context: &RequestContext,
    request: &RequestInfo,
    version: &str,
    permit: Permit,
) -> Result<Response, Status> {
    let (subject, target) = target(request)?;
    let presentation = Presentation {
        kind: subject.kind(),
        api_version: format!("{GROUP}/{version}"),
        form: negotiate::form(&context.headers)?,
        is_list: target.name.is_none(),
        include: Include::parse(&context.query)?,
        now: base::clock::now(),
    };
    let (store, presentation) = (context.api.store.clone(), Arc::new(presentation));
    let mut memory = context.reserve(if target.name.is_none() { LIST_BYTES } else { 0 }).await?;
    memory.set_awaits_client(false);
    let reader = Reader { store, subject, presentation, permit, _memory: memory, deadline: context.deadline };
    let selection = Selection::parse(&target, &context.query)?;
    let state = revision::state(context, Consistency::Latest, &target.kind.resource()).await?;
    let Some(name) = &target.name else {
        let select = move || -> Vec<Arc<Stored>> {
            selection.of(&state, None).filter(|object| subject.is_measured(object)).cloned().collect()
        };
        let objects = reader.permit.pacer.spawn_blocking(select).await?;
        return list(reader, objects).await;
    };
    let object = state.get(&target.key()).cloned().ok_or_else(|| Status::not_found("", &target.kind.plural, name))?;
    let entry = if subject.is_measured(&object) { reader.entries(&[object]).await? } else { String::new() };
    if entry.is_empty() {
        let mut status = Status::not_found(GROUP, &subject.kind().to_lowercase(), name);
        status.message.push_str(match subject {
            Subject::Nodes => ": its agent has reported no usage in the last minute",
            Subject::Pods => ": the pod is not running, has only just started, or its node reports no usage",
        });
        return Err(status);
    }
    Ok(reply::json(200, reader.presentation.alone(entry)))
}

/// The nodes or pods that a request is about.
fn target(request: &RequestInfo) -> Result<(Subject, Target), Status> {
    let RequestTarget::Resource { resource, subresource, namespace, name, .. } = &request.target else {
        return Err(Status::no_such_path());
    };
    let subject = match (resource.as_str(), subresource.as_str()) {
        ("nodes", "") if namespace.is_empty() => Subject::Nodes,
        ("pods", "") if name.is_empty() || !namespace.is_empty() => Subject::Pods,
        _ => return Err(Status::no_such_path()),
    };
    if !matches!(request.verb, "get" | "list") {
        return Err(errors::method_not_allowed());
    }
    let kind = Arc::clone(kind::by_plural("", "v1", resource).ok_or_else(Status::no_such_path)?);
    let name = (!name.is_empty()).then(|| name.clone());
    Ok((subject, Target { kind, namespace: namespace.clone(), name, subresource: None }))
}

/// Answers with a list. Batches after the first are rendered while the client reads.
async fn list(reader: Reader, objects: Vec<Arc<Stored>>) -> Result<Response, Status> {
    let entries = reader.entries(&objects[..objects.len().min(NAMES_MAX)]).await?;
    let (mut is_empty, first) = (entries.is_empty(), reader.presentation.head() + &entries);
    if objects.len() <= NAMES_MAX {
        return Ok(reply::json(200, first + "]}"));
    }
    let (chunks, read) = mpsc::channel(1);
    tokio::spawn(async move {
        let send = |chunk| timeout_at(reader.deadline, chunks.send(chunk));
        for batch in objects.chunks(NAMES_MAX).skip(1) {
            let chunk = match reader.entries(batch).await {
                Ok(entries) if entries.is_empty() => continue,
                Ok(entries) if std::mem::take(&mut is_empty) => Ok((Bytes::from(entries), false)),
                Ok(entries) => Ok((Bytes::from(format!(",{entries}")), false)),
                Err(status) => Err(io::Error::other(status.message)),
            };
            let failed = chunk.is_err();
            // The client may have closed the connection, or read too slowly.
            if !matches!(send(chunk).await, Ok(Ok(()))) || failed {
                return;
            }
        }
        let _ = send(Ok((Bytes::from_static(b"]}"), true))).await;
    });
    Ok(reply::json_in_chunks(first.into(), read))
}

/// Reads and renders the samples of one request.
struct Reader {
    store: Store,
    subject: Subject,
    presentation: Arc<Presentation>,
    permit: Permit,
    _memory: Reservation,
    deadline: Instant,
}

impl Reader {
    /// The entries of the objects that have a sample, separated by commas. There are at most [`NAMES_MAX`] objects.
    async fn entries(&self, objects: &[Arc<Stored>]) -> Result<String, Status> {
        if objects.is_empty() {
            return Ok(String::new());
        }
        let keys = objects.iter().map(|object| &object.key);
        let request = match self.subject {
            Subject::Nodes => UsageRequest::Nodes(keys.map(|key| key.name.to_string()).collect()),
            Subject::Pods => {
                UsageRequest::Pods(keys.map(|key| (key.namespace.to_string(), key.name.to_string())).collect())
            }
        };
        let samples = self.store.usage(request, self.deadline.min(Instant::now() + store::DEADLINE)).await;
        let samples =
            samples.map_err(|error| Status::unavailable(format!("failed to read usage from the leader: {error}")))?;
        let (presentation, objects) = (Arc::clone(&self.presentation), objects.to_vec());
        self.permit.pacer.spawn_blocking(move || render(&presentation, &objects, &samples)).await
    }
}

fn render(presentation: &Presentation, objects: &[Arc<Stored>], samples: &UsageResponse) -> String {
    // A response has either nodes or pods.
    let nodes =
        objects.iter().zip(&samples.nodes).filter_map(|(node, usage)| Some(Item::of_node(node, usage.as_ref()?)));
    let pods = objects.iter().zip(&samples.pods).filter_map(|(pod, usage)| Item::of_pod(pod, usage.as_ref()?));
    nodes.chain(pods).map(|item| presentation.entry(&item).to_string()).collect::<Vec<_>>().join(",")
}

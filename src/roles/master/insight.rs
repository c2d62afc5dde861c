//! Answers `barque why`, `plan`, `history` and `undelete`, and renders the dashboard's pages.

use std::sync::Arc;
use std::time::Duration;

use apiserver::{InsightRequest, Permission, Topic};
use dashboard::{Page, Route, Surroundings, Usage};
use explain::{Access, Inspector};
use identity::Seal;
use jiff::Timestamp;
use objects::{Key, Status};
use plan::Basis;
use serde::Serialize;
use serde::de::DeserializeOwned;
use state::State;
use store::{Store, UsageRequest};
use tokio::time::Instant;

use crate::judge::SharedJudge;

/// How long a page waits for the leader's samples; it is shown without them afterwards.
const USAGE_DEADLINE: Duration = Duration::from_millis(500);

struct Caller<'a>(&'a InsightRequest);

impl Access for Caller<'_> {
    fn allows(&self, verb: &str, Key { resource, namespace, name }: &Key, subresource: &str) -> bool {
        (self.0.allows)(Permission { verb, resource, subresource, namespace, name })
    }
}

/// What only the master knows.
pub(crate) struct Master {
    /// Why its state may be out of date.
    pub staleness: Option<String>,
    pub seal: Arc<Seal>,
    pub voters: Vec<String>,
    pub judge: SharedJudge,
}

/// The answer as JSON, or the page as HTML.
pub(crate) async fn answer(store: &Store, request: InsightRequest, master: Master) -> Result<String, Status> {
    let shows_usage = matches!(&request.topic, Topic::Page(query) if Route::parse(query).page == Page::Nodes)
        && Caller(&request).allows("list", &Key::new("nodes.metrics.k8s.io", "", ""), "");
    let usage = if shows_usage { usage(store, &request.state).await } else { Usage::new() };
    // Off the workers, which also serve Raft's peers.
    base::spawn_blocking(move || compute(&request, master, usage)).await.map_err(Status::internal)?
}

fn compute(
    request: &InsightRequest,
    Master { staleness, seal, voters, judge }: Master,
    usage: Usage,
) -> Result<String, Status> {
    let (state, caller, judge) = (&request.state, Caller(request), judge.at(&request.state));
    let view = Inspector::new(state, &request.custom_kinds, &caller, &judge, base::clock::now());
    match &request.topic {
        Topic::Why(body) => in_json(body, |question| explain::why(&view, question)),
        Topic::History(body) => in_json(body, |query| explain::history::history(&view, query)),
        Topic::Undelete(body) => in_json(body, |wanted| explain::undelete::restoration(&view, wanted)),
        Topic::Plan(body, sandboxes) => {
            let basis = Basis { state, sandboxes: &**sandboxes, access: &caller, seal, voters };
            in_json(body, |change| plan::plan(&basis, change))
        }
        Topic::Page(query) => {
            let changed = i64::try_from(state.time_ms()).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
            let surroundings = Surroundings { usage, staleness: staleness.map(|reason| (reason, changed)) };
            dashboard::page(&view, &Route::parse(query), &surroundings)
        }
    }
}

fn in_json<Q: DeserializeOwned, A: Serialize>(
    body: &[u8],
    answer: impl FnOnce(&Q) -> Result<A, Status>,
) -> Result<String, Status> {
    let question =
        serde_json::from_slice(body).map_err(|error| Status::bad_request(format!("invalid request body: {error}")))?;
    serde_json::to_string(&answer(&question)?).map_err(Status::internal)
}

async fn usage(store: &Store, state: &State) -> Usage {
    let names: Vec<String> = state.list(&"nodes".into()).map(|node| node.key.name.to_string()).collect();
    let (mut usage, deadline) = (Usage::new(), Instant::now() + USAGE_DEADLINE);
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    for names in names.chunks(store::usage::NAMES_MAX) {
        let Ok(samples) = store.usage(UsageRequest::Nodes(names.to_vec()), deadline).await else { break };
        for (name, sample) in names.iter().zip(samples.nodes) {
            usage.extend(
                sample.map(|it| (name.clone(), (signed(it.cpu_nanocores / 1_000_000), signed(it.memory_bytes)))),
            );
        }
    }
    usage
}

//! The stream from which a node learns the NetworkPolicies of its pods: see [`network_model::policies::feed`].

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use network_model::policies::feed::{Change, PATH};
use objects::{Resource, Status};
use policy_feed::{Feed, Limits};
use tokio::time::{Instant, sleep_until};

use crate::access::attributes::Attributes;
use crate::access::limiter::Permit;
use crate::api::{Api, RequestClass};
use crate::context::RequestContext;
use crate::errors;
use crate::http::reply::{self, Response};
use crate::metrics::Counted;

/// The size from which an update goes on in another line.
const LINE_BYTES: usize = 256 * 1024;

/// Answers with the stream of the node that the query names. It begins with a linearizable read, so it is never older
/// than what the node knew before.
///
/// # Errors
/// 400 without a node, 403 for another node's stream, 429 for too many streams, 503 without a quorum.
pub async fn answer(context: &RequestContext) -> Result<Response, Status> {
    let node = context.query.get("node");
    if node.is_none() || context.caller.node() != node {
        context.authorize(&Attributes::path("get", PATH)).await?;
    }
    let node = node.ok_or_else(|| Status::bad_request("the parameter node is required"))?;
    let api = &context.api;
    let permit = api.acquire(RequestClass::Longrunning, &context.caller).await?;
    let state = context.latest().await.map_err(|error| errors::read(error, &Resource::from("pods")))?;
    let opening = pin!(async { Feed::open(api.store.clone(), node, &state, Limits::default()) });
    let (feed, first) = permit.pacer.run(opening, false).await;
    let lines = Lines {
        api: Arc::clone(api),
        feed,
        unsent: first.into(),
        check_at: Instant::now() + api.options.bookmark_every,
        permit,
        _counted: api.metrics.longrunning(),
    };
    let frames = stream::unfold(lines, |mut lines| async move {
        let pacer = Arc::clone(&lines.permit.pacer);
        let line = pacer.run_stream(pin!(lines.next())).await?;
        Some((Ok::<_, std::io::Error>(Frame::data(line)), lines))
    });
    let mut response = reply::of(200, "application/json", Bytes::new());
    *response.body_mut() = StreamBody::new(frames).boxed_unsync();
    Ok(response)
}

struct Lines {
    api: Arc<Api>,
    feed: Feed,
    /// The rest of the current update.
    unsent: VecDeque<Change>,
    /// When to check next that this master still has a quorum.
    check_at: Instant,
    permit: Permit,
    _counted: Counted,
}

impl Lines {
    /// The next line; `None` ends the stream, and the node opens a new one.
    async fn next(&mut self) -> Option<Bytes> {
        if self.unsent.is_empty() {
            tokio::select! {
                biased;
                () = self.api.stopping.stopped() => return None,
                () = sleep_until(self.check_at) => {
                    self.check_at = Instant::now() + self.api.options.bookmark_every;
                    let has_quorum = self.api.stopping.unless(Box::pin(self.api.has_quorum())).await?;
                    return has_quorum.then(|| Bytes::from_static(b"{\"type\":\"BOOKMARK\",\"object\":{}}\n"));
                }
                update = self.feed.next() => self.unsent = update.ok()?.into(),
            }
        }
        let mut line = br#"{"type":"MODIFIED","object":{"changes":["#.to_vec();
        let start = line.len();
        while line.len() < LINE_BYTES
            && let Some(change) = self.unsent.pop_front()
        {
            if line.len() > start {
                line.push(b',');
            }
            serde_json::to_writer(&mut line, &change).ok()?;
        }
        line.extend_from_slice(format!("],\"more\":{}}}}}\n", !self.unsent.is_empty()).as_bytes());
        Some(line.into())
    }
}

//! Follows the stream of this node's policies, at whichever master answers.

use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use client::{Error, EventKind};
use network_model::policies::feed::{Batch, Change, PATH};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::context::Context;

/// The pause before another stream is opened.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// A stream that has lasted this long has worked, and may be replaced when pods wait for it in vain.
const SETTLED: Duration = Duration::from_secs(10);

/// What the enforcer is told.
pub(super) enum Message {
    /// Changes that take effect together. The first update of a stream has everything.
    Update { changes: Vec<Change>, is_first: bool },
    /// There is no stream at the moment.
    Interrupted,
    /// A master has refused the stream. Beside new masters, that may be one of an older release.
    Refused(String),
    /// The masters are of an older release.
    NotServed,
}

/// Sends messages until their receiver is dropped.
pub(super) async fn follow(context: Arc<Context>, messages: mpsc::Sender<Message>) {
    let mut served = context.network.policies.served.subscribe();
    let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
    while !messages.is_closed() {
        let is_served = served.wait_for(Option::is_some).await.is_ok_and(|served| *served == Some(true));
        if !is_served {
            let _ = messages.send(Message::NotServed).await;
            // The sender lives as long as the context.
            let _ = served.wait_for(|served| *served == Some(true)).await;
            continue;
        }
        let opened = Instant::now();
        let message = match stream(&context, &messages).await {
            Ok(()) => Message::Interrupted,
            Err(error) if matches!(error.code(), Some(403 | 404)) => Message::Refused(error.to_string()),
            Err(error) => {
                tracing::debug!(%error, "failed to watch NetworkPolicies, retrying");
                Message::Interrupted
            }
        };
        let _ = messages.send(message).await;
        if opened.elapsed() > SETTLED {
            pause.reset();
        }
        pause.wait().await;
    }
}

/// Follows the stream on a hollow node. That only needs to know whether policies are in use, because its pods then report
/// their addresses early.
pub(crate) async fn follow_without_enforcing(context: Arc<Context>) {
    let (sender, mut messages) = mpsc::channel(1);
    let receiving = async {
        while let Some(message) = messages.recv().await {
            let Message::Update { changes, .. } = message else { continue };
            for change in changes {
                if let Change::Summary(summary) = change {
                    context.network.policies.progress.send_modify(|progress| progress.in_use = summary.in_use);
                }
            }
        }
    };
    tokio::join!(follow(Arc::clone(&context), sender), receiving);
}

/// Passes on the updates of one stream.
async fn stream(context: &Context, messages: &mpsc::Sender<Message>) -> Result<(), Error> {
    let mut watch = context.client.watch(&format!("{PATH}?node={}", context.node), None).await?;
    let (opened, mut changes, mut is_first) = (Instant::now(), Vec::new(), true);
    loop {
        let event = tokio::select! {
            event = watch.next() => event,
            () = context.network.policies.stalled.notified() => {
                if opened.elapsed() > SETTLED { None } else { continue }
            }
        };
        let Some(event) = event.transpose()? else { return Ok(()) };
        if event.kind == EventKind::Bookmark {
            continue;
        }
        let unusable =
            |error: serde_json::Error| Error::Answer { what: format!("GET {PATH}"), reason: error.to_string() };
        let batch: Batch = serde_json::from_value(event.object).map_err(unusable)?;
        changes.extend(batch.changes);
        if !batch.more {
            let update = Message::Update { changes: std::mem::take(&mut changes), is_first };
            is_first = false;
            if messages.send(update).await.is_err() {
                return Ok(());
            }
        }
    }
}

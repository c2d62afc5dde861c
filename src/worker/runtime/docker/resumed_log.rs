//! Continues a followed log when the engine restarts while the container keeps running (`live-restore`).

use super::engine::Docker;
use super::followed_log::timestamp;
use super::streams::is_running;
use crate::limits::{LOG_RESUME_DEADLINE, LOG_RESUME_RETRY};
use crate::{Error, Output, OutputStream, Result};
use bollard::query_parameters::LogsOptions;
use futures::future::ready;
use futures::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

/// The second from which a log has to be read again: that of its latest message.
#[derive(Clone)]
pub(super) struct ResumePoint(Arc<AtomicI32>);

impl ResumePoint {
    pub fn new(second: i32) -> Self {
        Self(Arc::new(AtomicI32::new(second)))
    }

    /// Passes on a log with timestamps and tracks its progress. A broken connection ends it without an error.
    pub fn track(&self, log: OutputStream) -> OutputStream {
        let second = Arc::clone(&self.0);
        let connected = log.take_while(|item| ready(!matches!(item, Err(Error::EngineUnreachable { .. }))));
        let tracked = connected.inspect(move |item| {
            if let Ok(Output { bytes, .. }) = item
                && let Some((time, _)) = timestamp(bytes)
            {
                second.fetch_max(i32::try_from(time.as_second()).unwrap_or(i32::MAX), Ordering::Relaxed);
            }
        });
        tracked.boxed()
    }
}

impl Docker {
    /// Follows a log again, with timestamps, as often as it breaks while its container runs. The reads overlap.
    pub(super) fn resume_log(&self, id: &str, point: ResumePoint) -> BoxStream<'static, OutputStream> {
        let pause = base::Backoff::doubling(LOG_RESUME_RETRY.0, LOG_RESUME_RETRY.1);
        let logs =
            stream::unfold((self.clone(), id.to_owned(), point, pause), |(docker, id, point, mut pause)| async move {
                let waiting = base::within(LOG_RESUME_DEADLINE, "waiting for the engine", docker.still_runs(&id));
                if !waiting.await.ok()?.ok()? {
                    return None;
                }
                pause.wait().await;
                let (since, tail) = (point.0.load(Ordering::Relaxed), "all".to_owned());
                let request = LogsOptions {
                    follow: true,
                    stdout: true,
                    stderr: true,
                    since,
                    timestamps: true,
                    tail,
                    ..Default::default()
                };
                let client = docker.connection().await.ok()?.client;
                let log = point.track(docker.outputs(client.logs(&id, Some(request))));
                Some((log, (docker, id, point, pause)))
            });
        logs.boxed()
    }

    /// Whether a container runs, as soon as the engine answers.
    async fn still_runs(&self, id: &str) -> Result<bool> {
        let mut pause = base::Backoff::doubling(LOG_RESUME_RETRY.0, LOG_RESUME_RETRY.1);
        loop {
            match self.inspect(id).await {
                Err(Error::EngineUnreachable { .. } | Error::Timeout { .. }) => pause.wait().await,
                found => return Ok(is_running(&found?)),
            }
        }
    }
}

//! Fetches an image from one source after another. Callers that want the same image share one transfer.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};

use futures::FutureExt;
use futures::future::Shared;
use image_model::api::{Peer, Question, Sources, Transfer};
use image_model::{Assignment, Purpose};
use tokio::sync::watch;
use tokio::time::Instant;

use super::exchange::{Exchange, Fetching, SharedFetch};
use super::limits::{BUSY_PAUSE, FETCH_QUEUE_WAIT};
use super::outcome::{FetchError, FetchProgress, ReceiveError, Source};
use super::patience::Patience;
use super::peers::{open_backup, open_peer};

type ProgressReceiver = watch::Receiver<Option<FetchProgress>>;

impl Exchange {
    /// Returns the image from the engine, or fetches it. `question` is the one that resolved to it; an assigned image needs
    /// none. The transfer is cancelled when all its callers are dropped.
    pub async fn fetch(
        self: &Arc<Self>,
        image: &image_model::Image,
        sources: &Sources,
        question: Option<Question>,
        mut on_progress: impl FnMut(&FetchProgress) + Send,
    ) -> Result<runtime::Image, FetchError> {
        let (mut outcome, mut progress) = self.join_or_begin(image, sources, question);
        progress.mark_changed();
        loop {
            tokio::select! {
                biased;
                Ok(()) = progress.changed() => {
                    let latest = progress.borrow_and_update().clone();
                    if let Some(latest) = &latest {
                        on_progress(latest);
                    }
                }
                outcome = &mut outcome => return outcome,
            }
        }
    }

    fn join_or_begin(
        self: &Arc<Self>,
        image: &image_model::Image,
        sources: &Sources,
        question: Option<Question>,
    ) -> (Shared<Fetching>, ProgressReceiver) {
        let mut fetches = self.fetches.lock().unwrap_or_else(PoisonError::into_inner);
        // The sender of the progress is dropped with its fetch.
        fetches.retain(|_, fetch| fetch.progress.has_changed().is_ok());
        if let Some(fetch) = fetches.get(&image.digest)
            && let Some(outcome) = fetch.outcome.upgrade()
        {
            return (outcome, fetch.progress.clone());
        }
        let (sender, progress) = watch::channel(None);
        let fetch = Fetch {
            exchange: Arc::clone(self),
            image: image.clone(),
            transfer: Transfer { receiver: self.node.clone(), digest: image.digest.clone(), question },
            progress: sender,
        };
        let outcome = fetch.run(sources.clone()).boxed().shared();
        if let Some(weak) = outcome.downgrade() {
            fetches.insert(image.digest.clone(), SharedFetch { outcome: weak, progress: progress.clone() });
        }
        (outcome, progress)
    }
}

/// A source, with what it takes to ask it.
enum Candidate {
    Peer(Peer),
    Backup,
}

impl Candidate {
    fn source(&self) -> Source {
        match self {
            Self::Peer(peer) => Source::Node(peer.node.clone()),
            Self::Backup => Source::Backup,
        }
    }
}

struct Fetch {
    exchange: Arc<Exchange>,
    image: image_model::Image,
    transfer: Transfer,
    progress: watch::Sender<Option<FetchProgress>>,
}

impl Fetch {
    async fn run(self, sources: Sources) -> Result<runtime::Image, FetchError> {
        let exchange = &*self.exchange;
        let digest = &self.image.digest;
        let is_import = |(assignment, _): &(Assignment, Sources)| {
            assignment.image.digest == *digest && assignment.purpose == Purpose::Import
        };
        let must_send = self.transfer.question.is_none() && exchange.assignments.borrow().iter().any(is_import);
        let present = if must_send { exchange.keep_sendable(digest).await } else { exchange.keep(digest).await };
        if let Some(image) = present.map_err(local)? {
            return Ok(image);
        }
        let architecture = exchange.engine_architecture().await.map_err(local)?;
        if architecture != self.image.architecture {
            return Err(local(exchange.wrong_platform(&format!("linux/{}", self.image.architecture), architecture)));
        }
        let others = sources.peers.into_iter().filter(|peer| peer.node != exchange.node);
        let mut candidates: VecDeque<Candidate> = others.map(Candidate::Peer).collect();
        candidates.extend(sources.is_backed_up.then_some(Candidate::Backup));
        if candidates.is_empty() {
            return Err(FetchError::NoSource);
        }
        self.try_each(candidates).await
    }

    async fn try_each(&self, mut candidates: VecDeque<Candidate>) -> Result<runtime::Image, FetchError> {
        let exchange = &*self.exchange;
        let image_model::Image { digest, size_bytes, .. } = &self.image;
        let admission = exchange.admit(*size_bytes, FETCH_QUEUE_WAIT).await.map_err(local)?;
        let queue_deadline = Instant::now() + FETCH_QUEUE_WAIT;
        let mut failures = Vec::new();
        let mut no_room = None;
        while let Some(candidate) = candidates.pop_front() {
            let source = candidate.source();
            let mut on_progress = |received_bytes: u64| {
                self.progress.send_replace(Some(FetchProgress { source: source.clone(), received_bytes }));
            };
            on_progress(0);
            let patience = match candidates.is_empty() {
                true => Patience::without_alternative(*size_bytes),
                false => Patience::with_alternative(*size_bytes),
            };
            let opened = match &candidate {
                Candidate::Peer(peer) => Box::pin(open_peer(exchange, peer, &self.transfer)).await,
                Candidate::Backup => open_backup(exchange, &self.transfer).await,
            };
            let received = match opened {
                Ok(mut archive) => exchange.receive(digest, &mut archive, &admission, patience, &mut on_progress).await,
                Err(error) => Err(error),
            };
            match received {
                Ok(image) => {
                    tracing::info!(%digest, %source, "fetched image");
                    return Ok(image);
                }
                Err(ReceiveError::Busy(_)) if Instant::now() < queue_deadline => {
                    candidates.push_back(candidate);
                    tokio::time::sleep(base::random::jitter(BUSY_PAUSE)).await;
                }
                Err(ReceiveError::Busy(reason) | ReceiveError::Sender(reason)) => {
                    tracing::warn!(%digest, %source, reason, "failed to fetch image");
                    failures.push((source, reason));
                }
                // Another source's archive may be smaller: it may have one platform in place of several.
                Err(ReceiveError::NoRoom(reason)) => no_room = Some(reason),
                Err(error @ (ReceiveError::Architecture(_) | ReceiveError::Engine(_))) => return Err(local(error)),
            }
        }
        Err(no_room.map_or(FetchError::Sources(failures), FetchError::Local))
    }
}

fn local(error: impl std::fmt::Display) -> FetchError {
    FetchError::Local(error.to_string())
}

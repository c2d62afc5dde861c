//! Ends the open streams of revoked credentials.
//!
//! Streams end one by one, because a proxy may use one connection for many users. Each waits on one of a fixed number of
//! channels, chosen by its user, so that a revocation wakes few streams of others.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use access_model::dashboard::Dashboard;
use access_model::{Authentication, Record, Revocation, Session, digest};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};
use objects::records::{authorities, removed_masters};
use objects::{Resource, Status};
use registry::access::{Proof, records};
use state::Revision;
use store::Store;
use tokio::sync::watch;

use crate::http::reply::{self, Response};

const CHANNELS: usize = 256;

/// The revocations in this master's state.
pub struct Revocations {
    store: Store,
    channels: Vec<watch::Sender<()>>,
}

impl Revocations {
    pub fn new(store: Store) -> Self {
        Self { store, channels: (0..CHANNELS).map(|_| watch::Sender::new(())).collect() }
    }

    fn channel(&self, user_digest: &str) -> &watch::Sender<()> {
        let number = user_digest.get(..4).and_then(|digits| usize::from_str_radix(digits, 16).ok());
        &self.channels[number.unwrap_or(0) % CHANNELS]
    }

    /// Wakes streams whenever their credentials may have been revoked. Never returns.
    pub async fn run(&self) {
        let own = [Revocation::RESOURCE, Authentication::RESOURCE, Session::RESOURCE, Dashboard::RESOURCE]
            .map(Resource::from);
        let resources = own.into_iter().chain([removed_masters::resource(), authorities::record_key().resource]);
        let following: Vec<_> = resources.map(|resource| self.follow(resource)).collect();
        join_all(following).await;
    }

    async fn follow(&self, resource: Resource) {
        let wake_all = || self.channels.iter().for_each(|channel| channel.send_replace(()));
        loop {
            let mut watch = self.store.watch(resource.clone(), self.store.shared().revision());
            wake_all();
            while let Ok(events) = watch.next().await {
                for event in events {
                    match event.current.meta().label(records::USER_LABEL) {
                        Some(user) => self.channel(user).send_replace(()),
                        None => wake_all(),
                    }
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Ends when a credential is revoked; never without one.
    pub fn revoked(&self, proof: Option<&Proof>) -> BoxFuture<'static, ()> {
        let Some(proof) = proof.cloned() else { return std::future::pending().boxed() };
        let (store, mut changes) = (self.store.clone(), self.channel(&digest(proof.user())).subscribe());
        Box::pin(async move {
            while proof.check(&store.shared()).is_ok() {
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = session_end(&proof) => {}
                }
            }
        })
    }

    /// Withholds a response if the credential was revoked since the revision at which it was `checked`, and makes a stream
    /// break off when that happens later.
    pub fn guard(
        &self,
        proof: Option<&Proof>,
        checked: Option<Revision>,
        response: Response,
    ) -> Result<Response, Status> {
        let state = self.store.shared();
        if let Some(proof) = proof.filter(|_| checked.is_some_and(|checked| checked != state.revision())) {
            proof.check(&state).map_err(crate::errors::unauthorized)?;
        }
        Ok(response.map(|body| if body.size_hint().exact().is_some() { body } else { self.guard_body(proof, body) }))
    }

    /// Makes a body break off when the credential is revoked.
    pub fn guard_body(&self, proof: Option<&Proof>, body: reply::Body) -> reply::Body {
        if proof.is_none() || body.is_end_stream() {
            return body;
        }
        Guarded(Some((body, self.revoked(proof)))).boxed_unsync()
    }
}

/// Waits until a session may have expired, and forever for other credentials. After an outage the leader deletes the
/// session's record later than that.
async fn session_end(proof: &Proof) {
    let Proof::Session(session) = proof else { return std::future::pending().await };
    let left = Duration::try_from(session.expires.duration_since(base::clock::now())).unwrap_or_default();
    tokio::time::sleep(left.clamp(Duration::from_secs(1), Duration::from_hours(1))).await;
}

/// A body, and the revocation that ends it.
struct Guarded(Option<(reply::Body, BoxFuture<'static, ()>)>);

impl Body for Guarded {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<std::io::Result<Frame<Bytes>>>> {
        let Some((body, revoked)) = &mut self.0 else { return Poll::Ready(None) };
        if revoked.as_mut().poll(context).is_pending() {
            return Pin::new(body).poll_frame(context);
        }
        self.0 = None;
        Poll::Ready(Some(Err(std::io::Error::other("the credential was revoked"))))
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        self.0.as_ref().map(|(body, _)| body.size_hint()).unwrap_or_default()
    }
}

//! One recorded client: it creates, updates, deletes and reads a few objects that other clients write at the same time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::{Call as Request, Client};
use http::Method;
use rand::RngExt;
use rand::rngs::StdRng;

use super::subject::revision_of;
use super::traffic::{ATTEMPT, Shared};
use crate::history::{Answer, Call, Operation};

/// Keys that are worked on at a time.
const KEYS: u64 = 5;
/// Operations on a key until it is left for a new one; bounds the search of the checker.
const KEY_OPERATIONS: u64 = 80;

/// A client at work.
pub(super) struct Worker {
    pub shared: Arc<Shared>,
    pub client: Client,
    /// Position of the way that it takes.
    pub way: usize,
    pub id: u32,
    /// Average pause between two operations.
    pub pause: Duration,
    pub random: StdRng,
    /// What this client has read last: value and revision by key.
    pub seen: BTreeMap<String, (u64, u64)>,
}

impl Worker {
    /// Works until the traffic stops.
    pub async fn work(mut self) {
        let shared = Arc::clone(&self.shared);
        while !self.shared.stop.load(Ordering::SeqCst) {
            let in_flight = shared.in_flight.read().await;
            let number = self.shared.operations.fetch_add(1, Ordering::SeqCst);
            // A window of keys moves on slowly: each key is contended for a while and then left alone.
            let oldest = number / KEY_OPERATIONS;
            let key = format!("key-{}", oldest + self.random.random_range(0..KEYS));
            let value = self.shared.values.fetch_add(1, Ordering::SeqCst);
            let call = self.choose(&key, value);
            let invoked = self.shared.now();
            let answer = self.perform(&key, &call).await;
            let returned = self.shared.now();
            self.remember(&key, &call, &answer);
            let operation = Operation { client: self.id, master: self.way, key, call, invoked, returned, answer };
            self.shared.history.lock().await.operations.push(operation);
            drop(in_flight);
            tokio::time::sleep(self.random.random_range(Duration::ZERO..2 * self.pause)).await;
        }
    }

    fn choose(&mut self, key: &str, value: u64) -> Call {
        match self.random.random_range(0..100) {
            0..30 => Call::Read,
            30..55 => Call::Create { value },
            55..65 => Call::Write { value },
            65..92 => match self.seen.get(key) {
                Some((expected, _)) => Call::Compare { expected: *expected, value },
                None => Call::Read,
            },
            _ => Call::Delete,
        }
    }

    async fn perform(&self, key: &str, call: &Call) -> Answer {
        let subject = self.shared.subject;
        let path = format!("{}/{key}", subject.path);
        let request = match call {
            Call::Read => Request::get(path),
            Call::Create { value } => Request::new(Method::POST, subject.path).json(&subject.object(key, *value, None)),
            Call::Write { value } if subject.replaceable => {
                Request::new(Method::PUT, path).json(&subject.object(key, *value, None))
            }
            Call::Write { value } => Request::new(Method::PATCH, path)
                .body("application/merge-patch+json", subject.patch(*value).to_string()),
            Call::Compare { value, .. } => {
                let revision = self.seen.get(key).map(|(_, revision)| *revision);
                Request::new(Method::PUT, path).json(&subject.object(key, *value, revision))
            }
            Call::Delete => Request::new(Method::DELETE, path),
        };
        let only = self.client.endpoints().current();
        // One attempt on one master: whatever the client library would repeat must not hide in one operation.
        let answered = self.client.request_to(&only, request.deadline(ATTEMPT)).await;
        let answered = answered.and_then(|response| response.json("an operation"));
        match (call, answered) {
            (Call::Read, Ok(object)) => match (subject.value_of(&object), revision_of(&object)) {
                (Some(value), Some(revision)) => Answer::Found { value, revision },
                _ => Answer::Failed,
            },
            (Call::Delete, Ok(_)) => Answer::Done { revision: 0 },
            (_, Ok(object)) => Answer::Done { revision: revision_of(&object).unwrap_or(0) },
            (_, Err(error)) if error.is_not_found() => Answer::Absent,
            // Upstream gives a patch up, too, when others write the same object all the time.
            (Call::Write { .. }, Err(error)) if error.is_conflict() && !subject.replaceable => Answer::Failed,
            (_, Err(error)) if error.is_conflict() || error.is_already_exists() => Answer::Refused,
            (Call::Read, Err(_)) => Answer::Failed,
            (_, Err(error)) if error.is_transient() && !error.is_unknown() => Answer::Failed,
            // Everything that is not certainly "not done" may have been done.
            (_, Err(_)) => Answer::Unknown,
        }
    }

    fn remember(&mut self, key: &str, call: &Call, answer: &Answer) {
        match (call, answer) {
            (_, Answer::Found { value, revision }) => {
                self.seen.insert(key.to_owned(), (*value, *revision));
            }
            (
                Call::Create { value } | Call::Write { value } | Call::Compare { value, .. },
                Answer::Done { revision },
            ) if *revision > 0 => {
                self.seen.insert(key.to_owned(), (*value, *revision));
            }
            (_, Answer::Absent) => {
                self.seen.remove(key);
            }
            _ => {}
        }
        // Keys that the window has left are not met again.
        while self.seen.len() > 4 * usize::try_from(KEYS).unwrap_or(5) {
            self.seen.pop_first();
        }
    }
}

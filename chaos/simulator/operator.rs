//! The operator: asks the leader for a change of the cluster, again and again, until it is done or refused.

use std::sync::Arc;
use std::time::Duration;

use consensus::{Error, Leadership, Member};
use objects::records::{level, removed_masters};
use objects::{Key, Object};
use state::{Change, Origin, Refusal};
use tokio::time::Instant;

use crate::machine::{Machine, Master};
use crate::shared::Shared;
use crate::trace;

const DEADLINE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Add(u64, Member),
    Remove(u64),
    RaiseLevel,
    /// Compacts all but the newest revisions.
    Compact,
}

struct Job {
    request: Request,
    is_done: Shared<bool>,
    /// Has a second owner while an attempt is under way.
    attempt: Arc<()>,
}

#[derive(Default)]
pub struct Operator {
    jobs: Vec<Job>,
}

impl Operator {
    pub fn submit(&mut self, request: Request) {
        self.jobs.push(Job { request, is_done: Shared::default(), attempt: Arc::default() });
    }

    /// Gives up adding a master.
    pub fn cancel_join(&mut self, id: u64) {
        self.jobs.retain(|job| !matches!(job.request, Request::Add(other, _) if other == id));
    }

    /// The requests that are neither done nor refused.
    pub fn pending(&self) -> impl Iterator<Item = &Request> {
        self.jobs.iter().filter(|job| !*job.is_done.lock()).map(|job| &job.request)
    }

    /// Begins an attempt at each request that has none under way.
    pub fn attempt(&mut self, leader: &Machine) {
        self.jobs.retain(|job| !*job.is_done.lock());
        for job in self.jobs.iter().filter(|job| Arc::strong_count(&job.attempt) == 1) {
            let (request, is_done, attempt) = (job.request.clone(), job.is_done.clone(), Arc::clone(&job.attempt));
            leader.spawn(|master| async move {
                let outcome = perform(&master, request.clone()).await;
                if let Err(Error::Refused(reason)) = &outcome {
                    trace::note(None, format_args!("{request:?} is refused: {reason}"));
                }
                *is_done.lock() = matches!(outcome, Ok(()) | Err(Error::Refused(_)));
                drop(attempt);
            });
        }
    }
}

/// One attempt.
pub async fn perform(master: &Master, request: Request) -> Result<(), Error> {
    let (uid, now, deadline) = (base::random::uid(), base::clock::now(), Instant::now() + DEADLINE);
    match request {
        Request::Add(id, member) => master.consensus.add_member(id, member).await,
        Request::Remove(id) => master.consensus.remove_member(id, record_removal(master, id, &uid), deadline).await,
        Request::RaiseLevel => {
            let record = write(master, level::record_key(), level::record(state::level::LEVEL, &uid, now));
            master.consensus.if_all_know(state::level::LEVEL, record).await?
        }
        Request::Compact => {
            let until = state::Revision(master.store.shared().revision().0.saturating_sub(5));
            master.consensus.compact(until).await.map_err(|error| Error::Unavailable(error.to_string()))
        }
    }
}

/// Writes into the state that a master is removed.
pub fn record_removal(master: &Master, id: u64, uid: &str) -> impl Future<Output = Result<(), Error>> {
    write(master, removed_masters::record_key(id), removed_masters::record(id, "", uid, base::clock::now()))
}

/// Creates a record as the leader, unless it exists.
async fn write(master: &Master, key: Key, record: Result<Object, objects::Error>) -> Result<(), Error> {
    let Leadership::Leader { token } = *master.leadership.borrow() else {
        return Err(Error::Unavailable("this master is not the leader".into()));
    };
    let object = Arc::new(record.map_err(|error| Error::Refused(error.to_string()))?);
    let (absent, put) = (state::Precondition::Absent(key.clone()), Change::Put { key, object });
    match master.store.transact(Origin::Leader(token), vec![absent], vec![put], Instant::now() + DEADLINE).await {
        Ok(_) | Err(store::Error::Refused(Refusal::AlreadyExists(_))) => Ok(()),
        Err(error) => Err(Error::Unavailable(error.to_string())),
    }
}

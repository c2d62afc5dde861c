//! A store over a private copy of a state, for simulations. It has no log and no peers: writes are applied at once, and
//! reach nothing but the copy.

use std::sync::{Arc, Mutex, PoisonError};

use state::{Applied, Command, Committed, State, Token, Transaction};
use tokio::time::Instant;

use crate::proposer::BoxFuture;
use crate::{Error, FencedStore, NodeHeartbeat, Proposer, Replica, Store, UsageRequest, UsageResponse};

/// The fencing token of the copy's only tenure.
const TOKEN: Token = Token(u64::MAX);

struct Sandbox {
    replica: Arc<Replica>,
    /// The newest state; the replica has a copy for readers.
    state: Mutex<State>,
}

impl Sandbox {
    fn apply(&self, command: &Command) -> Result<Applied, Error> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let applied = state.apply(TOKEN.0, command).map_err(|error| Error::Unavailable(error.to_string()))?;
        self.replica.publish(state.reader_copy(), &applied.events);
        Ok(applied)
    }
}

/// The store of a copy of `state` that may grow by `growth_max` bytes, and the same for its scheduler and controllers.
///
/// # Errors
/// [`Error::Unavailable`] when the copy takes no command, which no state makes it do.
pub fn sandbox(state: &State, growth_max: u64) -> Result<(Store, FencedStore), Error> {
    let replica = Replica::new(state.clone());
    let sandbox = Sandbox { replica: Arc::clone(&replica), state: Mutex::new(state.clone()) };
    sandbox.apply(&Command::Lead { master: 0, incarnation: 0 })?;
    let store = Store::new(replica, Arc::new(sandbox)).limited_to(state.bytes() + growth_max);
    Ok((store.clone(), FencedStore::new(store, TOKEN)))
}

fn ready<'a, T: Send + 'a>(outcome: Result<T, Error>) -> BoxFuture<'a, Result<T, Error>> {
    Box::pin(std::future::ready(outcome))
}

impl Proposer for Sandbox {
    fn propose(&self, transaction: Transaction, _: Instant) -> BoxFuture<'_, Result<Committed, Error>> {
        ready(self.apply(&Command::Transact(vec![transaction])).and_then(|mut applied| {
            Ok(applied.answers.pop().ok_or_else(|| Error::Unavailable("the copy gave no answer".into()))??)
        }))
    }

    fn read_barrier(&self, _: Instant) -> BoxFuture<'_, Result<(), Error>> {
        ready(Ok(()))
    }

    fn heartbeat(&self, _: NodeHeartbeat, _: Instant) -> BoxFuture<'_, Result<Vec<String>, Error>> {
        ready(Ok(Vec::new()))
    }

    fn usage(&self, _: UsageRequest, _: Instant) -> BoxFuture<'_, Result<UsageResponse, Error>> {
        ready(Err(Error::Unavailable("a copy of the state has no usage".into())))
    }
}

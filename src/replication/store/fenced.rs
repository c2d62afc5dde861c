//! The store of one tenure: what the scheduler and the controllers write with. Each of its transactions carries the
//! fencing token of the tenure, so that none is applied after another leader has taken over. They get no other store,
//! so an unfenced write does not compile.

use state::{Change, Committed, Origin, Precondition, State, Token};
use tokio::time::Instant;

use crate::{DEADLINE, Error, Store, Watch};

/// Access to the state for the scheduler and the controllers, within one tenure. Cheap to clone.
#[derive(Clone)]
pub struct FencedStore {
    store: Store,
    token: Token,
}

impl FencedStore {
    /// The store of the tenure that `token` names.
    pub fn new(store: Store, token: Token) -> Self {
        Self { store, token }
    }

    /// The state on this master, which holds at least all that was committed before the tenure began.
    pub fn current(&self) -> State {
        self.store.current()
    }

    /// The size limit of the state.
    pub fn bytes_max(&self) -> u64 {
        self.store.bytes_max()
    }

    /// Wakes at every change.
    pub fn changes(&self) -> tokio::sync::watch::Receiver<state::Revision> {
        self.store.changes()
    }

    /// Changes of one resource after `from`.
    pub fn watch(&self, resource: impl Into<objects::Resource>, from: state::Revision) -> Watch {
        self.store.watch(resource, from)
    }

    /// Applies all of `changes` or none, within the tenure.
    ///
    /// # Errors
    /// As [`Store::transact`]; [`state::Refusal::Fenced`] once another leader has taken over.
    pub async fn transact(&self, preconditions: Vec<Precondition>, changes: Vec<Change>) -> Result<Committed, Error> {
        self.store.transact(Origin::Leader(self.token), preconditions, changes, Instant::now() + DEADLINE).await
    }

    /// The fencing token of the tenure.
    pub fn token(&self) -> Token {
        self.token
    }
}

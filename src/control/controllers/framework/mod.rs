//! What all controllers share: the runner and its queues, indexes, and reads and writes of the state.

pub(crate) mod backlog;
pub(crate) mod controller_refs;
pub(crate) mod finalizers;
pub(crate) mod first_pass;
pub(crate) mod indexes;
pub(crate) mod owner_index;
pub(crate) mod queue;
pub(crate) mod reads;
pub(crate) mod relations;
mod round_robin;
pub(crate) mod runner;
pub(crate) mod selector_index;
pub(crate) mod stepper;
pub(crate) mod watches;
pub(crate) mod writes;

//! One pod: the decisions about it as pure functions of its desired state, its observed state and the worker's record.

pub(crate) mod admission;
pub(crate) mod backoff;
pub(crate) mod record;
pub(crate) mod resize;
pub(crate) mod service_env;
pub(crate) mod shutdown;
pub(crate) mod status;
pub(crate) mod sync;
pub(crate) mod termination;

#[cfg(test)]
pub(crate) mod fixtures;
#[cfg(test)]
mod lifecycle_tests;
#[cfg(test)]
mod status_tests;
#[cfg(test)]
mod sync_tests;

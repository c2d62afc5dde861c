//! One pod: the decisions about it as pure functions of its desired state, its observed state and the worker's record.

pub(crate) mod admission;
pub(crate) mod app_armor;
pub(crate) mod backoff;
pub(crate) mod dns;
pub(crate) mod env;
mod env_file;
pub(crate) mod failure;
pub(crate) mod observed;
pub(crate) mod record;
pub(crate) mod resize;
pub(crate) mod runtime_spec;
pub(crate) mod service_env;
pub(crate) mod status;
pub(crate) mod sync;
pub(crate) mod termination;
pub(crate) mod view;

#[cfg(test)]
pub(crate) mod fixtures;
#[cfg(test)]
mod lifecycle_tests;
#[cfg(test)]
mod status_tests;
#[cfg(test)]
mod sync_tests;

//! The ConfigMaps, Secrets and service account tokens that pods refer to: which they are, what they hold, and caches of
//! both.
//!
//! Nothing here logs what they hold.

mod bundle;
mod cache;
mod references;
mod tokens;

pub(crate) use bundle::{ConfigBundle, ConfigData};
pub(crate) use cache::{ConfigCache, Freshness};
#[cfg(test)]
pub(crate) use references::volume_tokens;
pub(crate) use references::{TokenSpec, env_references, pull_references, volume_references};
pub(crate) use tokens::TokenCache;

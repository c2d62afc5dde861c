//! The ConfigMaps, Secrets and service account tokens that pods refer to: which they are, what they hold, and caches of
//! both.
//!
//! Nothing here logs what they hold.

mod bundle;
mod cache;
mod check;
mod references;
mod tokens;

pub use bundle::{ConfigBundle, ConfigData};
pub use cache::{ConfigCache, Freshness};
pub use references::{ConfigRef, TokenSpec, env_references, pull_references, volume_references, volume_tokens};
pub use tokens::TokenCache;

//! The client of a cluster's API: the list of masters and their health, calls that fail over, watches that notice a
//! frozen master, reflectors, the local gateway, kubeconfigs and joining.
//!
//! Not here: kinds of objects. Objects are JSON values, which their reader decodes.

mod address;
mod call;
mod client;
mod connection;
pub mod endpoints;
mod error;
mod floor;
pub mod gateway;
mod invitation;
mod join;
pub mod kubeconfig;
mod limits;
mod list;
mod metrics;
mod newest_epoch;
mod proxies;
pub mod reflector;
pub mod refusal;
mod streamed;
mod token;
mod upload;
mod watch;

pub use address::Address;
pub use call::{Call, PatchKind, Response};
pub use client::{Client, Options};
pub use connection::Pings;
pub use egress::Proxy;
pub use endpoints::Endpoints;
pub use error::Error;
pub use floor::{Marker, RevisionFloor, Rollback, Seen};
pub use gateway::Gateway;
pub use invitation::Invitation;
pub use join::join;
pub use kubeconfig::Kubeconfig;
pub use metrics::show_metrics;
pub use newest_epoch::NewestEpoch;
pub use proxies::Proxies;
pub use reflector::{ListWatch, Reflector};
pub use streamed::Streamed;
pub use token::{Plugin, Token, TokenSource};
pub use watch::{EventKind, Watch, WatchEvent};

#[cfg(test)]
mod fake;
#[cfg(test)]
mod scenarios;

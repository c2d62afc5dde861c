//! Kubeconfig files: finds the one that a command uses, and writes those of administrators and of the cluster's machines.
//!
//! | module | job |
//! |---|---|
//! | `lookup` | finds the kubeconfig for any command, and makes a client of it |
//! | `file` | builds, replaces and removes a file that is Barque's alone |
//! | `merge`, `home` | add entries to a file that has other clusters too, such as `~/.kube/config` |
//! | `member` | `barque kubeconfig`, and `barque kubeconfig --install` |
//! | `update` | `barque kubeconfig --update` |
//! | `servers` | chooses the addresses for a new kubeconfig |
//! | `renewal` | says how to renew an expiring certificate |
//!
//! The kubeconfigs of other people come from `barque user`, in `user/`.

mod added_fields;
mod file;
pub(crate) mod home;
mod lookup;
#[path = "../../machine/kubeconfig.rs"]
pub(crate) mod member;
pub(crate) mod merge;
pub(crate) mod renewal;
pub(crate) mod servers;
pub(crate) mod update;
mod yaml;

pub use self::file::{assemble, remove, replace, short};
pub use self::lookup::{administrator, certain_places, check_dates, places, places_of};

//! Kubeconfig files: finds the one that a command uses, and writes new ones.
//!
//! | module | job |
//! |---|---|
//! | `lookup` | finds the kubeconfig for any command, and makes a client of it |
//! | `directory` | finds `~/.kube` on each operating system |
//! | `file` | builds, replaces and removes a file that is Barque's alone |
//! | `merge`, `home` | add entries to a file that has other clusters too, such as `~/.kube/config` |
//! | `update` | `barque kubeconfig --update` |
//! | `servers` | chooses the addresses for a new kubeconfig |
//! | `renewal` | says how to renew an expiring certificate |
//!
//! The kubeconfigs of other people come from `barque user`, in `user/`. Those that a machine signs with its own keys come
//! from the crate `machine`.

mod added_fields;
mod directory;
mod file;
pub mod home;
mod lookup;
pub mod merge;
pub(crate) mod renewal;
pub mod servers;
pub(crate) mod update;
mod yaml;

pub(crate) use self::directory::{kube_directory, kubectl_file};
pub use self::file::{assemble, remove, replace, short, write_keeping_added_fields};
pub use self::lookup::{administrator, certain_places, check_dates, places, places_of, places_on_workstation};

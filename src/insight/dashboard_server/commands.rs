//! The operations that the dashboard shares with the commands of `barque`.
//!
//! A button must do exactly what its command does, so the command line implements [`Commands`] with its own code. Every
//! operation uses the given client, and so has only the permissions of the dashboard's user.

use std::time::Duration;

use access_model::api::{Inventory, Revoke};
use access_model::login::Profile;
use client::Client;
use dashboard::raft::Group;
use explain::ObjectRef;
use explain::undelete::{self, Restoration};
use futures::future::BoxFuture;
use plan_model::Plan;

use crate::Error;

/// The result of an operation, once it is done.
pub type Outcome<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// An object that an undelete could not create.
pub struct NotRestored {
    pub object: ObjectRef,
    pub reason: String,
}

pub trait Commands: Sync {
    /// Asks all masters for their view of the Raft group, as `barque status` does.
    fn raft_group<'a>(&self, client: &'a Client) -> BoxFuture<'a, Result<Group, client::Error>>;

    /// As `barque plan`.
    fn plan<'a>(&self, client: &'a Client, request: &'a plan_model::Request) -> Outcome<'a, Plan<String>>;

    /// As `barque drain`. Returns a sentence for each pod that could not move, and was evicted instead.
    fn drain<'a>(&self, client: &'a Client, node: &'a str) -> Outcome<'a, Vec<String>>;

    /// As `barque undelete --dry-run`.
    fn plan_undelete<'a>(&self, client: &'a Client, request: &'a undelete::Request) -> Outcome<'a, Restoration>;

    /// Carries out the result of [`Self::plan_undelete`].
    fn undelete<'a>(&self, client: &'a Client, restoration: &'a Restoration) -> BoxFuture<'a, Vec<NotRestored>>;

    /// As `barque access`.
    fn list_access<'a>(&self, client: &'a Client, deadline: Duration) -> Outcome<'a, Inventory>;

    /// As `barque revoke`.
    fn revoke<'a>(&self, client: &'a Client, request: &'a Revoke) -> Outcome<'a, ()>;

    /// Returns a kubeconfig with a session's token, with the entries that `barque login` would write.
    fn kubeconfig(&self, profile: &Profile, token: &str) -> String;
}

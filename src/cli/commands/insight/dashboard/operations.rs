//! Gives the dashboard's server the code of the commands.

use std::time::Duration;

use access_model::api::{ACCESS, Inventory, OWN_CREDENTIAL, REVOCATIONS, Revoke, Revoked};
use access_model::login::Profile;
use client::{Call, Client};
use dashboard::raft::Group;
use dashboard_server::{Commands, NotRestored, Outcome};
use explain::undelete::Restoration;
use futures::future::BoxFuture;
use plan_model::Plan;
use serde_json::json;

use crate::access::login::entries;
use crate::admin::{drain, status};
use crate::insight::{self, undelete};
use crate::kubeconfig::merge::Document;
use crate::progress::Progress;
use crate::{Error, access};

/// A drain waits for moves almost as long as the browser waits for its answer, but only briefly for disruption budgets.
const DRAIN_PATIENCE: drain::Patience = drain::Patience {
    timeout: Duration::from_mins(9),
    idle_timeout: Duration::from_secs(20),
    wait_for_exit: false,
    spares_last_working_pods: false,
};

/// Carries out the dashboard's operations with the code of the commands.
pub struct CommandLine;

/// Boxes the work of a command, and converts its error.
fn outcome<'a, T>(work: impl Future<Output = Result<T, Error>> + Send + 'a) -> Outcome<'a, T> {
    let work = Box::pin(work);
    Box::pin(async { work.await.map_err(|error| dashboard_server::Error::Command(Box::new(error))) })
}

impl Commands for CommandLine {
    fn raft_group<'a>(&self, client: &'a Client) -> BoxFuture<'a, Result<Group, client::Error>> {
        Box::pin(status::group(client))
    }

    fn plan<'a>(&self, client: &'a Client, request: &'a plan_model::Request) -> Outcome<'a, Plan<String>> {
        outcome(insight::request::ask(client, plan_model::PATH, request))
    }

    fn drain<'a>(&self, client: &'a Client, node: &'a str) -> Outcome<'a, Vec<String>> {
        outcome(async move {
            let caller = drain::Caller::Administrator;
            Ok(drain::run(client, node, caller, DRAIN_PATIENCE, &mut Progress::silent()).await?.failed_moves)
        })
    }

    fn plan_undelete<'a>(
        &self,
        client: &'a Client,
        request: &'a explain::undelete::Request,
    ) -> Outcome<'a, Restoration> {
        outcome(undelete::ask(client, request))
    }

    fn undelete<'a>(&self, client: &'a Client, restoration: &'a Restoration) -> BoxFuture<'a, Vec<NotRestored>> {
        Box::pin(async move {
            let mut failures = Vec::new();
            for result in undelete::perform(client, restoration, |_| ()).await {
                if let Some(reason) = result.error {
                    failures.push(NotRestored { object: result.object, reason });
                }
            }
            failures
        })
    }

    fn list_access<'a>(&self, client: &'a Client, deadline: Duration) -> Outcome<'a, Inventory> {
        outcome(access::request::send(client, Call::get(ACCESS).deadline(deadline)))
    }

    fn revoke<'a>(&self, client: &'a Client, request: &'a Revoke) -> Outcome<'a, ()> {
        outcome(async move {
            match access::request::post::<Revoked>(client, REVOCATIONS, request).await {
                Ok(_) => Ok(()),
                Err(Error::Access(refusal)) if refusal.starts_with(OWN_CREDENTIAL) => {
                    Err(Error::Access(format!("{OWN_CREDENTIAL}. Only “barque revoke --force” does that.")))
                }
                Err(error) => Err(error),
            }
        })
    }

    fn kubeconfig(&self, profile: &Profile, token: &str) -> String {
        let mut document = Document::default();
        entries::add(&mut document, profile, profile.cluster.servers.clone(), json!({"token": token}));
        document.to_yaml()
    }
}

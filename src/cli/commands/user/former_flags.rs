//! `barque kubeconfig --user`, which `barque user` has replaced. It is hidden, and keeps the meaning that scripts rely on:
//! `--role` replaces an existing user's role, `--renew` also renews a revoked user, and `--revoke` removes only the role.
//!
//! A `Grant` is a ClusterRole with the namespaces in which it applies. `Issuer` is the administrator's connection,
//! which has the certificate signed and prints the kubeconfig. `quorum::guard` runs a request, and gives up early if
//! the masters have no Raft quorum.

use client::Client;

use super::issue::{Issuer, RoleChange};
use super::roles::{self, Grant, UserBindings};
use crate::access::{inventory, lookalikes};
use crate::admin::quorum;
use crate::args::{IssueArgs, KubeconfigArgs};
use crate::{Error, flags};

/// Prints a kubeconfig for the user, or removes the user's role.
pub async fn run(user: &str, args: &KubeconfigArgs) -> Result<(), Error> {
    let issuer = Issuer::connect(IssueArgs {
        to: None,
        expires: args.expires,
        servers: args.servers.clone(),
        context_name: args.context_name.clone(),
        kubeconfig: args.kubeconfig.clone(),
    })?;
    let client = &issuer.client;
    if args.revoke {
        return remove_role(client, user).await;
    }

    let grant = match &args.role {
        Some(role) => Grant { role: role.clone(), namespaces: args.namespace.clone() },
        None => current_grant(client, user).await?,
    };
    quorum::guard(client, roles::check_exists(client, &grant)).await?;
    let role_change = if args.renew { RoleChange::Keep } else { RoleChange::Replace };
    issuer.issue(user, &grant, role_change).await
}

async fn current_grant(client: &Client, user: &str) -> Result<Grant, Error> {
    let bindings = quorum::guard(client, UserBindings::read(client, user)).await?;
    bindings.grant().ok_or_else(|| {
        Error::Usage(format!("user {user} has no role from `barque kubeconfig`: use --role instead of --renew"))
    })
}

/// Removes the user's role. Fails if the name was probably meant for another user.
async fn remove_role(client: &Client, user: &str) -> Result<(), Error> {
    // The inventory lists the known users. An unknown name that resembles one of them is refused.
    if let Some(inventory) = inventory::fetch_if_available(client).await? {
        lookalikes::check_known(&inventory, user, revoke_command).map_err(Error::Access)?;
    }

    let changes = quorum::guard(client, roles::remove(client, user)).await?;
    if changes.deleted.is_empty() {
        eprintln!("Warning: user {user} had no binding of `barque kubeconfig`; check the spelling.");
    }
    eprint!("{}{}", changes.removed_roles(user), changes.other_roles(user));
    eprintln!(
        "User {user} has no binding of `barque kubeconfig` now. Its certificates stay valid until they expire, or until \
         `barque revoke user/{user}`."
    );
    Ok(())
}

/// The command to offer for a user who may have been meant.
fn revoke_command(user: &str) -> String {
    if flags::user_name(user).is_ok() {
        format!("barque kubeconfig --user {user} --revoke")
    } else {
        lookalikes::revoke_command(user)
    }
}

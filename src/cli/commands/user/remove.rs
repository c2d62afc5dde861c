//! `barque user remove`: revokes all credentials of a user, and then deletes the bindings of `barque user add`.
//!
//! The credentials come first, so that a user who may change bindings cannot bind a role again in between. Nobody can remove
//! themself, so a removal always leaves an administrator.
//!
//! The *inventory* is a master's list of all known credentials, roles and revocations. `--issued` also revokes the
//! credentials that the user has created for others. `quorum::guard` runs a request, and gives up early if the masters
//! have no Raft quorum.

use access_model::api::{Inventory, OWN_CREDENTIAL, REVOCATIONS, Revoke, Revoked, Target};
use client::Client;
use explain::text::{counted, printable, quoted};
use identity::names;
use serde::Serialize;
use serde_json::json;

use super::roles::{self, Binding, Changes};
use crate::Error;
use crate::access::inventory::{self, revocation_of};
use crate::access::{lookalikes, request, revoke};
use crate::admin::quorum;
use crate::args::UserRemoveArgs;
use crate::output::aligned;

const SELF_SUBJECT_REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

/// The output of `-o json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Removal<'a> {
    #[serde(flatten)]
    revoked: &'a Revoked,
    deleted_bindings: &'a [Binding],
    remaining_bindings: &'a [Binding],
}

/// Removes the user, and says what remains to be done. A repeated run completes one that was interrupted.
pub async fn run(args: UserRemoveArgs) -> Result<(), Error> {
    let client = &request::connect(&args.options)?;
    let user = &args.user;
    check_is_not_caller(client, user).await?;

    let inventory = inventory::fetch_if_available(client).await?;
    // Refuse a name that was probably meant for another user, such as `alice` for `oidc:alice`.
    let mut warnings = String::new();
    if !args.exact
        && let Some(inventory) = &inventory
    {
        lookalikes::check_revocation(inventory, user, remove_command)
            .map_err(|refusal| Error::Access(format!("{refusal}. To remove the name as you typed it, add --exact")))?;
        warnings = lookalikes::warnings(inventory, user, remove_command);
    }

    // `is_departure` is only for a machine that revokes its own credentials in `barque leave`.
    let revocation =
        Revoke { target: Target::User(user.clone()), force: false, is_departure: false, issued: args.issued };
    let revoked: Revoked = match request::post(client, REVOCATIONS, &revocation).await {
        Ok(revoked) => revoked,
        Err(Error::Access(reason)) if reason.starts_with(OWN_CREDENTIAL) => {
            return Err(Error::Access(format!(
                "nothing was changed: {OWN_CREDENTIAL}. Ask another administrator, or run the command as root on a master"
            )));
        }
        // The cluster cannot revoke, so at least take the role away. With `--issued`, the refusal may concern only that
        // flag, and the command fails without a change.
        Err(Error::Access(reason)) if !args.issued => return Err(remove_only_roles(client, user, &reason).await),
        Err(error) => return Err(error),
    };

    let changes = quorum::guard(client, roles::remove(client, user)).await.inspect_err(|_| {
        eprintln!("The credentials of {} are revoked, but the role remains. Repeat the command.", printable(user));
    })?;

    let mut text = summary(&revoked, &changes, inventory.as_ref());
    text += &revoke::issued_text(&revocation, &revoked);
    let removal =
        Removal { revoked: &revoked, deleted_bindings: &changes.deleted, remaining_bindings: &changes.others };
    request::show(&args.options, &removal, &text);
    eprint!("{warnings}");
    Ok(())
}

/// Fails if the user is the one who runs the command. After the revocation, that user could not delete the bindings.
async fn check_is_not_caller(client: &Client, user: &str) -> Result<(), Error> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let review = quorum::guard(client, client.create(SELF_SUBJECT_REVIEWS, &review)).await?;
    if review["status"]["userInfo"]["username"] == user {
        return Err(Error::Access(
            "you cannot remove yourself: ask another administrator, or run the command as root on a master".into(),
        ));
    }
    Ok(())
}

/// Deletes only the bindings, for a cluster that cannot revoke credentials, as during an upgrade from release 0.3.0.
/// Returns the error with which the command ends.
async fn remove_only_roles(client: &Client, user: &str, reason: &str) -> Error {
    match quorum::guard(client, roles::remove(client, user)).await {
        Ok(changes) => {
            eprint!("{}{}", changes.removed_roles(user), remaining_bindings(user, &changes.others));
            Error::Access(format!(
                "the credentials of {} are STILL VALID, and cannot be revoked yet: {reason}. Then repeat this command",
                printable(user)
            ))
        }
        Err(error) => error,
    }
}

/// The command to offer for a user who may have been meant.
fn remove_command(user: &str) -> String {
    match names::node_of_user(user) {
        Some(_) => lookalikes::revoke_command(user),
        None => format!("barque user remove {}", quoted(user)),
    }
}

/// Says what was revoked and deleted, and how the user may still get access. `inventory` is from before the removal.
fn summary(revoked: &Revoked, changes: &Changes, inventory: Option<&Inventory>) -> String {
    let user = printable(&revoked.user);
    let was_added = !changes.deleted.is_empty();
    let was_revoked = inventory.is_some_and(|inventory| revocation_of(&revoked.user, inventory).is_some());

    let mut text = format!("Revoked all credentials that {user} has got so far. ");
    text += &match revoked.credentials.len() {
        0 if was_added => "The cluster knew of none that was still valid.\n".to_owned(),
        0 if was_revoked => "The user had already been removed or revoked.\n".to_owned(),
        0 => "Warning: the cluster knew of none. Check the name with `barque user list`.\n".to_owned(),
        count => format!("The cluster knew of {}.\n", counted(count, "credential")),
    };
    text += &changes.removed_roles(&revoked.user);
    text += &remaining_bindings(&revoked.user, &changes.others);

    // A user from `barque user add` has a certificate. Any other may come from one of the OIDC providers (`issuers`).
    let may_use_single_sign_on = !was_added && inventory.is_none_or(|inventory| !inventory.issuers.is_empty());
    if may_use_single_sign_on {
        text += &format!(
            "If {user} has an account at an identity provider, disable it there: otherwise the user can log in again, \
             with the roles of their groups.\n"
        );
    }
    text
}

/// A table of the bindings that are left; empty if there are none. They are not deleted, because they may have other
/// subjects, or belong to a Helm chart.
fn remaining_bindings(user: &str, bindings: &[Binding]) -> String {
    if bindings.is_empty() {
        return String::new();
    }
    let row = |binding: &Binding| {
        let namespace = binding.namespace.as_deref().unwrap_or("-");
        [binding.kind(), namespace, &binding.name, &binding.role].map(printable)
    };
    format!(
        "\nWarning: these bindings still name {}, and apply to any later credential with that name. Edit or delete them:\n{}\n",
        printable(user),
        aligned(["kind", "namespace", "name", "role"], bindings.iter().map(row).collect())
    )
}

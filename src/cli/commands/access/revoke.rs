//! `barque revoke`: asks a master to revoke credentials, and tells the administrator what is still valid afterwards.
//!
//! A user's *issued* credentials are those that the user has created for others: tokens of service accounts, join tokens,
//! and other users' certificates. They are revoked only with `--issued`, because programs may depend on them.
//! `barque user remove` and `barque leave` use parts of this file.

use std::path::Path;

use access_model::Certificate;
use access_model::api::{Credential, Kind, REVOCATIONS, Revoke, Revoked, Target, TokenTracking};
use client::{Client, Kubeconfig};
use explain::text::{counted, printable, quoted};
use identity::{client_certificate, names};

use super::args::RevokeArgs;
use super::lookalikes::{self, revoke_command};
use super::{inventory, list, request};
use crate::Error;
use crate::output::aligned;

/// The sentence that explains how a revoked person can log in again.
const NEXT_LOGIN: &str = "If they use single sign-on, their logins and ID tokens now need a new authentication at the identity \
                          provider, or `barque auth readmit` if it cannot confirm one.";

/// Runs the command.
pub async fn run(args: RevokeArgs) -> Result<(), Error> {
    let target = match args.target {
        Some(target) => target,
        // The parser requires a target or --certificate.
        None => Target::Certificate(certificate_in(&args.certificate.unwrap_or_default())?),
    };
    let client = request::connect(&args.options)?;

    // Refuse a name that was probably meant for another user, such as `alice` for `oidc:alice`. The inventory is the
    // cluster's list of all known credentials.
    let mut warnings = String::new();
    if !args.exact
        && let Target::User(name) = &target
        && let Some(inventory) = inventory::fetch_if_available(&client).await?
    {
        // `revoke_command` formats the command that these messages suggest for another name.
        lookalikes::check_revocation(&inventory, name, revoke_command)
            .map_err(|refusal| Error::Access(format!("{refusal}. To revoke the name as you typed it, add --exact")))?;
        warnings = lookalikes::warnings(&inventory, name, revoke_command);
    }

    // A departure is a machine's revocation of its own credentials in `barque leave`; see `on_departure`.
    let revocation = Revoke { target, force: args.force, is_departure: false, issued: args.issued };
    let revoked: Revoked = request::post(&client, REVOCATIONS, &revocation).await?;
    let text = match revocation.target {
        Target::User(_) => user_text(&revocation, &revoked),
        Target::Certificate(_) | Target::Id(_) => credential_text(&revoked),
    };
    request::show(&args.options, &revoked, &text);
    eprint!("{warnings}");
    Ok(())
}

/// Revokes a credential of a machine that leaves the cluster, even if the client itself uses it.
pub async fn on_departure(client: &Client, target: Target) -> Result<Revoked, Error> {
    request::post(client, REVOCATIONS, &Revoke { target, force: true, is_departure: true, issued: false }).await
}

/// Reads the client certificate from a PEM file, or from the current context of a kubeconfig.
pub fn certificate_in(path: &Path) -> Result<Certificate, Error> {
    let text = request::read_text(path)?;
    if text.contains("-----BEGIN ") {
        return Ok(client_certificate::from_pem(&text)?);
    }
    // A regular file is read again with `load`, which resolves relative paths against the file's directory. Standard
    // input and pipes can be read only once, so their text is parsed.
    let file = if path.is_file() { Kubeconfig::load(path)? } else { Kubeconfig::parse(&text)? };
    let Some(credential) = file.credential else {
        return Err(Error::Access(format!("the current context of {} has no client certificate", path.display())));
    };
    Ok(client_certificate::from_pem(credential.certificate_pem())?)
}

/// Reports the revocation of a single credential.
fn credential_text(revoked: &Revoked) -> String {
    let user = printable(&revoked.user);
    match revoked.credentials.first() {
        // The tokens of the service account `user` that one person has requested.
        Some(Credential { kind: Kind::Token, issued_by: Some(issuer), .. }) => {
            format!("Revoked the tokens of {user} that {} has requested so far.\n", printable(issuer))
        }
        // A credential that is stored in a Secret.
        Some(Credential { kind, secret: Some(secret), .. }) => {
            format!("Revoked the {}, and deleted Secret {}.\n", kind.name(), printable(secret))
        }
        Some(Credential { kind: Kind::Session, .. }) => format!(
            "Revoked one session of {user}. Their other sessions and certificates stay valid: see `barque access`.\n{NEXT_LOGIN}\n"
        ),
        _ => format!("Revoked one credential of {user}. Others of that user stay valid: see `barque access`.\n"),
    }
}

/// Reports the revocation of all credentials of a person or a node.
fn user_text(revocation: &Revoke, revoked: &Revoked) -> String {
    let user = printable(&revoked.user);
    let known = match revoked.credentials.len() {
        // No warning: the user has issued credentials, so the name is no typing error. This is usual when a revocation
        // is repeated with `--issued`.
        0 if !revoked.issued.is_empty() => "The cluster knew of none.".to_owned(),
        0 => "Warning: the cluster knew of none. Check the name with `barque access --all`.".to_owned(),
        count => format!("The cluster knew of {}.", counted(count, "credential")),
    };
    let next_steps = match names::node_of_user(&user) {
        Some(node) => format!(
            "Its pods and their tokens remain until you run `kubectl delete node {node}`.\n\
             Delete the join tokens that it may have: see `barque access`.\n"
        ),
        None => format!(
            "Its role bindings remain, and apply to new credentials. If it has an account at an identity provider, \
             end its sessions there, or disable it.\n{NEXT_LOGIN}\n{}",
            issued_text(revocation, revoked)
        ),
    };
    format!("Revoked all credentials that {user} has got so far. {known}\n{next_steps}")
}

/// Reports on the credentials that a revoked person has issued, and on those that the cluster cannot know of.
pub fn issued_text(revocation: &Revoke, revoked: &Revoked) -> String {
    // `revocation.issued` is the flag `--issued`. `revoked.issued` lists the issued credentials, with or without it.
    let mut text = if revocation.issued { also_revoked_text(revoked) } else { still_valid_text(revoked) };
    // `untracked` describes the tokens from before the cluster recorded who requests them, if any may be valid.
    if let Some(untracked) = list::untracked_tokens(revoked.token_tracking) {
        text += &format!(
            "The cluster cannot name or revoke {untracked}. To end all tokens of a service account, delete it and create \
             it again.\n"
        );
    }
    text + "Tokens and passwords that the user has read from Secrets or pods stay valid until you replace them.\n"
}

/// Lists the issued credentials after a revocation with `--issued`.
fn also_revoked_text(revoked: &Revoked) -> String {
    let user = printable(&revoked.user);
    if revoked.issued.is_empty() {
        return format!("Revoked the tokens that {user} has issued. The cluster knew of none.\n");
    }
    let mut text = format!(
        "\nAlso revoked what {user} has issued. Programs and users that depend on it need new credentials:\n{}\n",
        credential_table(&revoked.issued)
    );
    if revoked.issued.iter().any(|credential| credential.kind == Kind::Certificate) {
        text += "What these users have issued in turn stays valid: see `barque access`.\n";
    }
    text
}

/// Lists the issued credentials after a revocation without `--issued`, with the commands that revoke them.
fn still_valid_text(revoked: &Revoked) -> String {
    if revoked.issued.is_empty() {
        return String::new();
    }
    let commands = if revoked.token_tracking == TokenTracking::Off {
        // The cluster does not record who requests tokens until its upgrade is finished, and refuses `--issued`.
        "To revoke one: barque revoke id/ID".to_owned()
    } else {
        format!(
            "To revoke all of it:  barque revoke {} --issued\n\
             To revoke one:        barque revoke id/ID",
            printable(&quoted(&format!("user/{}", revoked.user)))
        )
    };
    let user = printable(&revoked.user);
    format!("\nWarning: what {user} has issued is STILL VALID:\n{}{commands}\n\n", credential_table(&revoked.issued))
}

fn credential_table(credentials: &[Credential]) -> String {
    let row = |credential: &Credential| {
        let until = credential.expires.map_or("-".into(), request::minute);
        [printable(&credential.user), list::kind_name(credential), list::short_id(&credential.id), until]
    };
    aligned(["user", "by", "id", "until (UTC)"], credentials.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issued_tokens_are_named_with_their_remedy_and_untracked_ones_are_admitted() {
        let token = Credential::new("system:serviceaccount:shop:deployer", Kind::Token, "0123456789abcdef");
        let since = TokenTracking::Since("2027-01-02T03:04:05Z".parse().unwrap());
        for (issued, are_revoked, token_tracking, present, absent) in [
            (vec![token.clone()], false, TokenTracking::Complete, "barque revoke user/alice --issued", "cannot name"),
            (vec![token.clone()], true, TokenTracking::Complete, "shop:deployer  token  0123456789ab ", "STILL VALID"),
            (vec![token], false, TokenTracking::Off, "before `barque upgrade finish`", "--issued"),
            (vec![], true, since, "cannot name or revoke tokens that users requested before 2027-01-02 03:04", "USER"),
        ] {
            let revoked = Revoked { user: "alice".into(), credentials: Vec::new(), issued, token_tracking };
            let target = Target::User("alice".into());
            let revocation = Revoke { target, force: false, is_departure: false, issued: are_revoked };
            let text = issued_text(&revocation, &revoked);
            assert!(text.contains(present) && !text.contains(absent), "{text}");
        }
    }
}

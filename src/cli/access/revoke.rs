//! `barque revoke`.

use std::path::Path;

use access_model::Certificate;
use access_model::api::{REVOCATIONS, Revoke, Revoked, Target};
use client::{Client, Kubeconfig};
use explain::text::{counted, printable};
use identity::{client_certificate, names};

use super::args::RevokeArgs;
use super::request;
use crate::Error;

/// Revokes, and says what remains to be done.
pub async fn run(RevokeArgs { target, certificate, force, options }: RevokeArgs) -> Result<(), Error> {
    let target = match target {
        Some(target) => target,
        None => Target::Certificate(certificate_in(&certificate.unwrap_or_default())?),
    };
    let (client, request) = (request::connect(&options)?, Revoke { target, force, is_departure: false });
    let revoked: Revoked = request::post(&client, REVOCATIONS, &request).await?;
    request::show(&options, &revoked, &text(&request.target, &revoked));
    Ok(())
}

/// Revokes a credential of a machine that leaves.
pub async fn on_departure(client: &Client, target: Target) -> Result<Revoked, Error> {
    request::post(client, REVOCATIONS, &Revoke { target, force: true, is_departure: true }).await
}

/// The client certificate in a PEM file or a kubeconfig.
pub fn certificate_in(path: &Path) -> Result<Certificate, Error> {
    let text = request::read_text(path)?;
    if text.contains("-----BEGIN ") {
        return Ok(client_certificate::from_pem(&text)?);
    }
    let file = if path.is_file() { Kubeconfig::load(path)? } else { Kubeconfig::parse(&text)? };
    let missing = || Error::Access(format!("the current context of {} has no client certificate", path.display()));
    Ok(client_certificate::from_pem(file.credential.ok_or_else(missing)?.certificate_pem())?)
}

fn text(target: &Target, Revoked { user, credentials }: &Revoked) -> String {
    let user = printable(user);
    if !matches!(target, Target::User(_)) {
        return format!("Revoked one credential of {user}. Others of that user stay valid: see `barque access`.\n");
    }
    let known = match credentials.len() {
        0 => "Warning: the cluster knew of none. Check the name with `barque access --all`.".to_owned(),
        count => format!("The cluster knew of {}.", counted(count, "credential")),
    };
    let next = match names::node_of_user(&user) {
        Some(node) => format!(
            "Its pods and their tokens remain until you run `kubectl delete node {node}`.\n\
             Delete the join tokens that it may have: see `barque access`."
        ),
        None => {
            "Its role bindings remain, and apply to new credentials. If it has an account at an identity provider, \
                 disable that too."
                .to_owned()
        }
    };
    format!("Revoked all credentials that {user} has got so far. {known}\n{next}\n")
}

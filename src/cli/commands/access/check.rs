//! `barque auth check`: shows as whom the cluster authenticates a bearer token, or why it refuses the token.
//!
//! The command sends the token in a Kubernetes TokenReview. For an OIDC ID token, it also lists the claims that the
//! cluster's configuration uses and the token lacks, which is the usual reason for missing groups.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::Path;

use access_model::api::{AUTHENTICATION, AuthenticationStatus};
use client::Client;
use explain::text::printable;
use oidc::{Configuration, MissingClaim, Token};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::request;
use crate::Error;
use crate::flags::AdministratorOptions;

#[derive(Deserialize)]
struct TokenReview {
    status: ReviewStatus,
}

/// The status of a TokenReview, extended by the missing claims. This is also the command's JSON output.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ReviewStatus {
    authenticated: bool,
    user: User,
    error: Option<String>,
    #[serde(rename = "missingClaims", skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    missing_claims: Vec<MissingClaim>,
}

#[derive(Default, Serialize, Deserialize)]
struct User {
    username: Option<String>,
    uid: Option<String>,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Vec<String>>>,
}

/// Reviews the token on standard input. Fails if the cluster refuses it.
pub async fn run(options: &AdministratorOptions) -> Result<(), Error> {
    let token = read_token()?;
    let client = request::connect(options)?;
    let review = json!({"spec": {"token": token}});
    let TokenReview { mut status } =
        request::post(&client, "/apis/authentication.k8s.io/v1/tokenreviews", &review).await?;

    let mut text = describe_user(&status.user);
    if let Ok(jwt) = Token::decode(&token) {
        match missing_claims(&client, &jwt).await {
            Ok(missing) => status.missing_claims = missing,
            Err(error) => eprintln!("Warning: failed to compare the token's claims with the configuration: {error}"),
        }
        text += &describe_missing(&status.missing_claims, &jwt);
    }
    request::show(options, &status, &text);

    match status.error {
        Some(reason) => Err(Error::Access(printable(&reason))),
        None => Ok(()),
    }
}

/// Reads the token from standard input. A pasted token may begin with `Bearer`, and be wrapped over several lines.
fn read_token() -> Result<String, Error> {
    let input = if std::io::stdin().is_terminal() { String::new() } else { request::read_text(Path::new("-"))? };
    let token: String = input.split_whitespace().skip_while(|word| word.eq_ignore_ascii_case("bearer")).collect();
    if token.is_empty() {
        return Err(Error::Usage("pass the token on standard input: barque auth check < FILE".into()));
    }
    Ok(token)
}

/// Returns one line for each attribute that the user has.
fn describe_user(user: &User) -> String {
    let mut text = String::new();
    let mut add_line = |label: &str, value: &str| text += &format!("{label:<8}{}\n", printable(value));
    if let Some(username) = &user.username {
        add_line("User", username);
    }
    if let Some(uid) = &user.uid {
        add_line("UID", uid);
    }
    if let Some(groups) = &user.groups {
        add_line("Groups", &groups.join(", "));
    }
    for (key, values) in user.extra.iter().flatten() {
        add_line("Extra", &format!("{key}={}", values.join(",")));
    }
    text
}

/// Returns the claims that the configuration of the token's issuer uses, and that the token lacks. The list is empty
/// for a service account token, and for an issuer that is not configured.
async fn missing_claims(client: &Client, token: &Token) -> Result<Vec<MissingClaim>, Error> {
    if token.issuer() == identity::service_account::ISSUER {
        return Ok(Vec::new());
    }
    let status: AuthenticationStatus = request::get(client, AUTHENTICATION).await?;
    let Some(settings) = status.settings else { return Ok(Vec::new()) };
    let configuration =
        Configuration::parse(&settings.configuration).map_err(|error| Error::Access(error.to_string()))?;
    Ok(configuration.issuer(token.issuer()).map(|issuer| issuer.missing_claims(token)).unwrap_or_default())
}

fn describe_missing(missing: &[MissingClaim], token: &Token) -> String {
    if missing.is_empty() {
        return String::new();
    }
    let mut lines = vec![String::new()];
    for claim in missing {
        lines.push(format!("The token has no claim {:?}, which {} uses.", claim.claim, claim.used_by));
        lines.extend(claim.path_hint());
    }
    lines.push(format!("Its claims are {}.", token.claim_names()));
    lines.push("`barque login` also reads the provider's UserInfo, but a bearer token must contain its claims.".into());
    lines.join("\n") + "\n"
}

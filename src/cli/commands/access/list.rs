//! `barque access`: prints the inventory of credentials as tables, and says what the inventory cannot show.
//!
//! The *inventory* is a master's list of all known credentials, roles and revocations. In it, `issuers` are the trusted
//! OIDC providers, while `issued_by` is the user who has created a credential for somebody else. `printable` escapes
//! text from the cluster for a terminal.
//!
//! `barque revoke` and `barque user list` format their cells with the functions at the end.

use std::collections::HashSet;

use access_model::api::{Credential, Inventory, Kind, TokenTracking};
use explain::text::{counted, names, printable};
use identity::lifetimes::LEAF_LIFE;
use identity::names::GROUP_NODES;
use jiff::Timestamp;

use super::args::AccessArgs;
use super::inventory;
use super::request::{self, minute};
use crate::output::aligned;
use crate::{Error, kubeconfig};

/// The number of an ID's digits that tables show.
const ID_DIGITS: usize = 12;

/// Runs the command.
pub async fn run(args: AccessArgs) -> Result<(), Error> {
    let files = kubeconfig::places(args.options.kubeconfig.clone());
    let (client, _trusted_cas) = kubeconfig::administrator(&files)?;
    let inventory = inventory::fetch(&client).await?;
    // Prints the text, or the inventory itself if `-o` asks for a machine-readable format.
    request::show(&args.options, &inventory, &text(&inventory, &args, base::clock::now()));
    Ok(())
}

fn text(inventory: &Inventory, args: &AccessArgs, now: Timestamp) -> String {
    // The certificates of nodes are shown only with `--all`.
    let (shown, hidden): (Vec<_>, Vec<_>) =
        inventory.credentials.iter().partition(|credential| args.all || !is_of_node(credential));
    let rows = shown.into_iter().chain(&inventory.tokens).map(|credential| credential_row(inventory, credential));
    // The column "by" is the kind of credential, and "from" is the IP address from which it was used.
    let mut sections = vec![aligned(["user", "by", "id", "from", "until (UTC)", "issued by", "roles"], rows.collect())];

    if !inventory.issuers.is_empty() {
        sections.push(format!("Whoever gets an ID token from {} has access too.\n", inventory.issuers.join(" or ")));
        sections.extend(group_table(inventory));
    }

    let revocations = inventory.revocations.len() + inventory.token_revocations.len();
    if !args.all {
        let certificates = counted(hidden.len(), "certificate");
        sections
            .push(format!("--all also lists {certificates} of nodes and {}.\n", counted(revocations, "revocation")));
    } else if revocations > 0 {
        sections.push(revocation_table(inventory));
    }

    sections.push(unlisted_credentials(inventory, now) + &users_without_credential(inventory));
    sections.join("\n")
}

fn is_of_node(credential: &Credential) -> bool {
    credential.groups.iter().any(|group| group == GROUP_NODES)
}

fn credential_row(inventory: &Inventory, credential: &Credential) -> [String; 7] {
    let roles = inventory.roles_of(credential);
    [
        with_names(&credential.user, &credential.known_as),
        kind_name(credential),
        short_id(&credential.id),
        credential.from.map_or("-".into(), |address| address.to_string()),
        credential.expires.map_or("-".into(), minute),
        credential.issued_by.as_deref().map_or("-".into(), printable),
        if roles.is_empty() { "-".into() } else { printable(&names(&roles)) },
    ]
}

/// Returns the roles that users of single sign-on can get through their groups, or `None` if no such group has a role.
fn group_table(inventory: &Inventory) -> Option<String> {
    let mut rows = Vec::new();
    for (group, roles) in &inventory.roles.groups {
        if !group.starts_with("system:") {
            rows.push([printable(group), printable(&names(roles))]);
        }
    }
    if rows.is_empty() { None } else { Some(aligned(["group", "roles"], rows)) }
}

fn revocation_table(inventory: &Inventory) -> String {
    let mut rows = Vec::new();
    for revocation in &inventory.revocations {
        let id = revocation.serial.as_deref().map_or("all".into(), short_id);
        rows.push([printable(&revocation.user), id, minute(revocation.at), printable(&revocation.by)]);
    }
    for revocation in &inventory.token_revocations {
        let tokens = format!("tokens issued by {}", revocation.user);
        let id = revocation.id.as_deref().map_or("all".into(), short_id);
        rows.push([printable(&tokens), id, minute(revocation.at), printable(&revocation.by)]);
    }
    aligned(["revoked", "id", "at (UTC)", "by"], rows)
}

/// Lists the kinds of valid credentials of which the cluster has no record.
fn unlisted_credentials(inventory: &Inventory, now: Timestamp) -> String {
    let mut kinds = vec![
        "tokens of pods, and those that programs have requested".to_owned(),
        "certificates that root has issued on a master, until their first use".to_owned(),
    ];
    // The cluster has recorded certificates only since `recorded_since`. Earlier ones can be valid for up to
    // `LEAF_LIFE` longer, which is the lifetime of a certificate.
    if let Some(since) = inventory.recorded_since
        && now < since + LEAF_LIFE
    {
        kinds.push(format!(
            "certificates from before {} that were not used since, valid until {} at most",
            minute(since),
            minute(since + LEAF_LIFE)
        ));
    }
    kinds.extend(untracked_tokens(inventory.token_tracking));
    format!("Not listed:\n- {}.\n`barque revoke user/NAME` covers unlisted certificates too.\n", kinds.join(";\n- "))
}

/// Returns a line with the people who have a role but no known credential; empty if there are none.
fn users_without_credential(inventory: &Inventory) -> String {
    let with_credential: HashSet<&String> = inventory.credentials.iter().map(|credential| &credential.user).collect();
    let mut users = Vec::new();
    for user in inventory.roles.users.keys() {
        if !user.starts_with("system:") && !with_credential.contains(user) {
            users.push(printable(user));
        }
    }
    if users.is_empty() {
        return String::new();
    }
    format!("Users with roles but no known credential: {}.\n", users.join(", "))
}

/// Describes the tokens of service accounts that cannot be listed, because the cluster did not yet record who requested
/// them. Returns `None` if no such token can still be valid.
pub(super) fn untracked_tokens(tracking: TokenTracking) -> Option<String> {
    match tracking {
        TokenTracking::Off => Some("any token that users request before `barque upgrade finish`".to_owned()),
        TokenTracking::Since(since) => Some(format!("tokens that users requested before {} UTC", minute(since))),
        TokenTracking::Complete => None,
    }
}

/// Returns the kind of a credential. For a token in a Secret it names the Secret, because the token's ID does not.
pub(super) fn kind_name(credential: &Credential) -> String {
    match &credential.secret {
        Some(secret) if credential.kind == Kind::TokenSecret => printable(&format!("Secret {secret}")),
        _ => credential.kind.name().to_owned(),
    }
}

/// Returns a user name followed by the user's other names at the identity provider, as in
/// `oidc:7f3c (alice, alice@example.com)`.
pub fn with_names(user: &str, known_as: &[String]) -> String {
    let without_prefix = user.split_once(':').map_or(user, |(_prefix, name)| name);
    let others: Vec<&str> = known_as.iter().map(String::as_str).filter(|name| *name != without_prefix).collect();
    if others.is_empty() { printable(user) } else { printable(&format!("{user} ({})", others.join(", "))) }
}

/// Returns the beginning of a credential's ID, which is enough for `barque revoke id/ID`.
pub(super) fn short_id(id: &str) -> String {
    printable(id).chars().take(ID_DIGITS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_at_the_provider_are_shown_once_and_as_text() {
        for (user, known_as, expected) in [
            ("alice", vec![], "alice"),
            ("oidc:alice", vec!["alice"], "oidc:alice"),
            ("oidc:7f3c", vec!["alice", "a@example.com"], "oidc:7f3c (alice, a@example.com)"),
            ("oidc:7f3c", vec!["\u{1b}[2Jbob\nroot"], "oidc:7f3c (\\u{1b}[2Jbob root)"),
        ] {
            let known_as: Vec<String> = known_as.into_iter().map(str::to_owned).collect();
            assert_eq!(with_names(user, &known_as), expected);
        }
    }
}

//! `barque user list`: prints one line for each person who has access.
//!
//! The data comes from the *inventory*, a master's list of all known credentials, roles and revocations. A person's
//! credentials are client certificates, and *sessions*: the bearer tokens of logins.

use std::collections::{BTreeMap, BTreeSet};

use access_model::api::{Inventory, Kind};
use explain::text::{counted, printable};
use identity::names;
use jiff::Timestamp;
use serde::Serialize;

use crate::access::inventory::{self, revocation_of};
use crate::access::{list, request};
use crate::args::AdministratorOptions;
use crate::output::aligned;
use crate::{Error, kubeconfig};

/// A person who has a valid credential or a role.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct User {
    name: String,
    /// The user's names at the identity provider.
    known_as: Vec<String>,
    /// The number of valid certificates.
    certificates: usize,
    /// The number of valid sessions.
    sessions: usize,
    /// When the last of these certificates and sessions expires.
    expires: Option<Timestamp>,
    /// The time of the last revocation of the whole user, as opposed to that of one credential.
    revoked_at: Option<Timestamp>,
    roles: BTreeSet<String>,
}

/// Prints the users.
pub async fn run(options: AdministratorOptions) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig.clone()))?;
    let inventory = inventory::fetch(&client).await?;
    let users = users(&inventory);
    let table = aligned(["user", "credentials", "until (UTC)", "roles"], users.iter().map(row).collect());
    request::show(
        &options,
        &users,
        &format!("{table}\n`barque access` lists each credential, and those of programs.\n"),
    );
    Ok(())
}

/// The people in the inventory, sorted by name.
fn users(inventory: &Inventory) -> Vec<User> {
    let mut users: BTreeMap<&str, User> = BTreeMap::new();
    for (name, roles) in &inventory.roles.users {
        users.entry(name).or_default().roles.extend(roles.iter().cloned());
    }

    for credential in &inventory.credentials {
        if !matches!(credential.kind, Kind::Certificate | Kind::Session) {
            continue;
        }
        let user = users.entry(&credential.user).or_default();
        match credential.kind {
            Kind::Certificate => user.certificates += 1,
            _ => user.sessions += 1,
        }
        user.expires = user.expires.max(credential.expires);
        user.roles.extend(inventory.roles_of(credential));
        if user.known_as.is_empty() {
            user.known_as.clone_from(&credential.known_as);
        }
    }

    let mut people = Vec::new();
    for (name, user) in users {
        // Nodes, service accounts and masters are not people.
        if !name.starts_with("system:") && names::master_of_user(name).is_none() {
            let revoked_at = revocation_of(name, inventory).map(|revocation| revocation.at);
            people.push(User { name: name.to_owned(), revoked_at, ..user });
        }
    }
    people
}

fn row(user: &User) -> [String; 4] {
    let credentials = match (user.certificates, user.sessions) {
        (0, 0) if user.revoked_at.is_some() => "revoked".to_owned(),
        (0, 0) => "none known".to_owned(),
        (certificates, 0) => counted(certificates, "certificate"),
        (0, sessions) => counted(sessions, "session"),
        (certificates, sessions) => {
            format!("{}, {}", counted(certificates, "certificate"), counted(sessions, "session"))
        }
    };
    let roles: Vec<&str> = user.roles.iter().map(String::as_str).collect();
    [
        list::with_names(&user.name, &user.known_as),
        credentials,
        user.expires.map_or("-".into(), request::minute),
        if roles.is_empty() { "-".into() } else { printable(&roles.join(", ")) },
    ]
}

#[cfg(test)]
mod tests {
    use access_model::Revocation;
    use access_model::api::Credential;

    use super::*;

    #[test]
    fn each_person_has_one_row_and_programs_have_none() {
        let credential = |user: &str, kind, day: i64| Credential {
            expires: Some(Timestamp::from_second(day * 86_400).unwrap()),
            groups: vec!["staff".into()],
            ..Credential::new(user, kind, "1")
        };
        let mut inventory = Inventory {
            credentials: vec![
                credential("alice", Kind::Certificate, 2),
                credential("alice", Kind::Certificate, 1),
                credential("oidc:carol", Kind::Session, 1),
                credential("system:node:n1", Kind::Certificate, 1),
                credential("(a new node)", Kind::JoinToken, 1),
            ],
            revocations: vec![Revocation { user: "bob".into(), ..Revocation::default() }],
            ..Inventory::default()
        };
        inventory.roles.groups.insert("staff".into(), vec!["view".into()]);
        for user in ["alice", "bob", "dave", "system:serviceaccount:shop:web"] {
            inventory.roles.users.insert(user.into(), vec!["edit in shop".into()]);
        }
        assert_eq!(
            users(&inventory).iter().map(row).collect::<Vec<_>>(),
            [
                ["alice", "2 certificates", "1970-01-03 00:00", "edit in shop, view"],
                ["bob", "revoked", "-", "edit in shop"],
                ["dave", "none known", "-", "edit in shop"],
                ["oidc:carol", "1 session", "1970-01-02 00:00", "view"],
            ]
        );
    }
}

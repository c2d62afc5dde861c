//! Catches a wrong user name in `barque revoke` and `barque user remove`.
//!
//! Kubernetes has no user objects, so revoking any name succeeds. An administrator who types `alice` for `oidc:alice`
//! would believe that Alice is locked out while she still has access. So before a revocation, the commands look for
//! users who were probably meant, and fail with suggestions. Afterwards they print [`warnings`] about those who remain.
//!
//! Two kinds of users resemble the typed name `alice`:
//!
//! - A *namesake* has the same name in another form: `oidc:alice`, `Alice`, `alice@example.com`, or a user such as
//!   `oidc:4711` whom the identity provider calls `alice`.
//! - Other users differ by a typing error, as `alcie` does.
//!
//! | the typed name | is refused if there is |
//! |---|---|
//! | is unknown | a namesake, or a user who differs by a typing error |
//! | is unknown, but was revoked before | a namesake |
//! | is known, has no credential, and was never revoked | a namesake with a credential (only [`check_revocation`]) |
//!
//! Any other name is accepted, even an unknown one: the cluster has no record of ID tokens, nor of some certificates.
//!
//! This file does no I/O. It searches the *inventory*: a master's list of all known credentials, roles and revocations.

use std::collections::BTreeMap;

use access_model::api::{Inventory, Kind};
use explain::text::{is_evident_typo, printable, quoted, typo_distance};
use identity::names;

use super::inventory::revocation_of;
use super::list;

/// The most users that a message suggests.
const SUGGESTIONS_MAX: usize = 5;
/// From this length on, one wrong letter is a typing error. Shorter names, such as `tim` and `tom`, are two people.
const SUBSTITUTION_CHARS_MIN: usize = 5;

/// A function that takes a user's name, and returns the command line that a message suggests for that user, such as
/// [`revoke_command`].
pub type CommandFor = fn(&str) -> String;

/// A user who may have access.
#[derive(Clone, Copy)]
struct User<'a> {
    name: &'a str,
    /// The user's names at the identity provider.
    known_as: &'a [String],
}

impl User<'_> {
    /// Returns the names that an administrator may type for this user: the name without its prefix, and the names at
    /// the identity provider.
    fn spellings(&self) -> impl Iterator<Item = &str> {
        std::iter::once(without_prefix(self.name)).chain(self.known_as.iter().map(String::as_str))
    }

    fn label(&self) -> String {
        list::with_names(self.name, self.known_as)
    }
}

/// Fails if a name that is to be revoked was probably meant for another user. Unlike `check_known`, this also refuses a
/// known name that has no credential while a namesake has one.
pub fn check_revocation(inventory: &Inventory, name: &str, command: CommandFor) -> Result<(), String> {
    check_known(inventory, name, command)?;
    let reason = format!("user \"{name}\" has no known credential");
    refuse_if_any(&active_namesakes(inventory, name), &reason, command)
}

/// Fails if the cluster knows no user of this name, but one that it resembles.
pub fn check_known(inventory: &Inventory, name: &str, command: CommandFor) -> Result<(), String> {
    let reason = format!("the cluster knows no user \"{name}\"");
    refuse_if_any(&probably_meant(inventory, name), &reason, command)
}

/// Fails if there are candidates, with a message that suggests them.
fn refuse_if_any(candidates: &[User<'_>], reason: &str, command: CommandFor) -> Result<(), String> {
    if candidates.is_empty() {
        return Ok(());
    }
    let mut suggestions = Vec::new();
    for user in candidates.iter().take(SUGGESTIONS_MAX) {
        suggestions.push(format!("{}: `{}`", user.label(), printable(&command(user.name))));
    }
    Err(format!("nothing was revoked: {}. You may mean {}", printable(reason), suggestions.join(", or ")))
}

/// Returns the command that revokes the credentials of a user or a node.
pub fn revoke_command(user: &str) -> String {
    match names::node_of_user(user) {
        Some(node) => format!("barque revoke node/{node}"),
        None => format!("barque revoke {}", quoted(&format!("user/{user}"))),
    }
}

/// Returns the warnings to print after `name` was revoked, about other users who may be the same person.
pub fn warnings(inventory: &Inventory, name: &str, command: CommandFor) -> String {
    let mut text = String::new();
    for user in namesakes(&other_users(inventory, name), name).iter().take(SUGGESTIONS_MAX) {
        text += &format!(
            "Warning: {} is another user, and was not revoked. If that is the same person, run `{}`.\n",
            user.label(),
            printable(&command(user.name))
        );
    }

    let has_single_sign_on = !inventory.issuers.is_empty();
    let has_prefix = name.contains([':', '#']);
    let may_lack_prefix = has_single_sign_on && !has_prefix && !is_known(inventory, name);
    // The general hint is needed only if no particular user was suggested above.
    if text.is_empty() && may_lack_prefix {
        text +=
            "Warning: users of single sign-on usually have a prefix, as in user/oidc:NAME. See `barque auth show`.\n";
    }
    text
}

/// Returns the users that an unknown name resembles: its namesakes, or else those from which it differs by a typing error.
fn probably_meant<'a>(inventory: &'a Inventory, name: &str) -> Vec<User<'a>> {
    if is_known(inventory, name) {
        return Vec::new();
    }
    let mut users = other_users(inventory, name);
    let namesakes = namesakes(&users, name);
    // A name that was revoked before is no typing error: scripts repeat revocations.
    if !namesakes.is_empty() || is_revoked(inventory, name) {
        return namesakes;
    }
    users.retain(|user| user.spellings().any(|spelling| is_typo(name, spelling)));
    users
}

/// If `name` has no valid credential and was never revoked, returns its namesakes that do have a credential.
///
/// For example, `alice` once had a certificate and now logs in as `oidc:alice`, or a role binding names `alice` by
/// mistake. The cluster then knows `alice`, but revoking that name would end nobody's access.
fn active_namesakes<'a>(inventory: &'a Inventory, name: &str) -> Vec<User<'a>> {
    if has_credential(inventory, name) || is_revoked(inventory, name) {
        return Vec::new();
    }
    let mut users = namesakes(&other_users(inventory, name), name);
    users.retain(|user| has_credential(inventory, user.name));
    users
}

fn has_credential(inventory: &Inventory, name: &str) -> bool {
    inventory.credentials.iter().any(|credential| credential.user == name)
}

/// Returns whether the name has a role or a valid credential, or was *seen*: it occurs in the record of a former
/// credential, or as the author of a change in `barque history`.
fn is_known(inventory: &Inventory, name: &str) -> bool {
    inventory.seen_users.contains(name) || inventory.roles.users.contains_key(name) || has_credential(inventory, name)
}

fn is_revoked(inventory: &Inventory, name: &str) -> bool {
    revocation_of(name, inventory).is_some()
}

/// Returns the people and nodes other than `except` who may have access, sorted by name.
fn other_users<'a>(inventory: &'a Inventory, except: &str) -> Vec<User<'a>> {
    // The keys are the users who may have access, and the values are their names at the identity provider. Each of the
    // three steps overrides the one before it.
    let mut users: BTreeMap<&str, &[String]> = BTreeMap::new();
    // 1. Add every user who was seen or has a role. Such a user may have a credential that the cluster cannot list.
    for name in inventory.seen_users.iter().chain(inventory.roles.users.keys()) {
        users.insert(name, &[]);
    }
    // 2. Remove the users who were revoked as a whole. Such a revocation names no certificate's serial number.
    for revocation in inventory.revocations.iter().filter(|revocation| revocation.serial.is_none()) {
        users.remove(revocation.user.as_str());
    }

    // 3. Add the users with a valid certificate or session. If they were revoked, that credential was issued later.
    for credential in &inventory.credentials {
        if matches!(credential.kind, Kind::Certificate | Kind::Session) {
            let provider_names = users.entry(&credential.user).or_default();
            if provider_names.is_empty() {
                *provider_names = &credential.known_as;
            }
        }
    }

    let is_person_or_node = |name: &str| !name.starts_with("system:") || names::node_of_user(name).is_some();
    users.retain(|name, _| *name != except && is_person_or_node(name));
    users.into_iter().map(|(name, known_as)| User { name, known_as }).collect()
}

/// Returns the namesakes of `name` among the users.
fn namesakes<'a>(users: &[User<'a>], name: &str) -> Vec<User<'a>> {
    let typed = without_prefix(name).to_lowercase();
    let is_same_name = |spelling: &str| {
        let spelling = spelling.to_lowercase();
        spelling == typed || is_email_address_of(&spelling, &typed) || is_email_address_of(&typed, &spelling)
    };
    users.iter().copied().filter(|user| user.spellings().any(is_same_name)).collect()
}

fn is_email_address_of(address: &str, name: &str) -> bool {
    address.split_once('@').is_some_and(|(local_part, _domain)| local_part == name)
}

/// Returns a name without `system:node:`, without a prefix such as `oidc:`, or without the `ISSUER#` that Kubernetes uses by
/// default.
fn without_prefix(user: &str) -> &str {
    if let Some(node) = names::node_of_user(user) {
        return node;
    }
    match user.split_once('#').or_else(|| user.split_once(':')) {
        Some((_prefix, name)) => name,
        None => user,
    }
}

/// Whether `name` was probably typed for `spelling`.
fn is_typo(name: &str, spelling: &str) -> bool {
    let typed = without_prefix(name);
    // A missing, added or swapped letter is always a typing error.
    if is_evident_typo(typed, spelling) {
        return true;
    }
    // A replaced letter counts as a typing error only in a person's name. Machines and numbered accounts, such as
    // `worker-1` and `worker-2`, often differ in one character.
    let is_personal = names::node_of_user(name).is_none() && !typed.contains(|letter: char| letter.is_ascii_digit());
    let is_long = typed.chars().count() >= SUBSTITUTION_CHARS_MIN;
    is_personal && is_long && typo_distance(typed, spelling) == Some(1)
}

#[cfg(test)]
mod tests {
    use access_model::Revocation;
    use access_model::api::Credential;

    use super::*;

    fn inventory() -> Inventory {
        let session = |user: &str, known_as: &[&str]| Credential {
            known_as: known_as.iter().map(|name| (*name).to_owned()).collect(),
            ..Credential::new(user, Kind::Session, "1")
        };
        let certificate = |user: &str| Credential::new(user, Kind::Certificate, "2");
        let revocation = |user: &str| Revocation { user: user.into(), ..Revocation::default() };
        let mut inventory = Inventory {
            credentials: vec![
                session("oidc:alice", &[]),
                session("oidc:7f3c", &["carol@example.com", "Carol Cole"]),
                session("oidc:dave", &[]),
                certificate("dave"),
                certificate("bob"),
                certificate("system:node:worker-a"),
            ],
            issuers: vec!["https://id.example.com".into()],
            revocations: vec![revocation("oidc:gone"), revocation("alice"), revocation("alica")],
            seen_users: ["oidc:gone", "https://id.example.com#erin"].map(str::to_owned).into(),
            ..Inventory::default()
        };
        inventory.roles.users.insert("frank".into(), vec!["view".into()]);
        inventory.roles.users.insert("system:serviceaccount:shop:web".into(), vec!["view".into()]);
        inventory
    }

    #[test]
    fn unknown_name_is_refused_only_if_it_resembles_a_user_who_may_have_access() {
        let inventory = inventory();
        for (name, expected) in [
            ("alice", Some("oidc:alice")),
            ("sso:alice", Some("oidc:alice")),
            ("oidc:Alice", Some("oidc:alice")),
            ("alice@example.com", Some("oidc:alice")),
            ("oidc:alcie", Some("oidc:alice")),
            ("alise", Some("oidc:alice")),
            ("carol", Some("oidc:7f3c")),
            ("oidc:Carol@example.com", Some("oidc:7f3c")),
            ("carol cole", Some("oidc:7f3c")),
            ("erin", Some("https://id.example.com#erin")),
            ("Frank", Some("frank")),
            ("oidc:bob", Some("bob")),
            ("worker-a", Some("system:node:worker-a")),
            ("system:node:wroker-a", Some("system:node:worker-a")),
            ("system:node:worker-b", None),
            ("carol@example.org", None),
            ("oidc:alice", None),
            ("dave", None),
            ("frank", None),
            ("rob", None),
            ("alica", None),
            ("gone", None),
            ("web", None),
            ("zoe", None),
        ] {
            let meant: Vec<&str> = probably_meant(&inventory, name).into_iter().map(|user| user.name).collect();
            assert_eq!(meant, Vec::from_iter(expected), "{name}");
        }
    }

    #[test]
    fn known_name_without_a_credential_is_refused_until_it_is_revoked_if_a_namesake_has_one() {
        let mut inventory = inventory();
        inventory.roles.users.insert("carol".into(), vec!["edit".into()]);
        assert!(
            check_revocation(&inventory, "carol", revoke_command)
                .unwrap_err()
                .contains("`barque revoke user/oidc:7f3c`")
        );
        assert_eq!(check_known(&inventory, "carol", revoke_command), Ok(()));
        assert_eq!(check_revocation(&inventory, "dave", revoke_command), Ok(()));
        inventory.revocations.push(Revocation { user: "carol".into(), ..Revocation::default() });
        assert_eq!(check_revocation(&inventory, "carol", revoke_command), Ok(()));
    }

    #[test]
    fn accepted_name_gets_a_warning_about_a_namesake_or_a_missing_prefix() {
        let inventory = inventory();
        assert!(warnings(&inventory, "dave", revoke_command).contains("run `barque revoke user/oidc:dave`"));
        assert!(warnings(&inventory, "zoe", revoke_command).contains("usually have a prefix"));
        assert_eq!(warnings(&inventory, "bob", revoke_command), "");
    }
}

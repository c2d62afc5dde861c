//! Renders the dashboard's Access page: a table of sessions, certificates and tokens, with buttons that revoke them.
//!
//! The dashboard's server fetches the [`Inventory`], as `barque access` does, and calls [`page`]. The HTML is written
//! with maud, which escapes all inserted text; `printable` also neutralizes control characters in names that users can
//! choose.

use access_model::api::{Credential, Inventory, Kind, Target, TokenTracking};
use explain::text::{counted, names, printable};
use jiff::Timestamp;
use maud::{Html, html};
use objects::CompactSort;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::list::has_words;
use crate::route::Route;
use crate::widgets::{Tone, empty, no_match, paged, prose, search_field};

/// The path to which the browser posts a [`RevokeAction`].
pub const REVOKE_PATH: &str = "/access/revoke";
/// The number of digits of an ID that the table shows.
const ID_DIGITS: usize = 12;

/// The body of a request to revoke.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RevokeAction {
    /// A user, or the ID of one credential.
    pub target: Target,
}

/// Renders the page for a user who may read the inventory. `route` has the search text and the page number.
pub fn page(inventory: &Inventory, route: &Route, may_revoke: bool) -> String {
    let mut credentials: Vec<&Credential> = all_credentials(inventory)
        .filter(|credential| !belongs_to_node(credential) && matches_search(credential, &route.search))
        .collect();
    // Sessions come first.
    credentials.compact_sort_by_key(|credential| credential.kind != Kind::Session);
    let (shown, pager) = paged(route, &credentials);

    let page = html! {
        header.heading { h1 { "Access" } .filters { (search_field(route)) } }
        section.card {
            @if shown.is_empty() {
                (no_match(route))
            } @else {
                table.wrapped.stacked.credentials {
                    thead { tr {
                        @for title in ["User", "Credential", "Address", "Until (UTC)", "Roles"] { th { (title) } }
                        @if may_revoke { th aria-label="Actions" {} }
                    } }
                    tbody { @for credential in shown { (row(inventory, credential, may_revoke)) } }
                }
            }
            p.note { (prose(&not_listed_note(inventory))) }
        }
        (pager)
    };
    page.into_string()
}

/// Renders the page for a user who may not read the inventory.
pub fn hidden_page() -> String {
    let detail = "You may not list the credentials of users. Ask an administrator.";
    let page = html! {
        header.heading { h1 { "Access" } }
        section.card { (empty(Tone::Neutral, "Access is hidden", detail)) }
    };
    page.into_string()
}

fn all_credentials(inventory: &Inventory) -> impl Iterator<Item = &Credential> {
    inventory.credentials.iter().chain(&inventory.tokens)
}

fn belongs_to_node(credential: &Credential) -> bool {
    credential.user.starts_with("system:node:")
}

fn matches_search(credential: &Credential, search: &str) -> bool {
    let mut texts = vec![credential.user.as_str(), credential.kind.name(), credential.id.as_str()];
    texts.extend(credential.known_as.iter().chain(&credential.issued_by).chain(&credential.secret).map(String::as_str));
    has_words(search, &texts)
}

fn row(inventory: &Inventory, credential: &Credential, may_revoke: bool) -> Html {
    let roles = inventory.roles_of(credential);
    let short_id: String = credential.id.chars().take(ID_DIGITS).collect();
    html! {
        tr data-key=(credential.id) {
            td {
                // A service account's long name may wrap after its colons.
                @for part in printable(&credential.user).split_inclusive(':') { (part) wbr; }
                @if !credential.known_as.is_empty() { div.muted { (printable(&credential.known_as.join(", "))) } }
            }
            td {
                (credential.kind.name()) " " code { (short_id) }
                @if credential.kind == Kind::TokenSecret { div.muted { (credential.secret.as_deref().unwrap_or_default()) } }
                @if let Some(issuer) = &credential.issued_by { div.muted { "issued by " (printable(issuer)) } }
            }
            (cell("Address", credential.from.map(|from| from.to_string())))
            (cell("Until (UTC)", credential.expires.map(format_minute)))
            @if roles.is_empty() { (cell("Roles", None)) } @else { td data-label="Roles" { (names(&roles)) } }
            @if may_revoke { td.term { (revoke_buttons(inventory, credential, &short_id)) } }
        }
    }
}

/// Renders a table cell, or a dash for an absent value. Narrow screens show `label` beside the text.
fn cell(label: &str, text: Option<String>) -> Html {
    match text {
        Some(text) => html! { td.term data-label=(label) { (text) } },
        None => html! { td.muted.absent { "–" } },
    }
}

/// Renders the button that revokes this credential. A session or a certificate also gets one that revokes its user.
fn revoke_buttons(inventory: &Inventory, credential: &Credential, short_id: &str) -> Html {
    let user = printable(&credential.user);
    let title = format!("Revoke {} {short_id} of {user}", credential.kind.name());
    let consequence = match credential.kind {
        Kind::Certificate => "It stops working at once. The user's other credentials stay valid.",
        Kind::Session => {
            "It ends at once, and the user's next login by single sign-on needs a new authentication. Their other sessions \
             stay valid."
        }
        Kind::Token => "All tokens that its issuer has requested for this service account stop working.",
        Kind::TokenSecret => "Its Secret is deleted. Programs that use the token lose their access.",
        Kind::JoinToken | Kind::BootstrapToken => "Its Secret is deleted. Machines that have joined with it stay.",
    };
    html! {
        (button("Revoke", &title, consequence, Target::Id(credential.id.clone())))
        @if matches!(credential.kind, Kind::Session | Kind::Certificate) {
            @let consequence = user_consequence(inventory, &credential.user);
            " " (button("Revoke user", &format!("Revoke {user}"), &consequence, Target::User(credential.user.clone())))
        }
    }
}

/// Returns the warning that is shown before a whole user is revoked.
fn user_consequence(inventory: &Inventory, user: &str) -> String {
    let mut text = "All sessions, certificates and ID tokens of this user stop working. The user's roles remain, so \
                    disable any account at the identity provider too."
        .to_owned();
    let issued = all_credentials(inventory).filter(|credential| credential.issued_by.as_deref() == Some(user)).count();
    if issued > 0 {
        text += &format!(" What the user has issued stays valid: {} in this list.", counted(issued, "credential"));
    }
    text
}

/// Renders a button for the dashboard's script, which asks for confirmation with `data-title` and `data-warning`, and
/// then posts `data-action` to `data-path`.
fn button(label: &str, title: &str, consequence: &str, target: Target) -> Html {
    let action = json!(RevokeAction { target });
    html! {
        button.danger.small type="button" data-path=(REVOKE_PATH) data-action=(action) data-title=(title)
            data-warning={ (consequence) " This cannot be undone." } { (label) }
    }
}

/// Returns the note below the table, which names the credentials that it does not show.
fn not_listed_note(inventory: &Inventory) -> String {
    let nodes = inventory.credentials.iter().filter(|credential| belongs_to_node(credential)).count();
    let mut omitted =
        vec!["tokens of pods".to_owned(), "certificates that root has issued, until their first use".to_owned()];
    if nodes > 0 {
        omitted.push(format!("{} of nodes, which `barque access --all` lists", counted(nodes, "certificate")));
    }
    if !inventory.issuers.is_empty() {
        omitted.push(format!("ID tokens from {}", names(&inventory.issuers)));
    }
    match inventory.token_tracking {
        TokenTracking::Off => omitted.push("tokens that users request before `barque upgrade finish`".to_owned()),
        TokenTracking::Since(since) => {
            omitted.push(format!("tokens that users requested before {}", format_minute(since)))
        }
        TokenTracking::Complete => {}
    }
    format!("Not listed: {}.", omitted.join("; "))
}

fn format_minute(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inventory() -> Inventory {
        let session = Credential {
            known_as: vec!["alice@example.com".into(), "\"><svg onload=x>".into()],
            ..Credential::new("oidc:7f3c", Kind::Session, "aa11")
        };
        let token = Credential {
            issued_by: Some("oidc:7f3c".into()),
            ..Credential::new("system:serviceaccount:shop:deployer", Kind::Token, "bb22")
        };
        let certificates = ["bob", "system:node:a"].map(|user| Credential::new(user, Kind::Certificate, "cc33"));
        Inventory {
            credentials: [certificates.to_vec(), vec![session]].concat(),
            tokens: vec![token],
            ..Inventory::default()
        }
    }

    #[test]
    fn buttons_are_offered_only_to_those_who_may_revoke_and_names_stay_text() {
        let with_buttons = page(&inventory(), &Route::default(), true);
        assert_eq!(with_buttons.matches(">Revoke<").count(), 3, "{with_buttons}");
        assert_eq!(with_buttons.matches(">Revoke user<").count(), 2, "{with_buttons}");
        assert_eq!(with_buttons.matches("stays valid: 1 credential in this list").count(), 1, "{with_buttons}");
        assert!(with_buttons.contains("&lt;svg onload") && !with_buttons.contains("<svg onload"), "{with_buttons}");
        assert!(!page(&inventory(), &Route::default(), false).contains("<button"));
    }

    #[test]
    fn filter_finds_a_user_by_address_and_tokens_by_their_issuer() {
        for (search, expected) in [("alice@", [true, false, false]), ("7f3c", [true, true, false])] {
            let page = page(&inventory(), &Route { search: search.into(), ..Route::default() }, false);
            assert_eq!(["aa11", "bb22", "cc33"].map(|id| page.contains(id)), expected, "{search}");
        }
    }
}

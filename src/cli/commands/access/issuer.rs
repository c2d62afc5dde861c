//! Applies the flags of `barque auth oidc` to the cluster's Kubernetes AuthenticationConfiguration.
//!
//! The configuration's `jwt` list has one *entry* for each trusted issuer. The command configures the issuer at which
//! people log in: it edits or creates that entry, and keeps whatever no flag names. `auth.rs` sends the result to a
//! master.

use access_model::{Authentication, Login};
use serde_json::{Value, json};

use super::args::OidcArgs;
use crate::Error;

/// The default prefix of user and group names, which keeps them apart from those of certificates.
const PREFIX: &str = "oidc:";

/// Returns the new configuration. The issuer in `args` comes first, and replaces the previous issuer for logins. Other
/// issuers, such as those of CI systems, stay. `ca` is the content of `--ca-file`.
pub fn with_issuer(previous: Option<&Authentication>, args: &OidcArgs, ca: Option<String>) -> Result<Value, Error> {
    let previous_login = previous.and_then(|settings| settings.login.as_ref());

    // Start from the issuer's present entry, or from an empty one, and apply the flags to it.
    let mut entry = previous.and_then(|settings| settings.issuer(&args.issuer)).cloned().unwrap_or_default();
    entry["issuer"]["url"] = json!(args.issuer);
    set_audience(&mut entry, args, previous_login);
    set_claim_mappings(&mut entry, args);
    if let Some(ca) = ca {
        entry["issuer"]["certificateAuthority"] = json!(ca);
    }
    require_claims(&mut entry, &args.required_claim)?;

    if !args.change.force
        && let Some(previous) = previous
    {
        check_nothing_lost(previous, &args.issuer, &entry)?;
    }

    let replaced_url = previous_login.map(|login| login.issuer.as_str());
    let mut jwt = vec![entry];
    for (url, other_entry) in previous.into_iter().flat_map(Authentication::issuers) {
        if url != args.issuer && Some(url) != replaced_url {
            jwt.push(other_entry.clone());
        }
    }
    Ok(json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt}))
}

/// Refuses to move logins to another issuer whose `new_entry` lacks a rule or a mapping of the former issuer. The entry
/// of the former issuer is dropped, and its rules may keep people out.
fn check_nothing_lost(previous: &Authentication, new_url: &str, new_entry: &Value) -> Result<(), Error> {
    let Some(login) = &previous.login else { return Ok(()) };
    let url = login.issuer.as_str();
    if url == new_url {
        return Ok(());
    }
    let Some(old_entry) = previous.issuer(url) else { return Ok(()) };
    let Some(field) = first_lost_field(old_entry, new_entry) else { return Ok(()) };
    Err(Error::Usage(format!(
        "this replaces the issuer {url}, and does not keep its {field}. Repeat their flags, edit the output of \
         `barque auth show` for `barque auth apply`, or add --force"
    )))
}

/// Adds `--client-id` to the entry's audiences. It replaces the client of previous logins at the same issuer.
fn set_audience(entry: &mut Value, args: &OidcArgs, previous_login: Option<&Login>) {
    if has_audience(entry, &args.client_id) {
        return;
    }
    let replaced_client = match previous_login {
        Some(login) if login.issuer == args.issuer => Some(login.client_id.as_str()),
        _ => None,
    };
    let mut audiences = entry["issuer"]["audiences"].as_array().cloned().unwrap_or_default();
    audiences.retain(|audience| audience.as_str() != replaced_client);
    audiences.push(json!(args.client_id));

    // Kubernetes requires this policy with more than one audience.
    let has_several = audiences.len() > 1;
    entry["issuer"]["audiences"] = json!(audiences);
    if has_several {
        entry["issuer"]["audienceMatchPolicy"] = json!("MatchAny");
    }
}

/// Applies `--username-claim` and `--groups-claim`. A new entry takes the user name from `sub` by default.
fn set_claim_mappings(entry: &mut Value, args: &OidcArgs) {
    if let Some(claim) = &args.username_claim {
        set_mapping(entry, "username", claim);
    } else if entry["claimMappings"].is_null() {
        set_mapping(entry, "username", "sub");
    }
    if let Some(claim) = &args.groups_claim {
        set_mapping(entry, "groups", claim);
    }
}

/// Sets the claim from which `name`, which is `username` or `groups`, is taken. An existing prefix stays.
fn set_mapping(entry: &mut Value, name: &str, claim: &str) {
    let mapping = &mut entry["claimMappings"][name];
    let prefix = mapping["prefix"].as_str().unwrap_or(PREFIX);
    *mapping = json!({"claim": claim, "prefix": prefix});
}

/// Applies `--required-claim`. An existing rule for a claim is changed in place, to keep the order of the rules. The
/// master ends all sessions when the rules change, and a new order would count as a change.
fn require_claims(entry: &mut Value, claims: &[(String, String)]) -> Result<(), Error> {
    for (claim, value) in claims {
        let has_second_value =
            claims.iter().any(|(other_claim, other_value)| other_claim == claim && other_value != value);
        if has_second_value {
            return Err(Error::Usage(format!(
                "--required-claim takes only one value for {claim:?}: for alternatives, use an expression with \
                 `barque auth apply`"
            )));
        }
        let mut rules = entry["claimValidationRules"].as_array().cloned().unwrap_or_default();
        match rules.iter_mut().find(|rule| rule["claim"] == *claim) {
            Some(rule) => rule["requiredValue"] = json!(value),
            None => rules.push(json!({"claim": claim, "requiredValue": value})),
        }
        entry["claimValidationRules"] = json!(rules);
    }
    Ok(())
}

/// Returns the name of the first field in which the `old` entry has a rule or a mapping that the `new` one lacks.
fn first_lost_field(old: &Value, new: &Value) -> Option<&'static str> {
    let fields = ["claimValidationRules", "userValidationRules", "claimMappings"];
    fields.into_iter().find(|field| !contains_all(&new[field], &old[field]))
}

/// Returns whether `new` has every item of the list `old`, or every field of the object `old`.
fn contains_all(new: &Value, old: &Value) -> bool {
    match old {
        Value::Array(rules) => rules.iter().all(|rule| new.as_array().is_some_and(|kept| kept.contains(rule))),
        Value::Object(mappings) => mappings.iter().all(|(name, mapping)| new[name] == *mapping),
        _ => true,
    }
}

pub fn has_audience(entry: &Value, client_id: &str) -> bool {
    entry["issuer"]["audiences"].as_array().is_some_and(|audiences| audiences.contains(&json!(client_id)))
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    /// The entry of the issuer after this command line, where people have logged in at `https://a`.
    fn changed(line: &str) -> Result<Value, Error> {
        let entry = |url: &str| {
            json!({"issuer": {"url": url, "audiences": ["barque"]},
                "claimMappings": {"username": {"claim": "name", "prefix": PREFIX}},
                "claimValidationRules": [{"claim": "hd", "requiredValue": "x"}, {"claim": "tier", "requiredValue": "1"}]})
        };
        let former = json!({"configuration": {"jwt": [entry("https://a"), entry("https://b")]},
            "login": {"issuer": "https://a", "clientId": "barque", "scopes": [], "sessionSeconds": 60}});
        let words = ["oidc", "--client-id", "web", "--issuer"].into_iter().chain(line.split(' '));
        let matches = OidcArgs::augment_args(Command::new("oidc")).try_get_matches_from(words).unwrap();
        let former = serde_json::from_value(former).unwrap();
        let args = OidcArgs::from_arg_matches(&matches).unwrap();
        Ok(with_issuer(Some(&former), &args, None)?["jwt"][0].take())
    }

    #[test]
    fn new_client_replaces_only_the_audience_of_logins_at_the_same_issuer() {
        for (url, audiences) in [("https://a", json!(["web"])), ("https://b", json!(["barque", "web"]))] {
            assert_eq!(changed(url).unwrap()["issuer"]["audiences"], audiences, "{url}");
        }
    }

    #[test]
    fn repeated_command_keeps_the_order_of_rules() {
        assert_eq!(changed("https://a --required-claim hd=x").unwrap(), changed("https://a").unwrap());
        let refusal = changed("https://a --required-claim hd=x --required-claim hd=y").unwrap_err();
        assert!(refusal.to_string().contains("only one value"), "{refusal}");
    }

    #[test]
    fn new_issuer_drops_rules_and_mappings_only_with_force() {
        let rules = "--required-claim tier=1 --required-claim hd=x";
        for (flags, part) in [("--username-claim name", "claimValidationRules"), (rules, "claimMappings")] {
            let refusal = changed(&format!("https://new {flags}")).unwrap_err();
            assert!(refusal.to_string().contains(part), "{refusal}");
        }
        changed(&format!("https://new --username-claim name {rules}")).unwrap();
        changed("https://new --force").unwrap();
    }
}

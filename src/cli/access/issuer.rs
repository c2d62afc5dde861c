//! The change that `barque auth oidc` makes to the AuthenticationConfiguration.

use access_model::Authentication;
use serde_json::{Value, json};

use super::args::OidcArgs;
use crate::Error;

/// Keeps the provider's users and groups apart from those of certificates.
const PREFIX: &str = "oidc:";

/// The configuration with this issuer in the place of the one for logins. Others, such as those of CI systems, stay.
pub fn with_issuer(former: Option<&Authentication>, args: &OidcArgs, ca: Option<String>) -> Result<Value, Error> {
    // What no flag names stays as it is.
    let mut entry = former.and_then(|former| former.issuer(&args.issuer)).cloned().unwrap_or_default();
    entry["issuer"]["url"] = json!(args.issuer);
    if !has_audience(&entry, &args.client_id) {
        let login = former.and_then(|former| former.login.as_ref()).filter(|login| login.issuer == args.issuer);
        let replaced = login.map(|login| login.client_id.as_str());
        let kept = entry["issuer"]["audiences"].as_array().into_iter().flatten().filter(|it| it.as_str() != replaced);
        entry["issuer"]["audiences"] = kept.cloned().chain([json!(args.client_id)]).collect();
        if entry["issuer"]["audiences"][1].is_string() {
            entry["issuer"]["audienceMatchPolicy"] = json!("MatchAny");
        }
    }
    let username = args.username_claim.as_deref().or(entry["claimMappings"].is_null().then_some("sub"));
    for (name, claim) in [("username", username), ("groups", args.groups_claim.as_deref())] {
        if let Some(claim) = claim {
            let mapping = &mut entry["claimMappings"][name];
            *mapping = json!({"claim": claim, "prefix": mapping["prefix"].as_str().unwrap_or(PREFIX)});
        }
    }
    if let Some(ca) = ca {
        entry["issuer"]["certificateAuthority"] = json!(ca);
    }
    require_claims(&mut entry, &args.required_claim)?;
    let login_issuer = former.and_then(|former| Some(former.login.as_ref()?.issuer.as_str()));
    if let Some(url) = login_issuer.filter(|url| *url != args.issuer && !args.change.force)
        && let Some(part) = former.and_then(|former| lost_part(former.issuer(url)?, &entry))
    {
        return Err(Error::Usage(format!(
            "this replaces the issuer {url}, and does not keep its {part}. Repeat their flags, edit the output of \
             `barque auth show` for `barque auth apply`, or add --force"
        )));
    }
    let replaced = [Some(args.issuer.as_str()), login_issuer];
    let others = former.into_iter().flat_map(Authentication::issuers).filter(|(url, _)| !replaced.contains(&Some(url)));
    let jwt: Vec<Value> = [entry].into_iter().chain(others.map(|(_, other)| other.clone())).collect();
    Ok(json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt}))
}

/// Replaces rules in place: another order would count as a change, which ends all sessions.
fn require_claims(entry: &mut Value, claims: &[(String, String)]) -> Result<(), Error> {
    for (claim, value) in claims {
        if claims.iter().any(|other| other.0 == *claim && other.1 != *value) {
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

/// The first part of an issuer's entry with a rule or a mapping that the `new` one lacks.
fn lost_part(old: &Value, new: &Value) -> Option<&'static str> {
    ["claimValidationRules", "userValidationRules", "claimMappings"].into_iter().find(|part| match &old[part] {
        Value::Array(rules) => rules.iter().any(|rule| new[part].as_array().is_none_or(|kept| !kept.contains(rule))),
        Value::Object(mappings) => mappings.iter().any(|(name, mapping)| new[part][name] != *mapping),
        _ => false,
    })
}

pub fn has_audience(entry: &Value, client_id: &str) -> bool {
    entry["issuer"]["audiences"].as_array().is_some_and(|all| all.contains(&json!(client_id)))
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
        let (former, args) = (serde_json::from_value(former).unwrap(), OidcArgs::from_arg_matches(&matches).unwrap());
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

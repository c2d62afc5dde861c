//! `barque auth`.

use std::io::IsTerminal;
use std::path::Path;

use access_model::Authentication;
use access_model::api::{AUTHENTICATION, AuthenticationStatus, Configure};
use client::Client;
use explain::text::printable;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::args::{AuthCommand, ChangeArgs, OidcArgs};
use super::request;
use crate::Error;
use crate::flags::AdministratorOptions;
use crate::kubeconfig::merge::to_yaml;

/// Keeps the provider's users and groups apart from those of certificates.
const PREFIX: &str = "oidc:";

/// Runs a subcommand.
pub async fn run(command: AuthCommand) -> Result<(), Error> {
    match command {
        AuthCommand::Oidc(args) => {
            let ca = args.ca_file.as_deref().map(request::read_text).transpose()?;
            let client = request::connect(&args.change.options)?;
            let former: AuthenticationStatus = request::get(&client, AUTHENTICATION).await?;
            let configuration = with_issuer(former.settings.as_ref(), &args, ca)?;
            replace(&client, Some(Authentication { configuration }), &args.change).await
        }
        AuthCommand::Apply { filename, change } => {
            let (configuration, client) = (read_configuration(&filename)?, request::connect(&change.options)?);
            replace(&client, Some(Authentication { configuration }), &change).await
        }
        AuthCommand::Disable(change) => replace(&request::connect(&change.options)?, None, &change).await,
        AuthCommand::Show(options) => show(&options).await,
        AuthCommand::Check(options) => check(&options).await,
    }
}

/// The configuration with this issuer added or replaced. Other issuers stay.
fn with_issuer(former: Option<&Authentication>, args: &OidcArgs, ca: Option<String>) -> Result<Value, Error> {
    let mut entry = json!({
        "issuer": {"url": args.issuer, "audiences": [args.client_id]},
        "claimMappings": {"username": {"claim": args.username_claim, "prefix": PREFIX}},
    });
    if let Some(ca) = ca {
        entry["issuer"]["certificateAuthority"] = json!(ca);
    }
    if let Some(claim) = &args.groups_claim {
        entry["claimMappings"]["groups"] = json!({"claim": claim, "prefix": PREFIX});
    }
    if !args.required_claim.is_empty() {
        let rules = args.required_claim.iter().map(|(claim, value)| json!({"claim": claim, "requiredValue": value}));
        entry["claimValidationRules"] = rules.collect();
    }
    let rules = |entry: &Value| -> Vec<Value> {
        let lists = ["claimValidationRules", "userValidationRules"].map(|list| entry[list].as_array().cloned());
        lists.into_iter().flatten().flatten().collect()
    };
    let before = former.and_then(|former| former.issuer(&args.issuer)).map(rules).unwrap_or_default();
    if let Some(lost) = before.iter().find(|rule| !args.change.force && !rules(&entry).contains(rule)) {
        return Err(Error::Access(format!(
            "this would drop the issuer's rule {lost}. Edit the output of `barque auth show` and apply it, or add --force"
        )));
    }
    let others = former.into_iter().flat_map(Authentication::issuers).filter(|(url, _)| *url != args.issuer);
    let jwt: Vec<Value> = [entry].into_iter().chain(others.map(|(_, other)| other.clone())).collect();
    Ok(json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt}))
}

fn read_configuration(path: &Path) -> Result<Value, Error> {
    let invalid = |reason| Error::Parse { path: path.to_owned(), reason };
    let mut documents = master::yaml_documents(&request::read_text(path)?).map_err(invalid)?;
    documents.retain(|(_, document)| !document.is_null());
    match <[_; 1]>::try_from(documents) {
        Ok([(_, document)]) => Ok(document),
        Err(all) => Err(invalid(format!("it has {} documents instead of one AuthenticationConfiguration", all.len()))),
    }
}

async fn replace(client: &Client, settings: Option<Authentication>, change: &ChangeArgs) -> Result<(), Error> {
    let wanted = Configure { settings, force: change.force, dry_run: change.dry_run };
    let status: AuthenticationStatus = request::post(client, AUTHENTICATION, &wanted).await?;
    let text = match &status.settings {
        _ if change.dry_run => "The settings are valid. Nothing was changed.\n".to_owned(),
        None => "OIDC is off. Role bindings of its users remain.\n".to_owned(),
        Some(settings) => next_steps(settings),
    };
    request::show(&change.options, &status, &text);
    Ok(())
}

fn next_steps(settings: &Authentication) -> String {
    let issuers: Vec<&str> = settings.issuers().map(|(url, _)| url).collect();
    let mappings = &settings.configuration["jwt"][0]["claimMappings"];
    let (flag, mapping) = if mappings["groups"].is_object() { ("group", "groups") } else { ("user", "username") };
    format!(
        "The cluster accepts ID tokens of {}.\n\nGive its users a role, for example:\n  \
         kubectl create clusterrolebinding team-view --clusterrole view --{flag} {}NAME\n",
        issuers.join(" and "),
        mappings[mapping]["prefix"].as_str().unwrap_or_default()
    )
}

async fn show(options: &AdministratorOptions) -> Result<(), Error> {
    let status: AuthenticationStatus = request::get(&request::connect(options)?, AUTHENTICATION).await?;
    let text = match &status.settings {
        Some(settings) => to_yaml(&settings.configuration),
        None => "# OIDC is off. `barque auth oidc` turns it on.\n".to_owned(),
    };
    request::show(options, &status, &text);
    for (issuer, problem) in &status.problems {
        eprintln!(
            "Warning: failed to fetch the keys of {issuer}, so the last ones stay in use: {}",
            printable(problem)
        );
    }
    Ok(())
}

#[derive(Deserialize)]
struct TokenReview {
    status: Verdict,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Verdict {
    authenticated: bool,
    user: User,
    error: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct User {
    username: Option<String>,
    uid: Option<String>,
    groups: Option<Vec<String>>,
    extra: Option<std::collections::BTreeMap<String, Vec<String>>>,
}

async fn check(options: &AdministratorOptions) -> Result<(), Error> {
    let text = if std::io::stdin().is_terminal() { String::new() } else { request::read_text(Path::new("-"))? };
    let token: String = text.split_whitespace().skip_while(|word| word.eq_ignore_ascii_case("bearer")).collect();
    if token.is_empty() {
        return Err(Error::Usage("pass the token on standard input: barque auth check < FILE".into()));
    }
    let (client, review) = (request::connect(options)?, json!({"spec": {"token": token}}));
    let TokenReview { status } = request::post(&client, "/apis/authentication.k8s.io/v1/tokenreviews", &review).await?;
    let User { username, uid, groups, extra } = status.user.clone();
    let extra = extra.into_iter().flatten().map(|(key, values)| ("Extra", Some(format!("{key}={}", values.join(",")))));
    let fields =
        [("User", username), ("UID", uid), ("Groups", groups.map(|all| all.join(", ")))].into_iter().chain(extra);
    let text: String = fields.filter_map(|(name, value)| Some(format!("{name:<8}{}\n", printable(&value?)))).collect();
    request::show(options, &status, &text);
    status.error.map_or(Ok(()), |reason| Err(Error::Access(printable(&reason))))
}

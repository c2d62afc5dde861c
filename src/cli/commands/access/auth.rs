//! `barque auth`: shows and changes the cluster's settings for single sign-on with OIDC.
//!
//! The settings ([`Authentication`]) have two parts: a Kubernetes AuthenticationConfiguration with the trusted issuers,
//! and an optional [`Login`], which enables `barque login` at one of them. `auth oidc` builds the configuration from
//! flags (`issuer.rs`), and `auth apply` reads it from a file. A master validates and stores the result.

use std::path::Path;

use access_model::api::{AUTHENTICATION, AuthenticationStatus, Configure};
use access_model::login::{LOOPBACK_PORTS, Profile, SESSION, loopback_uri};
use access_model::reauthentication::{READMISSIONS, Readmit};
use access_model::{Authentication, Login, Session};
use client::{Client, PatchKind};
use explain::text::printable;
use serde_json::{Value, json};

use super::args::{AuthCommand, ChangeArgs, LoginSettings};
use super::issuer::{has_audience, with_issuer};
use super::request;
use crate::Error;
use crate::flags::AdministratorOptions;
use crate::kubeconfig::merge::to_yaml;

/// Runs a subcommand.
pub async fn run(command: AuthCommand) -> Result<(), Error> {
    match command {
        AuthCommand::Oidc(args) => {
            let ca = args.ca_file.as_deref().map(request::read_text).transpose()?;
            let client = request::connect(&args.change.options)?;
            let previous: AuthenticationStatus = request::get(&client, AUTHENTICATION).await?;
            let configuration = with_issuer(previous.settings.as_ref(), &args, ca)?;
            let settings = with_login(configuration, previous.settings, Some(args.client_id), &args.login)?;
            enable(&client, settings, &args.login, &args.change).await
        }
        AuthCommand::Apply { filename, login_client, login, change } => {
            let configuration = read_configuration(&filename)?;
            let client = request::connect(&change.options)?;
            let previous: AuthenticationStatus = request::get(&client, AUTHENTICATION).await?;
            let settings = with_login(configuration, previous.settings, login_client, &login)?;
            enable(&client, settings, &login, &change).await
        }
        AuthCommand::Disable(change) => disable(&change).await,
        AuthCommand::Show(options) => show(&options).await,
        AuthCommand::Check(options) => super::check::run(&options).await,
        AuthCommand::Readmit { user, options } => readmit(user, &options).await,
    }
}

/// Lets a revoked user log in again at a provider that does not say when its users have authenticated.
async fn readmit(user: String, options: &AdministratorOptions) -> Result<(), Error> {
    let client = request::connect(options)?;
    let readmitted: Readmit = request::post(&client, READMISSIONS, &Readmit { user }).await?;
    let text = format!(
        "{} can log in again, and so can any browser that still has their session at the provider. Revoked credentials \
         stay revoked.\n",
        printable(&readmitted.user)
    );
    request::show(options, &readmitted, &text);
    Ok(())
}

/// Reads a YAML file that holds exactly one document.
fn read_configuration(path: &Path) -> Result<Value, Error> {
    let invalid = |reason| Error::Parse { path: path.to_owned(), reason };
    let mut documents = objects::yaml::documents(&request::read_text(path)?).map_err(invalid)?;
    documents.retain(|(_, document)| !document.is_null());
    if documents.len() != 1 {
        let count = documents.len();
        return Err(invalid(format!("it has {count} documents instead of one AuthenticationConfiguration")));
    }
    let (_, document) = documents.remove(0);
    Ok(document)
}

/// Combines a configuration with the settings for logins.
///
/// With a `client_id`, logins use that OAuth client. Without one, the previous settings for logins stay if their issuer
/// is still configured, and otherwise logins are off. `flags` then override the scopes and the session lifetime.
fn with_login(
    configuration: Value,
    previous: Option<Authentication>,
    client_id: Option<String>,
    flags: &LoginSettings,
) -> Result<Authentication, Error> {
    let mut settings = Authentication { configuration, login: None };
    let has_configured_issuer = |login: &Login| settings.issuer(&login.issuer).is_some();
    let previous_login = previous.and_then(|previous| previous.login).filter(has_configured_issuer);

    let mut login = if let Some(client_id) = client_id {
        login_for_client(&settings, client_id, previous_login)?
    } else if let Some(login) = previous_login {
        login
    } else {
        let has_login_flags =
            !flags.scope.is_empty() || flags.session_lifetime.is_some() || flags.client_secret_file.is_some();
        if has_login_flags {
            return Err(Error::Usage("the flags for logins need --login-client".into()));
        }
        return Ok(settings);
    };

    if !flags.scope.is_empty() {
        login.scopes.clone_from(&flags.scope);
    }
    if let Some(lifetime) = flags.session_lifetime {
        login.session_seconds = lifetime.as_secs();
    }
    settings.login = Some(login);
    Ok(settings)
}

/// Returns the login at the first issuer that accepts this client, with the scopes and lifetime of the `previous`
/// login.
fn login_for_client(settings: &Authentication, client_id: String, previous: Option<Login>) -> Result<Login, Error> {
    // `issuers` yields the URL of each issuer, with its entry in the `jwt` list.
    let Some((issuer, _)) = settings.issuers().find(|(_, entry)| has_audience(entry, &client_id)) else {
        return Err(Error::Usage(format!("no issuer has the audience {client_id:?}")));
    };
    Ok(Login {
        issuer: issuer.to_owned(),
        client_id,
        session_seconds: previous.as_ref().map_or(Session::LIFETIME.as_secs(), |login| login.session_seconds),
        scopes: previous.map(|login| login.scopes).unwrap_or_default(),
        // The master fills this in: a random value that it changes to end all sessions.
        generation: String::new(),
    })
}

/// Sends new settings to a master; `None` turns OIDC off. Returns the new status. A dry run prints its result instead,
/// and returns `None`.
async fn replace_settings(
    client: &Client,
    settings: Option<Authentication>,
    change: &ChangeArgs,
) -> Result<Option<AuthenticationStatus>, Error> {
    let configure = Configure { settings, force: change.force, dry_run: change.dry_run };
    let status: AuthenticationStatus = request::post(client, AUTHENTICATION, &configure).await?;
    if change.dry_run {
        request::show(&change.options, &status, "The settings are valid. Nothing was changed.\n");
        return Ok(None);
    }
    Ok(Some(status))
}

/// Returns the API path of the Secret with the OAuth client secret.
fn secret_path() -> String {
    format!("/api/v1/namespaces/kube-system/secrets/{}", Login::SECRET)
}

/// Stores the client secret and the settings, and prints how users get access.
async fn enable(
    client: &Client,
    settings: Authentication,
    flags: &LoginSettings,
    change: &ChangeArgs,
) -> Result<(), Error> {
    let client_secret = flags.client_secret_file.as_deref().map(request::read_text).transpose()?;

    // Replacing the settings may end the caller's own session. So every other request comes before that, including
    // this one, which is needed only for the final message.
    let login_command = login_command(client, &settings).await?;
    if !change.dry_run
        && let Some(client_secret) = client_secret
        && let Some(login) = &settings.login
    {
        // A dry run comes first, so that settings that will be refused do not overwrite a working secret.
        let trial = Configure { settings: Some(settings.clone()), force: change.force, dry_run: true };
        request::post::<AuthenticationStatus>(client, AUTHENTICATION, &trial).await?;
        store_client_secret(client, login, client_secret.trim()).await?;
    }

    let text = format!("{}\n{}\n", next_steps(&settings), login_instructions(login_command));
    if let Some(status) = replace_settings(client, Some(settings), change).await? {
        request::show(&change.options, &status, &text);
    }
    Ok(())
}

async fn store_client_secret(client: &Client, login: &Login, client_secret: &str) -> Result<(), Error> {
    let data = json!({"issuer": login.issuer, "clientId": login.client_id, "clientSecret": client_secret});
    let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": Login::SECRET}, "stringData": data});
    client.patch(&format!("{}?fieldManager=barque&force=true", secret_path()), PatchKind::Apply, &object).await?;
    Ok(())
}

fn login_instructions(login_command: Option<String>) -> String {
    let Some(command) = login_command else { return "`barque login` is off: --login-client turns it on.".to_owned() };
    let [first_uri, second_uri] = LOOPBACK_PORTS.map(loopback_uri);
    format!("They log in with:\n  {command}\n\nThe provider must allow the redirect URIs {first_uri} and {second_uri}.")
}

/// Turns OIDC off, and deletes the client secret.
async fn disable(change: &ChangeArgs) -> Result<(), Error> {
    let client = request::connect(&change.options)?;
    let Some(status) = replace_settings(&client, None, change).await? else { return Ok(()) };
    if let Err(error) = client.delete(&secret_path(), None).await
        && !error.is_not_found()
    {
        eprintln!("Warning: the Secret kube-system/{} may remain: {error}", Login::SECRET);
    }
    request::show(&change.options, &status, "OIDC is off, and its sessions have ended. Role bindings remain.\n");
    Ok(())
}

/// Returns the `barque login` command line for the cluster's users, or `None` if the settings have no login.
async fn login_command(client: &Client, settings: &Authentication) -> Result<Option<String>, Error> {
    // The caller's profile also has the cluster's addresses, and the hash of its CA.
    let Profile { mut cluster, .. } = request::get(client, SESSION).await?;
    // This command may have reached the cluster at an address that the cluster does not know, as behind NAT. Users
    // probably need that address too, so it comes first.
    let reached = client.endpoints().current();
    if !crate::kubeconfig::servers::is_local(&reached) && !cluster.servers.contains(&reached.to_string()) {
        cluster.servers.insert(0, reached.to_string());
    }
    let command = format!("barque login {} --ca-hash {}", cluster.servers.join(","), cluster.ca_hash);
    Ok(settings.login.is_some().then_some(command))
}

/// Returns the text that names the issuers, with an example of a role binding for the first issuer's users.
fn next_steps(settings: &Authentication) -> String {
    let issuers: Vec<&str> = settings.issuers().map(|(url, _)| url).collect();
    let mappings = &settings.configuration["jwt"][0]["claimMappings"];
    let has_groups = mappings["groups"].is_object();
    let flag = if has_groups { "group" } else { "user" };
    let mapping = if has_groups { &mappings["groups"] } else { &mappings["username"] };
    format!(
        "The cluster accepts ID tokens of {}.\n\nGive its users a role, for example:\n  \
         kubectl create clusterrolebinding team-view --clusterrole view --{flag} {}NAME\n",
        issuers.join(" and "),
        mapping["prefix"].as_str().unwrap_or_default()
    )
}

/// Prints the configuration as YAML that `barque auth apply` accepts, and warns about issuers that cannot be reached.
async fn show(options: &AdministratorOptions) -> Result<(), Error> {
    let client = request::connect(options)?;
    let status: AuthenticationStatus = request::get(&client, AUTHENTICATION).await?;
    let text = match &status.settings {
        Some(settings) => {
            let comment = login_command(&client, settings).await?.map(|command| format!("# To log in: {command}\n"));
            comment.unwrap_or_default() + &to_yaml(&settings.configuration)
        }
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

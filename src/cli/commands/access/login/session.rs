//! Begins and ends a session at the cluster, for `barque login`, `barque logout` and kubectl's credential plugin.
//!
//! A session is a bearer token that a master hands out after the person has logged in at the cluster's OIDC provider.
//! [`log_in`] runs one of the two OAuth flows for that, and caches the token.

use std::time::Duration;

use access_model::login::{LOGIN, Outcome, Prompt, Provider, SESSION};
use client::{Call, Client, Token, TokenSource};
use http::Method;

use super::browser::{self, Launch};
use super::cache::{Cache, Cached};
use super::device;
use crate::Error;
use crate::access::request;

/// How long a person may take to log in.
const LOGIN_DEADLINE: Duration = Duration::from_mins(10);

/// Asks a master for the identity provider. This is the first request of a login, so its errors explain what a wrong
/// URL or a wrong `--ca-hash` means.
pub async fn fetch_provider(client: &Client) -> Result<Provider, Error> {
    request::send(client, Call::get(LOGIN)).await.map_err(|error| match error {
        Error::Client(error) if error.code() == Some(401) => {
            Error::Access("this server has no login: it runs an earlier release, or is not a master of Barque".into())
        }
        // A wrong certificate may be that of a proxy that inspects TLS, which the client's message already says.
        Error::Client(error) if error.to_string().contains("through the proxy") => Error::Client(error),
        Error::Client(error) if error.to_string().contains("--ca-hash") => Error::Access(
            "the server's CA does not match --ca-hash: it is another cluster or an impostor, or its keys were replaced. \
             Ask an administrator for the login command of `barque auth show`".into(),
        ),
        error => error,
    })
}

/// The OAuth flow by which the person logs in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// With a browser on this computer.
    Browser,
    /// With a code that is approved on any device (`--device`).
    Device,
}

/// The party that has started a login.
#[derive(Clone, Copy)]
pub enum Initiator {
    /// A person, with `barque login`. The `Prompt` is what the provider should ask, such as which account to use.
    Person(Prompt),
    /// A program such as kubectl, through the credential plugin. The computer may be unattended.
    Plugin,
}

/// Runs a login, and saves the new session in `cache`.
pub async fn log_in(client: &Client, cache: &Cache, flow: Flow, initiator: Initiator) -> Result<Cached, Error> {
    let provider = fetch_provider(client).await?;
    let login = Box::pin(async {
        match flow {
            Flow::Browser => log_in_with_browser(client, cache, &provider, initiator).await,
            Flow::Device => log_in_with_device_code(client, initiator).await,
        }
    });
    let Ok(outcome) = tokio::time::timeout(LOGIN_DEADLINE, login).await else {
        return Err(Error::Access("the login was not completed within ten minutes: try again".into()));
    };
    let Outcome::Session { token, expires } = outcome? else {
        return Err(Error::Access("the master has begun no session: try again".into()));
    };

    let session = Cached { token, expires };
    cache.write(&session)?;
    Ok(session)
}

async fn log_in_with_browser(
    client: &Client,
    cache: &Cache,
    provider: &Provider,
    initiator: Initiator,
) -> Result<Outcome, Error> {
    // The cache notes that a login begins, and tells whether the previous one has failed or was abandoned.
    let previous_has_failed = cache.begin_attempt()?;
    match initiator {
        Initiator::Person(prompt) => browser::run(client, provider, prompt, Launch::OpenBrowser).await,
        Initiator::Plugin => {
            // After an abandoned login, only print the link. Otherwise an unattended program would open another
            // browser tab with each run.
            let launch = if previous_has_failed { Launch::PrintLinkOnly } else { Launch::OpenBrowser };
            browser::run(client, provider, Prompt::Default, launch).await
        }
    }
}

/// Runs the device flow. Unlike the browser flow, it cannot make the provider ask for the account or the password, so
/// this prints advice in those cases.
async fn log_in_with_device_code(client: &Client, initiator: Initiator) -> Result<Outcome, Error> {
    if matches!(initiator, Initiator::Person(Prompt::ChooseAccount)) {
        eprintln!("To choose the account, open the provider's page in a private window.");
    }
    let outcome = device::run(client).await;
    if request::needs_reauthentication(&outcome) {
        eprintln!("Only a login without --device can make the provider ask for the password.");
    }
    outcome
}

/// Ends a session at the cluster. A 401 counts as success, because the session has then already ended.
pub async fn end(client: &Client, token: &str) -> Result<(), Error> {
    match as_session(client, token)?.json(Call::new(Method::DELETE, SESSION).repeatable()).await {
        Err(error) if error.code() != Some(401) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns a copy of `client` that authenticates with a session's token.
pub fn as_session(client: &Client, token: &str) -> Result<Client, Error> {
    let (token, _certificate) = Token::obtain(TokenSource::Fixed(token.to_owned()))?;
    Ok(client.with_token(Some(token)))
}

//! Sends the requests of the commands that manage access (`barque access`, `revoke`, `auth` and `login`) to a master.
//!
//! The functions here decode the JSON response, and turn the master's refusals into messages for the user. [`get`] and
//! [`post`] run under `quorum::guard`, which gives up early with a clear error if the masters have no Raft quorum. The
//! file ends with the helpers for input and output that those commands share.

use std::io::Read;
use std::path::Path;

use access_model::login::{Grant, LOGIN, Outcome, REAUTHENTICATION_REQUIRED};
use client::{Call, Client};
use explain::text::printable;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::admin::quorum;
use crate::flags::AdministratorOptions;
use crate::{Error, kubeconfig, text_file};

const FILE_BYTES_MAX: usize = 16 << 20;
/// The message for a master whose release lacks a request. `inventory::needs_upgrade` recognizes it by its text.
pub(super) const TOO_OLD: &str = "this master is too old: upgrade all masters, and run `barque upgrade finish`";

/// Creates the client for an administrative command. Fails instead of guessing if several clusters could be meant.
pub fn connect(options: &AdministratorOptions) -> Result<Client, Error> {
    // The kubeconfig files to load: those of the flag or of `$KUBECONFIG`, or else the default one.
    let files = kubeconfig::certain_places(options.kubeconfig.clone())?;
    let (client, _trusted_cas) = kubeconfig::administrator(&files)?;
    Ok(client)
}

/// Posts `body` as JSON. The request must be safe to repeat, because the client retries it at another master.
pub async fn post<T: DeserializeOwned>(client: &Client, path: &str, body: &impl Serialize) -> Result<T, Error> {
    let call = Call::new(Method::POST, path).json(&json!(body)).repeatable().deadline(quorum::DEADLINE);
    quorum::guard(client, send(client, call)).await
}

/// Sends one step of a login, such as an authorization code, to the login endpoint. `grant` is that step, in
/// the OAuth sense of the word. The last step yields a session.
pub async fn redeem(client: &Client, grant: &Grant) -> Result<Outcome, Error> {
    send(client, Call::new(Method::POST, LOGIN).json(&json!(grant)).repeatable().deadline(quorum::DEADLINE)).await
}

/// Returns whether a login was refused because the person has not authenticated at the provider since a revocation.
pub fn needs_reauthentication(outcome: &Result<Outcome, Error>) -> bool {
    matches!(outcome, Err(Error::Client(client::Error::Api { reason, .. })) if reason == REAUTHENTICATION_REQUIRED)
}

/// Gets a path, and decodes its JSON response.
pub async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, Error> {
    quorum::guard(client, send(client, Call::get(path).deadline(quorum::DEADLINE))).await
}

/// Sends a request, and decodes its JSON response.
pub async fn send<T: DeserializeOwned>(client: &Client, call: Call) -> Result<T, Error> {
    let response = client.json(call).await.map_err(to_user_error)?;
    // The decoder's message is dropped, because it could quote a token.
    serde_json::from_value(response).map_err(|_| Error::Access("the master's answer is invalid: upgrade barque".into()))
}

fn to_user_error(error: client::Error) -> Error {
    match error {
        // A master of an older release lacks the endpoint, or a field of the request.
        client::Error::Api { code: 404, message, .. } if message.contains("could not find the requested resource") => {
            Error::Access(TOO_OLD.into())
        }
        client::Error::Api { code: 400, message, .. } if message.starts_with("invalid request body: unknown field") => {
            Error::Access(format!("nothing was changed, because {TOO_OLD}"))
        }
        // These refusals are written for the user. 424 is a failure of the identity provider.
        client::Error::Api { code: 400 | 404 | 409 | 424, message, .. } => Error::Access(printable(&message)),
        other => other.into(),
    }
}

/// Reads a text file, without a byte order mark. The path `-` stands for standard input.
pub fn read_text(path: &Path) -> Result<String, Error> {
    let source: Box<dyn Read> = match path.to_str() {
        Some("-") => Box::new(std::io::stdin()),
        _ => Box::new(std::fs::File::open(path).map_err(Error::file("read", path))?),
    };
    let mut bytes = Vec::new();
    // One byte more than the limit shows whether the file exceeds it.
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(Error::file("read", path))?;
    let invalid = |reason| Error::Parse { path: path.to_owned(), reason };
    if bytes.len() > FILE_BYTES_MAX {
        return Err(invalid("it exceeds 16 MiB".into()));
    }
    text_file::decode(&bytes).map_err(invalid)
}

/// Prints `text`, or `answer` if `-o` asks for a machine-readable format.
pub fn show(options: &AdministratorOptions, answer: &impl Serialize, text: &str) {
    crate::output::show(options.output, answer, || text.to_owned());
}

/// Formats a time in UTC, to the minute.
pub fn minute(time: jiff::Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M").to_string()
}

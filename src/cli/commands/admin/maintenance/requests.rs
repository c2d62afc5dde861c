//! The requests about operations, and the explanation for a cluster that is too old for them.

use std::time::Duration;

use client::{Call, Client};
use explain::text::printable;
use maintenance_model::api::{STATUS, Status};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::admin::{leader, quorum, status};
use crate::args::AdministratorOptions;
use crate::{Error, docs, kubeconfig};

/// Covers an election, and a preview, for which the leader asks every machine and plans the drains.
const DEADLINE: Duration = Duration::from_secs(90);
/// The longest deadline that a master grants a request.
const TIMEOUT: &str = "?timeout=60s";

/// Whether a command changes the cluster. If so, it must be certain which cluster is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Read,
    Change,
}

/// Returns a client of a cluster that has rolling operations.
pub async fn connect(options: &AdministratorOptions, intent: Intent) -> Result<Client, Error> {
    let flag = options.kubeconfig.clone();
    let places = match intent {
        Intent::Read => kubeconfig::places(flag),
        Intent::Change => kubeconfig::certain_places(flag)?,
    };
    let (client, _) = kubeconfig::administrator(&places)?;
    // If the level cannot be read, the command's own request reports the reason.
    let views = status::masters(&client).await.unwrap_or_default();
    if let Some(view) = status::best(&views) {
        // Releases that name no level know only the first.
        let level = view["level"]["cluster"].as_u64().unwrap_or(1);
        if level < u64::from(state::level::MAINTENANCE) {
            return Err(too_old(&format!("it is at level {level}, and needs level {}", state::level::MAINTENANCE)));
        }
    }
    Ok(client)
}

/// Reads the operation and the schedule.
pub async fn status(client: &Client) -> Result<Status, Error> {
    decode(quorum::guard(client, client.json(Call::get(STATUS).deadline(quorum::DEADLINE))).await)
}

/// Sends a request that may safely arrive twice.
pub async fn ask<T: DeserializeOwned>(client: &Client, path: &str, body: &impl Serialize) -> Result<T, Error> {
    let body = json!(body);
    decode(Box::pin(leader::ask(client, &format!("{path}{TIMEOUT}"), &body, DEADLINE)).await)
}

/// Sends a request that starts or changes an operation. A repetition would be refused although the request has worked.
pub async fn ask_once<T: DeserializeOwned>(client: &Client, path: &str, body: &impl Serialize) -> Result<T, Error> {
    let body = json!(body);
    match Box::pin(leader::ask_once(client, &format!("{path}{TIMEOUT}"), &body, DEADLINE)).await {
        Err(Error::Client(error)) if error.is_unknown() => Err(Error::Failed(printable(&format!(
            "the leader has not answered, so the request may have taken effect: see `barque maintenance status` ({error})"
        )))),
        answer => decode(answer),
    }
}

/// Decodes an answer, or explains its absence.
pub fn decode<T: DeserializeOwned>(answer: Result<Value, Error>) -> Result<T, Error> {
    match answer {
        Ok(answer) => serde_json::from_value(answer).map_err(|error| {
            Error::Failed(printable(&format!(
                "failed to decode the master's answer: {error}. Use the masters' release of barque"
            )))
        }),
        Err(Error::Client(error)) if error.is_not_found() => {
            Err(too_old("a master runs release 0.4.0 or an earlier one"))
        }
        // These refusals are written for the user.
        Err(Error::Client(client::Error::Api { code: 400 | 409 | 413 | 422, message, .. })) => {
            Err(Error::Failed(printable(&message)))
        }
        Err(error) => Err(error),
    }
}

fn too_old(reason: &str) -> Error {
    Error::Upgrade(format!(
        "this cluster cannot upgrade or reboot its machines yet:\n{reason}. Work on one machine at a time.\n\
         To upgrade: install the package and restart the service that `barque upgrade check`\n\
         names, until it asks for `barque upgrade finish`. Afterwards this command works.\n\
         To reboot: run `barque drain NODE`, reboot the machine, run `kubectl uncordon NODE`,\n\
         and wait until `barque status --check` passes.\nSee {}",
        docs::cite("docs/operate/upgrades.md#upgrade-by-hand")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(code: u16, message: &str) -> String {
        let error = client::Error::Api { code, reason: "Reason".into(), message: message.into(), retry_after: None };
        decode::<Status>(Err(error.into())).unwrap_err().to_string()
    }

    #[test]
    fn unknown_route_is_answered_with_the_manual_way() {
        let text = message(404, "the server could not find the requested resource");
        for words in ["one machine at a time", "barque upgrade check", "barque drain"] {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn refusal_is_shown_without_its_code_and_without_escape_sequences() {
        assert_eq!(message(409, "no machine \x1b[2J"), "no machine \\u{1b}[2J");
    }
}

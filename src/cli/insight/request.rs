//! What `why`, `plan`, `history` and `undelete` share: the question to a master, and the output.

use std::path::PathBuf;

use client::{Call, Client, Kubeconfig};
use explain::text::printable;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::admin::quorum;
pub use crate::output::show;
use crate::{Error, kubeconfig};

/// What to say when [`is_unknown_route`].
pub const TOO_OLD: &str = "this master is too old for this command: upgrade all masters";

/// The client of a kubeconfig, and the namespace of its context.
pub fn connect(kubeconfig: Option<PathBuf>) -> Result<(Client, Option<String>), Error> {
    let places = kubeconfig::places(kubeconfig);
    Ok((kubeconfig::administrator(&places)?.0, Kubeconfig::namespace(&places)))
}

/// Whether a master of an earlier release has refused `path` itself.
pub fn is_unknown_route(error: &client::Error, path: &str) -> bool {
    matches!(error, client::Error::Api { code: 403 | 404, message, .. }
        if message.contains(path) || message.contains("could not find the requested resource"))
}

/// Posts a question, which changes nothing, and decodes the answer.
pub async fn ask<T: DeserializeOwned>(client: &Client, path: &str, question: &impl Serialize) -> Result<T, Error> {
    let call = Call::new(Method::POST, format!("{path}?timeout={}s", quorum::DEADLINE.as_secs()));
    let call = call.json(&json!(question)).repeatable().deadline(quorum::DEADLINE);
    let answer = client.json(call).await.map_err(|error| match error {
        error if is_unknown_route(&error, path) => Error::Insight(TOO_OLD.to_owned()),
        client::Error::Api { code: 400, message, .. } => Error::Usage(printable(&message)),
        client::Error::Api { code: 403 | 404 | 409, message, .. } => Error::Insight(printable(&message)),
        other => other.into(),
    })?;
    serde_json::from_value(answer)
        .map_err(|error| Error::Insight(format!("failed to decode the master's answer: {error}")))
}

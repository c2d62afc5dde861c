//! What `why`, `plan`, `history` and `undelete` share: the question to a master, and the output.

use std::path::PathBuf;

pub use client::refusal::{TOO_OLD, is_unknown_route};
use client::{Call, Client, Kubeconfig};
use explain::text::printable;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::admin::quorum;
pub use crate::output::show;
use crate::{Error, kubeconfig};

/// The client of a kubeconfig, and the namespace of its context.
pub fn connect(kubeconfig: Option<PathBuf>) -> Result<(Client, Option<String>), Error> {
    let places = kubeconfig::places(kubeconfig);
    Ok((kubeconfig::administrator(&places)?.0, Kubeconfig::namespace(&places)))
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

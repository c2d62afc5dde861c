//! The short requests about images, and the messages for the masters' refusals.

use client::{Call, Client, refusal};
use explain::text::printable;
use http::Method;
use image_model::Image;
use image_model::api::{Commit, Committed, IMAGES, Listing, UPLOAD_PLAN, UploadPlan};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Error;
use crate::admin::quorum;

/// The reason of a refused plan: no node has the image's architecture.
pub const NO_SUCH_ARCHITECTURE: &str = "NoSuchArchitecture";
/// The reason of a refused plan or commit: too few nodes can take the image, or have it.
pub const TOO_FEW_NODES: &str = "TooFewNodes";

pub async fn list(client: &Client) -> Result<Listing, Error> {
    send(client, Call::get(IMAGES)).await
}

pub async fn plan(client: &Client, image: &Image) -> Result<UploadPlan, Error> {
    send(client, Call::new(Method::POST, UPLOAD_PLAN).json(&json!(image)).repeatable()).await
}

pub async fn commit(client: &Client, commit: &Commit) -> Result<Committed, Error> {
    send(client, Call::new(Method::POST, IMAGES).json(&json!(commit)).repeatable()).await
}

/// Sends a request and decodes its response. Gives up early without a quorum.
pub async fn send<T: DeserializeOwned>(client: &Client, call: Call) -> Result<T, Error> {
    decode(quorum::guard(client, client.json(call.deadline(quorum::DEADLINE))).await?)
}

pub fn decode<T: DeserializeOwned>(response: Value) -> Result<T, Error> {
    serde_json::from_value(response)
        .map_err(|error| Error::Image(format!("the master's response is invalid ({error}): upgrade barque")))
}

/// Whether a master has refused a request for this reason.
pub fn has_reason(error: &Error, expected: &str) -> bool {
    matches!(error, Error::Client(client::Error::Api { reason, .. }) if reason == expected)
}

pub fn to_user_error(error: Error) -> Error {
    let Error::Client(error) = error else { return error };
    match error {
        _ if refusal::is_refusal(&error) => error.into(),
        _ if refusal::is_unknown_route(&error, IMAGES) => {
            Error::Image(format!("{}, and run `barque upgrade finish`", refusal::TOO_OLD))
        }
        // These refusals are written for the user.
        client::Error::Api { code: 400 | 404 | 409 | 422, message, .. } => Error::Image(printable(&message)),
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_master_is_told_from_a_missing_permission_and_a_missing_image() {
        for (code, message, end) in [
            (404, "the server could not find the requested resource", "run `barque upgrade finish`"),
            (403, r#"forbidden: User "ann" cannot get path "/barque/v1/images""#, "for this permission"),
            (404, "app:1 is not imported", "app:1 is not imported"),
        ] {
            let error = client::Error::Api { code, reason: "Any".into(), message: message.into(), retry_after: None };
            let shown = to_user_error(error.into()).to_string();
            assert!(shown.ends_with(end), "{shown}");
        }
    }
}

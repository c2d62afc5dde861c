//! Requests to join a cluster, for which addresses of masters and a join token are enough.

use std::time::Duration;

use futures::future::BoxFuture;
use http::Method;
use identity::{JoinToken, tls};
use serde_json::Value;

use crate::call::Call;
use crate::client::Client;
use crate::{Endpoints, Error};

/// Where masters take requests to join.
const JOIN_PATH: &str = "/barque/v1/join";

/// Sends `request` (a JSON object) to any of `masters` and returns its answer. The masters must prove
/// that they belong to the cluster that the token names; the token's text is added to the request as
/// `token`.
///
/// # Errors
/// [`Error::JoinRefused`] with the master's explanation, [`Error::Unreachable`] when none of the
/// addresses leads to a master of that cluster (the reasons say what was found instead),
/// [`Error::Timeout`] when the request was sent and no answer came: make the same request again, and
/// it counts once.
pub fn join<'a>(
    masters: &'a Endpoints,
    token: &'a JoinToken,
    request: &'a Value,
    deadline: Duration,
) -> BoxFuture<'a, Result<Value, Error>> {
    Box::pin(async move {
        let mut request = request.clone();
        let object = request
            .as_object_mut()
            .ok_or_else(|| Error::Request("the join request must be a JSON object".to_owned()))?;
        object.insert("token".to_owned(), Value::String(token.expose()));
        let client = Client::new(masters.clone(), tls::pinned_client(token.authority_hash())?);
        // The cluster knows a joiner that asks again by its key, so nothing is done or counted twice.
        let call = Call::new(Method::POST, JOIN_PATH).json(&request).deadline(deadline).repeatable();
        match client.json(call).await {
            Err(Error::Api { code, message, .. }) => Err(Error::JoinRefused { code, message }),
            other => other,
        }
    })
}

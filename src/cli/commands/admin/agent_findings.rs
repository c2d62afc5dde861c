//! Asks agents, through the API server, what they find out about their nodes' networks.

use std::time::Duration;

use client::{Call, Client};
use serde::de::DeserializeOwned;

use crate::refusal;

/// In the agent's route `way`, in place of the namespace and name of a Service.
pub const NO_SERVICE: &str = "-/-";
/// How long an agent may take: it waits for nodes that do not answer.
const DEADLINE: Duration = Duration::from_secs(15);

/// Asks the agent of a node; an error says why there is no usable answer.
pub async fn ask<T: DeserializeOwned>(client: &Client, node: &str, path: &str) -> Result<T, String> {
    try_ask(client, node, path).await.map_err(|error| refusal::describe(&error))?
}

/// As [`ask`], for a caller that takes a missing answer for a fault of the node. The outer error is a master's refusal of
/// the caller, which says nothing about the node.
pub async fn try_ask<T: DeserializeOwned>(
    client: &Client,
    node: &str,
    path: &str,
) -> Result<Result<T, String>, client::Error> {
    let call = Call::get(format!("/api/v1/nodes/{node}/proxy/network/{path}")).deadline(DEADLINE);
    Ok(match client.json(call).await {
        Ok(answer) => serde_json::from_value(answer)
            .map_err(|error| format!("failed to decode its response; it may run a different release ({error})")),
        Err(error) if error.is_not_found() => Err(format!("the agent or a master may run an older release: {error}")),
        Err(error) if refusal::is_refusal(&error) => return Err(error),
        Err(error) => Err(error.to_string()),
    })
}

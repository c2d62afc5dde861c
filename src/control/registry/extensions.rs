//! Servers that extend the API and that users run: webhooks and aggregated API servers.

use std::sync::Arc;

use futures::future::BoxFuture;
use objects::Status;
use serde_json::Value;
use state::State;
use state::journal::DEFINITIONS;
use tokio::time::Instant;

/// Why no extension server is reached before an API server has set up the connections.
const UNREACHABLE: &str = "no client for extension servers is configured";

/// Sends requests to extension servers. The API server implements it.
pub trait ExtensionServers: Send + Sync {
    /// Sends a review to the webhook that a `clientConfig` describes, and returns its response of at most `limit` bytes.
    ///
    /// # Errors
    /// Why there is no response, in upstream's words.
    fn call_webhook<'a>(
        &'a self,
        _client_config: &'a Value,
        _review: &'a Value,
        _limit: usize,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<Value, String>> {
        Box::pin(async { Err(UNREACHABLE.to_owned()) })
    }

    /// Sends a request without a body to the server behind an APIService, with the masters' own identity, and returns the
    /// JSON of the response.
    ///
    /// # Errors
    /// The server's error; 503 or 504 without a response.
    fn request<'a>(
        &'a self,
        _api_service: &'a Value,
        _method: &'a str,
        _path: &'a str,
    ) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async { Err(Status::unavailable(UNREACHABLE)) })
    }

    /// As [`ExtensionServers::request`], for whole objects: gets the JSON at a path, or puts `body` there.
    ///
    /// # Errors
    /// As [`ExtensionServers::request`].
    fn get_or_put<'a>(
        &'a self,
        _api_service: &'a Value,
        _path: &'a str,
        _body: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async { Err(Status::unavailable(UNREACHABLE)) })
    }

    /// Checks whether the server behind an APIService serves its group.
    ///
    /// # Errors
    /// Reason and message of the condition `Available`.
    fn probe<'a>(&'a self, _api_service: &'a Value) -> BoxFuture<'a, Result<(), (&'static str, String)>> {
        Box::pin(async { Err(("FailedDiscoveryCheck", UNREACHABLE.to_owned())) })
    }
}

/// Reaches no extension server.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unreachable;

impl ExtensionServers for Unreachable {}

/// For simulations: reaches no aggregated server, and no conversion webhook that `state` does not have. Otherwise a
/// manifest that is only planned could have objects sent to a server of its choice.
pub(crate) struct KnownWebhooks {
    pub real: Arc<dyn ExtensionServers>,
    pub state: State,
}

impl ExtensionServers for KnownWebhooks {
    fn call_webhook<'a>(
        &'a self,
        client_config: &'a Value,
        review: &'a Value,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Value, String>> {
        if let Some((group, _)) = review["request"]["desiredAPIVersion"].as_str().and_then(|it| it.split_once('/')) {
            let definitions = self.state.list(&DEFINITIONS.into()).filter(|one| one.key.name.ends_with(group));
            let mut definitions = definitions.filter_map(|one| one.to_value().ok());
            if !definitions.any(|one| one["spec"]["conversion"]["webhook"]["clientConfig"] == *client_config) {
                return Box::pin(async {
                    Err("a plan does not call a webhook that its files add or change".to_owned())
                });
            }
        }
        self.real.call_webhook(client_config, review, limit, deadline)
    }
}

//! Requests to aggregated API servers, limited for each server so that a slow one delays no other.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use objects::{Key, conditions};
use registry::ExtensionServers;
use serde_json::Value;
use state::State;
use tokio::sync::Semaphore;

/// The timeout of a request, including its wait for a turn.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Requests under way to one server.
const REQUESTS_MAX: usize = 64;
/// Characters of a server's error that go into a condition.
const ERROR_LENGTH_MAX: usize = 500;

/// An aggregated API server, by its APIService.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    name: String,
    /// `/apis/GROUP/VERSION`.
    base: String,
    api_service: Arc<Value>,
}

impl Server {
    /// The server of the first of these versions that has one.
    pub fn find(state: &State, group: &str, versions: &[&str]) -> Option<Self> {
        versions.iter().find_map(|version| {
            let name = format!("{version}.{group}");
            let stored = state.get(&Key::new("apiservices.apiregistration.k8s.io", "", &name))?;
            let api_service = stored.typed::<Value>().ok().filter(|value| value["spec"]["service"].is_object())?;
            Some(Self { name, base: format!("/apis/{group}/{version}"), api_service })
        })
    }
}

/// Sends the requests.
pub(crate) struct Servers {
    extensions: Arc<dyn ExtensionServers>,
    /// By APIService, while it has requests.
    turns: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Servers {
    pub fn new(extensions: Arc<dyn ExtensionServers>) -> Self {
        Self { extensions, turns: Mutex::default() }
    }

    /// Gets the JSON at a path below the server's group and version, or puts `body` there.
    ///
    /// # Errors
    /// Why there is none, with the name of the APIService.
    pub async fn send(&self, server: &Server, path: &str, body: Option<&Value>) -> Result<Value, String> {
        let (name, status) = (&server.name, &server.api_service["status"]);
        if conditions::field(status, "Available", "status") == "False" {
            return Err(format!("the APIService {name} is not available; see kubectl describe apiservice {name}"));
        }
        let (turns, path) = (self.turns_of(name), format!("{}{path}", server.base));
        let exchange = async {
            let _turn = turns.acquire().await;
            self.extensions.get_or_put(&server.api_service, &path, body).await
        };
        match tokio::time::timeout(TIMEOUT, exchange).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => {
                let message: String = error.message.chars().take(ERROR_LENGTH_MAX).collect();
                Err(format!("the request to the APIService {name} failed: {message}"))
            }
            Err(_) => {
                Err(format!("the APIService {name} did not respond within {} s; check its server", TIMEOUT.as_secs()))
            }
        }
    }

    fn turns_of(&self, name: &str) -> Arc<Semaphore> {
        let mut all = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = all.get(name).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(REQUESTS_MAX)));
        all.insert(name.to_owned(), Arc::downgrade(&turns));
        turns
    }
}

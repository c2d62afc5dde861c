//! Reads the rolling reboot or upgrade, as `barque maintenance status` does, once for all tabs of a user.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Call, Client, refusal};
use maintenance_model::api::{STATUS, Status};
use tokio::sync::Mutex;

/// A page waits for this request, so it is short.
const DEADLINE: Duration = Duration::from_secs(2);
const ANSWER_LIFETIME: Duration = Duration::from_millis(900);
/// How long masters that refuse the request, or are too old for it, are not asked again.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct Maintenance {
    /// When the last answer expires, and that answer.
    cached: Mutex<Option<(Instant, Arc<Status>)>>,
}

impl Maintenance {
    /// The status, which is empty if it cannot be read: the page itself reports an outage.
    pub async fn status(&self, client: &Client) -> Arc<Status> {
        let mut cached = self.cached.lock().await;
        if let Some((expiry, status)) = &*cached
            && Instant::now() < *expiry
        {
            return Arc::clone(status);
        }
        let answer = client.json(Call::get(STATUS).deadline(DEADLINE)).await;
        let is_refused = answer.as_ref().is_err_and(|error| error.is_not_found() || refusal::lacks_permission(error));
        let lifetime = if is_refused { REFUSAL_LIFETIME } else { ANSWER_LIFETIME };
        let status: Option<Status> = answer.ok().and_then(|answer| serde_json::from_value(answer).ok());
        let status = Arc::new(status.unwrap_or_default());
        *cached = Some((Instant::now() + lifetime, Arc::clone(&status)));
        status
    }
}

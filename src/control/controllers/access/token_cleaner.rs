//! Deletion of expired join tokens and bootstrap tokens.
//!
//! As upstream's `controller/bootstrap/tokencleaner.go`. A token whose uses are exhausted is kept until it expires,
//! because a node or master that did not receive the response joins again with it.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use identity::{JoinTokenRecord, bootstrap, token};
use jiff::{SignedDuration, Timestamp};
use objects::{Key, Resource};
use registry::{Draft, value_of};
use serde_json::Value;
use state::{Event, State};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::background;
use crate::{Context, Error};

/// How long a token is kept after it has expired, so that it is refused as expired and not as unknown.
const KEPT: SignedDuration = SignedDuration::from_hours(1);

/// The controller.
pub(crate) struct TokenCleaner {
    context: Context,
}

impl TokenCleaner {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, now) = (self.context.store.current(), base::clock::now());
        let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
        let secret = value_of(stored)?;
        let created = secret["metadata"]["creationTimestamp"].as_str().and_then(|text| text.parse().ok());
        let real_end = end(&secret).map(|end| self.context.real_time().deadline(end, created.unwrap_or(now), now));
        match real_end.map(|end| left(end, now)) {
            Some(left) if left.is_zero() => {
                let mut draft = Draft::new();
                draft.delete(stored, &background(), now)?;
                draft.commit(&self.context.store).await?;
                tracing::info!(secret = %key, "expired token deleted");
                Ok(Requeue::Never)
            }
            Some(left) => Ok(Requeue::After(left)),
            // A token that does not expire, or another Secret with such a name.
            None => Ok(Requeue::Never),
        }
    }
}

/// When the token in a Secret expires.
fn end(secret: &Value) -> Option<Timestamp> {
    JoinTokenRecord::of_secret(secret).map(|record| record.expires_at).or_else(|| bootstrap::expires(secret))
}

/// The time until the Secret of a token that expires at `end` is deleted.
fn left(end: Timestamp, now: Timestamp) -> Duration {
    // A negative time is no `Duration`.
    Duration::try_from(KEPT.saturating_sub(now.duration_since(end))).unwrap_or(Duration::ZERO)
}

fn is_token(key: &Key) -> bool {
    let named = [token::SECRET_PREFIX, bootstrap::SECRET_PREFIX].iter().any(|prefix| key.name.starts_with(prefix));
    key.resource == resource() && &*key.namespace == token::NAMESPACE && named
}

impl Controller for TokenCleaner {
    fn name(&self) -> &'static str {
        "token-cleaner"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![resource()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let secrets = state.list_in(&resource(), token::NAMESPACE);
        secrets.map(|secret| secret.key.clone()).filter(is_token).collect()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        Some(event.key()).filter(|key| is_token(key)).cloned().into_iter().collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

fn resource() -> Resource {
    "secrets".into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::{JoinRole, JoinToken};

    #[test]
    fn token_is_deleted_an_hour_after_expiry() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (second, expected) in [(0, 13_600), (10_000, 3_600), (13_599, 1), (13_600, 0), (99_999, 0)] {
            assert_eq!(left(at(10_000), at(second)), Duration::from_secs(expected), "at {second}");
        }
        assert!(left(Timestamp::MAX, Timestamp::MIN) > Duration::from_hours(24 * 365));
        let record = JoinToken::new(JoinRole::Node, "0".repeat(64)).record(at(10_000), Some(0));
        let mut secret = record.secret();
        record.put_into(&mut secret);
        assert_eq!(end(&secret), Some(at(10_000)), "used up or not");
        // "1970-01-01T02:46:40Z"
        let data = serde_json::json!({"expiration": "MTk3MC0wMS0wMVQwMjo0Njo0MFo="});
        let bootstrap = serde_json::json!({"type": "bootstrap.kubernetes.io/token", "data": data});
        assert_eq!((end(&bootstrap), end(&serde_json::json!({"data": data}))), (Some(at(10_000)), None));
    }
}

//! A cache of service account tokens, which are requested when a pod needs them and renewed before they expire.

use super::bundle::ConfigBundle;
use super::references::{TokenSpec, volume_tokens};
use crate::limits::{MISDATED_TOKEN_AGE_MAX, TOKEN_AGE_MAX, TOKEN_DEADLINE, TOKEN_SKEW_MAX, TOKENS_MAX};
use crate::view;
use client::{Call, Client};
use http::Method;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// A pod's uid, and the properties of the token.
type Key = (String, TokenSpec);

/// The service account tokens of this node's pods.
pub struct TokenCache {
    client: Arc<Client>,
    entries: Mutex<HashMap<Key, CachedToken>>,
}

#[derive(Clone)]
struct CachedToken {
    token: Arc<str>,
    /// When it is to be renewed.
    renew_at: Instant,
    expires_at: Instant,
    requested_at: Instant,
    /// When it was issued, by the clock of the master.
    issued: Option<Timestamp>,
}

impl CachedToken {
    /// Whether it is to be renewed. A token from a master with a wrong clock becomes invalid when that clock is corrected.
    fn is_due(&self, now: Instant, wall_time: Timestamp) -> bool {
        let age = now.saturating_duration_since(self.requested_at);
        let masters_time = self.issued.and_then(|issued| issued.checked_add(age).ok());
        let is_misdated =
            masters_time.is_some_and(|time| time.duration_since(wall_time).unsigned_abs() > TOKEN_SKEW_MAX);
        now >= self.renew_at || (is_misdated && age >= MISDATED_TOKEN_AGE_MAX)
    }
}

impl TokenCache {
    /// An empty cache.
    pub fn new(client: Arc<Client>) -> Self {
        Self { client, entries: Mutex::default() }
    }

    /// Adds the tokens of a pod's volumes to `bundle`. While a token cannot be renewed, the old one is used until it
    /// expires.
    ///
    /// # Errors
    /// With a message, when there is no valid token for a volume.
    pub async fn add_to(&self, bundle: &mut ConfigBundle, pod: &Pod) -> Result<(), String> {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        for spec in volume_tokens(pod) {
            let key = (uid.clone(), spec);
            let cached = self.entries().get(&key).cloned();
            let now = Instant::now();
            let token = match cached {
                Some(cached) if !cached.is_due(now, base::clock::now()) => cached.token,
                cached => match self.request(pod, &key.1).await {
                    Ok(fresh) => {
                        self.insert(key.clone(), fresh.clone());
                        fresh.token
                    }
                    Err(reason) => match cached.filter(|cached| now < cached.expires_at) {
                        Some(cached) => {
                            tracing::debug!(pod = %view::pod_ref(pod), reason, "failed to renew service account token, retrying");
                            cached.token
                        }
                        None => return Err(format!("failed to fetch token: {reason}")),
                    },
                },
            };
            bundle.put_token(key.1, token);
        }
        Ok(())
    }

    /// Has every token renewed when its volume is refreshed next. Until then the old ones are used.
    pub fn renew_all(&self) {
        let now = Instant::now();
        self.entries().values_mut().for_each(|cached| cached.renew_at = now);
    }

    /// Removes the tokens of a pod.
    pub fn remove(&self, uid: &str) {
        self.entries().retain(|(of, _), _| of != uid);
    }

    async fn request(&self, pod: &Pod, spec: &TokenSpec) -> Result<CachedToken, String> {
        let pod_ref = view::pod_ref(pod);
        let account = view::spec(pod).service_account_name.as_deref().filter(|name| !name.is_empty());
        let path = format!(
            "/api/v1/namespaces/{}/serviceaccounts/{}/token",
            pod_ref.namespace,
            account.unwrap_or(objects::defaulting::DEFAULT_SERVICE_ACCOUNT)
        );
        let mut request = json!({
            "expirationSeconds": spec.seconds,
            "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": pod_ref.name, "uid": pod_ref.uid},
        });
        if !spec.audience.is_empty() {
            request["audiences"] = json!([spec.audience]);
        }
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": request});
        // Repeatable: a second token does no harm.
        let call = Call::new(Method::POST, path).json(&request).deadline(TOKEN_DEADLINE).repeatable();
        let requested_at = Instant::now();
        let answer = self.client.json(call).await.map_err(|error| error.to_string())?;
        parse(&answer, requested_at)
    }

    fn insert(&self, key: Key, fresh: CachedToken) {
        let mut entries = self.entries();
        if entries.len() >= TOKENS_MAX
            && let Some(first) = entries.iter().min_by_key(|(_, cached)| cached.expires_at).map(|(key, _)| key.clone())
        {
            entries.remove(&first);
        }
        entries.insert(key, fresh);
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<Key, CachedToken>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The token in the response to a `TokenRequest`. It is renewed after 80 % of its life or a day, as upstream's kubelet
/// does. Its life counts from the request, so that clocks may differ.
fn parse(answer: &Value, requested_at: Instant) -> Result<CachedToken, String> {
    let token = answer["status"]["token"].as_str().filter(|token| !token.is_empty());
    let seconds = answer["spec"]["expirationSeconds"].as_u64().filter(|seconds| *seconds > 0);
    let (Some(token), Some(seconds)) = (token, seconds) else {
        return Err("the response has no token or no duration".to_owned());
    };
    let life = Duration::from_secs(seconds.min(u64::from(u32::MAX)));
    let expires = answer["status"]["expirationTimestamp"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    Ok(CachedToken {
        token: token.into(),
        renew_at: requested_at + (life * 4 / 5).min(TOKEN_AGE_MAX),
        expires_at: requested_at + life,
        requested_at,
        issued: expires.and_then(|expires| expires.checked_sub(life).ok()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn token_from_a_wrong_clock_is_renewed_early() {
        let requested_at = Instant::now();
        let wall_time: Timestamp = "2030-01-01T00:00:00Z".parse().unwrap();
        for (year, expected) in [(2030, [false, false]), (2035, [false, true]), (2025, [false, true])] {
            let status = json!({"token": "t", "expirationTimestamp": format!("{year}-01-01T01:00:00Z")});
            let token = parse(&json!({"spec": {"expirationSeconds": 3600}, "status": status}), requested_at).unwrap();
            let due = [5, 600].map(Duration::from_secs).map(|age| token.is_due(requested_at + age, wall_time + age));
            assert_eq!(due, expected, "{year}");
        }
    }

    #[tokio::test]
    async fn token_renewal_is_due_at_80_percent_of_the_lifetime_or_after_a_day() {
        let requested_at = Instant::now();
        for (seconds, renewed, ends) in [(600, 480, 600), (3607, 2885, 3607), (864_000, 86_400, 864_000)] {
            let answer = json!({"spec": {"expirationSeconds": seconds}, "status": {"token": "t"}});
            let token = parse(&answer, requested_at).unwrap_or_else(|reason| panic!("{reason}"));
            assert_eq!((token.renew_at - requested_at).as_secs(), renewed);
            assert_eq!((token.expires_at - requested_at).as_secs(), ends);
        }
        for answer in [
            json!(null),
            json!({"spec": {"expirationSeconds": 600}, "status": {}}),
            json!({"spec": {"expirationSeconds": 600}, "status": {"token": ""}}),
            json!({"spec": {"expirationSeconds": 0}, "status": {"token": "hunter2"}}),
            json!({"spec": {"expirationSeconds": -1}, "status": {"token": "hunter2"}}),
            json!({"spec": {}, "status": {"token": "hunter2"}}),
        ] {
            let refused = parse(&answer, requested_at).err().unwrap_or_else(|| panic!("{answer}"));
            assert!(!refused.contains("hunter2"));
        }
        let huge = json!({"spec": {"expirationSeconds": u64::MAX}, "status": {"token": "t"}});
        assert!(parse(&huge, requested_at).is_ok());
    }
}

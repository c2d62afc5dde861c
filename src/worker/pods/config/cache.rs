//! A cache of ConfigMaps and Secrets, which are fetched when a pod needs them.
//!
//! Pods refresh their mounted files periodically. For that, one request confirms all unchanged objects (`check`), and only
//! the others are fetched again. Masters of older releases offer no such check, so then each object is fetched.

use super::bundle::{ConfigBundle, ConfigData};
use super::check::{self, CachedObject, Version};
use super::references::ConfigRef;
use crate::limits::{
    CONFIG_AGE, CONFIG_BYTES_MAX, CONFIG_CHECK_RETRY, CONFIG_DEADLINE, CONFIG_MAX, CONFIG_RETRY, CONFIG_UNUSED,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Call, Client};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::time::Instant;

/// A namespace, and an object in it.
type Key = (String, ConfigRef);

/// A cached ConfigMap or Secret, and its age.
struct Entry {
    /// When the last request began that has fetched or confirmed the object.
    current_at: Instant,
    /// When a pod last asked for the object.
    used_at: Instant,
    /// `None` when the object did not exist.
    data: Option<Arc<ConfigData>>,
    /// `None` when the object cannot be checked for changes.
    version: Option<Version>,
}

/// How old the content of an object may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// As a master has it now, or an error. For new pods, whose variables and subpaths are never read again.
    Current,
    /// From a request that began after this instant; otherwise as `Current`. Pods that arrived before it share it.
    Since(Instant),
    /// As a master has it now; while none answers, as it was last seen.
    CurrentOrLastKnown,
    /// No older than `CONFIG_AGE`; while no master answers, as it was last seen.
    Recent,
}

/// A cache of ConfigMaps and Secrets.
pub struct ConfigCache {
    client: Arc<Client>,
    entries: Mutex<HashMap<Key, Entry>>,
    /// When the last request failed, unless one has succeeded since.
    failed_at: Mutex<Option<Instant>>,
    /// Identifies the cluster's history since its last restore or rollback; `None` while the masters offer no check.
    history: Mutex<Option<String>>,
    /// The earliest time of the next check for changes. It stays locked during a check, so that pods share one.
    next_check: tokio::sync::Mutex<Instant>,
}

impl ConfigCache {
    /// An empty cache.
    pub fn new(client: Arc<Client>) -> Self {
        Self {
            client,
            entries: Mutex::default(),
            failed_at: Mutex::default(),
            history: Mutex::default(),
            next_check: tokio::sync::Mutex::new(Instant::now()),
        }
    }

    /// Sets an identifier that changes with each restore or rollback of the cluster; `None` while the masters offer no
    /// check for changes.
    pub fn set_history(&self, history: Option<String>) {
        *self.history.lock().unwrap_or_else(PoisonError::into_inner) = history;
    }

    /// The contents of `references` in `namespace`. Objects that do not exist are left out.
    ///
    /// # Errors
    /// With a message, when no master answers and the cache cannot stand in.
    pub async fn bundle(
        &self,
        namespace: &str,
        references: &BTreeSet<ConfigRef>,
        freshness: Freshness,
    ) -> Result<ConfigBundle, String> {
        let mut bundle = ConfigBundle::default();
        for reference in references {
            bundle.put(reference, self.fetch(namespace, reference, freshness).await?);
        }
        Ok(bundle)
    }

    /// Whether no master answered a moment ago, so that another request would only wait for its deadline.
    pub fn has_just_failed(&self) -> bool {
        self.failed_at.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < CONFIG_RETRY)
    }

    async fn fetch(
        &self,
        namespace: &str,
        reference: &ConfigRef,
        freshness: Freshness,
    ) -> Result<Option<Arc<ConfigData>>, String> {
        let key = (namespace.to_owned(), reference.clone());
        let mut entry = self.use_entry(&key);
        if freshness == Freshness::Recent && entry.as_ref().is_some_and(|(at, _)| at.elapsed() >= CONFIG_AGE) {
            Box::pin(self.confirm_unchanged()).await;
            entry = self.use_entry(&key);
        }
        let cached = match (freshness, entry) {
            (Freshness::Since(since), Some((at, Some(data)))) if at > since => return Ok(Some(data)),
            (Freshness::Current | Freshness::Since(_), _) => None,
            (Freshness::CurrentOrLastKnown | Freshness::Recent, entry) => entry,
        };
        if let Some((at, data)) = &cached {
            // An object that did not exist is always fetched again: a pod waits for it.
            let is_recent = freshness == Freshness::Recent && data.is_some() && at.elapsed() < CONFIG_AGE;
            if is_recent || self.has_just_failed() {
                return Ok(data.clone());
            }
        }
        let (resource, name) = reference.resource_and_name();
        let plural = resource.plural();
        let call = Call::get(format!("/api/v1/namespaces/{namespace}/{plural}/{name}")).deadline(CONFIG_DEADLINE);
        let requested_at = Instant::now();
        let history = self.history();
        let answer = self.client.json(call).await;
        self.record_outcome(answer.as_ref().err());
        let version = answer.as_ref().ok().and_then(|object| Version::of(object, history?));
        let data = match answer {
            Ok(object) => Some(Arc::new(data_of(&object, matches!(reference, ConfigRef::Secret(_)))?)),
            Err(error) if error.is_not_found() => None,
            Err(error) => {
                return cached.map(|(_, data)| data).ok_or_else(|| format!("cannot get {plural} \"{name}\": {error}"));
            }
        };
        let mut entries = self.entries();
        // A slow response must not replace that of a later request.
        if entries.get(&key).is_none_or(|entry| entry.current_at <= requested_at) {
            entries.insert(key, Entry { current_at: requested_at, used_at: requested_at, data: data.clone(), version });
        }
        if entries.len() > CONFIG_MAX
            && let Some(oldest) = entries.iter().min_by_key(|(_, entry)| entry.used_at).map(|(key, _)| key.clone())
        {
            entries.remove(&oldest);
        }
        Ok(data)
    }

    /// Marks an entry as used. Returns when it was last known to be current, and its data.
    fn use_entry(&self, key: &Key) -> Option<(Instant, Option<Arc<ConfigData>>)> {
        let mut entries = self.entries();
        let entry = entries.get_mut(key)?;
        entry.used_at = Instant::now();
        Some((entry.current_at, entry.data.clone()))
    }

    /// Renews the age of all used entries that a master confirms as unchanged, at most once in `CONFIG_AGE`.
    async fn confirm_unchanged(&self) {
        let mut next_check = self.next_check.lock().await;
        if Instant::now() < *next_check || self.has_just_failed() {
            return;
        }
        let objects = self.objects_to_check();
        if objects.is_empty() {
            return;
        }
        let requested_at = Instant::now();
        match check::unchanged(&self.client, objects).await {
            Ok(unchanged) => {
                self.renew(unchanged, requested_at);
                *next_check = requested_at + CONFIG_AGE;
            }
            Err(error) => {
                tracing::debug!(%error, "failed to check ConfigMaps and Secrets for changes, fetching each");
                *next_check = requested_at + CONFIG_CHECK_RETRY;
            }
        }
    }

    /// The used entries that were read since the cluster's last restore or rollback.
    fn objects_to_check(&self) -> Vec<CachedObject> {
        let Some(history) = self.history() else { return Vec::new() };
        let mut objects = Vec::new();
        for ((namespace, reference), entry) in self.entries().iter() {
            if let Some(version) = &entry.version
                && version.history == history
                && entry.used_at.elapsed() < CONFIG_UNUSED
            {
                let version = version.clone();
                objects.push(CachedObject { namespace: namespace.clone(), reference: reference.clone(), version });
            }
        }
        objects
    }

    /// Records that these versions were current at `confirmed_at`. An entry may have been replaced since.
    fn renew(&self, objects: Vec<CachedObject>, confirmed_at: Instant) {
        let mut entries = self.entries();
        for CachedObject { namespace, reference, version } in objects {
            if let Some(entry) = entries.get_mut(&(namespace, reference))
                && entry.version == Some(version)
            {
                entry.current_at = entry.current_at.max(confirmed_at);
            }
        }
    }

    /// Records whether a master has answered a request that ended with this error, or without one.
    fn record_outcome(&self, error: Option<&client::Error>) {
        let is_answered = error.is_none_or(|error| error.code().is_some_and(|code| code < 500));
        *self.failed_at.lock().unwrap_or_else(PoisonError::into_inner) = (!is_answered).then(Instant::now);
    }

    fn history(&self) -> Option<String> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn entries(&self) -> std::sync::MutexGuard<'_, HashMap<Key, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The decoded data of a ConfigMap or Secret. Errors name the key, never the value.
fn data_of(object: &Value, secret: bool) -> Result<ConfigData, String> {
    let mut data = ConfigData::new();
    let mut size = 0;
    let fields: &[(&str, bool)] = if secret { &[("data", true)] } else { &[("data", false), ("binaryData", true)] };
    for (field, encoded) in fields {
        for (key, value) in object[*field].as_object().into_iter().flatten() {
            let text = value.as_str().ok_or_else(|| format!("the value of {key:?} is not text"))?;
            let bytes = if *encoded {
                STANDARD.decode(text).map_err(|_| format!("the value of {key:?} is not valid base64"))?
            } else {
                text.as_bytes().to_vec()
            };
            size += key.len() + bytes.len();
            data.insert(key.clone(), bytes);
        }
    }
    if size > CONFIG_BYTES_MAX { Err(format!("it is larger than {CONFIG_BYTES_MAX} bytes")) } else { Ok(data) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn data_is_decoded_and_never_leaked_in_errors() {
        let map = json!({"data": {"a": "1"}, "binaryData": {"b": "AAE="}});
        assert_eq!(data_of(&map, false).unwrap()["b"], [0, 1]);
        let secret = json!({"data": {"a": "aHVudGVyMg=="}});
        assert_eq!(data_of(&secret, true).unwrap()["a"], b"hunter2");
        let broken = data_of(&json!({"data": {"a": "hunter2 !"}}), true).unwrap_err();
        assert!(broken.contains("\"a\"") && !broken.contains("hunter2"));
    }
}

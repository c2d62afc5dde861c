//! A cache of ConfigMaps and Secrets, which are fetched when a pod needs them.

use super::bundle::{ConfigBundle, ConfigData};
use super::references::ConfigRef;
use crate::limits::{CONFIG_AGE, CONFIG_BYTES_MAX, CONFIG_DEADLINE, CONFIG_MAX, CONFIG_RETRY};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Call, Client};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::time::Instant;

/// A namespace, and an object in it.
type Key = (String, ConfigRef);
/// When the object was requested, and its data; `None` when it did not exist.
type Entry = (Instant, Option<Arc<ConfigData>>);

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
}

impl ConfigCache {
    /// An empty cache.
    pub fn new(client: Arc<Client>) -> Self {
        Self { client, entries: Mutex::default(), failed_at: Mutex::default() }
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
        let entry = self.entries().get(&key).cloned();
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
        let (plural, name) = match reference {
            ConfigRef::ConfigMap(name) => ("configmaps", name),
            ConfigRef::Secret(name) => ("secrets", name),
        };
        let call = Call::get(format!("/api/v1/namespaces/{namespace}/{plural}/{name}")).deadline(CONFIG_DEADLINE);
        let requested_at = Instant::now();
        let answer = self.client.json(call).await;
        let is_answered = answer.as_ref().err().is_none_or(|error| error.code().is_some_and(|code| code < 500));
        *self.failed_at.lock().unwrap_or_else(PoisonError::into_inner) = (!is_answered).then(Instant::now);
        let data = match answer {
            Ok(object) => Some(Arc::new(data_of(&object, matches!(reference, ConfigRef::Secret(_)))?)),
            Err(error) if error.is_not_found() => None,
            Err(error) => {
                return cached.map(|(_, data)| data).ok_or_else(|| format!("cannot get {plural} \"{name}\": {error}"));
            }
        };
        let mut entries = self.entries();
        // A slow response must not replace that of a later request.
        if entries.get(&key).is_none_or(|(at, _)| *at <= requested_at) {
            entries.insert(key, (requested_at, data.clone()));
        }
        if entries.len() > CONFIG_MAX
            && let Some(oldest) = entries.iter().min_by_key(|(_, (at, _))| *at).map(|(key, _)| key.clone())
        {
            entries.remove(&oldest);
        }
        Ok(data)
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

//! Conversion of custom resources between versions, by the webhook of their definition.
//!
//! Reads convert stored objects into the requested version, writes convert them into the stored version last. Kinds
//! without a webhook cost nothing. `crd::conversion` checks the responses. Where a conversion fails, the request
//! fails: no object is returned, left out or stored unconverted.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use base::LogLimit;
use crd::conversion;
use objects::custom::ConversionWebhook;
use objects::{Kind, Object, Status};
use serde::Deserialize;
use serde_json::Value;
use state::Stored;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use crate::ExtensionServers;

/// How long one review may take.
pub const DEADLINE: Duration = Duration::from_secs(30);
/// Most bytes of objects in one review, one object aside: enough for a page of a list.
const REVIEW_BYTES_MAX: usize = 8 << 20;
/// Most bytes of an answer: versions may differ in size.
const ANSWER_BYTES_MAX: usize = 3 * REVIEW_BYTES_MAX;
/// Most bytes of converted objects in the cache.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// Memory that a cached object takes besides its bytes.
const OVERHEAD_BYTES: usize = 512;

/// Converts custom resources, and caches the results.
pub struct Conversions {
    extensions: Arc<dyn ExtensionServers>,
    /// Limits log lines about webhooks that failed.
    failures: Arc<LogLimit>,
    cache: Mutex<Cache>,
    /// One lock per definition, for requests that need the same objects at the same time.
    locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

/// Converted objects. Beyond a number of bytes the oldest are dropped.
#[derive(Default)]
struct Cache {
    objects: HashMap<CacheKey, Arc<Stored>>,
    order: VecDeque<CacheKey>,
    bytes: usize,
}

/// An object at one revision in one version, by one generation of its definition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CacheKey {
    uid: Box<str>,
    revision: u64,
    version: String,
    generation: i64,
}

impl Cache {
    fn add(&mut self, key: CacheKey, object: Arc<Stored>) {
        let weight = |object: &Stored| object.object.size() + OVERHEAD_BYTES;
        self.bytes += weight(&object);
        if let Some(before) = self.objects.insert(key.clone(), object) {
            self.bytes -= weight(&before);
            return;
        }
        self.order.push_back(key);
        while self.bytes > CACHE_BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            if let Some(object) = self.objects.remove(&oldest) {
                self.bytes -= weight(&object);
            }
        }
    }
}

/// Whether objects of this kind may have to be converted by a webhook.
pub fn is_needed(kind: &Kind) -> bool {
    converter(kind).is_some()
}

fn converter(kind: &Kind) -> Option<&ConversionWebhook> {
    kind.custom.as_ref().and_then(|custom| custom.conversion_webhook())
}

impl Conversions {
    /// Reaches webhooks through `extensions`.
    pub fn new(extensions: Arc<dyn ExtensionServers>, failures: Arc<LogLimit>) -> Self {
        Self { extensions, failures, cache: Mutex::default(), locks: Mutex::default() }
    }

    fn cached(&self, key: &CacheKey) -> Option<Arc<Stored>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).objects.get(key).cloned()
    }

    fn add(&self, key: CacheKey, object: Arc<Stored>) {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).add(key, object);
    }

    fn lock_of(&self, definition: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lock) = locks.get(definition).and_then(Weak::upgrade) {
            return lock;
        }
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = Arc::default();
        locks.insert(definition.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Stored objects in the version of `kind`, in the same order.
    ///
    /// # Errors
    /// 500 when the webhook does not convert them.
    pub async fn read(
        &self,
        kind: &Kind,
        objects: Vec<Arc<Stored>>,
        deadline: Instant,
    ) -> Result<Vec<Arc<Stored>>, Status> {
        self.convert(kind, objects, deadline, true).await
    }

    /// As [`Self::read`], for many watches that need the same objects at the same time: one calls the webhook, the
    /// others wait and read the cache.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn read_shared(
        &self,
        kind: &Kind,
        objects: Vec<Arc<Stored>>,
        deadline: Instant,
    ) -> Result<Vec<Arc<Stored>>, Status> {
        let Some(custom) = kind.custom.as_ref().filter(|custom| custom.conversion_webhook().is_some()) else {
            return Ok(objects);
        };
        let lock = self.lock_of(custom.definition().0);
        let Ok(_held) = timeout_at(deadline, lock.lock()).await else {
            return Err(failed(&name(&kind.api_version(), kind), "context deadline exceeded"));
        };
        self.read(kind, objects, deadline).await
    }

    /// One stored object in the version of `kind`.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn read_one(&self, kind: &Kind, object: Arc<Stored>, deadline: Instant) -> Result<Arc<Stored>, Status> {
        single(self.convert(kind, vec![object], deadline, true).await?)
    }

    /// As [`Self::read_one`], for an object that was just written. It is not cached: after a dry run its revision is
    /// that of another object.
    ///
    /// # Errors
    /// As [`Self::read`]; the write has taken place.
    pub async fn written(&self, kind: &Kind, object: Arc<Stored>, deadline: Instant) -> Result<Arc<Stored>, Status> {
        single(self.convert(kind, vec![object], deadline, false).await?)
    }

    /// A value in the version of `kind`, from any other version of the same kind.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn value(&self, kind: &Kind, mut value: Value, deadline: Instant) -> Result<Value, Status> {
        let version = kind.api_version();
        if value["apiVersion"] == version.as_str() {
            return Ok(value);
        }
        match converter(kind) {
            None => {
                conversion::set_api_version(&mut value, &version);
                Ok(value)
            }
            Some(converter) => single(self.review(converter, kind, &version, vec![value], deadline).await?),
        }
    }

    /// A value of `kind` in the stored version.
    ///
    /// # Errors
    /// As [`Self::read`]; 500 for a value that is no object.
    pub async fn stored(&self, kind: &Kind, value: &Value, deadline: Instant) -> Result<Arc<Object>, Status> {
        let stored = kind.custom.as_ref().map(|custom| custom.storage_version());
        let converted = match (stored, converter(kind)) {
            (Some(stored), Some(converter)) if stored != kind.api_version() => {
                Some(single(self.review(converter, kind, stored, vec![value.clone()], deadline).await?)?)
            }
            _ => None,
        };
        Object::new(kind.stored(), converted.as_ref().unwrap_or(value)).map_err(Status::internal).map(Arc::new)
    }

    async fn convert(
        &self,
        kind: &Kind,
        mut objects: Vec<Arc<Stored>>,
        deadline: Instant,
        caches: bool,
    ) -> Result<Vec<Arc<Stored>>, Status> {
        let Some(converter) = converter(kind) else { return Ok(objects) };
        let version = kind.api_version();
        let key_of = |object: &Stored| CacheKey {
            uid: object.meta().uid.clone(),
            revision: object.revision.0,
            version: version.clone(),
            generation: converter.generation,
        };
        let mut missing = Vec::new();
        for (at, object) in objects.iter_mut().enumerate() {
            if version_of(object)? == version {
                continue;
            }
            match self.cached(&key_of(object)).filter(|_| caches) {
                Some(cached) => *object = cached,
                None => missing.push(at),
            }
        }
        let mut rest = missing.as_slice();
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = rest.iter().take_while(|at| {
                let first = bytes == 0;
                bytes += objects[**at].object.size();
                first || bytes <= REVIEW_BYTES_MAX
            });
            let (batch, left) = rest.split_at(fits.count());
            rest = left;
            let values: Result<Vec<Value>, Status> =
                batch.iter().map(|at| objects[*at].to_value().map_err(Status::internal)).collect();
            let converted = self.review(converter, kind, &version, values?, deadline).await?;
            for (at, value) in batch.iter().zip(converted) {
                let before = &objects[*at];
                let object = Arc::new(Object::keeping_version(kind, &value).map_err(Status::internal)?);
                let made = Arc::new(Stored::new(before.key.clone(), object, before.created, before.revision));
                if caches {
                    self.add(key_of(before), Arc::clone(&made));
                }
                objects[*at] = made;
            }
        }
        Ok(objects)
    }

    /// One ConversionReview: converts all of `objects` or none.
    async fn review(
        &self,
        converter: &ConversionWebhook,
        kind: &Kind,
        version: &str,
        objects: Vec<Value>,
        deadline: Instant,
    ) -> Result<Vec<Value>, Status> {
        let about = name(objects.first().and_then(|first| first["apiVersion"].as_str()).unwrap_or(""), kind);
        let outcome = async {
            let spoken = conversion::review_version(&converter.webhook);
            let spoken = spoken.ok_or_else(|| failed(&about, "it supports no known ConversionReview version"))?;
            let review = conversion::review(spoken, &base::random::uid(), version, &objects);
            let (client, deadline) = (&converter.webhook["clientConfig"], deadline.min(Instant::now() + DEADLINE));
            let answer = self.extensions.call_webhook(client, &review, ANSWER_BYTES_MAX, deadline).await;
            let answer = answer.map_err(|why| failed(&about, &why))?;
            conversion::converted(&review, &answer, &about).map_err(|error| Status::new(500, "", error.to_string()))
        };
        let outcome = outcome.await;
        if let Err(status) = &outcome {
            let why = &status.message;
            self.failures.line(|left_out| warn!(why, left_out, "failed to convert custom resources"));
        }
        outcome
    }
}

/// 500, as upstream has it: without a reason.
fn failed(about: &str, why: &str) -> Status {
    Status::new(500, "", format!("conversion webhook for {about} failed: {why}"))
}

/// Version and kind as upstream prints them.
fn name(api_version: &str, kind: &Kind) -> String {
    format!("{api_version}, Kind={}", kind.kind)
}

/// The only converted object.
fn single<T>(all: Vec<T>) -> Result<T, Status> {
    all.into_iter().next().ok_or_else(|| Status::internal("the conversion returned no object"))
}

/// The version in which an object's bytes are, without reading the rest.
fn version_of(stored: &Stored) -> Result<String, Status> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Head {
        api_version: String,
    }
    serde_json::from_slice(&stored.object.bytes()).map(|head: Head| head.api_version).map_err(Status::internal)
}

#[cfg(test)]
mod tests {
    use objects::{Key, kind};
    use serde_json::json;
    use state::Revision;

    use super::*;

    #[test]
    fn conversion_cache_evicts_its_oldest_entries_at_the_byte_limit() {
        let mut cache = Cache::default();
        let kind = kind::by_kind("v1", "ConfigMap").unwrap();
        let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "uid": "u"},
            "data": {"a": "x".repeat(1 << 20)}});
        let object = Arc::new(Object::new(kind, &value).unwrap());
        let key = |revision| CacheKey { uid: "u".into(), revision, version: "v1".into(), generation: 1 };
        for revision in 0..40 {
            let at = Revision(revision);
            let stored = Arc::new(Stored::new(Key::new("configmaps", "", "a"), Arc::clone(&object), at, at));
            // The second time replaces the first.
            cache.add(key(revision), Arc::clone(&stored));
            cache.add(key(revision), stored);
        }
        assert!(cache.bytes <= CACHE_BYTES_MAX && cache.objects.len() == cache.order.len());
        assert!(cache.objects.contains_key(&key(39)) && !cache.objects.contains_key(&key(0)));
        assert_eq!(cache.objects.len(), 31);
    }
}

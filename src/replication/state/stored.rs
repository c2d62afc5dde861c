//! Stored objects: an object at one revision, and its views.
//!
//! A revision is not a log index: each change to one object has its own, so that a watch can resume between two changes
//! of one entry.
//!
//! An object is stored as canonical JSON beside its frequently used metadata, so GET and LIST copy bytes.
//! `resourceVersion` is inserted on the way out, because only `apply` knows it. Typed views are large and only recent
//! ones are cached; code that reads many objects keeps a small summary with each revision instead.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use objects::{IndexedMeta, Key, Object, Sealer};
use serde::{Deserialize, Serialize};
use views::View;

use crate::view_cache::Views;

/// Number of a change: each change of one object is one revision, shown to clients as `resourceVersion`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// An object as it stood from one revision on. Immutable and shared.
pub struct Stored {
    /// Its name.
    pub key: Key,
    /// The object as stored; of a sealed one only the indexed metadata can be read. [`Stored::content`] returns the
    /// rest.
    pub object: Arc<Object>,
    /// The revision that created the object.
    pub created: Revision,
    /// The revision that wrote this content; for the last content of a deleted object, that of the deletion.
    pub revision: Revision,
    views: Views,
    /// Opens the object, if it is sealed.
    sealer: Option<Arc<dyn Sealer>>,
}

impl Stored {
    /// An object at a revision, its content in the clear.
    pub fn new(key: Key, object: Arc<Object>, created: Revision, revision: Revision) -> Self {
        Self { key, object, created, revision, views: Views::default(), sealer: None }
    }

    /// The same object, opened by `sealer` if it is sealed.
    pub(crate) fn with_sealer(mut self, sealer: Option<&Arc<dyn Sealer>>) -> Self {
        self.sealer = sealer.filter(|_| self.object.is_sealed()).cloned();
        self
    }

    /// The same content at another revision: the last content of an object that was deleted, or that left a selection.
    pub fn at(&self, revision: Revision) -> Self {
        let last = Self::new(self.key.clone(), Arc::clone(&self.object), self.created, revision);
        Self { sealer: self.sealer.clone(), ..last }
    }

    /// The object with its content in the clear. A sealed one is opened each time, so that no copy stays in memory.
    ///
    /// # Errors
    /// [`objects::Error::Sealed`] when it does not open here.
    pub fn content(&self) -> Result<Cow<'_, Object>, objects::Error> {
        if !self.object.is_sealed() {
            return Ok(Cow::Borrowed(&self.object));
        }
        let keyless =
            || objects::Error::Sealed { key: self.key.to_string(), reason: "no decryption keys are available".into() };
        self.sealer.as_ref().ok_or_else(keyless)?.open(&self.key, &self.object).map(Cow::Owned)
    }

    /// Labels, owners and other metadata that needs no parsing.
    pub fn meta(&self) -> &IndexedMeta {
        &self.object.meta
    }

    /// The object as clients see it, `resourceVersion` included.
    ///
    /// # Errors
    /// As [`Stored::content`].
    pub fn to_json(&self) -> Result<Bytes, objects::Error> {
        Ok(self.content()?.to_json(self.revision.0))
    }

    /// Appends the object as clients see it.
    ///
    /// # Errors
    /// As [`Stored::content`]; nothing is appended then.
    pub fn write_json(&self, out: &mut BytesMut) -> Result<(), objects::Error> {
        self.content()?.write_json(self.revision.0, out);
        Ok(())
    }

    /// Appends the object as a PartialObjectMetadata of this version of `meta.k8s.io`.
    ///
    /// # Errors
    /// As [`Stored::write_json`].
    pub fn write_partial(&self, version: &str, out: &mut BytesMut) -> Result<(), objects::Error> {
        self.content()?.write_partial(version, self.revision.0, out);
        Ok(())
    }

    /// The object as clients see it, as a value.
    ///
    /// # Errors
    /// [`objects::Error::Malformed`] when the stored bytes are damaged; as [`Stored::content`].
    pub fn to_value(&self) -> Result<serde_json::Value, objects::Error> {
        self.content()?.to_value(self.revision.0)
    }

    /// A small summary of the object, computed once per revision and kept with it. The type identifies the summary, so
    /// each one needs a type of its own. For code that reads many objects, or the same ones often.
    pub fn summary<T: Send + Sync + 'static>(&self, summarize: impl FnOnce(&Self) -> T) -> Arc<T> {
        self.views.get().unwrap_or_else(|| {
            let summary = Arc::new(summarize(self));
            self.views.keep(Arc::clone(&summary));
            summary
        })
    }

    /// The typed view. Views are large, so only those that were decoded last are cached: a scan of many objects decodes
    /// them again, and should use [`Stored::summary`].
    ///
    /// The view has no `resourceVersion`; that is [`Stored::revision`].
    ///
    /// # Errors
    /// As [`Stored::decode`].
    pub fn typed<T: View + Send + Sync + 'static>(&self) -> Result<Arc<T>, objects::Error> {
        if let Some(view) = self.views.get() {
            return Ok(view);
        }
        let view: Arc<T> = Arc::new(self.decode()?);
        self.views.keep_briefly(Arc::clone(&view), self.object.size());
        Ok(view)
    }

    /// The object as `T`, without caching. A struct with only the fields that are needed decodes fastest.
    ///
    /// # Errors
    /// [`objects::Error::Untyped`] when the stored object does not fit the type; as [`Stored::content`].
    pub fn decode<T: View>(&self) -> Result<T, objects::Error> {
        objects::typed::typed(&*self.content()?)
    }
}

impl fmt::Debug for Stored {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}@{}", self.key, self.revision)
    }
}

impl PartialEq for Stored {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
            && self.revision == other.revision
            && self.created == other.created
            && self.object == other.object
    }
}

//! The OpenAPI documents of custom resources, generated at the first request after their definitions have changed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use objects::Kind;
use registry::custom_resources::kinds::ServedKinds;
use tokio::sync::OnceCell;

use crate::http::document::{CompressedDocument, Document};

/// The kinds of custom resources at one revision, and their documents.
#[derive(Default)]
pub struct DescribedKinds {
    kinds: Arc<ServedKinds>,
    /// The documents of the group-versions of these kinds.
    pub documents: OnceLock<BTreeMap<String, Document>>,
    /// The OpenAPI v2 document of all kinds in each of its forms.
    pub v2: [OnceCell<CompressedDocument>; 2],
}

impl DescribedKinds {
    /// All kinds, in the order of discovery.
    pub fn all(&self) -> &[Arc<Kind>] {
        self.kinds.all()
    }
}

/// The documents of the present kinds.
#[derive(Default)]
pub struct DocumentCache(Mutex<Arc<DescribedKinds>>);

impl DocumentCache {
    /// The documents of these kinds; those of others are dropped.
    pub fn of(&self, kinds: Arc<ServedKinds>) -> Arc<DescribedKinds> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !Arc::ptr_eq(&cached.kinds, &kinds) {
            *cached = Arc::new(DescribedKinds { kinds, ..DescribedKinds::default() });
        }
        Arc::clone(&cached)
    }
}

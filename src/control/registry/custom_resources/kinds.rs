//! The kinds that CustomResourceDefinitions define, as of this master's copy of the state.
//!
//! Every lookup first applies the changes since the last one, so a definition is served as soon as this master has
//! applied its write. Definitions that did not change are not read again.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use ::crd::definition::{Definition, version_order};
use ::crd::served::{self, DefinitionState};
use objects::{CompactSort, Kind};
use state::{Revision, State, Stored};
use store::{Store, Watch};
use tracing::warn;

use super::crd;
use super::crd_cel::CEL;

/// The kinds at one revision.
#[derive(Default)]
pub struct ServedKinds {
    /// In the order of discovery: by group, then by version, the preferred one first.
    kinds: Vec<Arc<Kind>>,
    by_group: HashMap<String, Vec<Arc<Kind>>>,
}

impl ServedKinds {
    /// All kinds, in the order of discovery.
    pub fn all(&self) -> &[Arc<Kind>] {
        &self.kinds
    }

    /// The kind behind `/apis/GROUP/VERSION/PLURAL`.
    pub fn get(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        self.by_group.get(group)?.iter().find(|kind| kind.version == version && kind.plural == plural)
    }

    /// All versions of a kind, the preferred one first.
    pub fn versions<'a>(&'a self, group: &str, name: &'a str) -> impl Iterator<Item = &'a Arc<Kind>> + use<'a> {
        self.by_group.get(group).into_iter().flatten().filter(move |kind| kind.kind == name)
    }

    fn of(mut kinds: Vec<Arc<Kind>>) -> Self {
        kinds.compact_sort_by(|a, b| {
            let versions = || version_order(&a.version, &b.version);
            a.group.cmp(&b.group).then_with(versions).then_with(|| a.plural.cmp(&b.plural))
        });
        let mut by_group: HashMap<String, Vec<Arc<Kind>>> = HashMap::new();
        for kind in &kinds {
            by_group.entry(kind.group.clone()).or_default().push(Arc::clone(kind));
        }
        Self { kinds, by_group }
    }
}

/// The kinds of all definitions, kept up to date.
pub struct CustomKinds {
    store: Store,
    inner: Mutex<Option<Inner>>,
}

struct Inner {
    watch: Watch,
    known: HashMap<Box<str>, Known>,
    served: Arc<ServedKinds>,
}

/// A parsed definition.
struct Known {
    uid: Box<str>,
    generation: i64,
    revision: Revision,
    /// `None` when it cannot be parsed; every definition that passed validation can.
    definition: Option<Arc<Definition>>,
    kinds: Vec<Arc<Kind>>,
}

impl CustomKinds {
    /// Kinds that are read at the first lookup.
    pub fn new(store: Store) -> Self {
        Self { store, inner: Mutex::new(None) }
    }

    /// The kinds as of this master's newest state.
    pub fn current(&self) -> Arc<ServedKinds> {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = inner.as_mut() {
            match known.watch.ready() {
                Ok(events) if events.is_empty() => return Arc::clone(&known.served),
                Ok(_) => {
                    known.renew(&self.store.current());
                    return Arc::clone(&known.served);
                }
                // The position in the history is compacted: start a new watch, and keep the parsed definitions.
                Err(_) => {}
            }
        }
        let state = self.store.current();
        let known = inner.take().map(|inner| inner.known).unwrap_or_default();
        let mut fresh =
            Inner { watch: self.store.watch(crd::resource(), state.revision()), known, served: Arc::default() };
        fresh.renew(&state);
        let served = Arc::clone(&fresh.served);
        *inner = Some(fresh);
        served
    }
}

impl Inner {
    fn renew(&mut self, state: &State) {
        let mut before = std::mem::take(&mut self.known);
        for stored in state.list(&crd::resource()) {
            let old = before.remove(&*stored.key.name);
            self.known.insert(stored.key.name.to_string().into(), Known::of(stored, old));
        }
        let kinds = self.known.values().flat_map(|known| known.kinds.iter().cloned()).collect();
        self.served = Arc::new(ServedKinds::of(kinds));
    }
}

impl Known {
    /// Parses a definition, as far as it has changed since it was parsed last.
    fn of(stored: &Stored, old: Option<Self>) -> Self {
        let meta = stored.meta();
        let same_spec = |old: &Self| old.uid == meta.uid && old.generation == meta.generation;
        let old = old.filter(same_spec);
        if let Some(old) = old.as_ref().filter(|old| old.revision == stored.revision) {
            return Self { uid: old.uid.clone(), definition: old.definition.clone(), kinds: old.kinds.clone(), ..*old };
        }
        let mut known = Self {
            uid: meta.uid.clone(),
            generation: meta.generation,
            revision: stored.revision,
            definition: None,
            kinds: Vec::new(),
        };
        let name = &stored.key.name;
        let value = match stored.to_value() {
            Ok(value) => value,
            Err(error) => {
                warn!(%name, %error, "invalid custom resource definition, not serving it");
                return known;
            }
        };
        known.definition = match old.and_then(|old| old.definition) {
            Some(read) => Some(read),
            None => match Definition::read(&value, Some(CEL)) {
                Ok(read) => Some(Arc::new(read)),
                Err(error) => {
                    warn!(%name, %error, "failed to parse custom resource definition, not serving it");
                    None
                }
            },
        };
        let standing = DefinitionState::read(&value);
        known.kinds = known.definition.iter().flat_map(|definition| served::kinds(definition, &standing)).collect();
        known
    }
}

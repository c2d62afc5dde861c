//! The custom resources that CustomResourceDefinitions define, for controllers of objects of all kinds.
//!
//! Only names are read, also from definitions that are not served: their objects are in the state all the same.

// TODO: share the parsing of CRDs with `registry/custom_resources/kinds.rs`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use objects::{Key, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use state::{Revision, State, Stored};

use crate::Error;
use crate::framework::reads;

/// The resource of CustomResourceDefinitions.
pub(crate) fn crds() -> Resource {
    Resource::new("apiextensions.k8s.io", "customresourcedefinitions")
}

/// The key of the definition of a resource, whose name follows from the resource.
pub(crate) fn crd_key(resource: &Resource) -> Key {
    Key::new(crds(), "", &format!("{}.{}", resource.plural(), resource.group()))
}

/// A custom resource, as its definition describes it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CustomResource {
    pub resource: Resource,
    pub kind: String,
    pub namespaced: bool,
    /// The versions in which it is served.
    pub versions: Vec<String>,
    /// The revision at which the definition was created: there are no objects from before.
    pub since: Revision,
}

/// A cache of all custom resources as of the last state that was asked for; only definitions that have changed are
/// decoded again.
#[derive(Default)]
pub(crate) struct CustomResources {
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    revision: Option<Revision>,
    all: Arc<[Arc<CustomResource>]>,
    by_name: HashMap<Box<str>, (Revision, Arc<CustomResource>)>,
}

impl CustomResources {
    /// The custom resources of a state, by the names of their definitions.
    pub fn of(&self, state: &State) -> Arc<[Arc<CustomResource>]> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let is_unchanged = |since: Revision| {
            since == state.revision()
                || (since < state.revision()
                    && state.events_after(&crds(), since).is_some_and(|mut events| events.next().is_none()))
        };
        if cache.revision.replace(state.revision()).is_some_and(is_unchanged) {
            return Arc::clone(&cache.all);
        }
        let mut before = std::mem::take(&mut cache.by_name);
        let mut all = Vec::new();
        for stored in state.list(&crds()) {
            let name: Box<str> = (*stored.key.name).into();
            let described = match before.remove(&name) {
                Some((revision, described)) if revision == stored.revision => described,
                _ => match read(stored) {
                    Some(described) => Arc::new(described),
                    None => continue,
                },
            };
            all.push(Arc::clone(&described));
            cache.by_name.insert(name, (stored.revision, described));
        }
        cache.all = all.into();
        Arc::clone(&cache.all)
    }

    /// The resources to watch, each from the revision of its definition.
    pub fn watched(&self, state: &State) -> Vec<(Resource, Revision)> {
        self.of(state).iter().map(|one| (one.resource.clone(), one.since)).collect()
    }
}

/// A definition without its schemas, which are most of it. Each revision is decoded once for all controllers and all
/// tenures of a master.
#[derive(Deserialize)]
#[serde(from = "Definition")]
pub(crate) struct Summary(pub Value);

impl views::View for Summary {}

impl Summary {
    /// The summary of a definition.
    pub fn of(stored: &Stored) -> Result<Arc<Self>, Error> {
        reads::summary(stored, |stored| stored.decode::<Self>().map(Arc::new))
    }
}

impl From<Definition> for Summary {
    fn from(Definition { metadata, spec, status }: Definition) -> Self {
        Self(json!({"metadata": metadata, "spec": spec, "status": status}))
    }
}

#[derive(Deserialize)]
struct Definition {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: Value,
}

#[derive(Deserialize, Serialize)]
struct Metadata {
    name: String,
}

#[derive(Deserialize, Serialize)]
struct Spec {
    group: String,
    scope: String,
    names: Value,
    #[serde(default)]
    versions: Vec<Version>,
}

#[derive(Deserialize, Serialize)]
struct Version {
    name: String,
    served: bool,
}

/// The custom resource of a definition; `None` if it cannot be decoded.
pub(crate) fn read(stored: &Stored) -> Option<CustomResource> {
    let summary = Summary::of(stored).ok()?;
    let spec = &summary.0["spec"];
    let served = spec["versions"].as_array()?.iter().filter(|version| version["served"] == true);
    Some(CustomResource {
        resource: Resource::new(spec["group"].as_str()?, spec["names"]["plural"].as_str()?),
        kind: spec["names"]["kind"].as_str()?.to_owned(),
        namespaced: spec["scope"] == "Namespaced",
        versions: served.filter_map(|version| Some(version["name"].as_str()?.to_owned())).collect(),
        since: stored.created,
    })
}

//! Finds out which objects of a namespace's backup exist in the cluster now, so that its restore leaves those alone. A *step*
//! is the planned creation of one object.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use explain::undelete::Step;
use k8s_openapi::api::core::v1::Namespace;

use super::lookup::{NAMESPACES, claims_path, find, items};
use crate::Error;
use crate::admin::backup_store::errors::refused;

/// The names of the objects in the API collections that a restore writes to.
pub struct Existing {
    /// By API path, such as `/api/v1/namespaces/shop/secrets`.
    collections: BTreeMap<String, Collection>,
}

enum Collection {
    Names(BTreeSet<String>),
    /// The cluster lacks this kind or this API version.
    NotServed,
}

impl Existing {
    /// Lists the collections of the steps, and the claims of their namespace. Fails if the namespace is being deleted.
    pub async fn read(client: &Client, namespace: &str, steps: &[Step]) -> Result<Self, Error> {
        // Only this one namespace matters, so the namespaces are not listed.
        let mut namespaces = BTreeSet::new();
        if let Some(present) = find::<Namespace>(client, NAMESPACES, namespace).await? {
            if present.metadata.deletion_timestamp.is_some() {
                return Err(refused(format!(
                    "namespace {namespace} is still being deleted: wait until it is gone, or see `barque why \
                     namespace/{namespace}`"
                )));
            }
            namespaces.extend(present.metadata.name);
        }
        let mut collections = BTreeMap::from([(NAMESPACES.to_owned(), Collection::Names(namespaces))]);

        let mut paths: BTreeSet<String> = steps.iter().map(|step| step.path.clone()).collect();
        paths.insert(claims_path(namespace));
        paths.remove(NAMESPACES);
        for path in paths {
            let collection = list_collection(client, &path).await?;
            collections.insert(path, collection);
        }
        Ok(Self { collections })
    }

    /// Returns whether the object that a step would create exists.
    pub fn has(&self, step: &Step) -> bool {
        self.names(&step.path).any(|name| *name == step.object.name)
    }

    pub fn has_namespace(&self) -> bool {
        self.names(NAMESPACES).next().is_some()
    }

    /// Returns whether the cluster lacks the kind or the API version of a step's object.
    pub fn lacks_kind(&self, step: &Step) -> bool {
        matches!(self.collections.get(&step.path), Some(Collection::NotServed))
    }

    /// Returns the names of the objects in the collection at an API path.
    pub fn names(&self, path: &str) -> impl Iterator<Item = &String> {
        let names = match self.collections.get(path) {
            Some(Collection::Names(names)) => Some(names),
            Some(Collection::NotServed) | None => None,
        };
        names.into_iter().flatten()
    }
}

async fn list_collection(client: &Client, path: &str) -> Result<Collection, Error> {
    match client.list(path).await {
        Ok(list) => {
            let names = items(&list).iter().filter_map(|object| object["metadata"]["name"].as_str());
            Ok(Collection::Names(names.map(str::to_owned).collect()))
        }
        Err(error) if error.is_not_found() => Ok(Collection::NotServed),
        // A conversion webhook may be down, for example. That must not stop the restore of other kinds.
        Err(error) if error.code() == Some(500) => Ok(Collection::Names(BTreeSet::new())),
        Err(error) => Err(error.into()),
    }
}

//! The loaded images of a simulated engine, with their tags.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use image_model::Reference;
use serde::{Deserialize, Serialize};

use super::archives::Archives;
use crate::copies::Names;
use crate::{Image, ImageUser, Result};

/// A loaded image.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct LoadedImage {
    pub architecture: String,
    pub user: String,
    pub size_bytes: u64,
    /// The image's tags, with the reserved ones.
    pub tags: BTreeSet<String>,
    /// The image's names with the simulated registry's digest, if it was pulled.
    pub digests: Vec<String>,
}

impl LoadedImage {
    pub fn names(&self) -> Names {
        Names::new(&self.tags.iter().cloned().collect::<Vec<_>>(), &self.digests)
    }

    pub fn describe(&self, id: &str) -> Image {
        Image {
            id: id.to_owned(),
            digests: self.digests.clone(),
            architecture: self.architecture.clone(),
            is_copy_only: self.names().is_copy_only(),
            user: ImageUser::parse(&self.user),
            size_bytes: self.size_bytes,
            ..Default::default()
        }
    }
}

/// The loaded images of an engine, and those of its simulated registry.
#[derive(Debug)]
pub(super) struct Images {
    /// By id.
    pub loaded: BTreeMap<String, LoadedImage>,
    pub archives: Archives,
    /// The archives that [`Sim::publish`] has put in the registry, by name.
    pub published: BTreeMap<String, Bytes>,
    /// The ids that were given to `Sim::make_unsavable`.
    pub unsavable: BTreeSet<String>,
}

impl Images {
    pub fn new(archives: Archives) -> Self {
        Self { loaded: archives.read_index(), archives, published: BTreeMap::new(), unsavable: BTreeSet::new() }
    }

    pub fn is_loaded(&self, id: &str) -> bool {
        self.loaded.contains_key(id)
    }

    /// The loaded image with this id or name.
    pub fn find(&self, reference: &str) -> Option<(&String, &LoadedImage)> {
        let name = normalize(reference);
        let has_name = |image: &LoadedImage| {
            image.tags.contains(&name) || image.digests.iter().any(|pinned| normalize(pinned) == name)
        };
        self.loaded.iter().find(|(id, image)| *id == reference || has_name(image))
    }

    /// Gives `name` to the image `id`, and takes it from any other.
    pub fn move_tag(&mut self, name: &str, id: &str) {
        for (other, image) in &mut self.loaded {
            if other == id {
                image.tags.insert(name.to_owned());
            } else {
                image.tags.remove(name);
            }
        }
    }

    pub fn delete(&mut self, id: &str) -> Result<()> {
        self.loaded.remove(id);
        self.save_index()?;
        self.archives.remove(id)
    }

    pub fn save_index(&self) -> Result<()> {
        self.archives.write_index(&self.loaded)
    }
}

/// A name as Docker lists it.
pub(super) fn normalize(name: &str) -> String {
    name.parse::<Reference>().map_or_else(|_| name.to_owned(), |reference| reference.to_string())
}

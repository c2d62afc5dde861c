//! What an agent remembers of the exchange of images over a restart. Pure.

use std::collections::{BTreeMap, BTreeSet};

use image_model::api::{Resolution, Sources};
use image_model::retention::Retention;
use image_model::{Digest, Reference};
use serde::{Deserialize, Serialize};

/// The most imported names whose answers are saved. Beyond that the oldest is forgotten.
const IMPORTS_MAX: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ExchangedImages {
    /// Whether the last heartbeat said that the cluster exchanges images.
    pub is_enabled: bool,
    /// The Node's uid, the epoch and the rollback of the cluster that answered the last report.
    pub history: String,
    pub copies: BTreeMap<Digest, Retention>,
    /// The configuration digests of the images that pods have started, by the engine's id.
    pub started: BTreeMap<String, Digest>,
    /// The engine's ids of the images that it cannot save.
    pub unsavable: BTreeSet<String>,
    /// The masters' last answers for imported names, the oldest first.
    imports: Vec<(Reference, Resolution)>,
}

impl ExchangedImages {
    /// Saves an answer if it says that `name` is imported, and otherwise forgets the saved one.
    pub fn record_answer(&mut self, name: &Reference, answer: &Resolution) {
        let saved = match answer {
            // No node sends an image while no master authorizes that.
            Resolution::Imported { image, .. } => {
                Some(Resolution::Imported { image: image.clone(), sources: Sources::default() })
            }
            Resolution::ImportedForOthers { .. } => Some(answer.clone()),
            Resolution::LastRun { .. } | Resolution::Unknown => None,
        };
        if self.answer(name) == saved.as_ref() {
            return;
        }
        self.imports.retain(|(other, _)| other != name);
        self.imports.extend(saved.map(|answer| (name.clone(), answer)));
        if self.imports.len() > IMPORTS_MAX {
            self.imports.remove(0);
        }
    }

    /// The saved answer for a name, if that is imported.
    pub fn answer(&self, name: &Reference) -> Option<&Resolution> {
        self.imports.iter().find(|(other, _)| other == name).map(|(_, answer)| answer)
    }

    /// The imported names, each with its image.
    pub fn imported(&self) -> impl Iterator<Item = (&Reference, &Digest)> {
        self.imports.iter().filter_map(|(name, answer)| match answer {
            Resolution::Imported { image, .. } => Some((name, &image.digest)),
            _ => None,
        })
    }
}

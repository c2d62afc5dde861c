//! The purge of deleted volumes and of abandoned transfers after a day.
//!
//! The day is counted while the agent runs, and the count is saved beside the data. The time of a file does not give its
//! age: the clock may be wrong now, or may have been wrong when the file was written.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// How long data are kept.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
/// The file with the ages of the other entries of its folder.
const AGES: &str = ".ages";
/// The most time that a restart of the agent loses.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// How long an entry was seen unchanged.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Age {
    modified: SystemTime,
    counted: Duration,
}

/// The ages of the entries of one folder.
#[derive(Debug, Clone)]
pub(crate) struct Expiry {
    folder: PathBuf,
    ages: BTreeMap<String, Age>,
    unsaved: Duration,
}

impl Expiry {
    /// Reads the saved ages. Without them every entry is new.
    pub(super) fn load(folder: PathBuf) -> Self {
        let saved = fs::read(folder.join(AGES)).unwrap_or_default();
        let ages = serde_json::from_slice(&saved).unwrap_or_default();
        let mut expiry = Self { folder, ages, unsaved: Duration::ZERO };
        expiry.count(Duration::ZERO);
        expiry
    }

    /// The entry that has been there longest.
    pub(super) fn oldest(&self) -> Option<PathBuf> {
        let (name, _) = self.ages.iter().min_by_key(|(_, age)| (std::cmp::Reverse(age.counted), age.modified))?;
        Some(self.folder.join(name))
    }

    /// Counts the time `passed` since the last call, and deletes for good what is a day old.
    pub(super) fn advance(&mut self, passed: Duration) {
        self.count(passed);
        self.ages.retain(|name, age| age.counted < KEPT_FOR || !purge(&self.folder.join(name)));
        self.unsaved += passed;
        if self.unsaved < SAVE_INTERVAL {
            return;
        }
        self.unsaved = Duration::ZERO;
        let file = self.folder.join(AGES);
        if self.ages.is_empty() {
            // The file is usually missing already.
            let _ = fs::remove_file(file);
        } else if let Err(error) = fs::write(&file, serde_json::to_vec(&self.ages).unwrap_or_default()) {
            tracing::warn!(file = %file.display(), %error, "failed to save the ages of deleted volumes, retrying");
        }
    }

    /// Lists the folder, and adds `passed` to the entries that have not changed.
    fn count(&mut self, passed: Duration) {
        let known = std::mem::take(&mut self.ages);
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let Ok(name) = entry.file_name().into_string() else { continue };
            let Ok(modified) = entry.metadata().and_then(|found| found.modified()) else { continue };
            if name == AGES {
                continue;
            }
            let counted = match known.get(&name) {
                Some(age) if age.modified == modified => age.counted.saturating_add(passed),
                _ => Duration::ZERO,
            };
            self.ages.insert(name, Age { modified, counted });
        }
    }
}

/// Deletes a file or folder, and returns whether that succeeded.
pub(super) fn purge(path: &Path) -> bool {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match &removed {
        Ok(()) => tracing::info!(path = %path.display(), "purged deleted volume"),
        Err(error) => tracing::warn!(path = %path.display(), %error, "failed to purge deleted volume"),
    }
    removed.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_are_kept_for_one_counted_day_whatever_their_times_say() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let put = |name: &str, time| fs::File::create(path(name)).unwrap().set_modified(time).unwrap();
        let restart = || Expiry::load(folder.path().to_owned());
        let years = KEPT_FOR * 1000;
        put("future", SystemTime::now() + years);
        put("rewritten", SystemTime::now() - years);
        restart().advance(KEPT_FOR / 2);

        put("past", SystemTime::now() - years);
        put("rewritten", SystemTime::now());
        assert_eq!(restart().oldest(), Some(path("future")));
        restart().advance(KEPT_FOR / 2);
        assert_eq!(["future", "past", "rewritten"].map(|name| path(name).exists()), [false, true, true]);

        restart().advance(KEPT_FOR / 2);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}

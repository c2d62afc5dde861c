//! The images that this agent has brought to the engine, and may therefore remove. Pure.
//!
//! An image that had its name before the pull belongs to somebody else, as on a developer's machine, also when the pull has
//! updated it.

use objects::CompactSort;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most images that are recorded. Beyond that the longest unused is forgotten, and stays on the engine.
const IMAGES_MAX: usize = 4096;

/// The most names that are recorded for one image. One with more stays on the engine.
const NAMES_MAX: usize = 16;

/// The images, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct OwnImages(BTreeMap<String, OwnImage>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct OwnImage {
    /// The references by which it was pulled.
    names: Vec<String>,
    /// When it was last used, in seconds since 1970.
    used: i64,
}

impl OwnImages {
    /// Records that `name` was pulled and is the image `id` now. `before` is the id that it had.
    pub fn record_pull(&mut self, name: &str, id: &str, before: Option<&str>, now: i64) {
        if before.is_some_and(|before| !self.0.contains_key(before)) {
            return;
        }
        let image = self.0.entry(id.to_owned()).or_default();
        image.used = now;
        if image.names.len() < NAMES_MAX && !image.names.iter().any(|it| it == name) {
            image.names.push(name.to_owned());
        }
        // The name has moved, so pods that ask for it do not use its earlier images.
        for (_, earlier) in self.0.iter_mut().filter(|(other, _)| *other != id) {
            earlier.names.retain(|it| it != name);
        }
        if self.0.len() > IMAGES_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, image)| image.used).map(|(id, _)| id.clone())
        {
            self.0.remove(&oldest);
        }
    }

    /// Records the use of the images for whose id and names `is_used` holds.
    pub fn record_use(&mut self, now: i64, is_used: impl Fn(&str, &[String]) -> bool) {
        for (id, image) in &mut self.0 {
            // A clock that was set back must not keep images for ever.
            image.used = if is_used(id, &image.names) { now } else { image.used.min(now) };
        }
    }

    /// The ids and names of the images that were last used before `time`, the longest unused first.
    pub fn unused_since(&self, time: i64) -> Vec<(String, Vec<String>)> {
        let mut unused: Vec<_> = self.0.iter().filter(|(_, image)| image.used < time).collect();
        unused.compact_sort_by_key(|(_, image)| image.used);
        unused.into_iter().map(|(id, image)| (id.clone(), image.names.clone())).collect()
    }

    /// Forgets an image that is gone.
    pub fn forget(&mut self, id: &str) {
        self.0.remove(id);
    }

    /// Whether both have the same images, and times of last use that are less than `seconds` apart.
    pub fn is_close_to(&self, other: &Self, seconds: i64) -> bool {
        let is_close = |(id, one): (&String, &OwnImage)| {
            other
                .0
                .get(id)
                .is_some_and(|it| it.names == one.names && it.used.saturating_sub(one.used).saturating_abs() < seconds)
        };
        self.0.len() == other.0.len() && self.0.iter().all(is_close)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unused(images: &OwnImages, time: i64) -> Vec<String> {
        images.unused_since(time).into_iter().map(|(id, names)| format!("{id}={}", names.join(","))).collect()
    }

    #[test]
    fn least_recently_used_image_is_removed_first_unless_young_or_in_use() {
        let mut images = OwnImages::default();
        for (name, at) in [("a", 10), ("b", 30), ("c", 20), ("d", 100)] {
            images.record_pull(name, &name.to_uppercase(), None, at);
        }
        assert_eq!(unused(&images, 100), ["A=a", "C=c", "B=b"]);
        let saved = images.clone();
        images.record_use(200, |id, names| id == "A" || names == ["c"]);
        assert_eq!(unused(&images, 200), ["B=b", "D=d"]);
        assert!(images.is_close_to(&saved, 191) && !images.is_close_to(&saved, 190));
        images.forget("B");
        assert!(!images.is_close_to(&saved, 1000));
        assert_eq!(serde_json::from_str::<OwnImages>(&serde_json::to_string(&images).unwrap()).unwrap(), images);
    }

    #[test]
    fn preexisting_image_is_never_recorded_as_pulled_by_the_agent() {
        let mut images = OwnImages::default();
        images.record_pull("postgres", "theirs", Some("theirs"), 1);
        images.record_pull("postgres", "updated", Some("theirs"), 2);
        assert!(unused(&images, 9).is_empty());
        images.record_pull("app", "first", None, 3);
        images.record_pull("app", "second", Some("first"), 4);
        assert_eq!(unused(&images, 9), ["first=", "second=app"]);
    }
}

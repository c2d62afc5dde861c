//! The pulls with a login that are under way. The engine has their image a moment before it is recorded as private, and a pod
//! without the login must not start from it then, whether it names the image by tag, digest or id.

use super::digest::repository;
use crate::data_folder::PrivatePull;
use runtime::Image;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// At most one for each permit to pull.
#[derive(Default)]
pub(crate) struct PrivatePulls(Mutex<Vec<PrivatePull>>);

/// The pull counts until this is dropped.
pub(super) struct UnderWay<'a> {
    all: &'a PrivatePulls,
    pull: PrivatePull,
}

impl PrivatePulls {
    /// Notes a pull.
    pub(super) fn begin(&self, reference: &str, before: Option<&str>) -> UnderWay<'_> {
        let pull = PrivatePull { reference: reference.to_owned(), before: before.map(str::to_owned) };
        self.lock().push(pull.clone());
        UnderWay { all: self, pull }
    }

    pub(super) fn list(&self) -> Vec<PrivatePull> {
        self.lock().clone()
    }

    /// Whether one of them may have brought the image that `reference` has resolved to.
    pub(super) fn may_have_brought(&self, reference: &str, image: &Image) -> bool {
        let is_id = image.id.trim_start_matches("sha256:").starts_with(reference.trim_start_matches("sha256:"));
        self.lock().iter().filter(|pull| pull.before.as_ref() != Some(&image.id)).any(|pull| {
            let pulled = repository(&pull.reference);
            if is_id || reference.contains('@') {
                // The engine stores an image before its names.
                image.digests.is_empty() || image.digests.iter().any(|digest| repository(digest) == pulled)
            } else {
                is_same_tag(reference, &pull.reference)
            }
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<PrivatePull>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether two references have the same repository and tag, in any spelling.
pub(super) fn is_same_tag(one: &str, other: &str) -> bool {
    repository(one) == repository(other) && tag(one) == tag(other)
}

fn tag(reference: &str) -> &str {
    let name = reference.split('@').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
    name.split_once(':').map_or("latest", |(_, tag)| tag)
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut pulls = self.all.lock();
        if let Some(position) = pulls.iter().position(|pull| *pull == self.pull) {
            pulls.swap_remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(id: &str, digests: &[&str]) -> Image {
        Image { id: id.to_owned(), digests: digests.iter().map(ToString::to_string).collect(), ..Image::default() }
    }

    #[test]
    fn image_of_a_running_pull_is_recognized_by_any_of_its_names() {
        let pulls = PrivatePulls::default();
        let _running = pulls.begin("app", None);
        let (own, other) = (["app@sha256:d"], ["other@sha256:d"]);
        for (reference, digests, expected) in [
            ("app:latest", &own[..], true),
            ("library/app", &own, true),
            ("app@sha256:d", &own, true),
            ("app:any@sha256:d", &own, true),
            ("sha256:abcdef", &own, true),
            ("abcd", &[], true),
            ("app:1", &own, false),
            ("built-here", &[], false),
            ("other@sha256:d", &other, false),
        ] {
            assert_eq!(pulls.may_have_brought(reference, &image("sha256:abcdef", digests)), expected, "{reference}");
        }
    }

    #[test]
    fn new_image_counts_as_private_while_any_authenticated_pull_of_its_name_runs() {
        let pulls = PrivatePulls::default();
        let (refused, accepted) = (pulls.begin("app", Some("old")), pulls.begin("app", Some("old")));
        assert!(
            !pulls.may_have_brought("app", &image("old", &[])) && !pulls.may_have_brought("other", &image("new", &[]))
        );
        drop(refused);
        assert!(pulls.may_have_brought("app", &image("new", &[])));
        drop(accepted);
        assert!(!pulls.may_have_brought("app", &image("new", &[])));
    }
}

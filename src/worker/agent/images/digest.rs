//! The `imageID` in a container's status. Pure.

use super::logins;
use runtime::Image;

/// The full name and registry digest of the image that `reference` resolved to, or its id if it comes from no registry.
/// This is the form of a kubelet with containerd. `was_pulled` says whether this node has pulled it.
pub(crate) fn image_ref(reference: &str, image: &Image, was_pulled: bool) -> String {
    let own = repository(reference);
    if let Some((_, digest)) = reference.split_once('@') {
        return format!("{own}@{digest}");
    }
    if image.digests_may_be_local && !was_pulled {
        return image.id.clone();
    }
    let digests = image.digests.iter().filter_map(|full| Some((repository(full), full.split_once('@')?.1)));
    // An image that was pulled under several names has a digest for each.
    let best = digests.min_by_key(|(repository, _)| *repository != own);
    best.map_or_else(|| image.id.clone(), |(repository, digest)| format!("{repository}@{digest}"))
}

/// An image's name with its registry, without tag and digest.
pub(super) fn repository(reference: &str) -> String {
    let (registry, path) = logins::split(reference);
    let path = path.split([':', '@']).next().unwrap_or_default();
    let is_official = registry == logins::DOCKER_HUB && !path.contains('/');
    format!("{registry}/{}{path}", if is_official { "library/" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_id_is_the_registry_digest_if_the_image_has_one() {
        let both = ["mirror.example:5000/web@sha256:m", "nginx@sha256:n"];
        for (reference, digests, expected) in [
            ("nginx:1", &both[..], "docker.io/library/nginx@sha256:n"),
            ("docker.io/nginx", &both[..], "docker.io/library/nginx@sha256:n"),
            ("mirror.example:5000/web:1", &both[..], "mirror.example:5000/web@sha256:m"),
            ("retagged:1", &both[..1], "mirror.example:5000/web@sha256:m"),
            ("team/web:1@sha256:p", &both[..], "docker.io/team/web@sha256:p"),
            ("built-here:1", &both[..0], "sha256:id"),
        ] {
            let digests = digests.iter().map(ToString::to_string).collect();
            let image = Image { id: "sha256:id".to_owned(), digests, ..Image::default() };
            assert_eq!(image_ref(reference, &image, false), expected, "{reference}");
        }
    }

    #[test]
    fn digest_that_may_be_local_is_reported_only_for_a_pulled_image() {
        let digests = vec!["r.example/app@sha256:id".to_owned()];
        let image = Image { id: "sha256:id".to_owned(), digests, digests_may_be_local: true, ..Image::default() };
        assert_eq!(image_ref("r.example/app:1", &image, false), "sha256:id");
        assert_eq!(image_ref("r.example/app:1", &image, true), "r.example/app@sha256:id");
    }
}

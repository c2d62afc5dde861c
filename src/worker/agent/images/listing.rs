//! The list in a Node's `status.images`, with the order and the limits of a kubelet's (`pkg/kubelet/nodestatus/setters.go`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use image_model::Reference;
use k8s_openapi::api::core::v1::ContainerImage;
use objects::CompactSort;
use runtime::ListedImage;

use crate::context::Context;
use crate::limits::IMAGE_LIST_PAUSE;

const IMAGES_MAX: usize = 50;
const NAMES_MAX: usize = 5;

/// Lists the engine's images after each change, and publishes them for the Node's status.
pub(crate) async fn publish_list(context: Arc<Context>) {
    let mut changes = context.exchange.engine_changes();
    // Agents that share an engine all see each change, and together list it no more often than one does.
    let pause = IMAGE_LIST_PAUSE.0.saturating_mul(context.options.share).min(IMAGE_LIST_PAUSE.1);
    loop {
        changes.mark_unchanged();
        match context.exchange.inventory().await {
            Ok(images) => {
                let list = status_images(images, &context.exchange.copy_names());
                if **context.images.listed.borrow() != list {
                    context.images.listed.send_replace(Arc::new(list));
                }
            }
            Err(error) => {
                tracing::debug!(%error, "failed to list images, retrying");
                changes.mark_changed();
            }
        }
        tokio::time::sleep(pause).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// The largest images that have a name. `copy_names` has the names under which pods get copies, by the engine's ID.
///
/// The engine does not know those names. They have an entry of their own, which begins with the image's digest, so that `why`
/// does not take them for tags.
fn status_images(mut images: Vec<ListedImage>, copy_names: &BTreeMap<String, Vec<Reference>>) -> Vec<ContainerImage> {
    images.compact_sort_by_key(|image| Reverse((image.size_bytes, image.id.clone())));
    let mut list = Vec::new();
    for image in images {
        let mut on_engine: Vec<String> = Vec::new();
        for name in image.digests.into_iter().chain(image.tags) {
            // The containerd store also lists a name with a digest as a tag.
            if !on_engine.contains(&name) && !runtime::docker::is_sandbox_image(&name) {
                on_engine.push(name);
            }
        }
        let mut of_copy: Vec<String> =
            copy_names.get(&image.id).into_iter().flatten().map(Reference::to_string).collect();
        of_copy.retain(|name| !on_engine.contains(name));
        if !of_copy.is_empty() {
            of_copy.insert(0, image.configuration.map_or(image.id, String::from));
        }
        for mut names in [on_engine, of_copy].into_iter().filter(|names| !names.is_empty()) {
            names.truncate(NAMES_MAX);
            list.push(ContainerImage { names: Some(names), size_bytes: i64::try_from(image.size_bytes).ok() });
        }
    }
    list.truncate(IMAGES_MAX);
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(id: &str, size_bytes: u64, names: &str) -> ListedImage {
        let (digests, tags) = names.split_whitespace().map(str::to_owned).partition(|name| name.contains('@'));
        ListedImage { id: id.to_owned(), tags, digests, size_bytes, configuration: None, is_own_copy: false }
    }

    fn names(list: Vec<ContainerImage>) -> Vec<String> {
        list.into_iter().map(|image| image.names.unwrap().join(" ")).collect()
    }

    #[test]
    fn images_are_listed_by_size_under_the_names_that_pods_use() {
        let images = vec![
            image("a", 1, "a:1 a:2 a:3 a:4 a:5 a@sha256:0"),
            image("b", 1, "b:1"),
            image("copy", 7, "mine:1"),
            image("both", 5, "both:1"),
            image("dangling", 9, ""),
            image("sandbox", 9, "barque/sandbox:0123"),
        ];
        let copy_names =
            BTreeMap::from(["copy", "both"].map(|id| (id.to_owned(), vec![format!("{id}:1").parse().unwrap()])));
        let list = status_images(images, &copy_names);
        assert_eq!(list[0].size_bytes, Some(7));
        assert_eq!(names(list), ["mine:1", "copy copy:1", "both:1", "b:1", "a@sha256:0 a:1 a:2 a:3 a:4"]);
    }

    #[test]
    fn only_the_largest_images_are_listed() {
        let images = (0..60).map(|size| image(&size.to_string(), size, &format!("app:{size}"))).collect();
        let names = names(status_images(images, &BTreeMap::new()));
        assert_eq!(names.len(), IMAGES_MAX);
        assert_eq!([&names[0], &names[49]], ["app:59", "app:10"]);
    }
}

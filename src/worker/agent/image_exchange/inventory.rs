//! The engine's images, including those that its list omits.
//!
//! Docker's containerd store does not list a pulled image that it cannot save (see `images/standby.rs`),
//! although containers run from it. So the agent asks for each image that it knows of and misses in the list.

use std::collections::BTreeSet;

use image_model::Digest;
use runtime::{Image, ListedImage};

use super::exchange::Exchange;

impl Exchange {
    pub async fn inventory(&self) -> runtime::Result<Vec<ListedImage>> {
        let mut images = self.runtime.list_images().await?;

        let copies: Vec<Digest> = self.state().saved.copies.keys().cloned().collect();
        let listed_copies = images.iter().filter(|image| image.is_own_copy);
        let listed_copies: BTreeSet<Digest> = listed_copies.filter_map(|image| image.configuration.clone()).collect();
        for digest in copies.into_iter().filter(|digest| !listed_copies.contains(digest)) {
            if let Some(image) = unless_incomplete(self.runtime.find_copy(&digest).await)? {
                images.push(ListedImage { is_own_copy: true, ..unlisted(image, digest) });
            }
        }

        let started = self.state().saved.started.clone();
        let listed_ids: BTreeSet<String> = images.iter().map(|image| image.id.clone()).collect();
        for (id, digest) in started.into_iter().filter(|(id, _)| !listed_ids.contains(id)) {
            if let Some(image) = unless_incomplete(self.runtime.image_present(&id).await)?
                && image.id == id
            {
                images.push(unlisted(image, digest));
            }
        }
        Ok(images)
    }
}

/// An image that cannot run counts as absent.
fn unless_incomplete(found: runtime::Result<Option<Image>>) -> runtime::Result<Option<Image>> {
    match found {
        Err(runtime::Error::ImageIncomplete { .. }) => Ok(None),
        found => found,
    }
}

fn unlisted(image: Image, configuration: Digest) -> ListedImage {
    ListedImage {
        id: image.id,
        tags: Vec::new(),
        digests: image.digests,
        size_bytes: image.size_bytes,
        configuration: Some(configuration),
        is_own_copy: false,
    }
}

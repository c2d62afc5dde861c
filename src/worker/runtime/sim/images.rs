//! The images of a simulated engine.
//!
//! *Made-up* images exist for every name, and have no content. *Loaded* images come from an archive, which the engine keeps
//! and returns; their id is the digest of their configuration, as in Docker's classic store.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::{StreamExt, stream};
use image_model::Digest;

use super::archives::{Contents, Spooled};
use super::image_store::{LoadedImage, normalize};
use super::pods::is_missing;
use super::record::{Record, image_id};
use super::{Inner, Shared, Sim};
use crate::copies::{CopyTag, Provenance, is_reserved};
use crate::{
    ArchiveStream, Error, Image, ImageEvent, ImageEventStream, ImageIdentity, ImageUser, ListedImage, Result, image,
};

impl Inner {
    fn has_container_of(&self, id: &str) -> bool {
        self.records.values().any(|record| match record {
            Record::Container(container) => container.spec.image_id.as_deref() == Some(id),
            Record::Sandbox(_) => false,
        })
    }
}

impl Sim {
    /// Loads an archive with its tags, as `docker load` does.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless the archive has one whole image.
    pub async fn load_archive(&self, archive: Vec<u8>) -> Result<Image> {
        self.shared.load(stream::iter([Ok(Bytes::from(archive))]).boxed()).await
    }

    /// Puts an archive in a simulated registry. Its tags are then absent from the engine until they are pulled. The
    /// registry's digest of the image is that of the archive.
    ///
    /// # Errors
    /// As [`Sim::load_archive`].
    pub fn publish(&self, archive: Vec<u8>) -> Result<()> {
        let archive = Bytes::from(archive);
        for tag in Contents::read(std::io::Cursor::new(&archive))?.tags {
            let pinned = format!("{}@{}", image::split_reference(&tag)?.0, Digest::of(&archive));
            for name in [tag, pinned] {
                self.shared.inner().images.published.insert(normalize(&name), archive.clone());
            }
        }
        Ok(())
    }

    /// Makes the engine say that it cannot save the image with this id, as Docker's containerd store does if it lacks a blob.
    pub fn make_unsavable(&self, id: &str) {
        self.shared.inner().images.unsavable.insert(id.to_owned());
    }

    /// Removes a loaded image with all its tags, as `docker rmi --force` does.
    ///
    /// # Errors
    /// [`Error::State`].
    pub fn remove_image(&self, id: &str) -> Result<()> {
        self.shared.inner().images.delete(id)?;
        self.shared.announce_image(ImageEvent::Removed);
        Ok(())
    }
}

impl Shared {
    pub(super) fn image(&self, reference: &str) -> Result<Option<Image>> {
        let inner = self.reach()?;
        image::split_reference(reference)?;
        if let Some((id, image)) = inner.images.find(reference) {
            return Ok(Some(image.describe(id)));
        }
        if is_missing(reference) || is_reserved(reference) || inner.images.published.contains_key(&normalize(reference))
        {
            return Ok(None);
        }
        let id = inner.tags.get(reference).cloned().unwrap_or_else(|| image_id(reference));
        let user = reference.contains("nonroot").then_some(ImageUser::Uid(65532));
        let architecture = super::ARCHITECTURE.to_owned();
        Ok(Some(Image { digests: vec![format!("{reference}@{id}")], id, user, architecture, ..Default::default() }))
    }

    /// Loads the image that the simulated registry has under this name, if it has one.
    pub(super) async fn pull_published(&self, reference: &str) -> Result<()> {
        let published = self.reach()?.images.published.get(&normalize(reference)).cloned();
        let Some(archive) = published else { return Ok(()) };
        let pinned = format!("{}@{}", image::split_reference(reference)?.0, Digest::of(&archive));
        let id = self.load(stream::iter([Ok(archive)]).boxed()).await?.id;
        let mut inner = self.reach()?;
        if let Some(image) = inner.images.loaded.get_mut(&id) {
            image.digests = vec![pinned];
        }
        inner.images.save_index()
    }

    pub(super) fn list_images(&self) -> Result<Vec<ListedImage>> {
        let inner = self.reach()?;
        let listed = inner.images.loaded.iter().map(|(id, image)| ListedImage {
            configuration: id.parse().ok(),
            ..image.names().into_listed(&self.scope, id.clone(), image.size_bytes)
        });
        Ok(listed.collect())
    }

    pub(super) fn identify(&self, id: &str) -> Result<Option<ImageIdentity>> {
        let inner = self.reach()?;
        if !inner.images.is_loaded(id) {
            return Ok(None);
        }
        let can_be_saved = !inner.images.unsavable.contains(id);
        Ok(id.parse().ok().map(|digest| ImageIdentity { digest, can_be_saved }))
    }

    pub(super) fn save(&self, id: &str) -> Result<ArchiveStream> {
        let inner = self.reach()?;
        if !inner.images.is_loaded(id) {
            return Err(Error::ImageMissing { reference: id.to_owned() });
        }
        inner.images.archives.read(id)
    }

    pub(super) async fn load(&self, archive: ArchiveStream) -> Result<Image> {
        let folder = self.reach()?.images.archives.folder();
        let spooled = Spooled::write(folder, archive).await?;
        let Contents { id, architecture, user, size_bytes, tags } = spooled.contents()?;
        let mut inner = self.reach()?;
        let images = &mut inner.images;
        images.archives.insert(&id, spooled)?;
        let image = LoadedImage { architecture, user, size_bytes, tags: BTreeSet::new(), digests: Vec::new() };
        images.loaded.entry(id.clone()).or_insert(image);
        for tag in tags {
            images.move_tag(&normalize(&tag), &id);
        }
        images.save_index()?;
        self.announce_image(ImageEvent::Added);
        Ok(images.loaded[&id].describe(&id))
    }

    pub(super) fn own_copy(&self, digest: &Digest) -> Result<Option<Image>> {
        let inner = self.reach()?;
        let found = CopyTag::both(&self.scope, digest).iter().find_map(|tag| inner.images.find(&tag.name()));
        Ok(found.map(|(id, image)| image.describe(id)))
    }

    pub(super) fn tag_as_copy(&self, id: &str, digest: &Digest) -> Result<()> {
        let mut inner = self.reach()?;
        let image = inner.images.loaded.get(id).ok_or_else(|| Error::ImageMissing { reference: id.to_owned() })?;
        let tag = CopyTag::new(&self.scope, digest, image.names().provenance());
        inner.images.move_tag(&tag.name(), id);
        self.announce_image(ImageEvent::Added);
        inner.images.save_index()
    }

    pub(super) fn remove_own_copy(&self, digest: &Digest) -> Result<bool> {
        let mut inner = self.reach()?;
        for tag in CopyTag::both(&self.scope, digest) {
            let Some((id, image)) = inner.images.find(&tag.name()) else { continue };
            let id = id.clone();
            if tag.provenance == Provenance::Loaded && image.names().has_single_name() {
                if inner.has_container_of(&id) {
                    return Ok(false);
                }
                inner.images.delete(&id)?;
            } else if let Some(image) = inner.images.loaded.get_mut(&id) {
                image.tags.remove(&tag.name());
                inner.images.save_index()?;
            }
            self.announce_image(ImageEvent::Removed);
        }
        Ok(true)
    }

    /// Made-up images are always present, so only loaded ones are removed.
    pub(super) fn remove_pulled(&self, id: &str, names: &[String]) -> Result<bool> {
        let mut inner = self.reach()?;
        let Some(image) = inner.images.loaded.get(id) else { return Ok(false) };
        let is_only_pulled = image.tags.iter().all(|tag| names.iter().any(|name| normalize(name) == *tag));
        if !is_only_pulled || inner.has_container_of(id) {
            return Ok(false);
        }
        inner.images.delete(id)?;
        self.announce_image(ImageEvent::Removed);
        Ok(true)
    }

    fn announce_image(&self, event: ImageEvent) {
        // Nobody listening is fine.
        let _ = self.image_events.send(event);
    }

    pub(super) fn watch_images(&self) -> ImageEventStream {
        let events = stream::unfold(self.image_events.subscribe(), |mut receiver| async move {
            match receiver.recv().await {
                Ok(event) => Some((event, receiver)),
                Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => Some((ImageEvent::Resync, receiver)),
                Err(tokio::sync::broadcast::error::RecvError::Closed) => std::future::pending().await,
            }
        });
        stream::iter([ImageEvent::Resync]).chain(events).boxed()
    }
}

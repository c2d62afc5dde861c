//! The list of images on a Docker engine, their export, and the node's [copies](crate::copies).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bollard::models::ImageSummary;
use bollard::query_parameters::{ExportImageOptions, ImportImageOptions, ListImagesOptions, TagImageOptions};
use futures::{StreamExt, stream};
use image_model::Digest;

use super::engine::Docker;
use crate::chunks::ChunkReader;
use crate::copies::{CopyTag, Names, Provenance};
use crate::image::split_reference;
use crate::limits::{
    ARCHIVE_DEADLINE, ARCHIVE_SILENCE, IMAGE_LIST_RETRIES, IMAGE_LIST_RETRY, LIST_DEADLINE, QUERY_DEADLINE,
    UNPACK_BYTES_PER_SECOND,
};
use crate::{ArchiveStream, Error, Image, ImageIdentity, ListedImage, Result};

const LOADING: &str = "loading an image";
const SAVING: &str = "saving an image";
/// The containerd store reports with this line of text, and with no error, that a loaded image cannot run.
const UNPACK_ERROR: &str = "Error unpacking image";
const CONFLICT: u16 = 409;

impl Docker {
    pub(super) async fn images(&self) -> Result<Vec<ListedImage>> {
        let has_containerd_store = self.detected().await?.has_containerd_store;
        let mut images = Vec::new();
        for summary in self.image_summaries().await? {
            let names = Names::new(&summary.repo_tags, &summary.repo_digests);
            let mut image = names.into_listed(&self.scope, summary.id, u64::try_from(summary.size).unwrap_or(0));
            if !has_containerd_store {
                image.configuration = image.id.parse().ok();
            }
            images.push(image);
        }
        Ok(images)
    }

    async fn image_summaries(&self) -> Result<Vec<ImageSummary>> {
        let call = |client: bollard::Docker| async move {
            client.list_images(Some(ListImagesOptions { digests: true, ..Default::default() })).await
        };
        let mut pause = base::Backoff::doubling(IMAGE_LIST_RETRY.0, IMAGE_LIST_RETRY.1);
        loop {
            match self.call("listing images", LIST_DEADLINE, call).await {
                // The containerd store fails the whole list if one of its images is deleted meanwhile.
                Err(Error::NotFound { .. } | Error::Engine { .. }) if pause.attempts() < IMAGE_LIST_RETRIES => {
                    pause.wait().await;
                }
                outcome => return outcome,
            }
        }
    }

    /// The id and the names of an image.
    async fn names(&self, reference: &str) -> Result<Option<(String, Names)>> {
        let Some(image) = self.inspect_image(reference).await? else { return Ok(None) };
        let names = Names::new(&image.repo_tags.unwrap_or_default(), &image.repo_digests.unwrap_or_default());
        Ok(Some((image.id.unwrap_or_default(), names)))
    }

    pub(super) async fn save(&self, id: &str) -> Result<ArchiveStream> {
        let (id, _) = self.names(id).await?.ok_or_else(|| missing(id))?;
        let client = self.connection().await?.client;
        let chunks = client.export_image(&id, None::<ExportImageOptions>).boxed();
        let archive = stream::try_unfold((chunks, self.clone()), |(mut chunks, docker)| async move {
            match base::within(ARCHIVE_SILENCE, SAVING, chunks.next()).await? {
                Some(Ok(chunk)) => Ok(Some((chunk, (chunks, docker)))),
                Some(Err(error)) => Err(docker.handle_error(SAVING, error)),
                None => Ok(None),
            }
        });
        Ok(archive.fuse().boxed())
    }

    pub(super) async fn identify(&self, id: &str) -> Result<Option<ImageIdentity>> {
        let Some((id, names)) = self.names(id).await? else { return Ok(None) };
        let whole = |digest: Digest| ImageIdentity { digest, can_be_saved: true };
        if !self.detected().await?.has_containerd_store {
            return Ok(id.parse().ok().map(whole));
        }
        if let Some(digest) = names.configuration() {
            return Ok(Some(whole(digest)));
        }
        let mut archive = self.save(&id).await?;
        let (chunks, reader) = ChunkReader::new();
        let reading = base::blocking(move || image_archive::verify::identify(reader));
        let feeding = async move {
            while let Some(chunk) = archive.next().await {
                if chunks.send(chunk?).await.is_err() {
                    break;
                }
            }
            Ok::<(), Error>(())
        };
        let (identity, fed) = tokio::join!(reading, feeding);
        fed?;
        identity.map(Some).map_err(|message| Error::Engine { what: SAVING.to_owned(), status: 0, message })
    }

    pub(super) async fn own_copy(&self, digest: &Digest) -> Result<Option<Image>> {
        for tag in CopyTag::both(&self.scope, digest) {
            if let Some(image) = self.image(&tag.name()).await? {
                return Ok(Some(image));
            }
        }
        Ok(None)
    }

    pub(super) async fn load_own_copy(&self, digest: &Digest, archive: ArchiveStream) -> Result<Image> {
        let name = CopyTag::new(&self.scope, digest, Provenance::Loaded).name();
        let loaded = match self.load_stream(archive).await? {
            Some(message) => Err(Error::Engine { what: LOADING.to_owned(), status: 0, message }),
            None => self.image(&name).await.and_then(|image| image.ok_or_else(|| missing(&name))),
        };
        if loaded.is_err()
            && let Err(error) = self.remove_image(&name).await
        {
            tracing::warn!(image = name, %error, "failed to remove an image that was loaded but cannot run");
        }
        loaded
    }

    /// Loads an archive. Returns the engine's message if it has stored the image, but failed to unpack it.
    async fn load_stream(&self, archive: ArchiveStream) -> Result<Option<String>> {
        let sent_bytes = Arc::new(AtomicU64::new(0));
        let is_interrupted = Arc::new(AtomicBool::new(false));
        let body = archive.map({
            let sent_bytes = Arc::clone(&sent_bytes);
            let is_interrupted = Arc::clone(&is_interrupted);
            move |chunk| {
                match &chunk {
                    Ok(bytes) => {
                        sent_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                    }
                    Err(_) => is_interrupted.store(true, Ordering::Relaxed),
                }
                chunk.map_err(std::io::Error::other)
            }
        });
        // The engine responds only after the whole archive, which bollard's usual deadline would cut short.
        let client = self.connection().await?.client.with_timeout(ARCHIVE_DEADLINE);
        let options = ImportImageOptions { quiet: true, ..Default::default() };
        let mut reports = client.import_image(options, bollard::body_try_stream(body), None).boxed();
        let mut unpack_error = None;
        loop {
            let sent_before = sent_bytes.load(Ordering::Relaxed);
            let silence = ARCHIVE_SILENCE + Duration::from_secs(sent_before / UNPACK_BYTES_PER_SECOND);
            match base::within(silence, LOADING, reports.next()).await {
                Err(_) if sent_bytes.load(Ordering::Relaxed) > sent_before => {}
                Err(elapsed) => return Err(elapsed.into()),
                Ok(Some(Ok(report))) => {
                    if let Some(line) = report.stream.filter(|line| line.starts_with(UNPACK_ERROR)) {
                        unpack_error = Some(line.trim().to_owned());
                    }
                }
                Ok(_) if is_interrupted.load(Ordering::Relaxed) => return Err(Error::ArchiveInterrupted),
                Ok(Some(Err(error))) => return Err(self.handle_error(LOADING, error)),
                Ok(None) => return Ok(unpack_error),
            }
        }
    }

    pub(super) async fn tag_as_copy(&self, id: &str, digest: &Digest) -> Result<()> {
        let (id, names) = self.names(id).await?.ok_or_else(|| missing(id))?;
        self.tag(&id, &CopyTag::new(&self.scope, digest, names.provenance())).await
    }

    async fn tag(&self, source: &str, tag: &CopyTag) -> Result<()> {
        split_reference(source)?;
        let options = Some(TagImageOptions { repo: Some(tag.repository.clone()), tag: Some(tag.tag()) });
        let call = |client: bollard::Docker| async move { client.tag_image(source, options).await };
        self.call("tagging an image", QUERY_DEADLINE, call).await
    }

    pub(super) async fn remove_own_copy(&self, digest: &Digest) -> Result<bool> {
        let mut is_gone = true;
        for tag in CopyTag::both(&self.scope, digest) {
            is_gone &= self.untag(&tag).await?;
        }
        Ok(is_gone)
    }

    /// Removes a reserved tag. Returns false if it is the last name of a loaded image that a container uses.
    async fn untag(&self, tag: &CopyTag) -> Result<bool> {
        let name = tag.name();
        let Some((_, names)) = self.names(&name).await? else { return Ok(true) };
        if tag.provenance == Provenance::Found && names.has_single_name() {
            // The engine deletes an image with its last name, but keeps one whose last name moves to another image.
            self.tag(&self.load_sandbox_image().await?, tag).await?;
        }
        match self.remove_image(&name).await {
            Ok(()) => Ok(true),
            Err(Error::Engine { status: CONFLICT, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes the reserved tags of all nodes of this cluster. Fails with the first error after all were tried.
    pub(super) async fn remove_cluster_copies(&self) -> Result<()> {
        let mut outcome = Ok(());
        for summary in self.image_summaries().await? {
            let copies = Names::new(&summary.repo_tags, &summary.repo_digests).copies;
            for tag in copies.iter().filter(|tag| tag.is_of_cluster(&self.scope.cluster)) {
                outcome = outcome.and(self.untag(tag).await.map(drop));
            }
        }
        outcome
    }
}

fn missing(reference: &str) -> Error {
    Error::ImageMissing { reference: reference.to_owned() }
}

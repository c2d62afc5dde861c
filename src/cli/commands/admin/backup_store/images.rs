//! What the commands for the backup store say about imported images, and how they wait for the backups of those.

use backup_model::api::Request;
use backup_model::images::{ImageStatus, ImageSummary, MissingImage};
use backup_model::{Overview, text};
use explain::text::{counted, names, paragraph, printable};

use super::connection::{Connection, POLL_INTERVAL};
use super::errors::refused;
use crate::Error;
use crate::progress::Progress;

/// Waits until the store has each imported image, or a new attempt to copy it has failed. Returns all imported images.
pub async fn wait(connection: &Connection, progress: &mut Progress) -> Result<Vec<ImageSummary>, Error> {
    let images = connection.store().await?.images;
    if images.iter().all(ImageSummary::is_backed_up) {
        return Ok(images);
    }
    progress.begin("Backing up imported images");
    connection.ask::<()>(Request::RetryImages).await?;
    loop {
        let store = connection.store().await?;
        if !store.enabled || store.superseded_by.is_some() {
            return Err(refused(store.headline()));
        }
        let pending = store.images.iter().filter(|image| image.status == ImageStatus::Pending).count();
        if pending == 0 {
            if store.images.iter().all(ImageSummary::is_backed_up) {
                progress.done();
            } else {
                progress.fail();
            }
            return Ok(store.images);
        }
        progress.long_news(&format!("{} of {}", store.images.len() - pending, store.images.len()));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The subject and the reason of each failed copy.
pub fn failures(images: &[ImageSummary]) -> Vec<(String, String)> {
    let mut failures = Vec::new();
    for image in images {
        if let ImageStatus::Failed(reason) = &image.status {
            failures.push((format!("image {}", image.name), reason.clone()));
        }
    }
    failures
}

/// A line that says how many of these images the store has; empty if there are none.
pub fn count_line(images: &[ImageSummary]) -> String {
    if images.is_empty() {
        return String::new();
    }
    let stored: Vec<&ImageSummary> = images.iter().filter(|image| image.is_backed_up()).collect();
    let size = text::size(stored.iter().map(|image| image.image.size_bytes).sum());
    format!("The store has {} of {} ({size}).\n", stored.len(), counted(images.len(), "imported image"))
}

/// The part of `barque backup list` about images: their number, and why the store lacks some.
pub fn section(store: &Overview) -> String {
    let mut section = count_line(&store.images);
    let pending = store.images.iter().filter(|image| image.status == ImageStatus::Pending);
    let pending: Vec<String> = pending.map(|image| image.name.to_string()).collect();
    if !pending.is_empty() {
        let is_active = store.enabled && store.superseded_by.is_none();
        let state = if is_active { "Being backed up" } else { "Not backed up" };
        section += &paragraph("! ", &format!("{state}: {}.", names(&pending)));
    }
    for (subject, reason) in failures(&store.images) {
        section += &paragraph("! ", &printable(&format!("The backup of {subject} failed: {reason}.")));
    }
    section
}

/// The line of a restore about an image that it does not bring back.
pub fn describe_missing(image: &MissingImage) -> String {
    let name = &image.name;
    let origin = if image.was_imported { "was imported" } else { "was built or loaded on a node" };
    let mut line = format!("Image {name} {origin}, and is NOT restored: run `barque image import {name}`.");
    if !image.workloads.is_empty() {
        line += &format!(" It is needed by {}.", names(&image.workloads));
    }
    printable(&line)
}

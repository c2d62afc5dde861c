//! `barque image import`: checks all that can be checked, and only then uploads the images and binds their names.

use client::Client;
use image_model::Reference;
use image_model::api::{Commit, ListedSource, Listing};

use super::args::ImportArgs;
use super::naming::{self, Binding, Candidate};
use super::report::{ImportedImage, Report, Unserved};
use super::requests::{self, NO_SUCH_ARCHITECTURE, TOO_FEW_NODES};
use super::source::{self, Archive, Source};
use super::upload::Upload;
use crate::output::show;
use crate::progress::Progress;
use crate::{Error, kubeconfig};

/// A commit is refused if a node has died since its upload. The images then go to another node.
const COMMITS_MAX: usize = 3;

pub async fn run(args: ImportArgs) -> Result<(), Error> {
    let sources = source::identify(&args.sources)?;
    let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(args.options.kubeconfig)?)?;
    let mut import = Import { client, progress: Progress::new(), report: Report::default() };
    let outcome = import.run(&sources, &args.names).await;
    if outcome.is_err() {
        import.progress.fail();
    }
    // The names that were bound before a failure stay bound.
    if !import.report.images.is_empty() {
        show(args.options.output, &import.report, || import.report.text());
    }
    outcome.map_err(requests::to_user_error)
}

struct Import {
    client: Client,
    progress: Progress,
    report: Report,
}

impl Import {
    async fn run(&mut self, sources: &[Source], chosen_names: &[Reference]) -> Result<(), Error> {
        // This also finds a missing permission or an old master before the sources are read, which can take minutes.
        let before = requests::list(&self.client).await?;

        let mut archives = Vec::new();
        for source in sources {
            archives.push(source.open(&mut self.progress)?);
        }
        let mut candidates = Vec::new();
        for (source, archive) in archives.iter().enumerate() {
            candidates.extend(archive.images.iter().map(|image| Candidate { source, label: &archive.label, image }));
        }
        let mut bindings = naming::bind(&candidates, chosen_names).map_err(Error::Image)?;
        self.progress.done();

        for binding in &mut bindings {
            self.keep_cluster_architectures(binding).await?;
        }
        for binding in &bindings {
            self.upload_and_commit(binding, &archives).await?;
            self.report.dropped.extend(dropped_architectures(binding, &before));
        }
        Ok(())
    }

    /// Leaves out the images that no node could run. Fails if none is left, or if too few nodes can take one.
    async fn keep_cluster_architectures(&mut self, binding: &mut Binding<'_>) -> Result<(), Error> {
        let mut kept = Vec::new();
        let mut refusal = None;
        for candidate in &binding.images {
            match requests::plan(&self.client, &candidate.record()).await {
                Ok(_) => kept.push(*candidate),
                Err(error) if requests::has_reason(&error, NO_SUCH_ARCHITECTURE) => {
                    let architecture = candidate.image.architecture.clone();
                    self.report.skipped.push(Unserved { name: binding.names[0].clone(), architecture });
                    refusal = Some(error);
                }
                Err(error) => return Err(refused(binding, error)),
            }
        }
        if let Some(error) = refusal
            && kept.is_empty()
        {
            return Err(refused(binding, error));
        }
        binding.images = kept;
        Ok(())
    }

    async fn upload_and_commit(&mut self, binding: &Binding<'_>, archives: &[Archive]) -> Result<(), Error> {
        let mut attempt = 1;
        loop {
            let mut images = Vec::new();
            for candidate in &binding.images {
                let archive = &archives[candidate.source];
                let upload = Upload { client: &self.client, name: &binding.names[0], candidate: *candidate, archive };
                let placed = upload.run(&mut self.progress).await?;
                images.push(ImportedImage {
                    names: binding.names.clone(),
                    image: candidate.record(),
                    nodes: placed.holders.into_iter().collect(),
                    uploaded_to: placed.loaded.into_iter().collect(),
                });
            }
            let placements = images.iter().map(|imported| (imported.image.clone(), imported.nodes.clone())).collect();
            match requests::commit(&self.client, &Commit { names: binding.names.clone(), images: placements }).await {
                Ok(committed) => {
                    self.report.add(images, committed);
                    return Ok(());
                }
                Err(error) if attempt < COMMITS_MAX && requests::has_reason(&error, TOO_FEW_NODES) => {
                    self.progress.note(&requests::to_user_error(error).to_string());
                    attempt += 1;
                }
                Err(error) => return Err(refused(binding, error)),
            }
        }
    }
}

/// A master's refusal, with the image's name where the master knows only the digest.
fn refused(binding: &Binding<'_>, error: Error) -> Error {
    match requests::to_user_error(error) {
        Error::Image(mut message) => {
            for candidate in &binding.images {
                message = message.replace(candidate.image.digest.short(), &binding.names[0].to_string());
            }
            Error::Image(message)
        }
        other => other,
    }
}

/// The architectures that the binding's names had an image for, and have lost by it.
fn dropped_architectures(binding: &Binding<'_>, before: &Listing) -> Vec<Unserved> {
    let mut dropped = Vec::new();
    for listed in &before.items {
        let architecture = &listed.image.architecture;
        let is_kept = binding.images.iter().any(|candidate| candidate.image.architecture == *architecture);
        if listed.source == ListedSource::Import && binding.names.contains(&listed.name) && !is_kept {
            dropped.push(Unserved { name: listed.name.clone(), architecture: architecture.clone() });
        }
    }
    dropped
}

//! Images on a Docker engine: inspect, pull, load, remove, and the image of sandboxes.

use super::engine::Docker;
use crate::copies::Names;
use crate::image::{Archive, Entry, hex_sha256, split_reference, tar};
use crate::limits::{LIST_DEADLINE, LOAD_DEADLINE, PULL_DEADLINE, PULL_SILENCE, QUERY_DEADLINE, REMOVE_DEADLINE};
use crate::{Error, Image, ImageUser, Progress, PullProgress, PullSpec, Result, sandbox_program};
use bollard::auth::DockerCredentials;
use bollard::models::{CreateImageInfo, ImageInspect};
use bollard::query_parameters::{
    CreateImageOptions, ImportImageOptions, InspectImageOptions, ListContainersOptions, RemoveImageOptions,
};
use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use std::collections::HashMap;
use std::time::Duration;
use tracing::info;

/// The name of the sandbox's image; its tag is the hash of the program.
const SANDBOX_IMAGE: &str = "barque/sandbox";

/// The user `nobody`: the sandbox's program needs no rights.
const SANDBOX_USER: &str = "65535:65535";

impl Docker {
    pub(super) async fn inspect_image(&self, reference: &str) -> Result<Option<ImageInspect>> {
        split_reference(reference)?;
        let call =
            |client: bollard::Docker| async move { client.inspect_image(reference, None::<InspectImageOptions>).await };
        match self.call("inspecting an image", QUERY_DEADLINE, call).await {
            Ok(image) => Ok(Some(image)),
            Err(Error::ImageMissing { .. } | Error::NotFound { .. }) => Ok(None),
            // The containerd store has answered with an empty `RootFS` and no configuration (moby#51566).
            Err(Error::Engine { status: 0, message, .. }) if message.contains("missing field `Type`") => {
                Err(Error::ImageIncomplete { reference: reference.to_owned() })
            }
            Err(error) => Err(error),
        }
    }

    pub(super) async fn image(&self, reference: &str) -> Result<Option<Image>> {
        let Some(image) = self.inspect_image(reference).await? else { return Ok(None) };
        let names = Names::new(&image.repo_tags.unwrap_or_default(), &image.repo_digests.unwrap_or_default());
        let digests_may_be_local = self.detected().await?.has_containerd_store;
        let config = image.config.unwrap_or_default();
        Ok(Some(Image {
            id: image.id.unwrap_or_default(),
            architecture: image.architecture.unwrap_or_default(),
            is_copy_only: names.is_copy_only(),
            digests: names.digests,
            digests_may_be_local,
            user: ImageUser::parse(config.user.as_deref().unwrap_or_default()),
            entrypoint: config.entrypoint.unwrap_or_default(),
            args: config.cmd.unwrap_or_default(),
            size_bytes: image.size.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0),
        }))
    }

    pub(super) async fn pull(&self, spec: PullSpec, progress: Option<Progress>) -> Result<Image> {
        let (name, version) = split_reference(&spec.reference)?;
        let failed = |reason: String| Error::ImagePull { reference: spec.reference.clone(), reason };
        let options = CreateImageOptions {
            from_image: Some(name.to_owned()),
            tag: Some(version.to_owned()),
            ..Default::default()
        };
        let login = spec.credentials.as_ref().map(|login| DockerCredentials {
            username: Some(login.username.clone()),
            password: Some(login.password.clone()),
            serveraddress: Some(login.server.clone()),
            ..Default::default()
        });
        let client = self.connection().await?.client;
        let reports = client.create_image(Some(options), None, login);
        let pulling = async {
            let outcome = drain(reports, PULL_SILENCE, |report: CreateImageInfo| {
                if let Some(progress) = &progress {
                    progress(pull_report(report));
                }
            });
            match outcome.await {
                Drained::Done => Ok(()),
                Drained::Silent => Err(failed(format!("no progress for {PULL_SILENCE:?}"))),
                Drained::Failed(error) => match self.handle_error("pulling an image", error) {
                    error @ Error::EngineUnreachable { .. } => Err(error),
                    Error::Engine { message, .. } | Error::NotFound { what: message } => Err(failed(message)),
                    error => Err(failed(error.to_string())),
                },
            }
        };
        base::within(PULL_DEADLINE, "pulling an image", pulling).await??;
        self.image(&spec.reference).await?.ok_or_else(|| failed("the image is missing after the pull".to_owned()))
    }

    /// Loads an image from an archive as made by [`crate::image::tar`]: for images of our own, without a registry.
    ///
    /// # Errors
    /// [`Error::Engine`] when the engine does not like the archive; [`Error::EngineUnreachable`]; [`Error::Timeout`].
    pub async fn load_image(&self, archive: Vec<u8>) -> Result<()> {
        let client = self.connection().await?.client;
        let body = bollard::body_full(Bytes::from(archive));
        let reports = client.import_image(ImportImageOptions { quiet: true, ..Default::default() }, body, None);
        match drain(reports, LOAD_DEADLINE, drop).await {
            Drained::Done => Ok(()),
            Drained::Silent => Err(Error::Timeout { what: "loading an image".to_owned(), after: LOAD_DEADLINE }),
            Drained::Failed(error) => Err(self.handle_error("loading an image", error)),
        }
    }

    /// Removes an image's name, and the image with its last name. One that is absent is fine.
    ///
    /// # Errors
    /// [`Error::Engine`] while a container uses its last name; [`Error::Invalid`] for a malformed reference.
    pub async fn remove_image(&self, reference: &str) -> Result<()> {
        split_reference(reference)?;
        let options = Some(RemoveImageOptions::default());
        let call = |client: bollard::Docker| async move { client.remove_image(reference, options, None).await };
        match self.call("removing an image", REMOVE_DEADLINE, call).await {
            Ok(_) | Err(Error::ImageMissing { .. } | Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn remove_pulled(&self, id: &str, names: &[String]) -> Result<bool> {
        let Some(image) = self.inspect_image(id).await? else { return Ok(true) };
        let tags = image.repo_tags.unwrap_or_default();
        if !is_only_pulled(&tags, !image.repo_digests.unwrap_or_default().is_empty(), names) {
            return Ok(false);
        }
        let filters = Some(HashMap::from([("ancestor".to_owned(), vec![id.to_owned()])]));
        let options = ListContainersOptions { all: true, filters, ..Default::default() };
        let call = |client: bollard::Docker| async move { client.list_containers(Some(options)).await };
        if !self.call("listing the containers of an image", LIST_DEADLINE, call).await?.is_empty() {
            return Ok(false);
        }
        // The engine removes an image by its id only if it has at most one name, and checks for containers again.
        for tag in tags.iter().skip(1) {
            self.remove_image(tag).await?;
        }
        self.remove_image(id).await.map(|()| true)
    }

    /// The name of the sandbox image, which the engine had when it was last asked. Asking is expensive: the engine runs
    /// three programs to report its version.
    pub(super) async fn sandbox_image(&self) -> Result<String> {
        let mut cached = self.cached_sandbox_image().await;
        match &*cached {
            Some(reference) => Ok(reference.clone()),
            None => Ok(cached.insert(self.load_sandbox_image().await?).clone()),
        }
    }

    /// The sandbox image's name, after making sure that the engine has it.
    pub(super) async fn load_sandbox_image(&self) -> Result<String> {
        let architecture = self.engine_architecture().await?;
        let Some(program) = sandbox_program::elf(&architecture) else {
            return Err(Error::invalid(format!(
                "there is no sandbox program for {architecture}: use an amd64 or arm64 machine, or --runtime sim"
            )));
        };
        // The hash makes a new release load its own program instead of trusting an old one of the same name.
        let reference = format!("{SANDBOX_IMAGE}:{}", &hex_sha256(&program)[..12]);
        if self.image(&reference).await?.is_some() {
            return Ok(reference);
        }
        let archive = Archive {
            reference: reference.clone(),
            architecture,
            entrypoint: vec!["/sandbox".to_owned()],
            user: SANDBOX_USER.to_owned(),
            entries: vec![Entry::File { path: "sandbox".to_owned(), mode: 0o755, bytes: program }],
            ..Default::default()
        };
        // With the containerd store, a load fails if another agent on this engine loads the same image at that moment.
        if let Err(error) = self.load_image(tar(&archive)?).await
            && self.image(&reference).await?.is_none()
        {
            return Err(error);
        }
        info!(%reference, "loaded sandbox image");
        Ok(reference)
    }

    async fn engine_architecture(&self) -> Result<String> {
        let version =
            self.call("reading the engine's version", QUERY_DEADLINE, |client| async move { client.version().await });
        // Unlike the machine's name in the engine's description, this is a Go name already.
        Ok(version.await?.arch.unwrap_or_default())
    }
}

/// Whether a tag, or a name with a digest, is that of a sandbox image of any release.
pub fn is_sandbox_image(name: &str) -> bool {
    name.strip_prefix(SANDBOX_IMAGE).is_some_and(|version| version.starts_with([':', '@']))
}

/// Whether an image that was pulled under `names` has not been taken over by someone else since.
fn is_only_pulled(tags: &[String], has_digests: bool, names: &[String]) -> bool {
    // In the classic store a tag without a digest was loaded. In the containerd store an image whose tag has moved has
    // neither, and one that was pulled by digest lists that as a tag.
    tags.iter().all(|tag| has_digests && names.iter().any(|name| is_same_name(name, tag)))
}

/// Whether two references are spellings of one name, as `nginx` and `docker.io/library/nginx:latest`.
fn is_same_name(one: &str, other: &str) -> bool {
    fn short(reference: &str) -> Option<(&str, &str)> {
        let (name, version) = split_reference(reference).ok()?;
        let name = ["docker.io/", "index.docker.io/"].iter().find_map(|hub| name.strip_prefix(*hub)).unwrap_or(name);
        Some((name.strip_prefix("library/").unwrap_or(name), version))
    }
    short(one).is_some_and(|one| Some(one) == short(other))
}

enum Drained {
    Done,
    Silent,
    Failed(bollard::errors::Error),
}

/// Reads reports to the end, with a limit on the silence between two.
async fn drain<T>(
    reports: impl Stream<Item = std::result::Result<T, bollard::errors::Error>>,
    silence: Duration,
    mut each: impl FnMut(T),
) -> Drained {
    let mut reports = std::pin::pin!(reports);
    loop {
        match tokio::time::timeout(silence, reports.next()).await {
            Err(_) => return Drained::Silent,
            Ok(None) => return Drained::Done,
            Ok(Some(Ok(report))) => each(report),
            Ok(Some(Err(error))) => return Drained::Failed(error),
        }
    }
}

fn pull_report(report: CreateImageInfo) -> PullProgress {
    let bytes = report.progress_detail.unwrap_or_default();
    let count = |bytes: Option<i64>| bytes.and_then(|bytes| u64::try_from(bytes).ok());
    PullProgress {
        layer: report.id,
        status: report.status.unwrap_or_default(),
        current_bytes: count(bytes.current),
        total_bytes: count(bytes.total),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::fake_engine::{Facts, FakeEngine};

    #[tokio::test]
    async fn failed_load_of_the_sandbox_image_is_accepted_only_if_a_concurrent_load_succeeded() {
        let engine = FakeEngine::start(Facts::default());
        let error = engine.docker.sandbox_image().await.unwrap_err();
        assert!(error.to_string().contains("AlreadyExists"), "{error}");
        engine.facts.lock().unwrap().has_image_after_load = true;
        assert!(engine.docker.sandbox_image().await.unwrap().starts_with(SANDBOX_IMAGE));
    }

    #[test]
    fn image_names_match_after_normalizing_the_default_registry_and_tag() {
        for (pulled, tag, same) in [
            ("nginx", "nginx:latest", true),
            ("docker.io/library/nginx:1", "nginx:1", true),
            ("index.docker.io/team/app:1", "team/app:1", true),
            ("h:5000/app", "h:5000/app:latest", true),
            ("nginx:1", "nginx:2", false),
            ("quay.io/library/nginx:1", "nginx:1", false),
            ("nginx:1@sha256:0", "nginx:1", false),
        ] {
            assert_eq!(is_same_name(pulled, tag), same, "{pulled} {tag}");
        }
    }

    #[test]
    fn image_whose_tag_has_moved_is_removable_but_a_retagged_or_loaded_one_is_not() {
        for (tags, has_digests, expected) in [
            ("", false, true),
            ("", true, true),
            ("app:1", true, true),
            ("app:1", false, false),
            ("app:1 mine:1", true, false),
        ] {
            let tags: Vec<String> = tags.split_whitespace().map(str::to_owned).collect();
            assert_eq!(is_only_pulled(&tags, has_digests, &["app:1".to_owned()]), expected, "{tags:?} {has_digests}");
        }
    }
}

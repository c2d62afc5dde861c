//! The execution of the actions that `sync` returns, one function for each. The worker gets the outcome.

use super::launch::Launch;
use super::lifecycle::{self, Stopper};
use crate::context::Context;
use crate::images::{self, ImageError, Inspected, ProvidedImage, Provision, Survey};
use crate::instruments::{POD_OPERATIONS, STORAGE_OPERATIONS};
use crate::pod::resize;
use crate::pod::sync::Action;
use crate::pod::termination::Stop;
use crate::runtime_class::choose_handler;
use base::blocking;
use k8s_openapi::api::core::v1::Pod;
use messages::pod_reasons::{PodEventReason, WaitingReason};
use pods::config::{Freshness, volume_references};
use pods::runtime_spec;
use pods::view;
use runtime::PodRef;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// The reason of a start that the failover lease refuses.
pub(super) const LEASE_EXPIRED: &str = "FailoverLeaseExpired";

/// The outcome of an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The next snapshot of the runtime shows the result.
    Completed,
    VolumesReady,
    VolumesFailed(String),
    SandboxReady(Option<IpAddr>, Option<Ipv6Addr>),
    SandboxFailed(String),
    ImageReady {
        container: String,
        attempt: u32,
        image: String,
        provided: Arc<ProvidedImage>,
    },
    /// The container's image name resolves to another image than was checked, so the check is repeated.
    TagMoved {
        container: String,
    },
    ImageFailed {
        container: String,
        reason: &'static str,
        message: String,
        /// The facts under which the attempt has failed. A change of them ends the back-off.
        survey: Option<Box<Survey>>,
    },
    Started {
        container: String,
    },
    /// The container was started, and its postStart hook failed.
    PostStartFailed {
        container: String,
        id: String,
        message: String,
    },
    /// A resize in place has ended, with its error if it failed.
    Resized {
        container: String,
        error: Option<String>,
    },
    ContainerFailed {
        container: String,
        reason: &'static str,
        message: String,
    },
    CleanedUp,
    Finalized,
    /// The action failed and is retried after a pause.
    Failed(String),
}

/// Executes actions for one pod.
#[derive(Clone)]
pub(crate) struct Executor {
    pub context: Arc<Context>,
    pub pod_ref: PodRef,
    /// `None` when only the container runtime knows the pod.
    pub pod: Option<Arc<Pod>>,
    /// The pod's address, once it has one.
    pub address: Option<IpAddr>,
    /// Its IPv6 address beside that one.
    pub ipv6: Option<Ipv6Addr>,
    /// The time for the names of updated volumes' folders.
    pub stamp: String,
    /// How old the ConfigMaps and Secrets may be from which volumes are set up.
    pub volume_freshness: Freshness,
    /// Ends when the image that the action pulls or starts is not needed any longer.
    pub image_needless: images::Needless,
    /// Set once the preStop hook of the instance that the action stops has run.
    pub pre_stop: Arc<OnceCell<()>>,
}

impl Executor {
    /// Executes `action`, and records its duration.
    pub async fn execute(&self, action: Action) -> Outcome {
        let (start, kind) = (std::time::Instant::now(), action.clone());
        let outcome = Box::pin(self.perform(action)).await;
        let (took, succeeded) = (start.elapsed(), !matches!(outcome, Outcome::VolumesFailed(_) | Outcome::Failed(_)));
        match kind {
            Action::SetUpVolumes => STORAGE_OPERATIONS.observe(("volume_mount", succeeded), took),
            Action::CleanUp => STORAGE_OPERATIONS.observe(("volume_unmount", succeeded), took),
            Action::CreateSandbox { .. } | Action::Start { .. } => POD_OPERATIONS.observe("create", took),
            Action::Resize { .. } => POD_OPERATIONS.observe("update", took),
            _ => {}
        }
        outcome
    }

    async fn perform(&self, action: Action) -> Outcome {
        match action {
            Action::SetUpVolumes => self.with_pod(|pod| self.set_up_volumes(pod)).await,
            Action::CreateSandbox { attempt } => self.with_pod(|pod| self.create_sandbox(pod, attempt)).await,
            Action::RemoveSandbox { id } => {
                let _ = self.context.runtime.stop_sandbox(&id, Duration::ZERO).await;
                completed(self.context.runtime.remove_sandbox(&id).await)
            }
            Action::PullImage { container, attempt } => self.with_pod(|pod| self.pull(pod, container, attempt)).await,
            Action::Start { container, attempt, sandbox_id, target, image } => {
                self.with_pod(|pod| self.start(pod, container, attempt, &sandbox_id, target, &image)).await
            }
            Action::Resize { container, id } => self.with_pod(|pod| self.resize(pod, container, id)).await,
            Action::Stop(stop) => {
                self.tell_self_check(&stop);
                let Self { context, pod_ref, pod, address, pre_stop, .. } = self;
                let stopper = Stopper { context, pod_ref, pod: pod.as_ref(), address: *address, pre_stop };
                completed(stopper.stop(&stop).await)
            }
            Action::Remove { id, .. } => completed(self.context.runtime.remove_container(&id).await),
            Action::CleanUp if self.context.options.hollow => Outcome::CleanedUp,
            Action::CleanUp => {
                let (folder, uid) = (self.context.data_folder.pods.clone(), self.pod_ref.uid.clone());
                // The pod has ended, and may stay in the API for long. While its sandbox runs, that keeps the address.
                self.context.network.release(&uid);
                self.context.devices.release(&uid);
                if let Err(message) = volumes::take_back_claims(&self.context.volumes, &uid).await {
                    self.record_event(None, true, "FailedUnmount", message.clone());
                    return Outcome::Failed(message);
                }
                let deleted = blocking(move || folder.delete_pod(&uid)).await;
                volumes::release_claims(&self.context.volumes).await;
                match deleted {
                    Ok(()) => Outcome::CleanedUp,
                    Err(reason) => Outcome::Failed(reason),
                }
            }
            Action::Finalize => self.finalize().await,
        }
    }

    async fn with_pod<'a, F: Future<Output = Outcome>>(&'a self, act: impl FnOnce(&'a Arc<Pod>) -> F) -> Outcome {
        match &self.pod {
            Some(pod) => act(pod).await,
            None => Outcome::Failed("the pod no longer exists in the API".to_owned()),
        }
    }

    fn tell_self_check(&self, stop: &Stop) {
        let snapshot = self.context.runtime_cache.snapshot();
        let mut instances = snapshot.pods.get(&self.pod_ref.uid).into_iter().flat_map(|(_, pod)| &pod.containers);
        if let (Some(pod), Some(instance)) = (&self.pod, instances.find(|instance| instance.id == stop.id)) {
            self.context.self_check.observe_stop(pod, instance, stop.reason);
        }
    }

    fn record_event(&self, container: Option<&str>, warning: bool, reason: &'static str, message: String) {
        self.context.record_event(&self.pod_ref, container, warning, reason, message);
    }

    async fn set_up_volumes(&self, pod: &Arc<Pod>) -> Outcome {
        let references = volume_references(pod);
        let bundle = async {
            let mut bundle = self.context.fetch_config(pod, "", &references, self.volume_freshness).await?;
            self.context.tokens.add_to(&mut bundle, pod).await?;
            Ok::<_, String>(bundle)
        }
        .await;
        let (folder, pod, stamp) = (self.context.data_folder.pods.clone(), pod.clone(), self.stamp.clone());
        let downward = self.context.downward_values(self.address, self.ipv6);
        let hollow = self.context.options.hollow;
        if !hollow && let Err(message) = volumes::set_up_claims(&self.context.volumes, &pod).await {
            self.record_event(None, true, PodEventReason::FailedMount.as_str(), message.clone());
            return Outcome::VolumesFailed(message);
        }
        let outcome = match bundle {
            Ok(bundle) if hollow => volumes::check_sources(&pod, &downward, &bundle).map_err(|error| error.to_string()),
            Ok(bundle) => blocking(move || volumes::set_up(&folder, &pod, &downward, &bundle, &stamp)).await,
            // No master answers. Volumes that were set up before are used as they are.
            Err(reason) if !hollow && volumes::are_set_up(&folder, &pod) => {
                tracing::debug!(pod = %self.pod_ref, reason, "failed to refresh pod volumes, using existing content");
                Ok(())
            }
            Err(reason) => Err(reason),
        };
        match outcome {
            Ok(()) => Outcome::VolumesReady,
            Err(message) => {
                self.record_event(None, true, PodEventReason::FailedMount.as_str(), message.clone());
                Outcome::VolumesFailed(message)
            }
        }
    }

    async fn create_sandbox(&self, pod: &Arc<Pod>, attempt: u32) -> Outcome {
        // Before the permit: others could not start meanwhile.
        let handler = Box::pin(choose_handler(&self.context, pod)).await;
        if view::spec(pod).host_network != Some(true) {
            self.context.network.settled().await;
            self.context.network.policies_known(&self.pod_ref.uid, attempt).await;
        }
        let Ok(_permit) = self.context.starts.acquire().await else { return Outcome::Completed };
        let failed = |error: String| {
            let message = format!("Failed to create pod sandbox: {error}");
            self.record_event(None, true, PodEventReason::FailedCreatePodSandBox.as_str(), message.clone());
            Outcome::SandboxFailed(message)
        };
        let mut spec = match runtime_spec::sandbox_spec(pod, attempt, self.context.options.host_port_address) {
            Ok(spec) => spec,
            Err(error) => return failed(error.0),
        };
        spec.needs_engine_stats = self.context.options.docker_stats;
        spec.handler = match handler {
            Ok(handler) => handler,
            Err(reason) => return failed(reason),
        };
        let routed = match self.context.network.prepare(&mut spec, &self.context.runtime_cache.snapshot()) {
            Ok(routed) => routed,
            Err(reason) => return failed(reason),
        };
        if let Err(reason) = self.context.network.isolate(&spec).await {
            return failed(reason);
        }
        let (address, ipv6) = (spec.address, spec.ipv6);
        let sandbox = match self.context.runtime.run_sandbox(spec).await {
            Ok(sandbox) => sandbox,
            // The response to an earlier call was lost: the next snapshot shows the sandbox. If it does not, the retry
            // comes after a pause.
            Err(error @ runtime::Error::NameConflict { .. }) => return Outcome::Failed(error.to_string()),
            Err(error) => return failed(error.to_string()),
        };
        if let (Some(routed), Some(address), Some(namespace)) = (routed, address, &sandbox.namespace)
            && let Err(error) = routed.attach(namespace, address, ipv6).await
        {
            let _ = self.context.runtime.remove_sandbox(&sandbox.id).await;
            return failed(error.to_string());
        }
        Outcome::SandboxReady(sandbox.address, sandbox.ipv6)
    }

    async fn pull(&self, pod: &Arc<Pod>, name: String, attempt: u32) -> Outcome {
        let Some(container) = view::container(pod, &name) else { return Outcome::Completed };
        let snapshot = self.context.runtime_cache.snapshot();
        let earlier = snapshot.pods.get(&self.pod_ref.uid).into_iter().flat_map(|(_, pod)| pod.instances(&name));
        let instances: Vec<runtime::Container> = earlier.cloned().collect();
        let image = container.image.clone().unwrap_or_default();
        match images::provide(&self.context, pod, &container, &instances, self.image_needless.clone()).await {
            Provision::Cancelled => Outcome::Completed,
            Provision::Ready(provided) => {
                Outcome::ImageReady { container: name, attempt, image, provided: Arc::new(provided) }
            }
            Provision::Failed(ImageError { reason, message }, survey) => {
                Outcome::ImageFailed { container: name, reason: reason.as_str(), message, survey }
            }
        }
    }

    async fn start(
        &self,
        pod: &Arc<Pod>,
        name: String,
        attempt: u32,
        sandbox_id: &str,
        target: Option<String>,
        provided: &ProvidedImage,
    ) -> Outcome {
        let Some(container) = view::container(pod, &name) else { return Outcome::Completed };
        if !self.context.options.hollow
            && let Err(message) = volumes::check_available(&self.context.volumes, pod, &container).await
        {
            self.record_event(Some(&name), true, "Failed", format!("Error: {message}"));
            return Outcome::ContainerFailed {
                container: name.clone(),
                reason: WaitingReason::CreateContainerError.as_str(),
                message,
            };
        }
        // Before the permit: a plugin may take long.
        let device_edits = match Box::pin(self.prepare_devices(pod, &name)).await {
            Ok(edits) => edits,
            Err(outcome) => return outcome,
        };
        // An agent that has just started does not know yet that the pod is on its router. Others start meanwhile.
        self.context.network.settled().await;
        let Ok(permit) = self.context.starts.acquire().await else { return Outcome::Completed };
        let failed = |reason: &'static str, message: String| {
            self.record_event(Some(&name), true, "Failed", format!("Error: {message}"));
            Outcome::ContainerFailed { container: name.clone(), reason, message }
        };
        if let Err(message) = self.context.begin_start(&self.pod_ref.uid) {
            return failed(LEASE_EXPIRED, message);
        }
        let reference = container.image.as_deref().unwrap_or_default();
        let image_is_absent = || Outcome::ImageFailed {
            container: name.clone(),
            reason: WaitingReason::ErrImagePull.as_str(),
            message: format!("image \"{reference}\" is not present"),
            survey: None,
        };
        let image = match images::inspect(&self.context, reference, provided).await {
            Ok(Inspected::Present(image)) => image,
            Ok(Inspected::TagMoved) => return Outcome::TagMoved { container: name.clone() },
            Ok(Inspected::Absent) => return image_is_absent(),
            Err(error) => return failed(WaitingReason::CreateContainerError.as_str(), error.to_string()),
        };
        let launch = Launch {
            context: &self.context,
            pod,
            container: &container,
            attempt,
            sandbox_id,
            target,
            image: &image,
            image_ref: images::image_ref(&self.context, reference, &image, &provided.provenance),
            downward: self.context.downward_values(self.address, self.ipv6),
            device_edits,
        };
        let (spec, subpath_mounts) = match Box::pin(launch.prepare()).await {
            Ok(spec) => spec,
            Err(message) => return failed(WaitingReason::CreateContainerConfigError.as_str(), message),
        };
        self.report_unenforced_limits(&name, &spec.resources);
        let id = match self.context.runtime.create_container(spec).await {
            Ok(id) => id,
            // As with a sandbox: the response to an earlier call was lost.
            Err(error @ runtime::Error::NameConflict { .. }) => return Outcome::Failed(error.to_string()),
            Err(runtime::Error::ImageMissing { .. }) => return image_is_absent(),
            Err(error) => {
                return failed(
                    WaitingReason::CreateContainerError.as_str(),
                    self.context.redact_error(pod, &error.to_string()).await,
                );
            }
        };
        self.record_event(Some(&name), false, "Created", format!("Container created: {name}"));
        // Again, because preparing the container may have taken long.
        let starting = match self.context.begin_start(&self.pod_ref.uid) {
            Ok(token) => token,
            Err(message) => return failed(LEASE_EXPIRED, message),
        };
        let replicas = match volumes::hold_replicas(&self.context.volumes, pod) {
            Ok(replicas) => replicas,
            Err(message) => return failed(WaitingReason::RunContainerError.as_str(), message),
        };
        match self.context.runtime.start_container(&id).await {
            Ok(()) => drop((starting, replicas)),
            Err(error) => {
                return failed(
                    WaitingReason::RunContainerError.as_str(),
                    self.context.redact_error(pod, &error.to_string()).await,
                );
            }
        }
        // The engine has mounted the volumes.
        drop(subpath_mounts);
        images::report_start(&self.context, &self.pod_ref, reference, &image, &provided.provenance);
        self.record_event(Some(&name), false, PodEventReason::Started.as_str(), format!("Container started: {name}"));
        // A hook may take long, and must not keep other pods from starting.
        drop(permit);
        match lifecycle::post_start(&self.context, pod, &container, &id).await {
            Ok(()) => Outcome::Started { container: name },
            Err(message) => Outcome::PostStartFailed { container: name, id, message },
        }
    }

    fn report_unenforced_limits(&self, container: &str, wanted: &runtime::Resources) {
        let missing = self.context.features.unenforced;
        let discarded = runtime::Unenforced {
            memory: missing.memory && wanted.memory_limit_bytes.is_some(),
            cpu_quota: missing.cpu_quota && wanted.cpu_limit_nanos.is_some(),
            ..Default::default()
        };
        if let Some(message) = discarded.message() {
            let message = format!("On node {}, {message}", self.context.options.node);
            self.record_event(Some(container), true, "LimitNotEnforced", message);
        }
    }

    /// What a container needs to use its devices, or else the outcome of its start.
    async fn prepare_devices(&self, pod: &Pod, container: &str) -> Result<devices::Edits, Outcome> {
        if self.context.options.hollow {
            return Ok(devices::Edits::default());
        }
        let snapshot = self.context.runtime_cache.snapshot();
        let prepared = tokio::select! {
            biased;
            prepared = self.context.devices.prepare(pod, container, &snapshot) => prepared,
            () = self.image_needless.clone() => return Err(Outcome::Completed),
        };
        prepared.map_err(|message| {
            let reason = WaitingReason::DeviceUnavailable.as_str();
            self.record_event(Some(container), true, reason, message.clone());
            Outcome::ContainerFailed { container: container.to_owned(), reason, message }
        })
    }

    async fn resize(&self, pod: &Arc<Pod>, name: String, id: String) -> Outcome {
        let Some(container) = view::container(pod, &name) else { return Outcome::Completed };
        let error = match self.context.runtime.resize_container(&id, resize::runtime_resources(&container)).await {
            Ok(()) => None,
            Err(runtime::Error::NotFound { .. }) => return Outcome::Completed,
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = &error {
            self.record_event(Some(&name), true, "ResizeError", format!("Error resizing container {name}: {error}"));
        }
        Outcome::Resized { container: name, error }
    }

    async fn finalize(&self) -> Outcome {
        let PodRef { namespace, name, uid } = &self.pod_ref;
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
        let options = serde_json::json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0, "preconditions": {"uid": uid},
        });
        let call = client::Call::new(http::Method::DELETE, path).json(&options).repeatable();
        match self.context.client.json(call).await {
            Ok(_) => Outcome::Finalized,
            // "Not found" is retried too, because the master may lag behind. Only the list shows that the pod is gone.
            Err(error) => Outcome::Failed(error.to_string()),
        }
    }
}

/// The outcome of a call that is complete too when its container or sandbox does not exist or run any longer.
fn completed(result: runtime::Result<()>) -> Outcome {
    match result {
        Ok(()) | Err(runtime::Error::NotFound { .. } | runtime::Error::NotRunning { .. }) => Outcome::Completed,
        Err(error) => Outcome::Failed(error.to_string()),
    }
}

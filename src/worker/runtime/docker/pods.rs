//! Sandboxes and containers on a Docker engine: list, create, start, stop, remove.

use super::cgroups::{self, OomGroup};
use super::convert::{self, Item, label_filter};
use super::engine::Docker;
use super::{errors, image_store, network_hook, open_files};
use crate::labels::{CLUSTER, Labels, NODE, POD_UID, SANDBOX_ID};
use crate::limits::{
    CREATE_DEADLINE, INSPECT_CACHE_LIFE, INSPECT_PARALLEL, LIST_DEADLINE, QUERY_DEADLINE, REMOVE_DEADLINE,
    START_DEADLINE, STOP_MARGIN,
};
use crate::{
    Container, ContainerSpec, Error, Exit, Handler, Listing, Location, Resources, Result, Sandbox, SandboxSpec, State,
};
use bollard::models::{ContainerCreateBody, ContainerInspectResponse, ContainerSummary};
use bollard::query_parameters::{
    CreateContainerOptions, InspectContainerOptions, KillContainerOptions, ListContainersOptions,
    RemoveContainerOptions, StartContainerOptions, StatsOptions, StopContainerOptions,
};
use futures::stream::{self, StreamExt};
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, warn};

/// How often a sandbox is tried when its image or network is removed meanwhile (`docker system prune`).
const SANDBOX_TRIES: u32 = 3;

/// The sandbox is nearly the last to be killed when memory runs out, for with it goes its pod's network (the value of
/// upstream's `pkg/kubelet/qos/policy.go` for the pause container).
const SANDBOX_OOM_SCORE_ADJ: i64 = -998;

/// A container as last inspected, so that a list inspects only what has changed.
#[derive(Debug, Clone)]
pub(super) struct CachedItem {
    /// The state by the engine's summary; an entry is good as long as it stays the same.
    state: String,
    at: Instant,
    /// `None` for a container that was changed or created since.
    item: Option<Item>,
    /// As of the last inspection; it outlives `item`.
    pub location: Option<Arc<Location>>,
    /// The exit that an out-of-memory kill caused: the engine forgets its events.
    oom_exit: Option<Exit>,
    /// Whether this process is starting it. The engine answers no inspection until that is done.
    starting: bool,
}

impl Docker {
    pub(super) async fn list_own(&self) -> Result<Listing> {
        let summaries = self.summaries(&[(CLUSTER, &self.scope.cluster), (NODE, &self.scope.node)]).await?;
        let ids: HashSet<String> = summaries.iter().filter_map(|summary| summary.id.clone()).collect();
        // A container that is being created is cached without an item and not listed yet: its entry is kept for a
        // while.
        self.cache().retain(|id, cached| {
            ids.contains(id) || (cached.item.is_none() && cached.at.elapsed() < INSPECT_CACHE_LIFE)
        });
        self.listing(summaries).await
    }

    pub(super) async fn list_of_pod(&self, uid: &str) -> Result<Listing> {
        let labels = [(CLUSTER, self.scope.cluster.as_str()), (NODE, self.scope.node.as_str()), (POD_UID, uid)];
        self.listing(self.summaries(&labels).await?).await
    }

    async fn listing(&self, summaries: Vec<ContainerSummary>) -> Result<Listing> {
        let found =
            stream::iter(summaries).map(|summary| self.cached_or_inspected(summary)).buffer_unordered(INSPECT_PARALLEL);
        let found: Vec<Result<Option<Item>>> = found.collect().await;
        let mut listing = Listing::default();
        for item in found {
            match item? {
                Some(Item::Sandbox(sandbox)) => listing.sandboxes.push(sandbox),
                Some(Item::Container(container)) => listing.containers.push(container),
                None => {}
            }
        }
        Ok(listing)
    }

    async fn summaries(&self, labels: &[(&str, &str)]) -> Result<Vec<ContainerSummary>> {
        let options = ListContainersOptions { all: true, filters: Some(label_filter(labels)), ..Default::default() };
        let call = |client: bollard::Docker| async move { client.list_containers(Some(options)).await };
        let mut summaries = self.call("listing containers", LIST_DEADLINE, call).await?;
        // The engine's filter is trusted for speed, not for safety.
        summaries.retain(|summary| {
            let own = summary.labels.as_ref();
            labels.iter().all(|(key, value)| own.is_some_and(|own| own.value(key) == Some(value)))
        });
        Ok(summaries)
    }

    /// A listed container: from the cache if its state is unchanged, else by inspection.
    async fn cached_or_inspected(&self, summary: ContainerSummary) -> Result<Option<Item>> {
        let Some(id) = summary.id else { return Ok(None) };
        let state = summary.state.map(|state| state.to_string()).unwrap_or_default();
        if let Some(cached) = self.cache().get(&id)
            && cached.item.is_some()
            && cached.state == state
            && (state == "exited" || cached.at.elapsed() < INSPECT_CACHE_LIFE)
        {
            return Ok(cached.item.clone());
        }
        // A list that waited for every start would fail just when the engine is busy.
        let starting = |cached: &CachedItem| cached.starting && cached.at.elapsed() < START_DEADLINE;
        if state == "created" && self.cache().get(&id).is_some_and(starting) {
            return Ok(None);
        }
        let known = self.cache().get(&id).and_then(|cached| cached.item.clone());
        match (self.inspect_item(&id).await, known) {
            // One container that hangs in the engine must not hide the others. One that this process changed has no
            // cached item.
            (Err(error), Some(known)) => {
                warn!(%id, %error, "failed to inspect container, using its last known state");
                Ok(Some(known))
            }
            (outcome, _) => outcome,
        }
    }

    /// Inspects a container; `None` when it is gone or not ours.
    async fn inspect_item(&self, id: &str) -> Result<Option<Item>> {
        let detected = self.detected().await?;
        let at = Instant::now();
        let call = |client: bollard::Docker| async move {
            client.inspect_container(id, None::<InspectContainerOptions>).await
        };
        let inspected = match self.call("inspecting a container", QUERY_DEADLINE, call).await {
            Ok(inspected) => inspected,
            Err(Error::NotFound { .. }) => {
                self.cache().remove(id);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let Some(mut item) = convert::item(&self.scope, &inspected) else {
            debug!(id, "ignoring container without the labels of this node");
            return Ok(None);
        };
        if let Item::Container(container) = &mut item {
            container.resources.unenforced = detected.features.unenforced;
            // Also for containers of earlier releases.
            if detected.oom_group != OomGroup::Unsupported
                && let Some((_, cgroup)) = cgroups::main_process(&inspected).await
            {
                cgroups::set_oom_group(&cgroup).await;
            }
        }
        if detected.has_containerd_store
            && matches!(item, Item::Sandbox(_))
            && let Some((process, _)) = cgroups::main_process(&inspected).await
            && let Some(images) = image_store::dir_of_process(&process).await
            && let Some(dirs) = self.dirs().as_mut()
        {
            dirs.images = images;
        }
        let mut oom_exit = None;
        if let Item::Container(Container { id, state: State::Exited(exit), .. }) = &mut item {
            let known = self.cache().get(id).and_then(|cached| cached.oom_exit.clone());
            exit.oom_killed =
                known.is_some_and(|known| known.finished == exit.finished) || self.oom_killed(id, exit).await;
            oom_exit = exit.oom_killed.then(|| exit.clone());
        }
        let location = Some(Arc::new(convert::location(&inspected, &item)));
        let state = inspected.state.and_then(|state| state.status).map(|status| status.to_string());
        let full_id = inspected.id.unwrap_or_else(|| id.to_owned());
        let state = state.unwrap_or_default();
        let cached = CachedItem { state, at, item: Some(item.clone()), location, oom_exit, starting: false };
        self.cache().insert(full_id, cached);
        Ok(Some(item))
    }

    /// Fails with [`Error::NotFound`] unless the container carries the labels of this cluster and node: nothing else is
    /// ever touched, whatever id a caller comes with.
    pub(super) async fn check_owned(&self, id: &str) -> Result<()> {
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(Error::not_found(id));
        }
        if self.cache().contains_key(id) {
            return Ok(());
        }
        self.inspect_item(id).await?.map(drop).ok_or_else(|| Error::not_found(id))
    }

    pub(super) async fn run_pod(&self, spec: SandboxSpec) -> Result<Sandbox> {
        let mut tries = 0;
        loop {
            tries += 1;
            match self.start_pod(&spec).await {
                Err(error @ (Error::ImageMissing { .. } | Error::NotFound { .. })) if tries < SANDBOX_TRIES => {
                    debug!(%error, pod = %spec.pod, "sandbox image or network is missing, retrying");
                    self.cached_network().take();
                    self.cached_sandbox_image().await.take();
                }
                outcome => return outcome,
            }
        }
    }

    /// Starts a sandbox, without the network hook where that works.
    async fn start_pod(&self, spec: &SandboxSpec) -> Result<Sandbox> {
        let may_skip = spec.address.is_some()
            && spec.handler.is_none()
            && !spec.needs_engine_stats
            && !self.hook_fallback().is_on();
        if may_skip && self.detected().await?.has_network_hook {
            let sandbox = Box::pin(self.start_sandbox(spec, true)).await?;
            if self.hook_fallback().check(sandbox.namespace.as_deref()).await {
                return Ok(sandbox);
            }
            self.remove(&sandbox.id).await?;
        }
        Box::pin(self.start_sandbox(spec, false)).await
    }

    async fn start_sandbox(&self, spec: &SandboxSpec, skips_network_hook: bool) -> Result<Sandbox> {
        let oom_score_adj = self.lowers_oom_score().then_some(SANDBOX_OOM_SCORE_ADJ);
        let image = self.sandbox_image().await?;
        let elsewhere = spec.host_network || spec.address.is_some();
        let network = if elsewhere { None } else { Some(self.network().await?.id) };
        let (name, mut body) = convert::sandbox_body(&self.scope, spec, &image, network.as_deref(), oom_score_adj)?;
        if skips_network_hook {
            network_hook::skip(&mut body, &spec.pod.uid);
        }
        let id = self.create_named(name, body).await?;
        if let Err(error) = self.start(&id).await {
            if let Err(left) = self.remove(&id).await {
                warn!(%id, error = %left, "failed to remove sandbox that did not start");
            }
            return Err(error);
        }
        match self.inspect_item(&id).await? {
            Some(Item::Sandbox(sandbox)) => Ok(sandbox),
            _ => Err(Error::not_found(&id)),
        }
    }

    pub(super) async fn create(&self, mut spec: ContainerSpec) -> Result<String> {
        self.check_owned(&spec.sandbox_id).await?;
        if let crate::PidNamespace::Container(id) = &spec.pid {
            self.check_owned(id).await?;
        }
        crate::image::split_reference(&spec.image)?;
        if !self.lowers_oom_score() && spec.resources.oom_score_adj.is_some_and(|adj| adj < 0) {
            // The engine would refuse to start the container for this wish alone.
            spec.resources.oom_score_adj = None;
        }
        let (name, mut body) = convert::container_body(&self.scope, &spec)?;
        let host = body.host_config.get_or_insert_default();
        let (handler, pid) = self.handler_and_pid(&spec.sandbox_id).await?;
        host.ulimits = open_files::limit(&spec.sandbox_id, pid).await.map(|limit| vec![limit]);
        host.runtime = handler.is_requested.then_some(handler.name);
        host.annotations =
            self.detected().await?.oom_group.annotations(spec.security.privileged, host.memory.is_some());
        for (key, value) in spec.annotations {
            host.annotations.get_or_insert_default().entry(key).or_insert(value);
        }
        self.create_named(name, body).await
    }

    /// The runtime handler and the process of a sandbox, as of its last inspection.
    async fn handler_and_pid(&self, id: &str) -> Result<(Handler, Option<u32>)> {
        let cached = || match self.cache().get(id)? {
            CachedItem { item: Some(Item::Sandbox(sandbox)), location: Some(location), .. } => {
                Some((sandbox.handler.clone(), location.pid))
            }
            _ => None,
        };
        if cached().is_none() {
            Box::pin(self.inspect_item(id)).await?;
        }
        cached().ok_or_else(|| Error::not_found(id))
    }

    async fn create_named(&self, name: String, mut body: ContainerCreateBody) -> Result<String> {
        body.host_config.get_or_insert_default().cgroup_parent = self.cgroup_parent().await?;
        let options = CreateContainerOptions { name: Some(name), ..Default::default() };
        let call = |client: bollard::Docker| async move { client.create_container(Some(options), body).await };
        let created = self.call("creating a container", CREATE_DEADLINE, call).await?;
        for warning in &created.warnings {
            warn!(id = created.id, warning, "the container engine created a container with a warning");
        }
        let fresh = CachedItem {
            state: String::new(),
            at: Instant::now(),
            item: None,
            location: None,
            oom_exit: None,
            starting: false,
        };
        self.cache().insert(created.id.clone(), fresh);
        Ok(created.id)
    }

    pub(super) async fn start(&self, id: &str) -> Result<()> {
        self.check_owned(id).await?;
        let oom_group = self.detected().await?.oom_group;
        let cgroup = if oom_group == OomGroup::BeforeStart { Box::pin(self.create_cgroup(id)).await? } else { None };
        let call =
            |client: bollard::Docker| async move { client.start_container(id, None::<StartContainerOptions>).await };
        if let Some(cached) = self.cache().get_mut(id) {
            cached.starting = true;
        }
        let outcome = self.call("starting a container", START_DEADLINE, call).await.map(drop);
        self.invalidate(id);
        match (&outcome, cgroup) {
            // The engine removes the cgroup only if it got as far as using it.
            (Err(_), Some(cgroup)) => drop(tokio::fs::remove_dir(cgroup).await),
            // The inspection sets it; if this one fails, the next list does.
            (Ok(()), _) if oom_group == OomGroup::AfterStart => drop(Box::pin(self.inspect_item(id)).await),
            _ => {}
        }
        outcome.map_err(errors::start_failed)
    }

    /// Creates the cgroup of a container before its start, and returns its path. A sandbox needs none.
    async fn create_cgroup(&self, id: &str) -> Result<Option<PathBuf>> {
        let inspected = self.inspect(id).await?;
        let labels = inspected.config.and_then(|config| config.labels).unwrap_or_default();
        let Some(sandbox) = labels.value(SANDBOX_ID) else { return Ok(None) };
        let parent = inspected.host_config.and_then(|host| host.cgroup_parent).filter(|parent| !parent.is_empty());
        if let Some(parent) = parent {
            return Ok(cgroups::create_below(&parent, id).await);
        }
        Ok(cgroups::create_beside(&self.inspect(sandbox).await?, id).await)
    }

    pub(super) async fn stop(&self, id: &str, grace: Duration) -> Result<()> {
        match self.check_owned(id).await {
            Err(Error::NotFound { .. }) => return Ok(()),
            outcome => outcome?,
        }
        let seconds = grace.as_secs() + u64::from(grace.subsec_nanos() > 0);
        let options = StopContainerOptions { t: Some(i32::try_from(seconds).unwrap_or(i32::MAX)), signal: None };
        let call = |client: bollard::Docker| async move { client.stop_container(id, Some(options)).await };
        let deadline = Duration::from_secs(seconds).saturating_add(STOP_MARGIN);
        let outcome = self.call("stopping a container", deadline, call).await.map(drop);
        self.invalidate(id);
        gone_is_fine(outcome)
    }

    pub(super) async fn resize(&self, id: &str, resources: Resources) -> Result<()> {
        self.check_owned(id).await?;
        let inspected = Box::new(self.inspect(id).await?);
        if let Some(limit) = resources.memory_limit_bytes {
            Box::pin(self.check_memory_limit(id, &inspected, limit)).await?;
        }
        let in_nanos = inspected.host_config.and_then(|host| host.nano_cpus).is_some_and(|nanos| nanos > 0);
        let body = convert::update_body(&resources, in_nanos);
        let call = |client: bollard::Docker| async move { client.update_container(id, body).await };
        let outcome = self.call("resizing a container", QUERY_DEADLINE, call).await;
        self.invalidate(id);
        outcome.map(drop)
    }

    /// Refuses a limit that may be below a container's usage. Some kernels would kill its processes instead.
    async fn check_memory_limit(&self, id: &str, inspected: &ContainerInspectResponse, limit: i64) -> Result<()> {
        let current = inspected.host_config.as_ref().and_then(|host| host.memory).filter(|bytes| *bytes > 0);
        let is_running = inspected.state.as_ref().is_some_and(|state| state.running == Some(true));
        if !is_running || limit < 0 || current.is_some_and(|current| current <= limit) {
            return Ok(());
        }
        let used = match cgroups::memory_used(inspected).await {
            Some(used) => Some(used),
            None => self.memory_used(id).await?,
        };
        Err(Error::invalid(match used {
            Some(used) if used <= limit.unsigned_abs() => return Ok(()),
            Some(used) => format!("attempting to set memory limit ({limit}) below current usage ({used})"),
            None => "cannot lower the memory limit, because the container's usage is unknown: let the agent read \
                     /sys/fs/cgroup, or set `dockerStats: true` and recreate the pod"
                .to_owned(),
        }))
    }

    /// Bytes of memory that a container uses, if the engine has statistics of it.
    async fn memory_used(&self, id: &str) -> Result<Option<u64>> {
        let options = StatsOptions { stream: false, one_shot: true };
        let call = |client: bollard::Docker| async move {
            let mut answers = std::pin::pin!(client.stats(id, Some(options)));
            answers.next().await.transpose()
        };
        let answer = self.call("reading a container's stats", QUERY_DEADLINE, call).await?;
        Ok(answer.and_then(|answer| answer.memory_stats?.usage).filter(|bytes| *bytes > 0))
    }

    pub(super) async fn signal(&self, id: &str, signal: &str) -> Result<()> {
        self.check_owned(id).await?;
        let options = KillContainerOptions { signal: signal.to_owned() };
        let call = |client: bollard::Docker| async move { client.kill_container(id, Some(options)).await };
        let outcome = self.call("signalling a container", QUERY_DEADLINE, call).await;
        self.invalidate(id);
        match outcome {
            // Old engines answer an unknown signal with 500.
            Err(Error::Engine { message, .. }) if message.contains("signal") => Err(Error::invalid(message)),
            outcome => outcome,
        }
    }

    pub(super) async fn remove(&self, id: &str) -> Result<()> {
        match self.check_owned(id).await {
            Err(Error::NotFound { .. }) => return Ok(()),
            outcome => outcome?,
        }
        self.remove_any(id).await
    }

    /// Removes a container that the caller knows to be ours.
    async fn remove_any(&self, id: &str) -> Result<()> {
        let mut backoff = base::Backoff::doubling(Duration::from_millis(50), Duration::from_secs(2));
        let removing = async {
            loop {
                let options = RemoveContainerOptions { v: true, force: true, link: false };
                let call = |client: bollard::Docker| async move { client.remove_container(id, Some(options)).await };
                match gone_is_fine(self.call("removing a container", REMOVE_DEADLINE, call).await) {
                    // Someone else is removing it: it counts once it is gone, for until then its name is taken.
                    Err(Error::Engine { message, .. }) if message.contains("already in progress") => {
                        backoff.wait().await;
                    }
                    outcome => return outcome,
                }
            }
        };
        base::within(REMOVE_DEADLINE, "removing a container", removing).await??;
        self.cache().remove(id);
        Ok(())
    }

    /// Removes the containers of all nodes of the cluster, sandboxes last.
    pub(super) async fn remove_cluster_containers(&self) -> Result<usize> {
        let mut summaries = self.summaries(&[(CLUSTER, &self.scope.cluster)]).await?;
        summaries.sort_by_key(|summary| {
            summary.labels.as_ref().and_then(|own| own.value(crate::labels::ROLE).map(str::to_owned))
        });
        let ids: Vec<String> = summaries.into_iter().filter_map(|summary| summary.id).collect();
        let outcomes: Vec<Result<()>> = stream::iter(ids)
            .map(|id| async move { self.remove_any(&id).await })
            .buffered(INSPECT_PARALLEL)
            .collect()
            .await;
        let removed = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        outcomes.into_iter().collect::<Result<Vec<()>>>()?;
        Ok(removed)
    }

    /// Has a container inspected at the next list. Its item stays, in case that the engine does not answer.
    pub(super) fn outdate(&self, id: &str) {
        if let Some(cached) = self.cache().get_mut(id) {
            cached.state.clear();
        }
    }

    /// Drops the cached item of a container that was just changed, but not that it belongs to this node.
    fn invalidate(&self, id: &str) {
        if let Some(cached) = self.cache().get_mut(id) {
            cached.item = None;
            cached.starting = false;
            cached.at = Instant::now();
        }
    }
}

fn gone_is_fine(outcome: Result<()>) -> Result<()> {
    match outcome {
        Err(Error::NotFound { .. }) => Ok(()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::fake_engine::{Facts, FakeEngine, ID};
    use serde_json::json;

    #[tokio::test]
    async fn memory_limit_is_not_lowered_while_the_usage_is_unknown() {
        let state = json!({"Status": "running", "Running": true});
        let engine = FakeEngine::start(Facts { state, memory_limit: 100 << 20, ..Default::default() });
        let limit = |mib: i64| Resources { memory_limit_bytes: Some(mib << 20), ..Resources::default() };
        let refusal = engine.docker.resize(ID, limit(50)).await.unwrap_err();
        assert!(refusal.to_string().contains("usage is unknown"), "{refusal}");
        for mib in [100, 200] {
            engine.docker.resize(ID, limit(mib)).await.unwrap();
        }
    }

    #[tokio::test]
    async fn sandbox_with_an_invisible_namespace_is_replaced_by_one_with_the_hook() {
        // No process has this ID.
        let state = json!({"Status": "running", "Running": true, "Pid": i32::MAX});
        let engine = FakeEngine::start(Facts { state, has_image: true, ..Default::default() });
        let pod = crate::PodRef { namespace: "default".into(), name: "web".into(), uid: "uid".into() };
        let spec = SandboxSpec { pod, address: Some([192, 0, 2, 1].into()), ..Default::default() };
        for _ in 0..4 {
            engine.docker.run_pod(spec.clone()).await.unwrap();
        }
        let facts = engine.facts.lock().unwrap();
        let has_hook: Vec<bool> = facts.created.iter().map(|body| body["NetworkDisabled"].is_null()).collect();
        assert_eq!(has_hook, [false, true, false, true, false, true, true], "the fourth gets the hook at once");
        assert_eq!(facts.removals, 3);
    }

    #[tokio::test]
    async fn a_list_does_not_inspect_a_container_that_is_being_started() {
        let engine = FakeEngine::start(Facts { state: json!({"Status": "created"}), ..Default::default() });
        let starting = CachedItem {
            state: String::new(),
            at: Instant::now(),
            item: None,
            location: None,
            oom_exit: None,
            starting: true,
        };
        engine.docker.cache().insert(ID.to_owned(), starting);
        assert!(engine.docker.list_own().await.unwrap().containers.is_empty());
        // The start has ended.
        engine.docker.invalidate(ID);
        assert_eq!(engine.docker.list_own().await.unwrap().containers.len(), 1);
    }
}

//! The connection to a Docker engine: version negotiation, deadlines, and a new connection after one that failed.

use super::cgroup_driver::Driver;
use super::errors;
use super::features::{self, Detected};
use super::image_store::image_dir;
use super::network::ClusterNetwork;
use super::pods::CachedItem;
use crate::limits::{PULL_DEADLINE, QUERY_DEADLINE};
use crate::{DataDirs, Error, Info, PodsCgroup, PodsLimits, Result, Scope};
use std::collections::HashMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

/// The address of a Docker engine where none is configured.
pub const DEFAULT_SOCKET: &str = "unix:///var/run/docker.sock";

/// The environment variable with the engine's address.
const HOST_VARIABLE: &str = "DOCKER_HOST";

/// The oldest engine API we speak (Docker 19.03): it knows every field we send.
const API_MIN: (u32, u32) = (1, 40);

/// The newest engine API we have seen; a newer engine is asked for this one.
const API_MAX: (u32, u32) = (1, 53);

/// The containers of one node of one cluster on a Docker engine. Cheap to clone; clones share what they remember.
#[derive(Clone)]
pub struct Docker {
    pub(super) scope: Arc<Scope>,
    pub(super) socket: Arc<str>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    // Never held while connecting: a stream of events or logs that its reader stops polling would block every call.
    connection: Mutex<Option<Connection>>,
    cache: Mutex<HashMap<String, CachedItem>>,
    network: Mutex<Option<ClusterNetwork>>,
    // Held while the image is loaded, so that pods that start together load it once.
    sandbox_image: tokio::sync::Mutex<Option<String>>,
    lowers_oom_score: OnceLock<bool>,
    dirs: Mutex<Option<DataDirs>>,
    // How the parent cgroup of the pods was set up, once it was.
    pods_cgroup: Mutex<Option<(Driver, PodsLimits, PodsCgroup)>>,
    // Whether the log says already that this process may not enter pods' network namespaces.
    namespace_warned: AtomicBool,
    hook_fallback: super::network_hook::Fallback,
}

#[derive(Clone)]
pub(super) struct Connection {
    pub client: bollard::Docker,
    pub api: (u32, u32),
    pub detected: Arc<tokio::sync::OnceCell<Detected>>,
    pub server_version: String,
}

impl Connection {
    pub fn api_version(&self) -> String {
        format!("{}.{}", self.api.0, self.api.1)
    }
}

impl std::fmt::Debug for Docker {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Docker").field("scope", &self.scope).field("socket", &self.socket).finish()
    }
}

impl Docker {
    /// A runtime for `scope` on the engine at `host` (`unix:///path`); without one at that of the environment's
    /// `DOCKER_HOST`, as the `docker` command does, else at [`DEFAULT_SOCKET`]. Connects at the first call, not here.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an address that is not a Unix socket.
    pub fn new(scope: Scope, host: Option<&str>) -> Result<Self> {
        let host = choose_host(host, std::env::var(HOST_VARIABLE).ok());
        let Some(socket) = host.strip_prefix("unix://").filter(|path| path.starts_with('/')) else {
            return Err(Error::invalid(format!(
                "the Docker address {host:?} must be a Unix socket (unix:///path) of this machine: containers share \
                 directories with the agent; correct or unset {HOST_VARIABLE}"
            )));
        };
        Ok(Docker { scope: Arc::new(scope), socket: socket.into(), shared: Arc::default() })
    }

    /// Whether the engine answers.
    ///
    /// # Errors
    /// [`Error::EngineUnreachable`]; [`Error::Timeout`] when it is frozen.
    pub async fn ping(&self) -> Result<()> {
        self.call("pinging the engine", QUERY_DEADLINE, |client| async move { client.ping().await }).await.map(drop)
    }

    pub(super) async fn describe(&self) -> Result<Info> {
        let connection = self.connection().await?;
        let info = self.system_info().await?;
        let range = self.find_network().await?.map(|network| network.range);
        let mut handlers: Vec<String> = info.runtimes.unwrap_or_default().into_keys().collect();
        handlers.sort();
        let architecture = go_architecture(info.architecture.as_deref().unwrap_or_default());
        let cgroup_version = info.cgroup_version.map(|version| version.to_string().parse().unwrap_or(1));
        Ok(Info {
            engine: "docker".to_owned(),
            api_version: connection.api_version(),
            version: connection.server_version,
            cpu_millis: info.ncpu.and_then(|cores| u64::try_from(cores).ok()).unwrap_or(0) * 1000,
            memory_bytes: info.mem_total.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0),
            kernel: info.kernel_version.unwrap_or_default(),
            os_image: info.operating_system.unwrap_or_default(),
            architecture: architecture.to_owned(),
            // Engines that do not report it are older than cgroup v2 support.
            cgroup_version: cgroup_version.unwrap_or(1),
            features: self.detected().await?.features,
            handlers,
            address_range: range,
        })
    }

    /// The engine's directories, once [`Self::detected`] has succeeded.
    pub(super) fn dirs(&self) -> MutexGuard<'_, Option<DataDirs>> {
        self.shared.dirs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the engine supports.
    pub(super) async fn detected(&self) -> Result<Detected> {
        let connection = self.connection().await?;
        let detect = || {
            Box::pin(async {
                let info = self.system_info().await?;
                let dirs = data_dirs(&info).await;
                *self.dirs() = dirs;
                Ok(features::detect(&info, connection.api).await)
            })
        };
        connection.detected.get_or_try_init(detect).await.copied()
    }

    async fn system_info(&self) -> Result<bollard::models::SystemInfo> {
        self.call("reading the engine's info", QUERY_DEADLINE, |client| async move { client.info().await }).await
    }

    /// Whether the engine's process is in this process' namespace of a kind, such as `mnt`. One that cannot be seen, as
    /// from a container, is not.
    pub(super) async fn shares_namespace(&self, kind: &str) -> Result<bool> {
        let translate = |error: std::io::Error| errors::translate(&self.socket, "connecting", error.into());
        let connecting = UnixStream::connect(&*self.socket);
        let stream = base::within(QUERY_DEADLINE, "connecting to the engine", connecting).await?;
        let engine = stream.and_then(|stream| stream.peer_cred()).map_err(translate)?.pid();
        let Some(engine) = engine.filter(|id| *id > 0) else { return Ok(false) };
        let (ours, theirs) = tokio::join!(
            tokio::fs::read_link(format!("/proc/self/ns/{kind}")),
            tokio::fs::read_link(format!("/proc/{engine}/ns/{kind}")),
        );
        Ok(matches!((ours, theirs), (Ok(ours), Ok(theirs)) if ours == theirs))
    }

    /// One engine call with a deadline. A connection that failed, or whose version the engine no longer speaks, is
    /// dropped, so that the next call negotiates again.
    pub(super) async fn call<T, F, Fut>(&self, what: &str, deadline: Duration, call: F) -> Result<T>
    where
        F: FnOnce(bollard::Docker) -> Fut,
        Fut: Future<Output = std::result::Result<T, bollard::errors::Error>>,
    {
        let connection = self.connection().await?;
        let start = Instant::now();
        let outcome = base::within(deadline, what, call(connection.client)).await;
        super::metrics::record(what, !matches!(outcome, Ok(Ok(_))), start.elapsed());
        outcome?.map_err(|error| self.handle_error(what, error))
    }

    /// Converts an engine error, and drops the connection if it failed.
    pub(super) fn handle_error(&self, what: &str, error: bollard::errors::Error) -> Error {
        let error = errors::translate(&self.socket, what, error);
        if matches!(error, Error::EngineUnreachable { .. }) {
            *self.cached_connection() = None;
        }
        error
    }

    pub(super) async fn connection(&self) -> Result<Connection> {
        let cached = self.cached_connection().clone();
        if let Some(connection) = cached {
            return Ok(connection);
        }
        let connection = base::within(QUERY_DEADLINE, "connecting to the engine", self.negotiate()).await??;
        // Callers that connect at the same time all use the first result.
        Ok(self.cached_connection().get_or_insert(connection).clone())
    }

    fn cached_connection(&self) -> MutexGuard<'_, Option<Connection>> {
        self.shared.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn negotiate(&self) -> Result<Connection> {
        let translate = |error| errors::translate(&self.socket, "connecting", error);
        // bollard's own deadline covers only the wait for an answer's head; ours, in `call`, is the one that counts.
        let seconds = PULL_DEADLINE.as_secs();
        let newest = bollard::ClientVersion { major_version: API_MAX.0 as usize, minor_version: API_MAX.1 as usize };
        let client = bollard::Docker::connect_with_unix(&self.socket, seconds, &newest).map_err(translate)?;
        let client = client.negotiate_version().await.map_err(translate)?;
        let version = client.version().await.map_err(translate)?;
        let offered = version.api_version.unwrap_or_default();
        let api = choose_api(&offered).ok_or_else(|| Error::EngineUnreachable {
            reason: format!(
                "the engine supports API {offered:?}, but at least {}.{} is required",
                API_MIN.0, API_MIN.1
            ),
            remedy: "install Docker 19.03 or newer".to_owned(),
        })?;
        Ok(Connection { client, api, detected: Arc::default(), server_version: version.version.unwrap_or_default() })
    }

    pub(super) fn cache(&self) -> MutexGuard<'_, HashMap<String, CachedItem>> {
        self.shared.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the engine may make processes less likely to be killed when memory runs out.
    ///
    /// Engines without CAP_SYS_RESOURCE (rootless, or in a container) may not. They are not asked by trying: a
    /// container that fails to start can leave its network endpoint behind (seen with engine 20.10). The engine shares
    /// this machine, so what this process may at most be given tells.
    pub(super) fn lowers_oom_score(&self) -> bool {
        *self.shared.lowers_oom_score.get_or_init(|| {
            std::fs::read_to_string("/proc/self/status").is_ok_and(|status| may_lower_oom_score(&status))
        })
    }

    pub(super) fn parent_cgroup(&self) -> MutexGuard<'_, Option<(Driver, PodsLimits, PodsCgroup)>> {
        self.shared.pods_cgroup.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn hook_fallback(&self) -> &super::network_hook::Fallback {
        &self.shared.hook_fallback
    }

    pub(super) fn namespace_warned(&self) -> &AtomicBool {
        &self.shared.namespace_warned
    }

    pub(super) async fn cached_sandbox_image(&self) -> tokio::sync::MutexGuard<'_, Option<String>> {
        self.shared.sandbox_image.lock().await
    }

    pub(super) fn cached_network(&self) -> MutexGuard<'_, Option<ClusterNetwork>> {
        self.shared.network.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The directories of the engine with this description.
async fn data_dirs(info: &bollard::models::SystemInfo) -> Option<DataDirs> {
    let root = PathBuf::from(info.docker_root_dir.as_ref()?);
    let socket = info.containerd.as_ref().and_then(|containerd| containerd.address.as_deref()).unwrap_or_default();
    let (driver, status) =
        (info.driver.as_deref().unwrap_or_default(), info.driver_status.as_deref().unwrap_or_default());
    Some(DataDirs { images: image_dir(driver, status, socket).await.unwrap_or_else(|| root.clone()), logs: root })
}

/// The engine's address: as configured, else from the environment, else the default.
fn choose_host(told: Option<&str>, environment: Option<String>) -> String {
    let environment = environment.filter(|host| !host.is_empty());
    told.map(str::to_owned).or(environment).unwrap_or_else(|| DEFAULT_SOCKET.to_owned())
}

/// The API version to speak with an engine that offers `offered`; `None` if it is too old or not a version.
fn choose_api(offered: &str) -> Option<(u32, u32)> {
    let (major, minor) = offered.split_once('.')?;
    let offered = (major.parse().ok()?, minor.parse().ok()?);
    (offered >= API_MIN).then(|| offered.min(API_MAX))
}

/// The Go name of a processor architecture that the kernel calls `machine`.
fn go_architecture(machine: &str) -> &str {
    match machine {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Reads `/proc/PID/status`: whether CAP_SYS_RESOURCE (bit 24) is in the bounding set.
fn may_lower_oom_score(status: &str) -> bool {
    const CAP_SYS_RESOURCE: u32 = 24;
    status
        .lines()
        .find_map(|line| line.strip_prefix("CapBnd:"))
        .and_then(|set| u64::from_str_radix(set.trim(), 16).ok())
        .is_some_and(|set| set >> CAP_SYS_RESOURCE & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::fake_engine::{Facts, FakeEngine};
    use futures::{FutureExt, StreamExt};

    #[tokio::test]
    async fn an_event_stream_that_is_not_polled_blocks_no_call() {
        let engine = FakeEngine::start(Facts::default());
        let mut events = engine.docker.watch();
        // It is now in the middle of connecting.
        assert!(events.next().now_or_never().is_none());
        let connecting = tokio::time::timeout(testkit::PATIENCE, engine.docker.connection());
        assert_eq!(connecting.await.expect("the call returns").unwrap().api, (1, 41));
    }

    #[test]
    fn api_version_is_capped_at_the_supported_maximum_and_old_ones_are_rejected() {
        assert_eq!(choose_api("1.41"), Some((1, 41)));
        assert_eq!(choose_api("1.99"), Some(API_MAX));
        assert_eq!(choose_api("2.0"), Some(API_MAX));
        for bad in ["1.39", "0.99", "", "x.y"] {
            assert_eq!(choose_api(bad), None, "{bad:?}");
        }
    }

    #[tokio::test]
    async fn missing_socket_and_unsupported_docker_host_errors_suggest_a_fix() {
        let scope = Scope::new("c", "n").unwrap();
        let docker = Docker::new(scope.clone(), Some("unix:///nonexistent/docker.sock")).unwrap();
        let error = docker.ping().await.unwrap_err();
        assert!(matches!(&error, Error::EngineUnreachable { .. }), "{error}");
        assert!(error.to_string().contains("--runtime sim"), "{error}");
        for elsewhere in ["tcp://h:2375", "unix://", "unix://relative"] {
            let error = Docker::new(scope.clone(), Some(elsewhere)).unwrap_err();
            assert!(error.to_string().contains("DOCKER_HOST"), "{error}");
        }
    }

    #[test]
    fn docker_host_variable_selects_the_engine_unless_overridden() {
        let said = |text: &str| Some(text.to_owned());
        assert_eq!(choose_host(None, None), DEFAULT_SOCKET);
        assert_eq!(choose_host(None, said("")), DEFAULT_SOCKET);
        assert_eq!(choose_host(None, said("unix:///a")), "unix:///a");
        assert_eq!(choose_host(Some("unix:///b"), said("unix:///a")), "unix:///b");
    }

    #[test]
    fn capability_bounding_set_determines_if_oom_scores_can_be_lowered() {
        assert!(may_lower_oom_score("Name:\tx\nCapBnd:\t000001ffffffffff\n"));
        assert!(!may_lower_oom_score("Name:\tx\nCapBnd:\t000001fffeffffff\n"));
        assert!(!may_lower_oom_score("Name:\tx\n"));
    }
}

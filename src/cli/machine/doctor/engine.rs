//! Checks of the container engine.
//!
//! The engine is asked without the `runtime` crate, which refuses the old and foreign engines that must be named here.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use http_body_util::{BodyExt, Limited};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::check::Check;
use super::check::Status::{Failure, Warning};
use super::probe;

/// The oldest API that the agent supports, that of Docker 19.03.
const API_MIN: (u32, u32) = (1, 40);
/// Largest response that is read, in bytes.
const RESPONSE_MAX: usize = 1 << 20;
/// The code of the check for live-restore.
pub const LIVE_RESTORE: &str = "engine.live-restore";
const INSTALL: &str =
    "Install Docker Engine (https://docs.docker.com/engine/install/); on Debian and Ubuntu:\n  apt install docker.io";

/// The engine's `/version` and `/info`. Bundles contain these fields: add none that can hold a credential, such as proxies.
#[derive(Debug, Default, Serialize)]
pub struct Engine {
    pub version: Version,
    pub info: Info,
}

/// Part of `/version`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Version {
    version: String,
    api_version: String,
    components: Option<Vec<Component>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Component {
    name: String,
    version: String,
}

/// Part of `/info`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Info {
    pub docker_root_dir: String,
    pub live_restore_enabled: bool,
    pub memory_limit: bool,
    pub cpu_cfs_quota: bool,
    pub pids_limit: bool,
    cgroup_driver: String,
    cgroup_version: String,
    driver: String,
    driver_status: Option<Vec<Vec<String>>>,
    containerd: Option<Containerd>,
    logging_driver: String,
    containers: u64,
    containers_running: u64,
    security_options: Option<Vec<String>>,
    swarm: Option<Swarm>,
}

impl Info {
    /// The directory of images and writable layers, if containerd stores them.
    pub async fn image_dir(&self) -> Option<PathBuf> {
        runtime::docker::image_dir(&self.driver, self.driver_status.as_ref()?, &self.containerd.as_ref()?.address).await
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Containerd {
    address: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Swarm {
    local_node_state: String,
}

/// Why the engine gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum Unreachable {
    #[error("DOCKER_HOST is not a Unix socket")]
    Remote,
    #[error("Docker is not installed")]
    NotInstalled,
    #[error("the Docker socket needs root")]
    Denied,
    #[error("failed to query Docker at {socket}: {reason}")]
    Down { socket: String, reason: String },
}

impl Engine {
    /// Whether it is a member of a swarm.
    pub fn is_in_swarm(&self) -> bool {
        self.info.swarm.as_ref().is_some_and(|swarm| !matches!(swarm.local_node_state.as_str(), "" | "inactive"))
    }

    fn has_option(&self, name: &str) -> bool {
        let mut options = self.info.security_options.iter().flatten();
        options.any(|option| option.split(',').next().and_then(|it| it.strip_prefix("name=")) == Some(name))
    }
}

/// The engine's address as an agent in this environment would choose it.
pub fn host() -> String {
    let host = std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty());
    host.unwrap_or_else(|| runtime::docker::DEFAULT_SOCKET.to_owned())
}

/// Asks the engine at `unix:///path`.
pub async fn probe(host: &str) -> Result<Engine, Unreachable> {
    let socket = host.strip_prefix("unix://").ok_or(Unreachable::Remote)?;
    let down = |reason: String| Unreachable::Down { socket: socket.to_owned(), reason };
    let both = async { tokio::try_join!(get(socket, "/version"), get(socket, "/info")) };
    match tokio::time::timeout(probe::DEADLINE, Box::pin(both)).await {
        Ok(Ok((version, info))) => Ok(Engine { version, info }),
        Ok(Err(error)) if error.kind() == ErrorKind::PermissionDenied => Err(Unreachable::Denied),
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound && !is_installed() => Err(Unreachable::NotInstalled),
        Ok(Err(error)) => Err(down(error.to_string())),
        Err(_) => Err(down("timed out".to_owned())),
    }
}

fn is_installed() -> bool {
    let dirs = ["/usr/bin", "/usr/sbin", "/usr/local/bin", "/run/current-system/sw/bin"];
    dirs.iter().any(|dir| Path::new(dir).join("dockerd").exists())
}

async fn get<T: DeserializeOwned>(socket: &str, path: &str) -> std::io::Result<T> {
    use std::io::Error;
    let stream = hyper_util::rt::TokioIo::new(tokio::net::UnixStream::connect(socket).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.map_err(Error::other)?;
    // It ends when `sender` is dropped.
    tokio::spawn(connection);
    let request = http::Request::get(path).header("host", "docker").body(String::new()).map_err(Error::other)?;
    let response = sender.send_request(request).await.map_err(Error::other)?;
    if !response.status().is_success() {
        return Err(Error::other(format!("GET {path}: {}", response.status())));
    }
    let body = Limited::new(response.into_body(), RESPONSE_MAX).collect().await.map_err(Error::other)?;
    Ok(serde_json::from_slice(&body.to_bytes())?)
}

/// The verdicts on an engine. Pure.
pub fn judge(engine: &Result<Engine, Unreachable>) -> Vec<Check> {
    let engine = match engine {
        Ok(engine) => engine,
        Err(error) => return vec![unreachable(error)],
    };
    if let Some(failure) = unsupported(engine) {
        return vec![failure];
    }
    let Version { version, api_version, .. } = &engine.version;
    let mut checks = vec![Check::ok("engine", format!("Docker {version} (API {api_version})."))];
    if engine.has_option("userns") {
        checks.push(Failure.check(
            "engine.userns",
            "Docker remaps users (userns-remap): privileged pods, host namespaces and volume ownership do not work.",
            "Remove \"userns-remap\" from /etc/docker/daemon.json (existing images and containers become invisible), then:\n  \
             systemctl restart docker",
        ));
    }
    if engine.has_option("selinux") {
        checks.push(Warning.check(
            "engine.selinux",
            "Docker enforces SELinux labels, which Barque is not tested with: pods may be denied their volumes.",
            "If they are, remove selinux-enabled from Docker's flags and from /etc/docker/daemon.json, then:\n  systemctl \
             restart docker",
        ));
    }
    checks.push(if engine.is_in_swarm() {
        Warning.check(
            "engine.swarm",
            "Docker is in swarm mode, which rules out live-restore and uses UDP port 4789 for overlay networks.",
            "Set another `vxlanPort` in node.yaml on all nodes, or leave the swarm:\n  docker swarm leave",
        )
    } else if engine.info.live_restore_enabled {
        Check::ok(LIVE_RESTORE, "Pods survive a restart of Docker.")
    } else {
        Warning.check(
            LIVE_RESTORE,
            "Docker's live-restore is off: a restart or upgrade of Docker stops all pods of this node.",
            "Enable it; no container is restarted:\n  barque doctor --live-restore",
        )
    });
    checks
}

fn unreachable(error: &Unreachable) -> Check {
    let remedy = match error {
        Unreachable::Denied => return Check::needs_root("engine"),
        Unreachable::Remote => "The agent needs the engine of its own machine:\n  unset DOCKER_HOST",
        Unreachable::NotInstalled => INSTALL,
        Unreachable::Down { .. } => {
            "Start Docker, or read its log:\n  systemctl enable --now docker\n  journalctl -u docker -n 50"
        }
    };
    Failure.check("engine", format!("{error}."), remedy)
}

/// The failure for an engine that the agent cannot use at all.
fn unsupported(engine: &Engine) -> Option<Check> {
    let Version { version, api_version, components } = &engine.version;
    let api = api_version.split_once('.').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    let (message, first) = if components.iter().flatten().any(|it| it.name.contains("Podman")) {
        ("The engine is Podman, which is not supported.".to_owned(), "Remove the package podman-docker. ")
    } else if engine.has_option("rootless") {
        ("Docker runs rootless, which is not supported.".to_owned(), "Use a system-wide engine and unset DOCKER_HOST. ")
    } else if engine.info.docker_root_dir.starts_with("/var/snap/") {
        ("Docker is a snap, whose confinement hides the pods' volumes.".to_owned(), "Run `snap remove docker`. ")
    } else if api.is_none_or(|api| api < API_MIN) {
        (format!("Docker {version} is too old: 19.03 or newer is required."), "")
    } else {
        return None;
    };
    Some(Failure.check("engine", message, format!("{first}{INSTALL}")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::check::Status;
    use super::*;

    #[test]
    fn unsupported_engines_fail_the_check_and_risky_settings_warn() {
        let new = || json!({"Version": "26.1.5", "ApiVersion": "1.45"});
        let options = |name: &str| json!({"SecurityOptions": ["name=seccomp,profile=builtin", format!("name={name}")]});
        let podman = json!({"ApiVersion": "1.41", "Components": [{"Name": "Podman Engine"}]});
        let cases: [(Value, Value, &str, Status, &str); 11] = [
            (new(), json!({"SecurityOptions": null}), "engine", Status::Ok, "26.1.5"),
            (json!({"Version": "18.09.1", "ApiVersion": "1.39"}), json!({}), "engine", Failure, "too old"),
            (json!({"ApiVersion": "1.100"}), json!({}), "engine", Status::Ok, "1.100"),
            (podman, json!({}), "engine", Failure, "Podman"),
            (new(), options("rootless"), "engine", Failure, "rootless"),
            (new(), json!({"DockerRootDir": "/var/snap/docker/common/x"}), "engine", Failure, "snap remove"),
            (new(), options("userns"), "engine.userns", Failure, "userns-remap"),
            (new(), options("selinux"), "engine.selinux", Warning, "SELinux"),
            (new(), json!({"Swarm": {"LocalNodeState": "active"}}), "engine.swarm", Warning, "4789"),
            (new(), json!({"Swarm": {"LocalNodeState": "inactive"}}), LIVE_RESTORE, Warning, "--live-restore"),
            (new(), json!({"LiveRestoreEnabled": true}), LIVE_RESTORE, Status::Ok, "survive"),
        ];
        for (version, info, code, status, words) in cases {
            let (version, info) = (serde_json::from_value(version).unwrap(), serde_json::from_value(info).unwrap());
            let checks = judge(&Ok(Engine { version, info }));
            checks.iter().find(|check| check.code == code).expect(code).assert(status, words);
        }
    }

    #[test]
    fn unreachable_engine_is_reported_with_a_fix_for_each_cause() {
        let down = Unreachable::Down { socket: "/s".into(), reason: "refused".into() };
        for (error, status, words) in [
            (Unreachable::NotInstalled, Failure, "apt install docker.io"),
            (down, Failure, "systemctl enable --now docker"),
            (Unreachable::Remote, Failure, "unset DOCKER_HOST"),
            (Unreachable::Denied, Status::Skipped, "needs root"),
        ] {
            judge(&Err(error))[0].assert(status, words);
        }
    }
}

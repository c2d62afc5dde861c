//! Checks of the container engine.
//!
//! The engine is asked without the `runtime` crate, which refuses the old and foreign engines that must be named here.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use distribution::Distribution;
use http_body_util::{BodyExt, Limited};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::check::Check;
use super::check::Status::{Failure, Warning};
use super::{probe, selinux};

/// The oldest API that the agent supports, that of Docker 19.03.
const API_MIN: (u32, u32) = (1, 40);
/// Largest response that is read, in bytes.
const RESPONSE_MAX: usize = 1 << 20;
/// A larger command is a program, not a wrapper script; in bytes.
const SCRIPT_MAX: u64 = 4096;
/// The code of the check for live-restore.
pub const LIVE_RESTORE: &str = "engine.live-restore";
const REMOVE_PODMAN: &str = "Remove the package podman-docker. ";
/// Docker's installation guide, which has a page for each distribution.
const GUIDE: &str = "https://docs.docker.com/engine/install/";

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
    #[error("Docker is not installed: the command `docker` runs Podman, which is not supported")]
    PodmanCommand,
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
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound && !is_installed() => {
            let is_podman = is_podman_script(Path::new("/usr/bin/docker"));
            Err(if is_podman { Unreachable::PodmanCommand } else { Unreachable::NotInstalled })
        }
        Ok(Err(error)) => Err(down(error.to_string())),
        Err(_) => Err(down("timed out".to_owned())),
    }
}

fn is_installed() -> bool {
    let dirs = ["/usr/bin", "/usr/sbin", "/usr/local/bin", "/run/current-system/sw/bin"];
    dirs.iter().any(|dir| Path::new(dir).join("dockerd").exists())
}

/// Whether a command is the script of the package podman-docker.
fn is_podman_script(command: &Path) -> bool {
    let is_small = command.metadata().is_ok_and(|metadata| metadata.len() <= SCRIPT_MAX);
    is_small && probe::read(command).contains("podman")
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
pub fn judge(engine: &Result<Engine, Unreachable>, distribution: Distribution, mode: selinux::Mode) -> Vec<Check> {
    let engine = match engine {
        Ok(engine) => engine,
        Err(error) => return vec![unreachable(error, distribution)],
    };
    if let Some(failure) = unsupported(engine, distribution) {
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
    checks.extend(selinux::judge_engine(mode, engine.has_option("selinux")));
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

fn unreachable(error: &Unreachable, distribution: Distribution) -> Check {
    let remedy = match error {
        Unreachable::Denied => return Check::needs_root("engine"),
        Unreachable::Remote => "The agent needs the engine of its own machine:\n  unset DOCKER_HOST".to_owned(),
        Unreachable::NotInstalled => installation(distribution),
        Unreachable::PodmanCommand => format!("{REMOVE_PODMAN}{}", installation(distribution)),
        Unreachable::Down { .. } => {
            let mut remedy =
                "Start Docker, or read its log:\n  systemctl enable --now docker\n  journalctl -u docker -n 50"
                    .to_owned();
            if let Some(package) = distribution.extra_modules() {
                remedy += &format!("\nIf the log names a missing kernel module, install {package}.");
            }
            remedy
        }
    };
    Failure.check("engine", format!("{error}."), remedy)
}

/// How to install and start Docker.
fn installation(distribution: Distribution) -> String {
    // Docker's containerd conflicts with the distribution's runc, and its command with podman-docker.
    let from_docker = |page: &str| {
        format!(
            "Add Docker's repository ({GUIDE}{page}/), then:\n  dnf install --allowerasing docker-ce\n  systemctl enable \
             --now docker"
        )
    };
    match distribution {
        Distribution::Debian | Distribution::Ubuntu => "Install Docker Engine:\n  apt install docker.io".to_owned(),
        Distribution::Rhel { .. } => from_docker("rhel"),
        Distribution::Fedora => from_docker("fedora"),
        Distribution::Suse => {
            "Install Docker Engine:\n  zypper install docker\n  systemctl enable --now docker".to_owned()
        }
        Distribution::Other => format!("Install Docker Engine from your distribution, or as {GUIDE} describes."),
    }
}

/// The failure for an engine that the agent cannot use at all.
fn unsupported(engine: &Engine, distribution: Distribution) -> Option<Check> {
    let Version { version, api_version, components } = &engine.version;
    let api = api_version.split_once('.').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    let (message, first) = if components.iter().flatten().any(|it| it.name.contains("Podman")) {
        ("The engine is Podman, which is not supported.".to_owned(), REMOVE_PODMAN)
    } else if engine.has_option("rootless") {
        ("Docker runs rootless, which is not supported.".to_owned(), "Use a system-wide engine and unset DOCKER_HOST. ")
    } else if engine.info.docker_root_dir.starts_with("/var/snap/") {
        ("Docker is a snap, whose confinement hides the pods' volumes.".to_owned(), "Run `snap remove docker`. ")
    } else if api.is_none_or(|api| api < API_MIN) {
        (format!("Docker {version} is too old: 19.03 or newer is required."), "")
    } else {
        return None;
    };
    Some(Failure.check("engine", message, format!("{first}{}", installation(distribution))))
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
            let checks = judge(&Ok(Engine { version, info }), Distribution::Debian, selinux::Mode::Enforcing);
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
            unreachable(&error, Distribution::Debian).assert(status, words);
        }
    }

    #[test]
    fn docker_is_installed_with_the_package_manager_of_the_distribution() {
        let rhel = Distribution::Rhel { release: Some(9) };
        for (distribution, words) in [
            (Distribution::Ubuntu, "apt install docker.io"),
            (rhel, "dnf install --allowerasing docker-ce"),
            (Distribution::Fedora, "engine/install/fedora/"),
            (Distribution::Suse, "zypper install docker"),
            (Distribution::Other, "from your distribution"),
        ] {
            unreachable(&Unreachable::NotInstalled, distribution).assert(Failure, words);
        }
        unreachable(&Unreachable::PodmanCommand, rhel)
            .assert(Failure, "Remove the package podman-docker. Add Docker's");
        let down = Unreachable::Down { socket: "/s".into(), reason: "refused".into() };
        unreachable(&down, rhel).assert(Failure, "kernel-modules-extra-$(uname -r)");
    }

    #[test]
    fn podmans_wrapper_is_told_from_dockers_command() {
        let dir = tempfile::tempdir().unwrap();
        let command = dir.path().join("docker");
        assert!(!is_podman_script(&command));
        std::fs::write(&command, "#!/bin/sh\nexec /usr/bin/podman \"$@\"\n").unwrap();
        assert!(is_podman_script(&command));
        std::fs::write(&command, "podman".repeat(1000)).unwrap();
        assert!(!is_podman_script(&command));
    }
}

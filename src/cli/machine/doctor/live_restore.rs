//! Enables Docker's `live-restore`, with which containers keep running while the engine restarts.
//!
//! The engine applies the option on a reload, so no container stops. It only logs a configuration that it rejects, and
//! would then fail at its next start: so the result is verified, and the file is restored if the option is not in effect.

use std::fs::Permissions;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use runtime::docker::DEFAULT_SOCKET;

use super::{daemon_json, engine, probe};
use crate::Error;
use crate::{root, systemd};

const DAEMON_JSON: &str = "/etc/docker/daemon.json";
const UNIT: &str = "docker.service";
/// How long the engine may take to apply a reload.
const RELOAD_DEADLINE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What came of the offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveRestore {
    /// It was on.
    AlreadyEnabled,
    /// It is on now.
    Enabled,
    /// It is off: the user declined or could not be asked.
    Offered,
    /// It is off, and cannot be enabled from here.
    Unavailable,
}

impl std::fmt::Display for LiveRestore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::AlreadyEnabled => "Docker's live-restore is on",
            Self::Enabled => "Enabled Docker's live-restore: pods survive a restart of Docker",
            Self::Offered => {
                "A restart of Docker stops all pods of this node; to prevent that, run `barque doctor --live-restore`"
            }
            Self::Unavailable => {
                "Docker's live-restore is off, and cannot be enabled automatically: see `barque doctor`"
            }
        })
    }
}

/// Enables live-restore if that is `requested`, or if the user agrees on a terminal.
pub async fn offer_live_restore(requested: bool) -> Result<LiveRestore, Error> {
    let file = match Box::pin(prepare()).await {
        Ok(Some(file)) => file,
        Ok(None) => return Ok(LiveRestore::AlreadyEnabled),
        Err(reason) if requested => return Err(failed(&reason)),
        Err(_) => return Ok(LiveRestore::Unavailable),
    };
    if !requested && !agrees(&file) {
        return Ok(LiveRestore::Offered);
    }
    let reload = async || systemd::systemctl(&["reload", UNIT]).await.map_err(|error| error.to_string());
    let is_enabled = async || engine::probe(DEFAULT_SOCKET).await.is_ok_and(|it| it.info.live_restore_enabled);
    Box::pin(enable(&file, reload, is_enabled, RELOAD_DEADLINE)).await.map_err(|reason| failed(&reason))?;
    Ok(LiveRestore::Enabled)
}

fn failed(reason: &str) -> Error {
    Error::Machine(format!("failed to enable Docker's live-restore: {reason}"))
}

/// The file to edit; `None` if the option is on.
async fn prepare() -> Result<Option<PathBuf>, String> {
    if !root::is_root() {
        return Err("it needs root; run the command again with sudo".to_owned());
    }
    let engine = engine::probe(DEFAULT_SOCKET).await.map_err(|error| format!("{error}; see `barque doctor`"))?;
    if engine.info.live_restore_enabled {
        return Ok(None);
    }
    let pid = systemd::state(UNIT).await.ok().and_then(|state| state.main_pid);
    config_file(engine.is_in_swarm(), &pid.map(probe::command_line).unwrap_or_default()).map(Some)
}

/// The configuration file of the engine that runs with this command line, if the option may be set in it. Pure.
fn config_file(is_in_swarm: bool, command: &[String]) -> Result<PathBuf, String> {
    if is_in_swarm {
        return Err("it is incompatible with swarm mode; run `docker swarm leave` first".to_owned());
    }
    if !command.first().is_some_and(|program| program.ends_with("dockerd")) {
        return Err(format!(
            "{UNIT} does not run dockerd; add \"live-restore\": true to the engine's daemon.json and send it SIGHUP"
        ));
    }
    if command.iter().any(|argument| argument.split('=').next() == Some("--live-restore")) {
        return Err(
            "dockerd has the flag --live-restore, and would not start with the option in daemon.json too; change \
                    the flag (`systemctl cat docker`)"
                .to_owned(),
        );
    }
    let joined = command.iter().filter_map(|argument| argument.strip_prefix("--config-file="));
    let separate = command.windows(2).filter(|pair| pair[0] == "--config-file").map(|pair| pair[1].as_str());
    // Services start in the root directory.
    Ok(Path::new("/").join(joined.chain(separate).last().unwrap_or(DAEMON_JSON)))
}

fn agrees(file: &Path) -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    commands::progress::confirm(&format!(
        "\nWith Docker's live-restore, pods keep running while Docker restarts. Enabling it restarts nothing.\n\
         Set it in {} and reload Docker?",
        file.display()
    ))
}

/// Edits the file, reloads the engine and waits for the option; restores the file if that fails.
async fn enable(
    file: &Path,
    reload: impl AsyncFn() -> Result<(), String>,
    is_enabled: impl AsyncFn() -> bool,
    deadline: Duration,
) -> Result<(), String> {
    let shown = file.display();
    let unreadable = |error: io::Error| format!("failed to read {shown}: {error}");
    // A link stays a link.
    let file = if file.is_symlink() { file.canonicalize().map_err(unreadable)? } else { file.to_owned() };
    let old = match std::fs::read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        content => Some(content.map_err(unreadable)?),
    };
    let new = daemon_json::with_live_restore(old.as_deref().unwrap_or_default())
        .map_err(|reason| format!("{shown} was not changed, because {reason}; correct it and try again"))?;
    replace(&file, new.as_bytes()).map_err(|error| format!("failed to write {shown}: {error}"))?;
    // A slow answer is awaited: restoring the file under an engine that has the option would hide that it is not saved.
    let is_applied = async || {
        let start = Instant::now();
        loop {
            let is_last = start.elapsed() >= deadline;
            if is_enabled().await {
                return true;
            } else if is_last {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let reason = match reload().await {
        Err(reason) => reason,
        Ok(()) if is_applied().await => return Ok(()),
        Ok(()) => "Docker did not apply the option; `journalctl -u docker -n 20` says why".to_owned(),
    };
    match old.map_or_else(|| std::fs::remove_file(&file), |old| replace(&file, &old)) {
        Ok(()) => Err(format!("{reason}. {shown} is as it was before")),
        Err(error) => Err(format!("{reason}. Failed to restore {shown} ({error}): remove \"live-restore\" from it")),
    }
}

/// Replaces a file atomically, and keeps its mode and owner.
fn replace(file: &Path, content: &[u8]) -> io::Result<()> {
    let dir = file.parent().unwrap_or(Path::new("/"));
    std::fs::create_dir_all(dir)?;
    let mut draft = tempfile::NamedTempFile::new_in(dir)?;
    draft.write_all(content)?;
    let old = std::fs::metadata(file).ok();
    std::os::unix::fs::fchown(draft.as_file(), old.as_ref().map(MetadataExt::uid), old.as_ref().map(MetadataExt::gid))?;
    draft.as_file().set_permissions(old.map_or_else(|| Permissions::from_mode(0o644), |old| old.permissions()))?;
    draft.as_file().sync_all()?;
    draft.persist(file)?;
    std::fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Enables the option on an engine that reads the file when it is reloaded, unless it `rejects` it.
    async fn run(file: &Path, rejects: bool) -> Result<(), String> {
        let is_on = Cell::new(false);
        let reload = async || {
            let config: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
            is_on.set(config["live-restore"] == true && !rejects);
            Ok(())
        };
        enable(file, reload, async || is_on.get(), Duration::from_millis(10)).await
    }

    #[test]
    fn config_path_comes_from_dockerd_flags_and_unsupported_setups_are_rejected() {
        let file =
            |swarm, line: &str| config_file(swarm, &line.split_whitespace().map(String::from).collect::<Vec<_>>());
        assert_eq!(file(false, "/usr/sbin/dockerd -H fd://"), Ok(DAEMON_JSON.into()));
        assert_eq!(file(false, "dockerd --config-file /a.json"), Ok("/a.json".into()));
        assert_eq!(file(false, "dockerd --config-file=/b.json"), Ok("/b.json".into()));
        for (swarm, line, words) in [
            (true, "dockerd", "swarm"),
            (false, "dockerd --live-restore=false", "flag"),
            (false, "", "SIGHUP"),
            (false, "/bin/sh wrapper", "SIGHUP"),
        ] {
            assert!(file(swarm, line).unwrap_err().contains(words), "{line}");
        }
    }

    #[tokio::test]
    async fn editing_a_symlinked_daemon_json_keeps_the_link_and_the_file_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (link, target) = (dir.path().join("daemon.json"), dir.path().join("managed.json"));
        std::os::unix::fs::symlink("managed.json", &link).unwrap();
        assert!(run(&link, false).await.unwrap_err().contains("failed to read"));
        std::fs::write(&target, r#"{"mtu":1400}"#).unwrap();
        std::fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
        run(&link, false).await.unwrap();
        assert_eq!(std::fs::read_to_string(&target).unwrap(), r#"{"live-restore": true,"mtu":1400}"#);
        assert!(link.is_symlink() && target.metadata().unwrap().mode() & 0o777 == 0o640);
    }

    #[tokio::test]
    async fn live_restore_is_not_rolled_back_when_the_engine_confirms_it_late() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("daemon.json");
        let is_enabled = async || {
            tokio::time::sleep(POLL_INTERVAL).await;
            true
        };
        enable(&file, async || Ok(()), is_enabled, Duration::ZERO).await.unwrap();
        assert!(file.exists());
    }

    #[tokio::test]
    async fn failure_to_enable_live_restore_leaves_daemon_json_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("docker/daemon.json");
        assert!(run(&file, true).await.unwrap_err().contains("journalctl -u docker"));
        assert!(!file.exists());
        for content in ["\u{feff}{\"unknown\": 1}", "", "{\"mtu\": 1400,}"] {
            std::fs::write(&file, content).unwrap();
            run(&file, true).await.unwrap_err();
            enable(&file, async || Err("no reload".to_owned()), async || true, RELOAD_DEADLINE).await.unwrap_err();
            assert_eq!(std::fs::read_to_string(&file).unwrap(), content);
        }
        assert_eq!(std::fs::read_dir(file.parent().unwrap()).unwrap().count(), 1);
    }
}

//! Barque's systemd units, controlled through `systemctl`.

use std::path::Path;
use std::time::Duration;

use commands::args::Role;

use super::program;
use crate::Error;

/// The master's unit.
pub const MASTER: &str = Role::Master.unit();
/// The node agent's unit.
pub const NODE: &str = Role::Node.unit();

/// Longer than the stop timeouts of the units.
const DEADLINE: Duration = Duration::from_secs(330);
/// For commands that only read.
const QUERY_DEADLINE: Duration = Duration::from_secs(15);

/// Whether the machine was booted with systemd, as `sd_booted` decides it.
pub fn is_booted() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// The state of a unit.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct UnitState {
    /// Whether its unit file exists and is not masked.
    pub installed: bool,
    /// Whether it starts at boot.
    pub enabled: bool,
    /// `active`, `activating`, `deactivating`, `inactive` or `failed`.
    pub active_state: String,
    /// The main process, while one runs.
    pub main_pid: Option<u32>,
    /// How often systemd has restarted it since it was started.
    pub restarts: u32,
}

impl UnitState {
    /// Whether it runs and has reported that it is ready.
    pub fn is_active(&self) -> bool {
        self.active_state == "active"
    }

    fn parse(properties: &str) -> Self {
        let value = |key| properties.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
        Self {
            installed: value("LoadState=") == "loaded",
            enabled: value("UnitFileState=") == "enabled",
            active_state: value("ActiveState=").to_owned(),
            main_pid: value("MainPID=").parse().ok().filter(|pid| *pid != 0),
            restarts: value("NRestarts=").parse().unwrap_or_default(),
        }
    }
}

/// Runs `systemctl`.
pub async fn systemctl(args: &[&str]) -> Result<(), Error> {
    program::run("systemctl", args, DEADLINE).await.map(drop)
}

/// Reads the state of a unit, which need not exist.
pub async fn state(unit: &str) -> Result<UnitState, Error> {
    let args = ["show", "--property=LoadState,UnitFileState,ActiveState,MainPID,NRestarts", unit];
    Ok(UnitState::parse(&program::run("systemctl", &args, QUERY_DEADLINE).await?))
}

/// The last lines of a unit's log, with their times.
pub async fn journal(unit: &str, lines: usize) -> Result<String, Error> {
    let args = ["--no-pager", "--quiet", "--output=short-iso", "--lines", &lines.to_string(), "--unit", unit];
    program::run("journalctl", &args, QUERY_DEADLINE).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_units_have_valid_commands_and_restart_settings() {
        for unit in
            [include_str!("../../../config/barque-master.service"), include_str!("../../../config/barque-node.service")]
        {
            let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("a command");
            let parsed = <commands::args::Cli as clap::Parser>::try_parse_from(start.split(' '));
            assert!(parsed.is_ok(), "{start}");
            // systemd never gives up on them, and scripts can wait until they are ready.
            for setting in ["StartLimitIntervalSec=0", "Type=notify", "Restart=always"] {
                assert!(unit.lines().any(|line| line == setting), "{setting} is missing in:\n{unit}");
            }
            // It would lock pods that are not root out of their volumes.
            assert!(start.contains(" master ") || !unit.contains("UMask="), "{unit}");
        }
    }

    #[test]
    fn master_has_minutes_to_write_a_lost_database_at_a_stop() {
        let unit = include_str!("../../../config/barque-master.service");
        let seconds = unit.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")).expect("a stop timeout");
        let seconds: u64 = seconds.parse().unwrap();
        assert!((300..DEADLINE.as_secs()).contains(&seconds), "{seconds}");
    }

    #[test]
    fn unit_states_are_parsed() {
        let running =
            UnitState::parse("MainPID=7\nNRestarts=2\nLoadState=loaded\nActiveState=active\nUnitFileState=enabled\n");
        assert!(running.installed && running.enabled && running.is_active());
        assert_eq!((running.main_pid, running.restarts), (Some(7), 2));
        let missing = UnitState::parse("MainPID=0\nLoadState=not-found\nActiveState=inactive\nUnitFileState=\n");
        assert_eq!(missing, UnitState { active_state: "inactive".into(), ..UnitState::default() });
    }
}

//! The calls to systemd. All of them work from systemd 239 on, and none waits for a service to start or stop.

use std::time::Duration;

use crate::system::{LINES_MAX, QUICK, System, last_lines};

/// The transient unit of a job. systemd runs one unit of a name at a time, and so one job.
pub const JOB_UNIT: &str = "barque-maintenance.service";

const PROPERTIES: &str = "--property=Id,ActiveState,SubState,UnitFileState,MainPID,NRestarts,InvocationID,DropInPaths";
const RELOAD_DEADLINE: Duration = Duration::from_secs(90);

/// The state of a unit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Unit {
    pub name: String,
    active_state: String,
    sub_state: String,
    /// Whether it starts at boot.
    pub is_enabled: bool,
    pub main_pid: Option<u32>,
    /// How often systemd has restarted it by itself since it was last started on request.
    pub restarts: u32,
    /// Changes with each start.
    pub invocation: String,
    pub drop_ins: Vec<String>,
}

impl Unit {
    /// Whether it has reported that it is ready.
    pub fn is_ready(&self) -> bool {
        self.active_state == "active"
    }

    /// Whether it runs, starts or stops.
    pub fn is_running(&self) -> bool {
        !matches!(self.active_state.as_str(), "inactive" | "failed")
    }

    /// Whether its process has exited by itself, and no other one has started since.
    pub fn has_exited(&self) -> bool {
        self.active_state == "failed" || self.sub_state.starts_with("auto-restart")
    }

    fn parse(properties: &str) -> Self {
        let value = |key: &str| properties.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
        Self {
            name: value("Id=").to_owned(),
            active_state: value("ActiveState=").to_owned(),
            sub_state: value("SubState=").to_owned(),
            is_enabled: value("UnitFileState=") == "enabled",
            main_pid: value("MainPID=").parse().ok().filter(|pid| *pid != 0),
            restarts: value("NRestarts=").parse().unwrap_or_default(),
            invocation: value("InvocationID=").to_owned(),
            drop_ins: value("DropInPaths=").split_whitespace().map(str::to_owned).collect(),
        }
    }
}

/// Reads the states of units, which need not exist.
pub(crate) async fn show<const N: usize>(system: &dyn System, names: [&str; N]) -> Result<[Unit; N], String> {
    let command = [&["systemctl", "show", PROPERTIES], &names[..]].concat();
    let shown = system.run(&command, QUICK).await?;
    let blocks: Vec<Unit> = shown.split("\n\n").map(Unit::parse).collect();
    let units = names.map(|name| blocks.iter().find(|unit| unit.name == name).cloned().unwrap_or_default());
    if units.iter().any(|unit| unit.active_state.is_empty()) {
        return Err(format!("`systemctl show` did not print the state of {}", names.join(", ")));
    }
    Ok(units)
}

/// Makes systemd read the unit files again. This restarts nothing.
pub(crate) async fn reload(system: &dyn System) -> Result<(), String> {
    let command = ["systemctl", "daemon-reload"];
    if system.run(&command, RELOAD_DEADLINE).await.is_ok() {
        return Ok(());
    }
    // A return depends on it, and systemd may just have been executed again by its own upgrade.
    tokio::time::sleep(Duration::from_secs(5)).await;
    system.run(&command, RELOAD_DEADLINE).await.map(drop)
}

/// Queues a restart, which also replaces a start that hangs.
pub(crate) async fn queue_restart(system: &dyn System, unit: &str) -> Result<(), String> {
    system.run(&["systemctl", "--no-block", "restart", unit], QUICK).await.map(drop)
}

/// Starts the job whose record is saved.
pub(crate) async fn start_job(system: &dyn System, program: &str) -> Result<(), String> {
    let unit = format!("--unit={JOB_UNIT}");
    let command = [
        "systemd-run",
        "--quiet",
        // Otherwise a failed unit would keep its name.
        "--collect",
        &unit,
        "--description=Barque restart, trial or installation",
        "--property=Restart=on-failure",
        "--property=RestartSec=1",
        "--property=OOMScoreAdjust=-999",
        program,
        crate::JOB_COMMAND,
    ];
    system.run(&command, QUICK).await.map(drop)
}

/// Asks for a reboot. Fails only if it is certain that none follows.
pub(crate) async fn reboot(system: &dyn System) -> Result<(), String> {
    // The shutdown itself may end `systemctl`, or close its connection.
    let Ok(output) = system.output(&["systemctl", "reboot"], QUICK).await else { return Ok(()) };
    if output.code.is_none_or(|code| code == 0) || is_shutting_down(system).await {
        return Ok(());
    }
    // systemd calls the refusal by an inhibitor lock "Access denied".
    let reason = crate::system::reason_of(&output);
    Err(match blocking_lock(system).await {
        Some(lock) => format!("`systemd-inhibit --list` shows a lock that blocks the shutdown: {lock} ({reason})"),
        None => format!("`systemctl reboot` failed: {reason}"),
    })
}

/// The row of an inhibitor lock that blocks a shutdown. Its last column is the mode: `block`, `block-weak` or `delay`.
async fn blocking_lock(system: &dyn System) -> Option<String> {
    let table = system.run(&["systemd-inhibit", "--list", "--no-pager", "--no-legend"], QUICK).await.ok()?;
    for row in table.lines() {
        let words: Vec<&str> = row.split_whitespace().collect();
        let is_blocking = words.last().is_some_and(|mode| mode.starts_with("block"));
        let is_for_shutdown = words.iter().any(|word| word.split(':').any(|what| what == "shutdown"));
        if is_blocking && is_for_shutdown {
            return last_lines(&words.join(" "), 1).pop();
        }
    }
    None
}

/// Whether the system shuts down, or may do so because systemd does not answer.
pub(crate) async fn is_shutting_down(system: &dyn System) -> bool {
    let output = system.output(&["systemctl", "is-system-running"], QUICK).await.unwrap_or_default();
    matches!(output.stdout.trim(), "stopping" | "")
}

/// The last lines of a unit's log; none if the journal cannot be read.
pub(crate) async fn log(system: &dyn System, unit: &str) -> Vec<String> {
    const DEADLINE: Duration = Duration::from_secs(5);
    // The last lines of a process that has just exited may still be on their way.
    let _ = system.output(&["journalctl", "--sync"], DEADLINE).await;
    let lines = format!("--lines={LINES_MAX}");
    let unit = format!("--unit={unit}");
    let command = ["journalctl", "--no-pager", "--quiet", "--output=cat", &lines, &unit];
    last_lines(&system.run(&command, DEADLINE).await.unwrap_or_default(), LINES_MAX)
}

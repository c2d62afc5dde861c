//! The units of a trial. They are in `/run`, where they override the installed units until they are removed or the machine
//! reboots. Drop-ins apply to them too.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use maintenance_model::package::Package;

use crate::Role;
use crate::files::{self, failed};
use crate::system::System;
use crate::systemd::{self, Unit};

const DIRECTORY: &str = "/run/systemd/system";
/// The first line of a trial's unit. A unit without it is somebody else's.
const MARK: &str = "# A release of Barque on trial. A reboot returns to the installed release.\n";
const START: &str = "ExecStart=";
/// A frozen master cannot carry out its return. This turns it into one that has crashed. An agent's unit always has a watchdog.
const MASTER_WATCHDOG: &str = "\n[Service]\nWatchdogSec=60\nWatchdogSignal=SIGKILL\n";

/// Whether a trial's unit overrides this one.
pub(crate) fn has(system: &dyn System, unit: &str) -> bool {
    system.text(&format!("{DIRECTORY}/{unit}")).starts_with(MARK)
}

/// Whether any unit of a trial is in place.
pub(crate) fn exist(system: &dyn System) -> bool {
    has(system, Role::Master.unit()) || has(system, Role::Node.unit())
}

/// Fails if a trial's unit would not decide which program this service runs.
pub(crate) fn check_overridable(system: &dyn System, unit: &Unit) -> Result<(), String> {
    let name = &unit.name;
    for directory in ["/etc/systemd/system", DIRECTORY] {
        if system.path(directory).join(name).symlink_metadata().is_ok() {
            return Err(format!(
                "{directory}/{name} replaces the unit of the package: move its changes into a drop-in \
                 (`systemctl edit {name}`), and remove it"
            ));
        }
    }
    for drop_in in &unit.drop_ins {
        if system.text(drop_in).lines().any(|line| line.trim_start().starts_with(START)) {
            return Err(format!(
                "{drop_in} sets ExecStart, so the new release would not run on trial: move its flags into the \
                 configuration file"
            ));
        }
    }
    Ok(())
}

/// The program that a unit file starts.
pub(crate) fn program_of(unit_file: &str) -> Option<&str> {
    unit_file.lines().find_map(|line| line.strip_prefix(START)?.split_whitespace().next())
}

/// The trial's version of a package's unit file.
pub(crate) fn for_trial(unit_file: &str, package: &Package) -> Result<String, String> {
    let installed = program_of(unit_file).ok_or("a unit in the package has no ExecStart")?;
    let text = unit_file.replace(&format!("{START}{installed}"), &format!("{START}{}", files::staged_program(package)));
    Ok(format!("{MARK}{text}"))
}

/// Puts the units of a staged package in place, with a `hook` that runs after each exit. This restarts nothing.
pub(crate) async fn add(system: &dyn System, package: &Package, services: &[String], hook: &str) -> Result<(), String> {
    files::remove(&system.path(files::CRASH))?;
    for unit in services {
        let source = system.path(&files::staged_dir(package)).join(unit);
        let mut text = for_trial(&fs::read_to_string(&source).map_err(failed("read", &source))?, package)? + hook;
        if unit == Role::Master.unit() {
            text.push_str(MASTER_WATCHDOG);
        }
        let target = system.path(DIRECTORY).join(unit);
        base::files::replace_file(&target, text.as_bytes()).map_err(|error| error.to_string())?;
        fs::set_permissions(&target, Permissions::from_mode(0o644)).map_err(failed("set the mode of", &target))?;
    }
    systemd::reload(system).await
}

/// Removes the units of a trial, and has systemd read the installed ones. This restarts nothing.
pub(crate) async fn remove(system: &dyn System) -> Result<(), String> {
    remove_of(system, &[Role::Master.unit(), Role::Node.unit()]).await
}

/// As [`remove`], but only for these services.
pub(crate) async fn remove_of(system: &dyn System, services: &[&str]) -> Result<(), String> {
    for unit in services {
        if has(system, unit) {
            files::remove(&system.path(DIRECTORY).join(unit))?;
        }
    }
    systemd::reload(system).await
}

/// Whether the main process of a unit runs the program of a staged package.
pub(crate) fn runs_staged(system: &dyn System, unit: &Unit, package: &Package) -> bool {
    let Some(pid) = unit.main_pid else { return false };
    let Ok(directory) = system.path(&files::staged_dir(package)).canonicalize() else { return false };
    fs::read_link(system.path(&format!("/proc/{pid}/exe"))).is_ok_and(|program| program.starts_with(directory))
}

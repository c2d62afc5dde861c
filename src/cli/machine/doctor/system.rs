//! Checks of the operating system: root, systemd and Barque's units, the clock, memory and addresses.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use commands::args::Role;
use distribution::Distribution;
use health::capacity::describe_capacity;
use master::memory::{Budget, usable_bytes};

use super::check::Check;
use super::check::Status::{Failure, Warning};
use super::target::Target;
use super::{probe, selinux};
use crate::systemd::{self, UnitState};
use crate::{program, root};

/// Less available memory gives a warning, in bytes: master, agent and Docker together need about this much.
const MEMORY_MIN: u64 = 256 << 20;
/// The least memory that a master is known to stay within.
const MASTER_MEMORY_MIN: u64 = 400 << 20;
/// `timedatectl` hangs where D-Bus is broken, and its answer is not worth a long wait.
const CLOCK_DEADLINE: Duration = Duration::from_secs(3);

/// The states of both units; empty without systemd.
pub struct Units(Vec<(Role, Result<UnitState, String>)>);

impl Units {
    /// Asks systemd.
    pub async fn probe() -> Self {
        if !systemd::is_booted() {
            return Self(Vec::new());
        }
        let state = async |role: Role| (role, systemd::state(role.unit()).await.map_err(|error| error.to_string()));
        Self(futures::future::join_all([state(Role::Master), state(Role::Node)]).await)
    }

    /// The roles that start at boot.
    pub fn enabled(&self) -> Vec<Role> {
        let enabled = self.0.iter().filter(|(_, state)| state.as_ref().is_ok_and(|state| state.enabled));
        enabled.map(|(role, _)| *role).collect()
    }

    /// The process of a role's unit.
    pub fn pid(&self, role: Role) -> Option<u32> {
        self.0.iter().find(|(owner, _)| *owner == role)?.1.as_ref().ok()?.main_pid
    }
}

/// Runs the checks.
pub async fn check(target: &Target, units: &Units) -> Vec<Check> {
    let mut checks = vec![
        root(root::is_root(), target.is_preflight),
        init_system(!units.0.is_empty(), !target.configured.is_empty()),
    ];
    let wanted = units.0.iter().filter(|(role, _)| target.has(*role));
    checks.extend(wanted.map(|(role, state)| unit(*role, state, target.configured.contains(role))));
    checks.extend(target.addresses.iter().map(|ip| address(*ip, UdpSocket::bind((*ip, 0)).err().map(|it| it.kind()))));
    checks.push(memory(&probe::read("/proc/meminfo")));
    if target.has(Role::Master) {
        let budget = Budget::of(usable_bytes(units.pid(Role::Master)));
        checks.push(master_memory(budget, target.master.as_ref().and_then(|file| file.state_mib_max)));
    }
    let answer = program::run("timedatectl", &["show", "--property=NTPSynchronized", "--value"], CLOCK_DEADLINE).await;
    checks.push(clock(answer.as_deref().ok(), Distribution::detect()));
    checks.push(selinux::judge(selinux::Mode::probe()));
    checks
}

fn root(is_root: bool, is_preflight: bool) -> Check {
    match (is_root, is_preflight) {
        (true, _) => Check::ok("root", "Running as root."),
        (false, true) => Failure.check("root", "Not running as root.", "Run the command again with sudo."),
        (false, false) => {
            Warning.check("root", "Not running as root: some checks are skipped.", "Run:\n  sudo barque doctor")
        }
    }
}

fn init_system(is_systemd: bool, is_configured: bool) -> Check {
    if is_systemd {
        return Check::ok("systemd", "The machine runs systemd.");
    }
    let status = if is_configured { Warning } else { Failure };
    status.check(
        "systemd",
        "The machine does not run systemd, which `barque init` and `barque join` need.",
        "Write the configuration files yourself, and have your init system run and restart:\n  barque master --config \
         /etc/barque/master.yaml\n  barque node --config /etc/barque/node.yaml",
    )
}

fn unit(role: Role, state: &Result<UnitState, String>, is_configured: bool) -> Check {
    let (code, unit) = (format!("service.{}", role.name()), role.unit());
    let state = match state {
        Ok(state) => state,
        Err(reason) => return Failure.check(code, reason, "Check that systemd works:\n  systemctl is-system-running"),
    };
    let log = format!("Read its log:\n  journalctl -u {unit} -n 50");
    if !state.installed {
        // A configured machine may have units of its own.
        let status = if is_configured { Warning } else { Failure };
        let remedy = format!(
            "Install Barque's package or tarball, which has the unit, then:\n  systemctl unmask {unit}\n  systemctl daemon-reload"
        );
        status.check(code, format!("{unit} is not installed, or is masked."), remedy)
    } else if !is_configured {
        Check::ok(code, format!("{unit} is installed."))
    } else if !state.enabled {
        Warning.check(code, format!("{unit} does not start at boot."), format!("Run:\n  systemctl enable --now {unit}"))
    } else if state.is_active() {
        Check::ok(code, format!("{unit} is enabled and active."))
    } else if state.active_state == "activating" {
        Failure.check(code, format!("{unit} is not ready (restarts: {}).", state.restarts), log)
    } else {
        Failure.check(code, format!("{unit} is {}.", state.active_state), format!("{log}\n  systemctl start {unit}"))
    }
}

fn address(ip: IpAddr, bind_error: Option<ErrorKind>) -> Check {
    match bind_error {
        None => Check::ok("address", format!("{ip} is an address of this machine.")),
        Some(ErrorKind::AddrNotAvailable) => Failure.check(
            "address",
            format!("No interface of this machine has the address {ip}."),
            "Use one of these in --address or in the configuration:\n  ip -brief address",
        ),
        Some(error) => Check::skipped("address", format!("failed to bind {ip}: {error}")),
    }
}

fn memory(meminfo: &str) -> Check {
    let bytes = |key: &str| {
        let value = meminfo.lines().find_map(|line| line.strip_prefix(key))?;
        Some(value.split_whitespace().next()?.parse::<u64>().ok()? << 10)
    };
    let (Some(available), Some(total)) = (bytes("MemAvailable:"), bytes("MemTotal:")) else {
        return Check::skipped("memory", "failed to read /proc/meminfo");
    };
    let message = format!("{} of {} available.", probe::size(available), probe::size(total));
    if available < MEMORY_MIN {
        return Warning.check(
            "memory",
            message,
            "Add memory, or stop what uses it:\n  ps -eo rss,comm --sort=-rss | head",
        );
    }
    Check::ok("memory", message)
}

fn master_memory(budget: Budget, state_mib_max: Option<u64>) -> Check {
    if budget.memory < MASTER_MEMORY_MIN {
        return Warning.check(
            "memory.master",
            format!("A master may use {}, but needs {}.", probe::size(budget.memory), probe::size(MASTER_MEMORY_MIN)),
            "Add memory, or raise MemoryMax= of the master's unit:\n  systemctl edit barque-master",
        );
    }
    let fits =
        format!("A master may use {}, enough for {}", probe::size(budget.memory), describe_capacity(budget.state));
    match state_mib_max {
        Some(mib) if mib > budget.state >> 20 => Warning.check(
            "memory.master",
            format!("{fits}, but stateMibMax is {mib}."),
            "Add memory, or remove stateMibMax from master.yaml, then:\n  systemctl restart barque-master",
        ),
        _ => Check::ok("memory.master", format!("{fits}.")),
    }
}

fn clock(synchronized: Option<&str>, distribution: Distribution) -> Check {
    let client = match distribution {
        Distribution::Debian | Distribution::Ubuntu => "systemd-timesyncd or chrony",
        _ => "chrony",
    };
    match synchronized.map(str::trim) {
        Some("yes") => Check::ok("clock.sync", "The clock is synchronized."),
        Some("no") => Warning.check(
            "clock.sync",
            "The clock is not synchronized; certificates and tokens depend on it.",
            format!("Install an NTP client ({client}), then:\n  timedatectl set-ntp true"),
        ),
        _ => Check::skipped("clock.sync", "timedatectl is not available"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::check::Status;
    use super::*;

    #[test]
    fn master_with_less_than_the_least_memory_warns() {
        master_memory(Budget::of(200 << 20), None).assert(Warning, "200 MiB, but needs 400 MiB");
        master_memory(Budget::of(400 << 20), None).assert(Status::Ok, "30 MiB of objects");
    }

    #[test]
    fn state_limit_that_does_not_fit_in_memory_warns() {
        let budget = Budget::of(1 << 30);
        master_memory(budget, None).assert(Status::Ok, "102 MiB of objects (about 13,000 pods)");
        master_memory(budget, Some(102)).assert(Status::Ok, "102 MiB");
        master_memory(budget, Some(2048)).assert(Warning, "stateMibMax is 2048");
    }

    #[test]
    fn missing_root_or_systemd_fails_preflight_and_only_warns_afterwards() {
        root(false, true).assert(Failure, "sudo");
        root(false, false).assert(Warning, "skipped");
        root(true, true).assert(Status::Ok, "root");
        init_system(false, false).assert(Failure, "barque node --config");
        init_system(false, true).assert(Warning, "systemd");
        init_system(true, false).assert(Status::Ok, "systemd");
    }

    #[test]
    fn inactive_systemd_unit_fails_the_check_only_if_its_role_is_configured() {
        for (installed, enabled, active_state, is_configured, status, words) in [
            (false, false, "inactive", false, Failure, "not installed"),
            (false, false, "inactive", true, Warning, "not installed"),
            (true, false, "inactive", false, Status::Ok, "installed"),
            (true, false, "active", true, Warning, "systemctl enable --now barque-node"),
            (true, true, "active", true, Status::Ok, "active"),
            (true, true, "activating", true, Failure, "journalctl -u barque-node"),
            (true, true, "failed", true, Failure, "systemctl start barque-node"),
        ] {
            let state = UnitState { installed, enabled, active_state: active_state.into(), ..UnitState::default() };
            unit(Role::Node, &Ok(state), is_configured).assert(status, words);
        }
    }

    #[test]
    fn unassigned_address_fails_and_low_memory_or_an_unsynchronized_clock_warns() {
        address([10, 0, 0, 1].into(), Some(ErrorKind::AddrNotAvailable)).assert(Failure, "10.0.0.1");
        address([10, 0, 0, 1].into(), None).assert(Status::Ok, "10.0.0.1");
        memory("MemTotal: 1048576 kB\nMemAvailable:  102400 kB\n").assert(Warning, "100 MiB of 1024 MiB");
        memory("MemTotal: 1048576 kB\nMemAvailable:  524288 kB\n").assert(Status::Ok, "512 MiB");
        memory("").assert(Status::Skipped, "meminfo");
        clock(Some("yes\n"), Distribution::Debian).assert(Status::Ok, "synchronized");
        clock(Some("no\n"), Distribution::Fedora).assert(Warning, "(chrony)");
        clock(None, Distribution::Debian).assert(Status::Skipped, "timedatectl");
    }
}

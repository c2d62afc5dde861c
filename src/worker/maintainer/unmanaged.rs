//! The checks that keep a process from restarting or rebooting a machine that it does not own, such as the host of a local
//! cluster. They precede every action.

use crate::Role;
use crate::system::System;
use crate::systemd::Unit;

/// Whether this process is in the cgroup of a system unit. It reads only `/proc`, and precedes any call of `systemctl`.
pub(crate) fn is_in_unit(system: &dyn System, unit: &str) -> bool {
    let suffix = format!("/{unit}");
    let is_own = |line: &str| line.ends_with(&suffix) && !line.contains("/user.slice/");
    system.path("/run/systemd/system").is_dir() && system.text("/proc/self/cgroup").lines().any(is_own)
}

/// The reason of a process that systemd does not run as the service of its role.
pub(crate) fn not_the_service(role: Role) -> String {
    format!("it does not run as {}: it is part of a local cluster, or was started by hand", role.unit())
}

/// Why a process in the cgroup of its role's unit carries out no orders, if it does not.
pub(crate) fn reason(role: Role, process_id: u32, master: &Unit, node: &Unit) -> Option<String> {
    let own = if role == Role::Master { master } else { node };
    if own.main_pid != Some(process_id) {
        return Some(not_the_service(role));
    }
    if role == Role::Node && (master.is_running() || master.is_enabled) {
        return Some(format!("{} is active or enabled on its machine, which only that master maintains", master.name));
    }
    None
}

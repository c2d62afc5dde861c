//! Why `barque node` received a termination signal: for a restart of the agent, a reboot, or a shutdown.

use std::time::Duration;

use agent::MachineStop;

use crate::daemons::notify;
use crate::{program, systemd};

/// How long systemd may take to list its jobs. At a shutdown it is busy, and so is the disk.
const DEADLINE: Duration = Duration::from_secs(20);

/// Asks systemd, which queues the job for its final target before it stops any unit. Without an answer it is a restart
/// of the agent: if the machine goes down after all, other nodes notice that its router is gone.
pub async fn cause() -> Option<MachineStop> {
    if !systemd::is_booted() {
        return None;
    }
    notify::extend_timeout(2 * DEADLINE);
    match program::run("systemctl", &["list-jobs", "--no-legend", "--full"], DEADLINE).await {
        Ok(jobs) => cause_in(&jobs),
        Err(error) => {
            tracing::warn!(%error, "failed to list systemd's jobs, assuming that only the agent stops");
            None
        }
    }
}

/// Reads lines of job id, unit, type and state.
fn cause_in(jobs: &str) -> Option<MachineStop> {
    let of_job = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "reboot.target" | "kexec.target" | "soft-reboot.target", "start", ..] => Some(MachineStop::Reboot),
        [_, "poweroff.target" | "halt.target" | "exit.target", "start", ..] => Some(MachineStop::PowerOff),
        _ => None,
    };
    jobs.lines().find_map(of_job)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_systemd_target_distinguishes_reboot_from_shutdown() {
        for (target, expected) in [
            ("multi-user.target", None),
            ("reboot.target", Some(MachineStop::Reboot)),
            ("kexec.target", Some(MachineStop::Reboot)),
            ("soft-reboot.target", Some(MachineStop::Reboot)),
            ("poweroff.target", Some(MachineStop::PowerOff)),
            ("halt.target", Some(MachineStop::PowerOff)),
        ] {
            let jobs = format!("412 barque-node.service stop  running\n371 {target}       start waiting\n");
            assert_eq!(cause_in(&jobs), expected, "{target}");
        }
        assert_eq!(cause_in(""), None);
    }
}

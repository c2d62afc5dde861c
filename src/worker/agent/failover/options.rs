//! The settings of failover leases, and the time after which an agent with them has stopped its pods. Pure.
//!
//! Only a supervised agent takes a lease, because a dead agent stops no pod. The leader's wait includes the time in
//! which systemd restarts the agent, or a hardware watchdog resets the machine.

use std::path::PathBuf;
use std::time::Duration;

/// The settings of failover leases.
#[derive(Debug, Clone)]
pub struct FailoverOptions {
    /// How long leased pods run without a renewal.
    pub lease: Duration,
    /// The longest time between SIGTERM and SIGKILL after that.
    pub grace: Duration,
    /// The allowance for starting the agent, for the container engine to kill, and for clock drift.
    pub margin: Duration,
    /// The service manager that watches this process.
    pub supervisor: Option<Supervisor>,
    /// A hardware watchdog, such as `/dev/watchdog`.
    pub watchdog_device: Option<PathBuf>,
    /// Whether an agent that starts while Docker is down simulates containers, and so would not find the real ones.
    pub may_simulate: bool,
}

/// A service manager with a watchdog, such as systemd with `WatchdogSec`.
#[derive(Debug, Clone, Copy)]
pub struct Supervisor {
    /// It kills the process after this time without a ping.
    pub timeout: Duration,
    /// It starts the process again after this time; `None` if that is not known.
    pub restart: Option<Duration>,
    /// Sends it a ping.
    pub ping: fn(),
}

impl Default for FailoverOptions {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(20),
            grace: Duration::from_secs(5),
            margin: Duration::from_secs(10),
            supervisor: None,
            watchdog_device: None,
            may_simulate: false,
        }
    }
}

impl FailoverOptions {
    /// The interval of renewals.
    pub(super) fn interval(&self) -> Duration {
        self.lease / 5
    }

    /// The time after a renewal by which leased pods have stopped, even if the agent hangs just before it kills them.
    /// `hardware` is the timeout of the hardware watchdog. The timeouts add up, because the death of the agent closes
    /// the device, which restarts its timer.
    ///
    /// # Errors
    /// With the reason and the remedy, if nothing would stop the pods of an agent that hangs or was killed.
    pub(super) fn stopped_after(&self, hardware: Option<Duration>) -> Result<Duration, String> {
        let restart = self.supervisor.and_then(|supervisor| supervisor.restart);
        if restart.is_none() && hardware.is_none() {
            let remedy = "run it with barque-node.service, or set failover.watchdogDevice in node.yaml";
            return Err(format!("its agent has no supervisor that restarts it when it hangs or dies: {remedy}"));
        }
        if self.may_simulate {
            let remedy = "set `runtime: docker` in node.yaml";
            return Err(format!(
                "its runtime is auto, which loses the containers if Docker is down at a start: {remedy}"
            ));
        }
        let timeout = self.supervisor.map(|supervisor| supervisor.timeout);
        Ok([timeout, restart, hardware].into_iter().flatten().sum::<Duration>() + self.lease + self.grace + self.margin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_that_may_fall_back_to_simulation_declares_no_stop_deadline() {
        let options = FailoverOptions { may_simulate: true, ..FailoverOptions::default() };
        let reason = options.stopped_after(Some(Duration::from_secs(60))).unwrap_err();
        assert!(reason.contains("runtime: docker"), "{reason}");
    }

    #[test]
    fn stop_deadline_needs_a_supervisor_or_hardware_watchdog() {
        // The supervisor's timeout and restart delay, and the timeout of the hardware watchdog.
        for (supervisor, hardware, expected) in [
            (None, None, None),
            (Some((15, None)), None, None),
            (Some((15, Some(1))), None, Some(51)),
            (None, Some(60), Some(95)),
            (Some((15, None)), Some(60), Some(110)),
            (Some((15, Some(1))), Some(60), Some(111)),
        ] {
            let seconds = Duration::from_secs;
            let supervisor = supervisor.map(|(timeout, restart): (u64, Option<u64>)| Supervisor {
                timeout: seconds(timeout),
                restart: restart.map(seconds),
                ping: || {},
            });
            let options = FailoverOptions { supervisor, ..FailoverOptions::default() };
            assert_eq!(options.stopped_after(hardware.map(seconds)).ok(), expected.map(seconds), "{options:?}");
        }
    }
}

//! The durations and sizes of operations.

use std::time::Duration;

/// How long a machine has to be healthy after a restart or a reboot.
pub const SOAK: Duration = Duration::from_secs(30);
/// How long a machine has to be healthy after its return. Its previous release has proven itself already.
pub const SOAK_AFTER_RETURN: Duration = Duration::from_secs(5);
/// How long the first master on trial has to lead.
pub const LEAD: Duration = Duration::from_secs(60);
/// How long a drained node keeps running, so that every router has dropped its endpoints.
pub const QUIET_AFTER_DRAIN: Duration = Duration::from_secs(5);
/// After this time without an answer or without being Ready, a machine counts as down.
pub const DOWN_AFTER: Duration = Duration::from_secs(30);
/// No guard runs longer than this.
pub const GUARD_MAX: Duration = Duration::from_mins(5);

/// The deadline for staging a package, which includes its download.
pub const STAGE_DEADLINE: Duration = Duration::from_mins(15);
pub const BACKUP_DEADLINE: Duration = Duration::from_mins(10);
/// How long a machine whose turn has come waits until it may stop.
pub const TURN_DEADLINE: Duration = Duration::from_mins(15);
pub const DRAIN_DEADLINE: Duration = Duration::from_mins(15);
/// The deadline of a boot, and again of the checks after it. Servers test their memory for many minutes.
pub const BOOT_DEADLINE: Duration = Duration::from_mins(20);
/// The deadline for volumes and workloads to recover after a reboot.
pub const SETTLE_DEADLINE: Duration = Duration::from_mins(30);
/// The deadline of a restart, and of each check after it. A guard reverts earlier, and knows the cause.
pub const RESTART_DEADLINE: Duration = GUARD_MAX;
/// How long a machine that has passed its trial may be unhealthy in all, before the upgrade halts.
pub const RECHECKS_DEADLINE: Duration = Duration::from_mins(15);
/// The least time that one recheck counts for, which limits their number.
pub const RECHECK_COST_MIN: Duration = Duration::from_secs(5);
/// The deadline for passing leadership back. The guard keeps running meanwhile, so the trial goes on without it.
pub const HAND_BACK_DEADLINE: Duration = Duration::from_secs(15);
/// The deadline of an installation, which may wait for unattended upgrades to release the package manager's lock.
pub const INSTALL_DEADLINE: Duration = Duration::from_mins(15);
/// The deadline of a return, which may have to wait for a guard.
pub const RETURN_DEADLINE: Duration = Duration::from_mins(6);
/// The deadline for withdrawing an order, removing staged files and releasing a node.
pub const LEAVE_DEADLINE: Duration = Duration::from_mins(2);
/// A leader watches a step for this long before it enforces a deadline that has passed by the wall clock. Machines need
/// that time to be seen again after an outage of the masters, and the clock may have jumped.
pub const DEADLINE_GRACE: Duration = Duration::from_secs(60);

/// The least time between two changes of a machine's note, each of which is a write to the log.
pub const NOTE_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two attempts to transfer leadership.
pub const TRANSFER_INTERVAL: Duration = Duration::from_secs(5);

/// The most machines that work at the same time. It bounds downloads, asks, and the size of the record.
pub const BATCH_MAX: usize = 20;
/// The number of nodes that are checked again in each pass, of those that have passed their trials.
pub const RECHECKS_PER_PASS: usize = 4;
/// The most displaced workloads of one node that the record keeps. A node has at most 110 pods by default.
pub const DISPLACED_MAX: usize = 128;

//! The paths and JSON bodies of the requests about reboots and upgrades.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::package::Package;

/// `GET` answers a [`Status`].
pub const STATUS: &str = "/barque/v1/maintenance";
/// `POST` takes a [`RebootRequest`], and answers a [`Started`].
pub const REBOOT: &str = "/barque/v1/maintenance/reboot";
/// `POST` takes a [`ScheduleRequest`], and answers a [`Status`].
pub const SCHEDULE: &str = "/barque/v1/maintenance/reboot/schedule";
/// `POST` takes a [`Control`] for a reboot, and answers a [`Status`].
pub const REBOOT_CONTROL: &str = "/barque/v1/maintenance/reboot/control";
/// `POST` takes an [`UpgradeRequest`], and answers a [`Started`]. Only for full administrators.
pub const UPGRADE: &str = "/barque/v1/maintenance/upgrade";
/// `POST` takes a [`Control`] for an upgrade, and answers a [`Status`]. Only for full administrators.
pub const UPGRADE_CONTROL: &str = "/barque/v1/maintenance/upgrade/control";
/// A SHA-256 follows. `PUT` stores the file on the answering master, and answers its [`Package`]; only for full
/// administrators. `GET` sends the file from the answering master to a machine of the running upgrade.
pub const PACKAGES: &str = "/barque/v1/maintenance/packages/";
/// `GET` answers the calling node's own [`Order`](crate::orders::Order), or `null`. The read is linearizable.
pub const ORDER: &str = "/barque/v1/maintenance/order";
/// `POST` takes an [`Ask`](crate::orders::Ask), and answers the master's [`Report`](crate::orders::Report). Only for masters.
pub const MASTER_REPORT: &str = "/barque/v1/maintenance/machine";
/// The same as [`MASTER_REPORT`], on the port of an agent.
pub const AGENT_REPORT: &str = "/maintenance";
/// The size of the largest report. Each text is shortened before it enters the record.
pub const REPORT_BYTES_MAX: usize = 64 << 10;

/// `barque reboot`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RebootRequest {
    /// Names of masters or nodes. Empty if, and only if, `all` is set.
    pub names: Vec<String>,
    /// Every machine.
    pub all: bool,
    /// Only the machines that ask for a reboot.
    pub if_required: bool,
    /// The options that all operations have.
    #[serde(flatten)]
    pub options: StartOptions,
}

/// `barque upgrade apply`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UpgradeRequest {
    /// The packages of one release. Unless this is a dry run, a master must have each one. Empty if, and only if,
    /// `installed` is set.
    pub packages: Vec<Package>,
    /// Only restart the machines with the release that is already installed on them.
    pub installed: bool,
    /// The options that all operations have.
    #[serde(flatten)]
    pub options: StartOptions,
}

/// The options of every operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StartOptions {
    /// Accept the unavoidable outages.
    pub allow_downtime: bool,
    /// Machines to leave out.
    pub skip: Vec<String>,
    /// Only answer the [`Preview`].
    pub dry_run: bool,
}

/// The answer to a request that starts an operation. A refusal is no HTTP error, because its preview has the reasons.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Started {
    /// The id of the new operation; `None` after a dry run or a refusal, and if there is nothing to do.
    pub operation: Option<String>,
    /// The operation's preview, also after a dry run or a refusal.
    pub preview: Preview,
}

/// The facts about an operation that are known before it starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Preview {
    /// The release that an upgrade leads to.
    pub release: Option<String>,
    /// The machines, in their order.
    pub machines: Vec<MachineStatus>,
    /// The machines that are left out. Each one's `note` says why.
    pub skipped: Vec<MachineStatus>,
    /// The outages that will happen, whatever the order. These need `allow_downtime`.
    pub outages: Vec<String>,
    /// The emptyDirs whose data a reboot deletes. They need no consent: most are scratch space, and consent to them
    /// would make every reboot and every schedule accept the outages too.
    pub losses: Vec<String>,
    /// Why the operation cannot start, each with its remedy.
    pub refusals: Vec<String>,
}

/// `barque reboot schedule`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScheduleRequest {
    /// The new schedule; `None` removes it.
    pub schedule: Option<Schedule>,
}

/// The windows in which machines that ask for a reboot get one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Schedule {
    /// When a window opens, as the schedule of a CronJob.
    pub cron: String,
    /// The time zone of `cron`; UTC if `None`.
    pub time_zone: Option<String>,
    /// The length of a window.
    pub window_seconds: u64,
    /// Accept the unavoidable outages.
    pub allow_downtime: bool,
}

/// `barque maintenance resume`, `skip` and `cancel`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Control {
    /// The id of the operation, so that a late request cannot change the next one.
    pub operation: String,
    /// The change.
    pub change: Change,
}

/// An administrator's change of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum Change {
    /// Continue a halted operation.
    Resume,
    /// Leave out a machine, and continue.
    Skip {
        /// The name of its master or node.
        name: String,
    },
    /// End the operation. An upgrade returns all machines first.
    Cancel,
}

/// `barque maintenance status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// The present operation, or else the last one.
    pub operation: Option<OperationStatus>,
    /// The schedule of reboots.
    pub schedule: Option<Schedule>,
    /// When the schedule's present or next window opens.
    pub window: Option<Timestamp>,
    /// Why the schedule's last window gave no reboot to a machine that asked for one.
    pub schedule_problem: Option<String>,
}

/// An operation, as people see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationStatus {
    /// The operation's id.
    pub id: String,
    /// A reboot or an upgrade.
    pub kind: Kind,
    /// The release that an upgrade leads to.
    pub release: Option<String>,
    /// The user who started it; `None` for the schedule.
    pub started_by: Option<String>,
    /// When it started.
    pub started_at: Timestamp,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
    /// The operation's state.
    pub state: State,
    /// Why it has halted, returns or has returned.
    pub reason: Option<String>,
    /// The administrator's next step, with the command.
    pub next: Option<String>,
    /// The last log lines of the unit that has failed.
    pub log: Vec<String>,
    /// The operation's machines in their order, followed by the skipped ones.
    pub machines: Vec<MachineStatus>,
}

/// The kind of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// `barque reboot`, or its schedule.
    Reboot,
    /// `barque upgrade apply`.
    Upgrade,
}

/// The state of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It advances.
    Running,
    /// It takes back what it has begun, after a failure or `cancel`.
    Returning,
    /// It waits for `resume`, `skip` or `cancel`.
    Halted,
    /// Every machine is done or was skipped.
    Succeeded,
    /// An upgrade has failed, and every machine runs its previous release.
    Returned,
    /// An administrator has ended it.
    Cancelled,
}

impl State {
    /// Whether another operation may start.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Succeeded | Self::Returned | Self::Cancelled)
    }
}

/// One row of the table of machines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MachineStatus {
    /// The name of its master, or else of its node.
    pub name: String,
    /// Whether it has a master.
    pub is_master: bool,
    /// The name of its node, if it has one.
    pub node: Option<String>,
    /// The release that it last ran.
    pub release: String,
    /// The machine's step in a word or two, such as `waiting`, `draining`, `on trial`, `done` or `skipped`.
    pub step: String,
    /// When the step began.
    pub since: Option<Timestamp>,
    /// The reason why the machine waits, or was skipped.
    pub note: Option<String>,
    /// Whether nothing is left to do for it.
    pub is_finished: bool,
}

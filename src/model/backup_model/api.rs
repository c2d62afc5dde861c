//! The requests to masters about the store, and their responses.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::credentials::Credentials;
use crate::job::Presigned;
use crate::{Backup, Destination, JobError, Outcome, Policy, Progress, Record, Recovery, RepositoryRef, Subject, Task};

/// GET returns the [`Overview`](crate::Overview), and POST takes a [`Request`]. Permission to post here equals root.
pub const STORE: &str = "/barque/v1/backup-store";
/// For nodes, with the parameter `run`: GET returns the [`Assignment`], and POST takes a [`Report`].
pub const RUNS: &str = "/barque/v1/backup-store/runs";
/// The files of repositories. To read another cluster's store, an administrator sends its [`Destination`] as the body.
/// Nodes name their `run`. GET takes `prefix` and `after`, or `path`, `offset` and `length`;
/// PUT creates the file at `path`; POST returns a presigned URL for `path` and `method`, and the checksum `md5`.
pub const FILES: &str = "/barque/v1/backup-store/files";
/// The largest file that passes through a master. Packs have about 8 MiB.
pub const FILE_BYTES_MAX: usize = 64 << 20;
/// The field of a heartbeat's response with the names of the node's runs.
pub const HEARTBEAT_FIELD: &str = "backupRuns";

/// The name by which a node knows a run.
pub fn run_name(subject: &Subject, id: &str) -> String {
    format!("{id}_{}", subject.id())
}

/// The inverse of [`run_name`].
pub fn parse_run_name(name: &str) -> Option<(Subject, &str)> {
    name.split_once('_').map(|(id, subject)| (Subject::from_id(subject), id))
}

/// Whether a path within a repository is one of restic's layout.
pub fn is_repository_file(path: &str) -> bool {
    let is_id = |id: &str| id.len() == 64 && id.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    match path.split('/').collect::<Vec<_>>()[..] {
        ["config"] => true,
        ["keys" | "index" | "snapshots", id] => is_id(id),
        ["data", start, id] => is_id(id) && id[..2] == *start,
        _ => false,
    }
}

/// A claim by its name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimName {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// What an administrator asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Checks a store and makes it the cluster's. Returns the [`Recovery`].
    Configure(Box<Configuration>),
    /// Checks and replaces the store's credentials. Returns the [`Recovery`].
    Credentials(Credentials),
    /// Checks that the master that gets the request reaches the store. Returns whether the store is on that master's disk.
    Check,
    /// Enables or disables backups.
    Enable(bool),
    /// Ends the cluster's [`Withdrawal`](crate::Withdrawal), and returns it; null if there was none.
    ResumeSite,
    /// Requests a task for some subjects, and returns them.
    Run(Task, Selection),
    /// Cancels the backup, drill or prune of a claim, or without one of the state. Returns the subjects and their tasks.
    Cancel(Option<ClaimName>),
    /// Returns the [`Record`]s of all claims that have had this name; without one, that of the state.
    Records(Option<ClaimName>),
    /// Returns the password of a claim's repositories.
    Password(Subject),
    /// Begins the restore of a claim, and returns its [`Subject`].
    Restore(Box<RestoreRequest>),
    /// Returns for each restore why it would be refused, or null. Changes nothing.
    CheckRestores(Vec<PlannedRestore>),
    /// Records that a subject's repository of this generation is damaged, so that new backups go to another one.
    ReportDamage(Subject, u32),
    /// Gives a claim a volume back that a completed restore has replaced, and returns its [`Subject`].
    ReturnToVolume(VolumeReturn),
    /// Gives a claim its former volume back, and returns its [`Subject`].
    CancelRestore(ClaimName),
    /// Returns the [`NamespaceBackup`] as of a time; null while it is being downloaded.
    Namespace(String, Option<Timestamp>),
    /// Returns the [`Record`]s of the state and of one namespace's claims in the store of another cluster; null while
    /// they are being downloaded.
    ForeignCatalog(Box<Recovery>, String),
    /// Answers a request of a restore with backups in the store of another cluster.
    Foreign(Box<ForeignBackups>, Box<Request>),
}

/// Backups in the store of another cluster. The command keeps them and sends them with each request, so that this cluster
/// never stores the key that gives full control of the other one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ForeignBackups {
    /// The other cluster's recovery file.
    pub recovery: Recovery,
    /// Records from [`Request::ForeignCatalog`].
    pub records: Vec<Record>,
}

/// The arguments of [`Request::Configure`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Configuration {
    /// The store.
    pub store: Destination,
    /// Retention and drills.
    pub policy: Policy,
    /// The recovery file that the result will overwrite.
    pub existing: Option<Recovery>,
    /// Whether to take the store from another copy of this cluster.
    pub take_over: bool,
}

/// Some subjects.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Selection {
    /// The cluster's state.
    State,
    /// The claims with a schedule, in one namespace or all.
    Claims(Option<String>),
    /// One claim.
    Claim(ClaimName),
}

/// The arguments of [`Request::Restore`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The claim that gets the data.
    pub target: ClaimName,
    /// Whose backup it gets.
    pub source: Subject,
    /// The backup's snapshot.
    pub snapshot: String,
    /// The claim's new size in bytes.
    pub size: Option<i64>,
    /// Whether this restore was in progress when the command made its plan. If it has ended since, none begins.
    #[serde(default)]
    pub resumes: bool,
    /// Whether files that are damaged in the store are left out.
    #[serde(default, rename = "skipsDamaged")]
    pub skips_damaged: bool,
    /// The claim's volume, if that may be deleted to make space for the new one. The caller verifies the backup.
    #[serde(default, rename = "volumeToDelete")]
    pub volume_to_delete: Option<String>,
}

/// A restore in [`Request::CheckRestores`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedRestore {
    /// The request that will begin it.
    pub request: RestoreRequest,
    /// The manifest of the claim, in case that has yet to be created.
    pub manifest: Value,
}

/// The arguments of [`Request::ReturnToVolume`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeReturn {
    /// The claim.
    pub claim: ClaimName,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The reclaim policy that the volume gets once it is bound; by default it keeps its present one.
    pub reclaim_policy: Option<String>,
}

/// The objects of a namespace in a backup of the state, with the values of its Secrets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NamespaceBackup {
    /// The time of the backup.
    pub time: Timestamp,
    /// The Namespace and its objects, each with its resource.
    pub objects: Vec<(String, Value)>,
}

/// What a node needs for a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Assignment {
    /// What it does.
    pub task: Task,
    /// When it began.
    pub started: Timestamp,
    /// The master's clock when it got the request. The node dates its backup by this, not by its own clock.
    #[serde(default)]
    pub now: Option<Timestamp>,
    /// The claim.
    pub claim: Subject,
    /// The name of the claim's PersistentVolume.
    pub volume: String,
    /// The bytes that the claim requests. Masters of release 0.4.0 omit them.
    #[serde(default)]
    pub requested_bytes: Option<i64>,
    /// Whether a restore leaves damaged files out.
    #[serde(default)]
    pub skips_damaged: bool,
    /// The repository.
    pub repository: RepositoryRef,
    /// The backup to restore, or the parent of a new one.
    pub backup: Option<Backup>,
    /// Whether packs can be sent to the store directly.
    pub presigned: Option<Presigned>,
}

/// What a node says about a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Report {
    /// It is in progress.
    Progress(Progress),
    /// It has ended.
    Finished(Result<Outcome, JobError>),
}

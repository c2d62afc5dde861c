//! The flags of `barque backup`, `barque restore` and `barque site`. The comments on fields are their help texts.
//!
//! The *store* is the S3 bucket or shared directory with the backups. A *subject* is what is backed up: a *claim*
//! (PersistentVolumeClaim), or the *state* (all API objects). A *drill* is a trial restore. The *recovery file* has the
//! store's address, credentials and encryption key. A *site* is a whole cluster, of which a restore can make a copy.
//! When such a copy takes the store over, the original *withdraws*: it stops its CronJobs, and no longer announces its
//! *floating addresses*, the IP addresses of the API and of Services.

use std::path::PathBuf;

use backup_model::text::parse_time;
use clap::{ArgGroup, Args, Subcommand};
use jiff::Timestamp;
use objects::quantity::Quantity;

use crate::output::Output;

/// `barque backup …`, for the store.
#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Back up the state, every claim and imported images to S3 or a shared directory; repeat it to change the settings
    Enable(Box<EnableArgs>),
    /// Stop backups to the store; its backups stay, and can be restored
    Disable(ClusterArgs),
    /// Replace the store's credentials, in the cluster and in the recovery file
    Credentials(CredentialsArgs),
    /// Back up the claims, imported images and the state to the store now, and wait for the result
    Now(SelectionArgs),
    /// Restore the newest backups into scratch space now, and verify them
    Drill(SelectionArgs),
    /// Delete expired backups from the store now
    Prune(SelectionArgs),
    /// Cancel the backup, drill or prune of a claim or the state; the next scheduled one runs as usual
    Cancel(CancelArgs),
    /// Print the stored output of a claim's dump command
    ///
    /// A dump fails if any program of a pipe fails, but in three cases only the pipe's last program counts. First, the
    /// line is more than one pipe, and either a pipe has `yes`, `head` or `grep -q`, or the container has neither bash
    /// nor a `/bin/sh` with `pipefail`. Second, a pipe is a condition: after `if`, `while`, `until` or `!`, or before
    /// `||`. Third, the pipe is passed to another shell, as in `su -c`, or is in a Velero annotation: add `set -o
    /// pipefail` there.
    Dump(DumpArgs),
}

/// `barque site …`.
#[derive(Debug, Subcommand)]
pub enum SiteCommand {
    /// Announce the floating addresses and run the CronJobs again, after this cluster has withdrawn for a restored copy of it
    Resume(ClusterArgs),
}

/// The cluster.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// Administrator's kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
}

/// `barque backup enable`.
#[derive(Debug, Args)]
pub struct EnableArgs {
    /// s3://BUCKET/PREFIX, or a directory that is mounted on every master
    pub store: String,
    /// URL of the S3 server
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,
    /// Region of the bucket [default: from the endpoint's name or the credentials file, else us-east-1]
    #[arg(long)]
    pub region: Option<String>,
    /// File with the access key: a provider's CSV or JSON file, or the lines AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long, value_name = "FILE")]
    pub credentials: Option<PathBuf>,
    /// CA certificates of the S3 server [default: those of each machine]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// File to write, which restores the cluster and gives full control of it
    #[arg(long, value_name = "FILE")]
    pub recovery_file: PathBuf,
    /// Keep this many of the newest backups [default: 3, or the previous setting]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep_last: Option<u16>,
    /// Also keep the first backup of each of this many hours [default: 24, or the previous setting]
    #[arg(long, value_name = "COUNT")]
    pub keep_hourly: Option<u16>,
    /// The same for days [default: 7, or the previous setting]
    #[arg(long, value_name = "COUNT")]
    pub keep_daily: Option<u16>,
    /// The same for weeks [default: 4, or the previous setting]
    #[arg(long, value_name = "COUNT")]
    pub keep_weekly: Option<u16>,
    /// The same for months [default: 6, or the previous setting]
    #[arg(long, value_name = "COUNT")]
    pub keep_monthly: Option<u16>,
    /// Keep the backups of a deleted claim for this long [default: 30, or the previous setting]
    #[arg(long, value_name = "DAYS")]
    pub keep_deleted_days: Option<u16>,
    /// Time between restore drills; 0 disables them [default: 7, or the previous setting]
    #[arg(long, value_name = "DAYS")]
    pub drill_days: Option<u16>,
    /// Take the store from another copy of this cluster, whose backups, floating addresses and CronJobs then stop
    #[arg(long)]
    pub take_over: bool,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// `barque backup credentials`.
#[derive(Debug, Args)]
pub struct CredentialsArgs {
    /// File with the new access key, as for `barque backup enable`
    pub file: PathBuf,
    /// Recovery file to update or to write
    #[arg(long, value_name = "FILE")]
    pub recovery_file: PathBuf,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// `barque backup list`, `now`, `drill` and `prune`.
#[derive(Debug, Args)]
pub struct SelectionArgs {
    /// Only pvc/NAME, or only state
    #[arg(value_parser = parse_subject)]
    pub subject: Option<SubjectName>,
    /// Namespace of the claim; without a claim, only the claims in this namespace
    #[arg(short, long)]
    pub namespace: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque backup cancel`.
#[derive(Debug, Args)]
pub struct CancelArgs {
    /// pvc/NAME, or state
    #[arg(value_parser = parse_subject)]
    pub subject: SubjectName,
    /// Namespace of the claim
    #[arg(short, long)]
    pub namespace: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// `barque backup dump`.
#[derive(Debug, Args)]
pub struct DumpArgs {
    /// pvc/NAME
    #[arg(value_parser = parse_claim)]
    pub claim: String,
    /// Namespace of the claim
    #[arg(short, long)]
    pub namespace: Option<String>,
    /// Use the newest dump up to this time, which is in UTC unless it has an offset
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub at: Option<Timestamp>,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// `barque restore`.
#[derive(Debug, Args)]
// The group `elsewhere` lets `--keep-references` require `--as` or `--from`.
#[command(group(ArgGroup::new("elsewhere").args(["copy", "from"]).multiple(true)))]
pub struct RestoreArgs {
    /// pvc/NAME; namespace/NAME; or node/NAME, for the claims of a lost node
    // With `--resume-cronjobs`, clap supplies the target `cronjobs`, so the code reads only this field.
    #[arg(value_parser = parse_target, required = false, required_unless_present = "resume_cronjobs")]
    #[arg(default_value_if("resume_cronjobs", "true", "cronjobs"))]
    pub target: Target,
    /// Restore nothing, but resume the CronJobs that a restore has suspended
    #[arg(long, conflicts_with = "target")]
    resume_cronjobs: bool,
    /// Namespace of the claim, or of the CronJobs
    #[arg(short, long)]
    pub namespace: Option<String>,
    /// Use the newest backups up to this time, which is in UTC unless it has an offset
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub at: Option<Timestamp>,
    /// Restore from the store of another cluster, which is only read; FILE is that cluster's recovery file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cancel", "volume"])]
    pub from: Option<PathBuf>,
    /// Restore beside the original, as a claim or a namespace of this name
    #[arg(long = "as", value_name = "NAME", value_parser = parse_name)]
    pub copy: Option<String>,
    /// Give the claim this size, such as 20Gi
    #[arg(long, value_parser = parse_size)]
    pub size: Option<i64>,
    /// Create the claims of a namespace that have no backup with empty volumes
    #[arg(long)]
    pub without_data: bool,
    /// Create and start the objects of a namespace's copy even if they point to the original
    #[arg(long, requires = "elsewhere")]
    pub keep_references: bool,
    /// Also restore the roles of users, groups and existing service accounts that may have been removed since the backup
    #[arg(long)]
    pub with_access: bool,
    /// Restore a claim that was restored within a week, or from the same backup
    #[arg(long)]
    pub again: bool,
    /// Restore the intact files of a damaged backup, and name the others
    #[arg(long)]
    pub skip_damaged: bool,
    /// Stop the claim's pods without first downloading the backup to verify it
    #[arg(long, conflicts_with_all = ["copy", "volume", "cancel"])]
    pub skip_verify: bool,
    /// Give the claim this volume back, which an earlier restore has replaced
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    #[arg(conflicts_with_all = ["at", "copy", "size", "again", "skip_damaged", "cancel"])]
    pub volume: Option<String>,
    /// Cancel the restore of a claim, and give it its former volume back
    #[arg(long, conflicts_with_all = ["at", "copy", "size", "dry_run", "skip_damaged"])]
    pub cancel: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask on a terminal
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// The flags of a restore of the whole cluster. The command has an argument `recovery_file`.
// These flags are flattened into another command, which must define the `recovery_file` that `requires` names.
#[derive(Debug, Args)]
pub struct SiteArgs {
    /// Restore the newest backups up to this time, which is in UTC unless it has an offset
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "recovery_file")]
    pub at: Option<Timestamp>,
    /// Only read the store, and leave it and the floating addresses to the original cluster
    #[arg(long, requires = "recovery_file")]
    pub rehearsal: bool,
    /// Restore only the state, because the nodes and their volumes have survived
    #[arg(long, requires = "recovery_file", conflicts_with = "rehearsal")]
    pub state_only: bool,
    /// Also restore NFS and CSI claims, to local volumes, because their servers are lost too
    #[arg(long, requires = "recovery_file", conflicts_with = "state_only")]
    pub all_claims: bool,
}

/// The state or a claim.
#[derive(Debug, Clone)]
pub enum SubjectName {
    State,
    Claim(String),
}

/// What `barque restore` restores.
#[derive(Debug, Clone)]
pub enum Target {
    Claim(String),
    Namespace(String),
    Node(String),
    /// `--resume-cronjobs`, or its former spelling `cronjobs`.
    CronJobs,
}

fn parse_target(text: &str) -> Result<Target, String> {
    let (kind, name) = text.split_once('/').unwrap_or((text, ""));
    match (kind.to_ascii_lowercase().as_str(), name.is_empty()) {
        ("pvc" | "persistentvolumeclaim" | "persistentvolumeclaims", false) => parse_name(name).map(Target::Claim),
        ("ns" | "namespace" | "namespaces", false) => parse_name(name).map(Target::Namespace),
        ("no" | "node" | "nodes", false) => parse_name(name).map(Target::Node),
        ("cronjobs", true) => Ok(Target::CronJobs),
        _ => Err("use pvc/NAME, namespace/NAME, node/NAME or --resume-cronjobs".into()),
    }
}

fn parse_claim(text: &str) -> Result<String, String> {
    if let Ok(Target::Claim(name)) = parse_target(text) { Ok(name) } else { Err("use pvc/NAME".into()) }
}

fn parse_subject(text: &str) -> Result<SubjectName, String> {
    if text == "state" { Ok(SubjectName::State) } else { parse_claim(text).map(SubjectName::Claim) }
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty() && text.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'));
    if is_valid { Ok(text.to_owned()) } else { Err("a name has lower-case letters, digits, '-' and '.'".into()) }
}

/// Parses a Kubernetes quantity such as `20Gi`, and returns the number of bytes.
fn parse_size(text: &str) -> Result<i64, String> {
    let bytes = text.parse::<Quantity>().ok().map(Quantity::to_bytes);
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| "use a size such as 500Mi or 20Gi".into())
}

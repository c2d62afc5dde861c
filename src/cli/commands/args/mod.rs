//! The command line: commands, flags and their help texts.
//!
//! Doc comments of commands and flags are their help. A top-level command's first paragraph must fit one line of
//! `barque --help`, where `help.rs` puts it under a heading. Some commands have their flags in an `args.rs` beside their code.

mod credentials;
mod doctor;
pub mod examples;
#[cfg(test)]
mod former_spellings;
pub mod help;
mod hollow;
mod local;
mod maintenance;
mod master;
mod network;
mod node;
mod notify;
mod operations;
mod program;
mod setup;
mod storage;
#[cfg(test)]
mod tests;
mod user;

use clap::{Parser, Subcommand};

pub use self::credentials::{KeysArgs, KeysCommand, KeysReplaceArgs, KubeconfigArgs, TokenArgs, TokenCommand};
pub use self::doctor::{DoctorArgs, Role};
pub use self::hollow::HollowArgs;
pub use self::local::{DownArgs, UpArgs};
pub use self::maintenance::{
    CheckLevel, DrainArgs, LeaveArgs, RebalanceArgs, RebalanceSwitch, StatusArgs, UpgradeArgs, UpgradeCommand,
};
pub use self::master::{MasterArgs, MasterCommand, MasterRebuildArgs, MasterRemoveArgs, MasterRestoreArgs};
pub use self::network::{
    ApiAddressCommand, ApiNameCommand, EncryptionAction, IngressCommand, NetArgs, NetCommand, NetEncryptionArgs,
    NetWhyArgs,
};
pub use self::node::{GatewayArgs, NodeArgs};
pub use self::notify::{NotifyCommand, NotifyEnableArgs};
pub use self::operations::{
    ControlArgs, MaintenanceCommand, RebootArgs, RebootCommand, ScheduleArgs, StartArgs, UpgradeApplyArgs,
};
pub use self::program::{CompletionArgs, ManArgs, VersionArgs};
pub use self::setup::{InitArgs, JoinArgs, MachineArgs, Roles};
pub use self::storage::{
    BackupArgs, BackupCommand, BackupCreateArgs, BackupFileCommand, BackupKeysArgs, BackupVerifyArgs, VolumeCommand,
};
pub use self::user::{IssueArgs, UserAddArgs, UserCommand, UserRemoveArgs, UserRenewArgs};
use crate::access::args::{AccessArgs, AuthCommand, LoginArgs, LogoutArgs, RevokeArgs};
pub use crate::admin::backup_store::args::SiteArgs;
use crate::admin::backup_store::args::{RestoreArgs, SiteCommand};
use crate::admin::image::args::ImageCommand;
pub use crate::flags::AdministratorOptions;
use crate::insight::args::{DashboardArgs, HistoryArgs, PlanArgs, UndeleteArgs, WhyArgs};
pub use crate::output::Output;

/// A highly available container orchestrator with the Kubernetes API.
#[derive(Debug, Parser)]
#[command(name = "barque", version = crate::version::line(), about, disable_help_subcommand = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

/// One command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a cluster on this machine
    ///
    /// Prints the command that joins other machines to it.
    Init(InitArgs),
    /// Join this machine to a cluster
    ///
    /// The machine is named after its host name. If that name is taken, the address is appended, as in
    /// `debian-10-0-0-2`. Machines with the same host name that join simultaneously need the same token, or each its
    /// own --name.
    ///
    /// A master that has never received the log cannot change its address: empty its data directory, and join it again.
    /// A node without `node.json` uses up another cluster's token before it refuses to join.
    Join(JoinArgs),
    /// Start a local cluster, or restart its stopped processes
    ///
    /// It chooses free address ranges itself. The nodes listen on 127.0.0.11 and following, their `ExternalIP`. Pods
    /// reach a node at its `InternalIP`, and masters through the Service `kubernetes`.
    ///
    /// You can move or copy the directory of a stopped cluster. This command turns a copy into a separate cluster, with
    /// its own ID and ports. It can mistake a process that is just exiting for a running one; if so, run it again.
    Up(UpArgs),
    /// Stop a local cluster and remove its containers
    ///
    /// It deletes the pods' in-memory volumes, as a reboot does. Volumes on disk are kept. If another tool has added
    /// credentials to the cluster's `kubeconfig`, --delete-data first saves that file as `kubeconfig.before-N`.
    Down(DownArgs),
    /// Drain this machine and remove it from its cluster
    ///
    /// The machine is cleaned, but its data are kept.
    ///
    /// It keeps images. --delete-data keeps the backups in `copyTo`, and follows no mount point or link. Kubeconfig
    /// entries are removed only for root and the `sudo` user. Kubeconfigs from before the last renewal stay valid until
    /// `barque revoke` ends them.
    ///
    /// It refuses if a running service's file in `/etc/barque` does not lead to its data: correct the file, or remove
    /// the member by hand. On a node-only machine, it cannot delete a Node with an administrator's taints or
    /// `kubernetes.io` labels, and prints the command instead.
    ///
    /// For ten minutes after a clone has taken over a node, it needs --force there, and cleans only this machine. After
    /// moving a disk, wait instead. On a clone whose master still runs, as in its first seconds, it may remove the
    /// original.
    Leave(LeaveArgs),
    /// Empty a node for maintenance, starting replacements first
    ///
    /// Shows first which workloads will be down all the same. If it is interrupted, run it again.
    Drain(DrainArgs),
    /// Show the leader, masters, nodes and current problems
    ///
    /// Works without a quorum.
    ///
    /// With a backup store, and in a local cluster, missing backup files and unsaved keys are not reported. A store on
    /// a master's own disk still gives `no-backup-copy`. In a local cluster, `single-master` is info; only --dir
    /// recognizes one.
    ///
    /// A node with an expired certificate appears only as not Ready. The command cannot tell whether exported keys or
    /// backup copies still exist.
    Status(StatusArgs),
    /// Name the root cause of a problem, or list all problems
    ///
    /// Exits with 3 if there are problems.
    Why(WhyArgs),
    /// Preview manifests, a drain or the loss of a node
    ///
    /// Changes nothing. Exits with 3 if something would hang.
    Plan(PlanArgs),
    /// Show who changed what and when, as diffs
    History(HistoryArgs),
    /// Bring back a deleted object or namespace
    ///
    /// A namespace comes back with its objects and local volumes.
    Undelete(UndeleteArgs),
    /// Serve the dashboard on this machine, or to a team at a URL
    ///
    /// On this machine, it has the permissions of a kubeconfig.
    ///
    /// A workload's log has its failing pods, then the newest. It needs the rights to list them and their ReplicaSets
    /// or Jobs. A node keeps the last 50 MB of a container's log, including about 70 bytes of metadata for each line,
    /// and one previous instance. A session can run two downloads at once, and a master eight.
    ///
    /// A tab polls a log every 1 to 4 s, depending on the number of pods. After over 500 new lines or 256 KiB it skips
    /// to the newest; the others remain as older lines. The page holds 3,000 lines, and shows and searches the first 16
    /// KiB of each. Colors are reduced to nine legible hues. Other escape sequences are removed, and all of them from
    /// quotes in findings, events and backups' failures.
    ///
    /// A master that takes over 300 ms to answer, while another is faster, is shown as unreachable.
    Dashboard(DashboardArgs),
    /// Check this machine and its connections to the cluster
    ///
    /// Shows how to fix each problem. Exits with 1 on a failure.
    Doctor {
        #[command(flatten)]
        args: DoctorArgs,
        /// Output format
        #[arg(short, long, value_enum, default_value_t = Output::Text)]
        output: Output,
    },
    /// Run, remove, rebuild or restore a master
    Master(MasterArgs),
    /// Run a node agent
    Node(NodeArgs),
    /// Run a local proxy that forwards to a healthy master
    Gateway(GatewayArgs),
    /// Run simulated nodes for a capacity test
    ///
    /// Containers start at once and run until stopped, or as `sleep N` and `exit N` say. Probes succeed, any runtime
    /// handler is accepted, and only images with `missing` in their name are absent. Pods get no traffic, logs, exec,
    /// port forwarding or volumes, and their IPs are from 240.0.0.0/5. DaemonSets that tolerate all taints get a pod
    /// on every simulated node.
    ///
    /// Such a node costs the masters less than a real one, which also watches Services, EndpointSlices and Nodes, and
    /// refreshes ConfigMaps, Secrets and tokens. One process starts 64 pods and sends 128 requests at a time, and its
    /// events lag; for more load, run several. Certificates are not renewed, so restart the process after
    /// `barque keys replace`.
    ///
    /// To simulate a failure, run more nodes in a second process, as with `--nodes 50 --prefix doomed`, and kill it
    /// with SIGKILL. The cluster treats them as dead machines. If they are more than 55% of all nodes, evictions pause
    /// on real nodes too. A new process with the same prefix adopts them once they are NotReady. To remove them
    /// instead, run `kubectl delete nodes -l barque.io/hollow=doomed`.
    Hollow(HollowArgs),
    /// Manage join tokens
    Token(TokenArgs),
    /// List, rotate and replace the cluster's keys
    ///
    /// The keys that sign service account tokens are in an encrypted Secret in `kube-system`. Deleting it invalidates
    /// every service account token.
    Keys(KeysArgs),
    /// Set, show or remove the floating IP address of the API
    ///
    /// At that address, the API survives the loss of any master.
    ///
    /// A leader that cannot announce the address, as with a link that is down, hands over to a healthy master that can.
    /// If there is none, or another host answers for the address, `barque status` reports `api-address-down`. A link
    /// that is up but carries nothing, as in a wrong VLAN, is not detected.
    ApiAddress {
        #[command(subcommand)]
        command: ApiAddressCommand,
    },
    /// Add, list or remove public DNS names and addresses of the API
    ///
    /// For a single kubeconfig, `barque kubeconfig --servers HOST:PORT` is enough: it sets `tls-server-name` if the
    /// certificates may lack the host.
    ///
    /// Behind NAT, `barque status` checks only the masters that it reaches. `master remove`, `keys replace` and changes
    /// of the floating address must reach the leader, and `upgrade` every master; otherwise run them on a master.
    ///
    /// A proxy that routes by TLS server name must also accept `kubernetes`, which the kubeconfigs of logins send.
    ApiName {
        #[command(subcommand)]
        command: ApiNameCommand,
    },
    /// Send problems to a chat room, and a heartbeat to a monitor
    ///
    /// So that no name becomes a link or a mention, messages write `example[.]com` and `[at]`. Undo that in commands
    /// that you copy.
    ///
    /// The leader sends at most one message a minute. A finding has ended after a minute's absence, or ten if it had
    /// come back within half an hour. A request fails after ten seconds or without a 2xx status. `Retry-After` counts
    /// up to an hour.
    Notify {
        #[command(subcommand)]
        command: NotifyCommand,
    },
    /// Show the copies of volumes, or promote a stale one
    Volume {
        #[command(subcommand)]
        command: VolumeCommand,
    },
    /// Put container images on the nodes, without a registry
    ///
    /// The cluster keeps each imported image on two nodes and in the backup store, and other nodes fetch it when a pod
    /// needs it. Pods use it by its name, in every namespace and with every pull policy.
    ///
    /// Another node fetches an imported image 30 seconds after one of its two nodes has stopped being Ready, after five
    /// minutes if that node has announced a reboot, and at once if it is cordoned. A drain does not wait for that. A
    /// cluster can have 4,096 imported names.
    ///
    /// The node for a standby copy meets the pod's node affinity, taints, host ports, requests and volumes; for a
    /// replicated volume it is the secondary. Pod affinity and spread constraints are not considered, and no capacity
    /// is reserved. A replacement that starts elsewhere fetches the image from that node. Disk pressure removes standby
    /// copies first, and never the two copies of an imported image.
    ///
    /// On a node, the copies have tags in the registry `images.barque.invalid`, which pods cannot name. `docker image
    /// prune --all` removes those that no container uses; the cluster then copies them again if another node still has
    /// them.
    ///
    /// The backup store gets each imported image at once, and a restored site knows it after the next backup of the
    /// state, within a minute. A removed or replaced image stays there as long as a kept backup of the state names it.
    /// Restoring a namespace brings no images.
    ///
    /// A node sends three images at once and receives three. It skips a sender that is silent for ten seconds or slower
    /// than 256 KiB/s, unless that is the last one. With Docker's classic store, a sender needs disk space for a
    /// temporary copy. No node sends an image while the masters are down. A copy that nothing refers to is removed
    /// after ten minutes, and an upload whose import failed after an hour.
    Image {
        #[command(subcommand)]
        command: ImageCommand,
    },
    /// Enable, show or disable the Ingress controller (Traefik)
    ///
    /// It also serves the Gateway API.
    Ingress {
        #[command(subcommand)]
        command: IngressCommand,
    },
    /// Back up the state and the volumes, and verify backups
    Backup(BackupArgs),
    /// Restore a claim, a namespace or a lost node's claims
    ///
    /// The data come from the backup store. For a whole cluster, see `barque init --restore` and `barque master restore`.
    ///
    /// A claim that is too small needs --size; those of a namespace or a node grow by themselves. A restore stops when
    /// its disk has 256 MiB left: free up space, or cordon the node and repeat it. A failed restore is retried while
    /// its pods wait; choose another backup with --at, or use --cancel.
    ///
    /// The former volume can be deleted for space only with the reclaim policy `Delete`, a Ready and uncordoned node, a
    /// scheduled pod, an undamaged backup, and a store that this cluster writes to. If only `volumesSize` was too
    /// small, --volume still works for a day. A cancelled --volume leaves the volume that it named until you delete it.
    ///
    /// With --from, a directory store must be mounted on every master. Repeat the command if the other cluster prunes
    /// the backup.
    ///
    /// The restore of a namespace, and `barque undelete`, adapt to changes in the cluster. A Service gets a new port or
    /// cluster IP if an allocated node port is taken, or a port or cluster IP is out of range. If one that you chose is
    /// taken, the Service fails until you free it. If a CRD no longer serves an object's version, the object gets a
    /// served one, unless that lacks a field or needs a conversion webhook.
    ///
    /// If a webhook does not answer, its objects are retried for 90 s after the workloads; a claim stops the command.
    /// The dependents of a cluster-wide owner that is gone return without it. If the namespace was recreated, the
    /// command says so, names its missing labels, and restores the settings of an untouched `default` ServiceAccount.
    Restore(RestoreArgs),
    /// Resume a cluster that has withdrawn for its restored copy
    Site {
        #[command(subcommand)]
        command: SiteCommand,
    },
    /// Diagnose and encrypt the pod network
    Net(NetArgs),
    /// Spread pods over the nodes again, without downtime
    ///
    /// Moves pods of Deployments whose replicas share a node or zone, and pods of nodes that are much fuller than others.
    /// Each replacement is ready before its pod stops. Exits with 1 if a move fails.
    ///
    /// At once, there is at most one move for each Deployment, two to each node, and 100 in all. Containers without
    /// requests count as 100m and 200Mi. A node where a replacement cannot start is skipped for an hour.
    ///
    /// A cordoned node delays automatic rebalancing for an hour, and while it has workloads. A restored site spreads
    /// its pods until ten minutes after its last node joins: for an hour if nodes are missing, and for 12 hours while
    /// Deployments are unready.
    Rebalance(RebalanceArgs),
    /// Apply, check and finish a rolling upgrade
    Upgrade(UpgradeArgs),
    /// Reboot machines in turn, moving their pods first
    ///
    /// Each machine is cordoned, drained, rebooted and uncordoned. Masters go one at a time; then one node, then up to
    /// a tenth of the nodes together. Nodes that are down are skipped and named. A cordon that you have set stays.
    /// Rebalancing follows.
    ///
    /// A machine stops only while the other masters are current, no restore or key replacement runs, and evictions are
    /// not paused. Its replicated volumes must be in sync, none of its volumes may be moving, and its pods must fit
    /// elsewhere. Unavoidable outages are those of the API with one or two masters, of pods without a controller or
    /// with local volumes, of workloads whose only pod cannot move, and of Jobs that an eviction fails for good. The
    /// preview also names the emptyDir volumes whose data is lost, as `barque drain` does, but they need no flag.
    ///
    /// Pods with local volumes are evicted last. A pod whose move has failed keeps running if its eviction would be an
    /// outage, unless you pass --allow-downtime. The preview plans drains for about 20 seconds; later nodes are planned
    /// at their turn.
    ///
    /// The leader does the work, so closing this command stops nothing. While a node reboots, its replicas are rebuilt
    /// elsewhere only after 30 minutes. The machines of `barque up` are never rebooted.
    ///
    /// Exits with 3 if the reboot cannot start, also with --dry-run; with 4 if it halts; and with 5 if it is cancelled.
    Reboot(RebootArgs),
    /// Show, resume or cancel a rolling reboot or upgrade
    ///
    /// A cluster has one operation at a time. A halted operation completes the steps that have begun, and stops no
    /// further machine. An upgrade cannot be cancelled once its installation has begun: resume it, and then apply the
    /// previous package.
    ///
    /// An operation halts if a machine may not stop for 15 minutes, is not drained in 15, does not boot in 20, or if
    /// its volumes and workloads do not recover in 30. Staging and installing a package may take 15 minutes each, the
    /// backup 10, and a return 6. A trial that takes over 5 minutes fails, and all machines return. `skip` returns a
    /// machine that is on trial first.
    ///
    /// While an operation advances, masters cannot join or be removed, and `barque keys replace` is refused. During an
    /// upgrade, so is the restore of a volume. A rebuild or restore of the cluster ends the operation.
    ///
    /// A command that follows the operation exits with 4 if it halts, and with 5 if it was taken back or cancelled.
    /// `cancel` itself then exits with 0.
    Maintenance {
        #[command(subcommand)]
        command: MaintenanceCommand,
    },
    /// Add, renew, remove and list users
    User {
        #[command(subcommand)]
        command: UserCommand,
    },
    /// Install this machine's kubeconfig, update one, or print one
    ///
    /// Without --install or --update, it prints an administrator's kubeconfig, and runs only on a master. For other people, use `barque user add`.
    Kubeconfig(KubeconfigArgs),
    /// List who has access, by which credential, and until when
    Access(AccessArgs),
    /// Revoke one credential, or all of a user or a node
    ///
    /// Open streams end. Roles remain: `barque user remove` also ends those.
    Revoke(RevokeArgs),
    /// Log in at the cluster's identity provider
    ///
    /// Writes a kubeconfig for kubectl and barque.
    Login(LoginArgs),
    /// End the session of `barque login`
    Logout(LogoutArgs),
    /// Configure single sign-on with OIDC, and check tokens
    Auth {
        #[command(subcommand)]
        command: AuthCommand,
    },
    /// Show the release, commit, API version and data format
    Version(VersionArgs),
    /// Print a shell completion script
    Completion(CompletionArgs),
    /// Print the man page, or write all pages to a directory
    Man(ManArgs),
}

impl Command {
    /// Number of worker threads: a master and hollow nodes scale with the machine, all other commands use two.
    pub fn threads(&self) -> usize {
        match self {
            Self::Master(MasterArgs { command: None, .. }) | Self::Hollow(_) => {
                std::thread::available_parallelism().map_or(2, |cores| cores.get().clamp(2, 8))
            }
            _ => 2,
        }
    }

    /// Whether the process is latency-sensitive: a master (elections) or a gateway (all client requests).
    pub fn is_waited_for(&self) -> bool {
        matches!(self, Self::Master(MasterArgs { command: None, .. }) | Self::Gateway(_))
    }
}

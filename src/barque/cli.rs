//! The command line: commands, flags and their help texts.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::logging::LogArgs;

/// A container orchestrator that speaks the Kubernetes API and stays up.
#[derive(Debug, Parser)]
#[command(name = "barque", version = crate::version::line(), about, disable_help_subcommand = true)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// One command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a local cluster of separate processes, or what of it is not running
    Up(UpArgs),
    /// Stop a local cluster and remove its containers
    Down(DownArgs),
    /// Show the leader, the masters, the nodes, and everything that needs attention; works without a quorum
    Status(StatusArgs),
    /// Run a master, or remove one from the cluster
    Master(MasterArgs),
    /// Run a node agent
    Node(NodeArgs),
    /// Run a local endpoint that passes connections on to a healthy master
    Gateway(GatewayArgs),
    /// Make join tokens
    Token(TokenArgs),
    /// Show and rotate the keys that seal Secrets
    Keys(KeysArgs),
    /// Make, list and check backups of the cluster
    Backup(BackupArgs),
    /// Find faults in the network of pods, and say what to do about them
    Net(NetArgs),
    /// Go to another release, a machine at a time
    Upgrade(UpgradeArgs),
    /// Print an administrator's kubeconfig from a master's data folder, or update the masters in one
    Kubeconfig(KubeconfigArgs),
    /// Show the release, its commit, the Kubernetes version that it speaks, and the format of its data
    Version(VersionArgs),
    /// Print the completions of a shell
    Completion(CompletionArgs),
    /// Print the manual page, or write a page for each command into a folder
    Man(ManArgs),
}

impl Command {
    /// Worker threads: a master uses the machine, the others are small and stay so.
    pub fn threads(&self) -> usize {
        match self {
            Self::Master(MasterArgs { command: None, .. }) => {
                std::thread::available_parallelism().map_or(2, |cores| cores.get().clamp(2, 8))
            }
            _ => 2,
        }
    }
}

impl Command {
    /// Whether others wait for the process: the other masters in an election, and every client for the gateway.
    pub fn is_waited_for(&self) -> bool {
        matches!(self, Self::Master(MasterArgs { command: None, .. }) | Self::Gateway(_))
    }
}

/// `barque up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Number of masters
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub masters: u8,
    /// Number of node agents
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(0..=50))]
    pub nodes: u8,
    /// Folder of the cluster
    #[arg(long, default_value = ".barque")]
    pub dir: PathBuf,
    /// What runs containers; auto takes Docker where an engine answers
    #[arg(long, value_enum, default_value_t = RuntimeChoice::Auto)]
    pub runtime: RuntimeChoice,
    /// Give pods and Services of a new cluster IPv6 addresses as well
    #[arg(long)]
    pub ipv6: bool,
    /// Timers of new masters, as under `timers` in a master's configuration: '{electionMsMin: 1000, electionMsMax: 2000}'
    #[arg(long, env = "BARQUE_TIMERS", value_name = "YAML")]
    pub timers: Option<String>,
    /// Whether containers that name no seccomp profile get Docker's; false leaves them unconfined, as Kubernetes does
    /// [default: true, or the cluster's last choice]
    #[arg(long, value_name = "BOOL")]
    pub seccomp_default: Option<bool>,
    /// Return once every node is Ready, instead of showing a live status
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub log: LogArgs,
}

/// What runs containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuntimeChoice {
    /// Docker where an engine answers, else simulated
    Auto,
    /// Docker
    Docker,
    /// Simulated: nothing really runs
    Sim,
}

impl RuntimeChoice {
    /// The choice as the runtime crate names it.
    pub fn backend(self) -> runtime::Backend {
        match self {
            Self::Auto => runtime::Backend::Auto,
            Self::Docker => runtime::Backend::Docker,
            Self::Sim => runtime::Backend::Sim,
        }
    }
}

/// `barque down`.
#[derive(Debug, Args)]
pub struct DownArgs {
    /// Folder of the cluster
    #[arg(long, default_value = ".barque")]
    pub dir: PathBuf,
    /// Remove the cluster's data too; other files in the folder are kept
    #[arg(long)]
    pub purge: bool,
}

/// Form of output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people
    Text,
    /// For programs; stable
    Json,
}

/// `barque status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Folder of a local cluster
    #[arg(long, default_value = ".barque")]
    pub dir: PathBuf,
    /// Kubeconfig of a cluster elsewhere, instead of --dir [default: that of kubectl, where no local cluster is]
    #[arg(long, conflicts_with = "dir")]
    pub kubeconfig: Option<PathBuf>,
    /// Exit with 1 if there is a finding of this severity or above [default: warning]
    #[arg(long, value_enum, value_name = "SEVERITY", num_args = 0..=1, default_missing_value = "warning")]
    pub check: Option<CheckLevel>,
    /// Form of output
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// The lowest severity that fails `barque status --check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum CheckLevel {
    /// The cluster works, but survives or recovers from less than it should
    Warning,
    /// The cluster does not work, or is about to stop or to lose data
    Critical,
}

/// `barque master`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct MasterArgs {
    /// Configuration file; config/master.yaml is a commented sample
    #[arg(long, required = true)]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub log: LogArgs,
    /// What to do instead of running a master.
    #[command(subcommand)]
    pub command: Option<MasterCommand>,
}

/// `barque master …`.
#[derive(Debug, Subcommand)]
pub enum MasterCommand {
    /// Remove a master for good, dead or alive; a leader hands over first
    Remove(MasterRemoveArgs),
    /// Go on with one master alone, after the others are lost for good; it must not run
    Rebuild(MasterRebuildArgs),
    /// Go on from a backup on an empty machine, after all masters are lost
    Restore(MasterRestoreArgs),
}

/// `barque master rebuild`.
#[derive(Debug, Args)]
pub struct MasterRebuildArgs {
    /// Configuration file of the master that stays
    #[arg(long)]
    pub config: PathBuf,
    /// Name of a master that is lost for good; once for each other master
    #[arg(long)]
    pub lost: Vec<String>,
    /// Go on from this master even if the cluster was rebuilt or restored without it; all changes since are lost
    #[arg(long)]
    pub accept_older_data: bool,
    /// Only say what the cluster would go on with
    #[arg(long)]
    pub dry_run: bool,
    /// Form of output
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque master restore`.
#[derive(Debug, Args)]
pub struct MasterRestoreArgs {
    /// Configuration file of the new master, whose data folder is empty
    #[arg(long)]
    pub config: PathBuf,
    /// The backup
    #[arg(long)]
    pub backup: PathBuf,
    /// The file with the keys of the cluster, from `barque backup keys`
    #[arg(long)]
    pub keys: PathBuf,
    /// Only say whether it can be restored
    #[arg(long)]
    pub dry_run: bool,
    /// Form of output
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: BackupCommand,
}

/// `barque backup …`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Make a backup now, beside those that masters make by themselves
    Create(BackupCreateArgs),
    /// Show the backups on each master
    List(AdministratorOptions),
    /// Read a whole backup and say whether it can be restored
    Verify(BackupVerifyArgs),
    /// Write the keys, without which no backup opens, to a file: keep it where no backup lies
    Keys(BackupKeysArgs),
}

/// `barque backup create`.
#[derive(Debug, Args)]
pub struct BackupCreateArgs {
    /// File here that gets a copy; only an earlier backup of the same cluster is overwritten
    #[arg(long)]
    pub to: Option<PathBuf>,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque backup verify`.
#[derive(Debug, Args)]
pub struct BackupVerifyArgs {
    /// The backup
    pub file: PathBuf,
    /// The file with the keys of the cluster: every Secret is opened as well
    #[arg(long)]
    pub keys: Option<PathBuf>,
    /// Form of output
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque backup keys`.
#[derive(Debug, Args)]
pub struct BackupKeysArgs {
    /// Data folder of a master on this machine
    #[arg(long, default_value = "/var/lib/barque/master")]
    pub dir: PathBuf,
    /// The file; one with other content is not overwritten
    #[arg(long)]
    pub to: PathBuf,
}

/// `barque master remove`.
#[derive(Debug, Args)]
pub struct MasterRemoveArgs {
    /// Its name, or its id where two have one name
    pub name: String,
    /// Only say whether it can be removed, and what would be left
    #[arg(long)]
    pub dry_run: bool,
    /// Others may have its disk: replace all keys that it holds, too
    #[arg(long)]
    pub untrusted: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque node`.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Configuration file, instead of or beside the flags; config/node.yaml is a commented sample
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// API addresses of masters, separated by commas, in any order
    #[arg(long, value_delimiter = ',')]
    pub masters: Vec<String>,
    /// Join token for nodes; needed at the first start only
    #[arg(long)]
    pub token: Option<String>,
    /// Name of the node [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Data folder [default: /var/lib/barque/node]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Address under which masters and other nodes reach this one [default: that of the default route]
    #[arg(long)]
    pub address: Option<IpAddr>,
    /// Address under which the world reaches this node, where a cloud translates it; load balancers show it
    #[arg(long)]
    pub external_address: Option<IpAddr>,
    /// What runs containers
    #[arg(long, value_enum)]
    pub runtime: Option<RuntimeChoice>,
    /// Seconds that joining may take; masters may still be coming up, or be electing
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    pub join_seconds: u32,
    #[command(flatten)]
    pub log: LogArgs,
}

/// `barque gateway`.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// API addresses of masters, separated by commas, in any order
    #[arg(long, value_delimiter = ',', required = true)]
    pub masters: Vec<String>,
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:7443")]
    pub listen: SocketAddr,
    /// Kubeconfig with the certificate authority of the masters, and with the user that reads their list from the
    /// cluster; without it the list stays as given, and the probes accept any certificate, which your own client still
    /// checks. That the cluster was rebuilt or restored is saved beside it, in KUBECONFIG.epoch
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub log: LogArgs,
}

/// `barque token`.
#[derive(Debug, Args)]
pub struct TokenArgs {
    /// What to do with tokens.
    #[command(subcommand)]
    pub command: TokenCommand,
}

/// `barque token …`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Make a join token and print it
    Create(TokenCreateArgs),
}

/// `barque token create`.
#[derive(Debug, Args)]
pub struct TokenCreateArgs {
    /// What the bearer may join as
    #[arg(long, value_parser = ["node", "master"])]
    pub role: String,
    /// Hours until it expires
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=8760))]
    pub hours: u32,
    /// How many machines may join with it; one that has to ask again counts once
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub uses: u32,
    /// Kubeconfig of an administrator [default: the files that KUBECONFIG names, else .barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
}

/// `barque keys`.
#[derive(Debug, Args)]
pub struct KeysArgs {
    /// What to do with the keys.
    #[command(subcommand)]
    pub command: KeysCommand,
}

/// `barque keys …`.
#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// Show the keys, and how many Secrets lie under each
    Show(AdministratorOptions),
    /// Make another key, and seal every Secret anew with it
    Rotate(AdministratorOptions),
    /// Replace all keys that masters hold, of certificates, tokens and Secrets, because others may have them
    Replace(KeysReplaceArgs),
}

/// `barque keys replace`.
#[derive(Debug, Args)]
pub struct KeysReplaceArgs {
    /// Refuse the former keys from now on, after all kubeconfigs and pods have the new ones
    #[arg(long)]
    pub finish: bool,
    /// With --finish, only say whether that is possible, and which nodes would have to join anew
    #[arg(long, requires = "finish")]
    pub dry_run: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// What commands of administrators have in common.
#[derive(Debug, Args)]
pub struct AdministratorOptions {
    /// Kubeconfig of an administrator [default: the files that KUBECONFIG names, else .barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Form of output
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque net`.
#[derive(Debug, Args)]
pub struct NetArgs {
    /// What to look at.
    #[command(subcommand)]
    pub command: NetCommand,
}

/// `barque net …`.
#[derive(Debug, Subcommand)]
pub enum NetCommand {
    /// Check that all nodes reach each other, their name servers and the API; ends with 1 if something is broken
    Check(AdministratorOptions),
    /// Follow the way from a pod to a Service, and show what fails first; ends with 1 if something does
    Why(NetWhyArgs),
}

/// `barque net why`.
#[derive(Debug, Args)]
pub struct NetWhyArgs {
    /// The pod that connects
    pub pod: String,
    /// The Service: NAME, NAME.NAMESPACE or its full DNS name, with or without one of its ports
    #[arg(value_name = "SERVICE[:PORT]")]
    pub service: String,
    /// Namespace of the pod, and of the Service if that names none
    #[arg(short, long, default_value = "default")]
    pub namespace: String,
    /// Kubeconfig of an administrator [default: the files that KUBECONFIG names, else .barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Form of output
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque upgrade`.
#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: UpgradeCommand,
}

/// `barque upgrade …`.
#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show which machine is next to get this release, and what is in the way; ends with 1 if something is
    Check(AdministratorOptions),
    /// Begin what this release adds, once every master runs it; there is no way back to an older one after that
    Finish(AdministratorOptions),
}

/// `barque kubeconfig`.
#[derive(Debug, Args)]
pub struct KubeconfigArgs {
    /// Data folder of a master on this machine
    #[arg(long, default_value = "/var/lib/barque/master")]
    pub dir: PathBuf,
    /// API addresses to put in, separated by commas; the first is the default context
    #[arg(long, value_delimiter = ',', required_unless_present = "update")]
    pub servers: Vec<String>,
    /// Print nothing, but replace the addresses of masters that have left or moved in this kubeconfig; works on any
    /// machine, and asks the cluster at the addresses in the file and at --servers
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "name"])]
    pub update: Option<PathBuf>,
    /// Name of the default context and its cluster, for one beside those of other clusters; the others add a number
    #[arg(long, default_value = "barque")]
    pub name: String,
}

/// `barque version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Form of output
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque completion`.
#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// The shell; for bash: source <(barque completion bash)
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

/// `barque man`.
#[derive(Debug, Args)]
pub struct ManArgs {
    /// Folder for the pages of all commands; without it the first page is printed, for: barque man | man -l -
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_grammar_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_contract_of_scripts_is_kept() {
        for line in [
            "barque up --masters 3 --nodes 3 --dir x --runtime sim --detach",
            "barque up --seccomp-default=false",
            "barque down --dir x --purge",
            "barque status --dir x -o json",
            "barque status --check -o json",
            "barque status --check=critical",
            "barque gateway --masters https://a:1,https://b:2",
            "barque kubeconfig --update config",
            "barque master --config f",
            "barque master --config f --log-level debug --log-format json",
            "barque master remove m2",
            "barque master remove m2 --dry-run --kubeconfig f -o json",
            "barque master rebuild --config f --lost m2 --lost m3 --dry-run -o json",
            "barque master restore --config f --backup b --keys k --dry-run -o json",
            "barque backup create --to b --kubeconfig f -o json",
            "barque backup list",
            "barque backup verify b --keys k -o json",
            "barque backup keys --dir d --to k",
            "barque node --masters a:1,b:2,c:3 --token t",
            "barque token create --role node",
            "barque token create --role master --uses 2 --hours 1",
            "barque keys show",
            "barque keys rotate --kubeconfig f -o json",
            "barque net check",
            "barque net check --kubeconfig f -o json",
            "barque net why web-1 api",
            "barque net why web-1 api.shop:http -n shop --kubeconfig f -o json",
            "barque upgrade check",
            "barque upgrade check --kubeconfig f -o json",
            "barque upgrade finish --kubeconfig f -o json",
            "barque kubeconfig --servers a:1",
            "barque kubeconfig --servers a:1 --name staging",
            "barque version -o json",
            "barque completion bash",
            "barque man --dir d",
        ] {
            assert!(Cli::try_parse_from(line.split(' ')).is_ok(), "{line}");
        }
        for line in [
            "barque",
            "barque up --masters 0",
            "barque master",
            "barque master remove",
            "barque master rebuild --lost m2",
            "barque up --runtime lxc",
            "barque token create --role king",
            "barque token create --role node --uses 0",
            "barque net why web-1",
        ] {
            let error = Cli::try_parse_from(line.split(' ')).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}

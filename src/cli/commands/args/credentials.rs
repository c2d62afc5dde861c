//! The flags of `barque token`, `barque keys` and `barque kubeconfig`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::flags::{self, AdministratorOptions};

/// `barque token`.
#[derive(Debug, Args)]
pub struct TokenArgs {
    #[command(subcommand)]
    pub command: TokenCommand,
}

/// `barque token …`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a join token and print it
    Create(TokenCreateArgs),
}

/// `barque token create`.
#[derive(Debug, Args)]
pub struct TokenCreateArgs {
    /// Role that the token grants
    #[arg(long, value_parser = ["node", "master"])]
    pub role: String,
    /// Lifetime of the token, from 1m to 365d
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = token_life)]
    expires: Duration,
    /// The former spelling of --expires, in hours
    #[arg(long, hide = true, conflicts_with = "expires", value_parser = clap::value_parser!(u64).range(1..=8760))]
    hours: Option<u64>,
    /// Number of machines that can join with the token; retries by the same machine count once
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub uses: u32,
    /// Print a complete `barque join` command, whose token includes the masters' addresses
    #[arg(long)]
    pub print_join_command: bool,
    /// Administrator's kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
}

impl TokenCreateArgs {
    /// The lifetime of the token, in either spelling.
    pub fn life(&self) -> Duration {
        self.hours.map_or(self.expires, Duration::from_hours)
    }
}

fn token_life(text: &str) -> Result<Duration, String> {
    let life = flags::duration(text)?;
    let allowed = Duration::from_mins(1)..=Duration::from_hours(365 * 24);
    if allowed.contains(&life) { Ok(life) } else { Err("choose between 1m and 365d".into()) }
}

/// `barque keys`.
#[derive(Debug, Args)]
pub struct KeysArgs {
    #[command(subcommand)]
    pub command: KeysCommand,
}

/// `barque keys …`.
#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// List encryption keys and the number of Secrets encrypted with each
    Show(AdministratorOptions),
    /// Create a new encryption key and re-encrypt all Secrets with it
    Rotate(AdministratorOptions),
    /// Replace the CA, token signing and Secret encryption keys after a compromise
    ///
    /// After --finish, a master that is down, or takes over 1.5 seconds to respond, refuses the old keys only once it
    /// has caught up.
    Replace(KeysReplaceArgs),
}

/// `barque keys replace`.
#[derive(Debug, Args)]
pub struct KeysReplaceArgs {
    /// Stop accepting the old keys; run this once all kubeconfigs and pods use the new ones
    #[arg(long)]
    pub finish: bool,
    /// With --finish, check that it is possible and list the nodes that would have to rejoin, without changing anything
    #[arg(long, requires = "finish")]
    pub dry_run: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque kubeconfig`.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("access").args(["role", "renew", "revoke"]).requires("user")))]
pub struct KubeconfigArgs {
    // The hidden flags are those that `barque user` has replaced: see `user/former_flags.rs`.
    /// Print a kubeconfig for this user, and replace the role that this command gave the user before
    #[arg(long, hide = true, value_name = "NAME", value_parser = flags::user_name)]
    #[arg(requires = "access", conflicts_with = "dir")]
    pub user: Option<String>,
    /// Role of the user
    #[arg(long, hide = true)]
    pub role: Option<String>,
    /// Limit the role to these namespaces
    #[arg(short, long, hide = true, value_delimiter = ',', requires = "user", conflicts_with_all = ["renew", "revoke"])]
    pub namespace: Vec<String>,
    /// Lifetime of the user's certificate
    #[arg(long, hide = true, value_name = "DURATION", value_parser = flags::certificate_life)]
    #[arg(requires = "user", conflicts_with = "revoke")]
    pub expires: Option<Duration>,
    /// Keep the role that this command gave the user
    #[arg(long, hide = true)]
    pub renew: bool,
    /// Remove the role that this command gave the user
    #[arg(long, hide = true)]
    pub revoke: bool,
    /// Kubeconfig of an administrator, for --user
    #[arg(long, hide = true, requires = "user")]
    pub kubeconfig: Option<PathBuf>,
    /// Write or renew this machine's own kubeconfig, in /etc/barque/kubeconfig and ~/.kube/config
    #[arg(long, exclusive = true)]
    pub install: bool,
    /// API addresses to write, separated by commas; the first is the default context [default: the API's names, its
    /// floating address, then the masters]
    #[arg(long, value_delimiter = ',')]
    pub servers: Vec<String>,
    /// User name of the administrator, by which the audit log and `barque revoke` know it [default: admin]
    #[arg(long, value_name = "NAME", value_parser = flags::user_name, conflicts_with_all = ["user", "update"])]
    pub admin_name: Option<String>,
    /// Data directory of a master on this machine, whose keys sign the administrator's certificate
    #[arg(long, default_value = "/var/lib/barque/master")]
    pub dir: PathBuf,
    /// Replace the addresses of masters that have left or moved in this kubeconfig; asks the cluster at the addresses in
    /// the file and at --servers
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "context_name", "user"])]
    pub update: Option<PathBuf>,
    /// Name of the default context and its cluster; the other contexts add a number
    #[arg(long, alias = "name", value_name = "NAME", default_value = "barque")]
    pub context_name: String,
}

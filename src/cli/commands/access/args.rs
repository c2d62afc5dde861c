//! The flags of `barque access`, `revoke`, `auth`, `login` and `logout`. The comments on fields are their help texts.
//!
//! An *issuer* is an OIDC provider that the cluster trusts, and a *session* is the bearer token that `barque login`
//! gets. The flag `--issued` is unrelated to issuers: it means the credentials that a user has created for others.

use std::path::PathBuf;
use std::time::Duration;

use access_model::api::Target;
use clap::{Args, Subcommand};
use identity::names;

use crate::flags::{self, AdministratorOptions};

/// `barque access`.
#[derive(Debug, Args)]
pub struct AccessArgs {
    /// Also list the certificates of nodes, and the revocations
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque revoke`.
#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// user/NAME or node/NAME for all credentials so far; id/ID for one that `barque access` lists
    #[arg(value_parser = target, required_unless_present = "certificate", conflicts_with = "certificate")]
    pub target: Option<Target>,
    /// Revoke the certificate in this PEM file, or that of this kubeconfig's current context
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Also revoke what the user has issued: tokens of service accounts with their Secrets, join tokens, and other users' certificates
    #[arg(long, conflicts_with = "certificate")]
    pub issued: bool,
    /// Revoke the name as it is typed, even if it was probably meant for another user
    #[arg(long, conflicts_with = "certificate")]
    pub exact: bool,
    /// Also if that revokes the credential that this command uses
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque auth`.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Accept the users of an OIDC provider. Their names and groups get the prefix "oidc:". A repeated run keeps what it does not name
    Oidc(OidcArgs),
    /// Replace all issuers by those in an AuthenticationConfiguration
    Apply {
        /// The file, in YAML or JSON; - is standard input
        #[arg(short, long, value_name = "FILE")]
        filename: PathBuf,
        /// Let people log in at the issuer that has this audience [default: as before]
        #[arg(long, value_name = "ID")]
        login_client: Option<String>,
        #[command(flatten)]
        login: LoginSettings,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Print the AuthenticationConfiguration, and check that a master can fetch each issuer's keys
    Show(AdministratorOptions),
    /// Read a token from standard input, and show its identity, the claims that it lacks, or the rule that refuses it; exits with 1 if it is refused
    Check(AdministratorOptions),
    /// Let a revoked user log in again at a provider that does not say when users have authenticated. End the user's sessions at the provider first
    Readmit {
        /// The user name with its prefix, as in oidc:alice
        user: String,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Turn OIDC off. Certificates and tokens of service accounts keep working
    Disable(ChangeArgs),
}

/// `barque auth oidc`.
#[derive(Debug, Args)]
pub struct OidcArgs {
    /// The provider's issuer URL, exactly as in its discovery document
    #[arg(long, value_name = "URL")]
    pub issuer: String,
    /// The client that is registered at the provider; the audience of its ID tokens
    #[arg(long, value_name = "ID")]
    pub client_id: String,
    /// The claim with the user name. Choose one that users cannot change [default: as before, else sub]
    #[arg(long, value_name = "CLAIM")]
    pub username_claim: Option<String>,
    /// The claim with the user's groups
    #[arg(long, value_name = "CLAIM")]
    pub groups_claim: Option<String>,
    /// Refuse tokens without this claim and value; may be repeated
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = required_claim)]
    pub required_claim: Vec<(String, String)>,
    /// The CA certificates of the provider, in PEM [default: those of each master's operating system]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub login: LoginSettings,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// The flags that configure logins.
#[derive(Debug, Args)]
pub struct LoginSettings {
    /// A scope to ask for; may be repeated [default: as before, else those of profile, email and groups that the provider has]
    #[arg(long, value_delimiter = ',')]
    pub scope: Vec<String>,
    /// How long a login lasts, from 10s to 30d [default: as before, else 12h]
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub session_lifetime: Option<Duration>,
    /// A file with the client secret, if the provider needs one. It stays in the cluster [default: as before]
    #[arg(long, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
}

/// `barque login`.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// The URL of the cluster's API; several may be separated by commas
    #[arg(value_name = "URL", value_delimiter = ',', required = true)]
    pub servers: Vec<String>,
    /// The hash of the cluster's CA, as `barque auth show` prints it [default: show it, and ask]
    #[arg(long, value_name = "sha256:HEX", value_parser = ca_hash)]
    pub ca_hash: Option<String>,
    /// Print a code to approve on any device, instead of opening a browser
    #[arg(long)]
    pub device: bool,
    /// Have the provider ask which account to use, even if the browser is logged in there
    #[arg(long, conflicts_with = "exec_credential")]
    pub choose_account: bool,
    /// The kubeconfig to add the cluster to [default: the first file of $KUBECONFIG, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Reach the API through this http, https or socks5 proxy, and save it in the kubeconfig [default: the proxy-url of an earlier login, else $HTTPS_PROXY]
    #[arg(long, value_name = "URL")]
    pub proxy_url: Option<String>,
    /// Act as kubectl's credential plugin: print the session of this name, after a login if it has ended
    #[arg(long, value_name = "NAME", requires = "ca_hash", conflicts_with = "kubeconfig")]
    pub exec_credential: Option<String>,
}

/// `barque logout`.
#[derive(Debug, Args)]
pub struct LogoutArgs {
    /// The kubeconfig that `barque login` has written [default: $KUBECONFIG, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
}

/// Parses a SHA-256 hash, with or without `sha256:` and colons. Returns its 64 hex digits in lower case.
pub fn ca_hash(text: &str) -> Result<String, String> {
    let digits = text.to_ascii_lowercase().trim_start_matches("sha256:").replace(':', "");
    let is_valid = digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    if is_valid { Ok(digits) } else { Err("use sha256: and 64 hex digits".into()) }
}

/// The flags of a change of the settings for OIDC.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// Only check the settings and the provider
    #[arg(long)]
    pub dry_run: bool,
    /// Also if that may lock you out, or drops a replaced issuer's rules
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

fn required_claim(text: &str) -> Result<(String, String), String> {
    let (claim, value) = text.split_once('=').ok_or("use CLAIM=VALUE, such as hd=example.com")?;
    Ok((claim.to_owned(), value.to_owned()))
}

/// Parses `KIND/NAME`. As in kubectl, the kind may be a plural. A node is revoked as the user `system:node:NAME`.
fn target(text: &str) -> Result<Target, String> {
    let (kind, name) = text.split_once('/').filter(|(_, name)| !name.is_empty()).unwrap_or_default();
    match kind.to_ascii_lowercase().trim_end_matches('s') {
        "user" => Ok(Target::User(name.to_owned())),
        "node" => {
            names::check_node_name(name).map_err(|error| error.to_string())?;
            Ok(Target::User(names::node_user(name)))
        }
        "id" => Ok(Target::Id(name.to_owned())),
        "master" => Err("a master is revoked by `barque master remove NAME`".into()),
        _ => Err("use user/NAME, node/NAME or id/ID".into()),
    }
}

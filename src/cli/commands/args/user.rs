//! The flags of `barque user`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::flags::{self, AdministratorOptions};

/// `barque user …`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Give a new user a role and a kubeconfig
    Add(UserAddArgs),
    /// Issue a new kubeconfig for a user, who keeps the role
    ///
    /// Earlier kubeconfigs stay valid until they expire. A user who was removed or revoked cannot be renewed.
    Renew(UserRenewArgs),
    /// Revoke a user's credentials, and remove the role
    ///
    /// Open streams end. Role bindings that `barque user add` has not created are listed, but kept.
    Remove(UserRemoveArgs),
    /// List the users with their credentials and roles
    List(AdministratorOptions),
}

/// `barque user add`.
#[derive(Debug, Args)]
pub struct UserAddArgs {
    /// Name of the user
    #[arg(value_name = "NAME", value_parser = certificate_user)]
    pub user: String,
    /// Role of the user: view, edit, admin, cluster-admin or any other ClusterRole
    #[arg(long)]
    pub role: String,
    /// Limit the role to these namespaces, separated by commas [default: the whole cluster]
    #[arg(short, long, value_delimiter = ',')]
    pub namespace: Vec<String>,
    /// Replace the role of a user who exists. The new role also applies to the user's other valid kubeconfigs
    #[arg(long)]
    pub replace: bool,
    #[command(flatten)]
    pub issue: IssueArgs,
}

/// `barque user renew`.
#[derive(Debug, Args)]
pub struct UserRenewArgs {
    /// Name of the user
    #[arg(value_name = "NAME", value_parser = certificate_user)]
    pub user: String,
    #[command(flatten)]
    pub issue: IssueArgs,
}

/// The flags of the commands that issue a user's kubeconfig.
#[derive(Debug, Args)]
pub struct IssueArgs {
    /// Write the kubeconfig to this new file, which only you can read [default: print it]
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
    /// Lifetime of the kubeconfig's certificate, from 10m to 365d [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = flags::certificate_life)]
    pub expires: Option<Duration>,
    /// API addresses to write, separated by commas; the first is the default context [default: the API's names, its
    /// floating address, then the masters]
    #[arg(long, value_delimiter = ',')]
    pub servers: Vec<String>,
    /// Name of the default context and its cluster; the other contexts add a number
    #[arg(long, value_name = "NAME", default_value = "barque")]
    pub context_name: String,
    /// Administrator's kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
}

/// `barque user remove`.
#[derive(Debug, Args)]
pub struct UserRemoveArgs {
    /// Name of the user as `barque user list` shows it, such as alice or oidc:alice
    #[arg(value_name = "NAME", value_parser = any_person)]
    pub user: String,
    /// Also revoke what the user has issued: tokens of service accounts with their Secrets, join tokens, and other users' certificates
    #[arg(long)]
    pub issued: bool,
    /// Remove the name as it is typed, even if it was probably meant for another user
    #[arg(long)]
    pub exact: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// Parses the name of a user who gets a certificate.
fn certificate_user(name: &str) -> Result<String, String> {
    if name.starts_with("oidc:") {
        return Err("users of single sign-on get their kubeconfig from `barque login`, and their role from \
                    `kubectl create rolebinding`"
            .into());
    }
    flags::user_name(name)
}

/// Parses the name of any person. An identity provider's names follow no rule.
fn any_person(text: &str) -> Result<String, String> {
    // `barque revoke` is given user/NAME. Taken literally here, that would remove nobody.
    let name = text.strip_prefix("user/").unwrap_or(text);
    if name.is_empty() {
        return Err("the name is empty".into());
    }
    if name.starts_with("system:") || name.starts_with("node/") {
        return Err("this is not a person: see `barque revoke --help`".into());
    }
    Ok(name.to_owned())
}

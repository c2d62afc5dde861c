//! The flags of the commands that manage access.

use std::path::PathBuf;

use access_model::api::Target;
use clap::Args;
use identity::names;

use crate::flags::AdministratorOptions;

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
    /// Also if that revokes the credential that this command uses
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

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

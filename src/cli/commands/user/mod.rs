//! `barque user`: adds, renews, removes and lists the people who have access.
//!
//! The cluster has no object for a user. A user is a name in credentials and in role bindings: `add` issues a client
//! certificate with that name (`issue.rs`) and binds a role to it (`roles.rs`), and `remove` ends both.

mod add;
mod former_flags;
mod issue;
mod list;
mod remove;
mod roles;

pub use self::former_flags::run as run_kubeconfig_flags;
use crate::Error;
use crate::args::UserCommand;

/// The user of the kubeconfigs that root gets on a master. Their permissions come from a group, not from a binding.
const ROOT_USER: &str = "admin";

/// Runs a subcommand.
pub async fn run(command: UserCommand) -> Result<(), Error> {
    match command {
        UserCommand::Add(args) if args.user == ROOT_USER => Err(Error::Usage(format!(
            "the name {ROOT_USER} is reserved for the masters' own kubeconfigs: choose another"
        ))),
        UserCommand::Remove(args) if args.user == ROOT_USER => Err(Error::Usage(format!(
            "{ROOT_USER} is the user of the masters' own kubeconfigs, and cannot be removed. If one of them is lost, run \
             `barque revoke user/{ROOT_USER} --force`, and then `sudo barque kubeconfig --install` on each master"
        ))),
        UserCommand::Add(args) => Box::pin(add::add(args)).await,
        UserCommand::Renew(args) => Box::pin(add::renew(args)).await,
        UserCommand::Remove(args) => Box::pin(remove::run(args)).await,
        UserCommand::List(options) => list::run(options).await,
    }
}

//! `barque net`: faults in the network of pods, each with what to do about it, and the switch for encryption.

mod check;
mod destination;
mod encryption;
mod explanation;
mod mtu;
mod pairs;
mod policy;
mod report;
mod steps;
mod target;
mod why;

use crate::Error;
use crate::args::{NetArgs, NetCommand};

pub use check::diagnose;
pub use report::Report;

/// Runs a subcommand.
pub async fn run(args: NetArgs) -> Result<(), Error> {
    match args.command {
        NetCommand::Check(args) => check::run(args).await,
        NetCommand::Encryption(args) => encryption::run(args).await,
        NetCommand::Why(args) => why::run(args).await,
    }
}

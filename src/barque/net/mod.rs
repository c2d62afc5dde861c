//! `barque net`: faults in the network of pods, each with what to do about it.

mod check;
mod destination;
mod explanation;
mod findings;
mod pairs;
mod paragraph;
mod policy;
mod report;
mod steps;
mod target;
mod why;

use crate::Error;
use crate::cli::{NetArgs, NetCommand};
pub use check::diagnose;
pub use report::Report;

/// Looks for faults, and fails if there are any.
pub async fn run(args: NetArgs) -> Result<(), Error> {
    match args.command {
        NetCommand::Check(args) => check::run(args).await,
        NetCommand::Why(args) => why::run(args).await,
    }
}

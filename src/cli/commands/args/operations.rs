//! The flags of rolling operations: `barque reboot`, `barque upgrade apply` and `barque maintenance`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};

use crate::flags::{self, AdministratorOptions};

/// The flags of the commands that start an operation.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// Show the order, the outages and what prevents the start, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Accept the unavoidable outages, such as those of a single master or of pods with local volumes
    #[arg(long)]
    pub allow_downtime: bool,
    /// Leave out this machine; can be repeated
    #[arg(long, value_name = "NAME", value_parser = machine_name)]
    pub skip: Vec<String>,
    /// Do not ask on a terminal
    #[arg(short, long)]
    pub yes: bool,
    /// Exit once the operation has started, instead of following it
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque reboot`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(group = ArgGroup::new("machines").required(true).args(["names", "all"]))]
pub struct RebootArgs {
    #[command(subcommand)]
    pub command: Option<RebootCommand>,
    /// Machines to reboot, each by the name of its master or node, also as master/NAME or node/NAME
    #[arg(value_name = "NAME", value_parser = machine_name)]
    pub names: Vec<String>,
    /// Reboot every machine
    #[arg(long)]
    pub all: bool,
    /// Only reboot the machines that ask for it, by /run/reboot-required or, on RHEL, `needs-restarting -r`
    #[arg(long)]
    pub if_required: bool,
    #[command(flatten)]
    pub start: StartArgs,
}

/// `barque reboot …`.
#[derive(Debug, Subcommand)]
pub enum RebootCommand {
    /// Set, show or remove the windows for automatic reboots
    ///
    /// In each window, the cluster reboots the machines that ask for it, as `barque reboot --all --if-required` does.
    /// No machine begins outside a window, but one that has begun is finished. After a halt, nothing is rebooted until
    /// `barque maintenance resume`, `skip` or `cancel`.
    ///
    /// A window lasts from a minute to 7 days, and starts at most one operation. Machines that opt out, cannot be
    /// drained, or would cause an outage without --allow-downtime, are skipped and named.
    /// The data of emptyDir volumes is lost unasked.
    ///
    /// A rebuild or restore of the cluster discards the schedule: set it again.
    ///
    /// Without arguments, it shows the schedule. Barque installs no updates of the system.
    Schedule(ScheduleArgs),
}

/// `barque reboot schedule`.
#[derive(Debug, Args)]
pub struct ScheduleArgs {
    /// When a window opens, as the schedule of a CronJob
    #[arg(requires = "window")]
    pub cron: Option<String>,
    /// Length of a window
    #[arg(long = "for", value_name = "DURATION", requires = "cron", value_parser = flags::duration)]
    pub window: Option<Duration>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "cron")]
    pub time_zone: Option<String>,
    /// Accept the unavoidable outages in every window
    #[arg(long, requires = "cron")]
    pub allow_downtime: bool,
    /// Remove the schedule
    #[arg(long, conflicts_with_all = ["cron", "window", "time_zone", "allow_downtime"])]
    pub remove: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque upgrade apply`.
#[derive(Debug, Args)]
pub struct UpgradeApplyArgs {
    /// Packages of one release: a .deb, .rpm or tarball for each architecture and kind of installation in the cluster
    #[arg(value_name = "PACKAGE", required_unless_present = "installed", conflicts_with = "installed")]
    pub packages: Vec<PathBuf>,
    /// Only restart the machines with the release that is installed on them; a failure halts, and nothing returns
    #[arg(long)]
    pub installed: bool,
    #[command(flatten)]
    pub start: StartArgs,
}

/// `barque maintenance …`.
#[derive(Debug, Subcommand)]
pub enum MaintenanceCommand {
    /// Show the present or last operation, and the schedule of reboots
    ///
    /// Without --follow, it exits with 0 whatever the operation's state. In a large cluster, the table has only the
    /// active machines; `-o json` has all.
    Status {
        /// Follow the operation until it ends or halts
        #[arg(short, long)]
        follow: bool,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Continue a halted operation
    Resume(ControlArgs),
    /// Leave out a machine, and continue
    Skip {
        /// Name of the machine's master or node
        #[arg(value_parser = machine_name)]
        name: String,
        #[command(flatten)]
        control: ControlArgs,
    },
    /// End the operation; an upgrade first returns every machine
    Cancel(ControlArgs),
}

/// The flags of the commands that change an operation.
#[derive(Debug, Args)]
pub struct ControlArgs {
    /// Exit once the change is accepted, instead of following the operation
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// Parses the name of a machine. With a prefix, even a machine that is called `schedule` can be named.
fn machine_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("node/").or(text.strip_prefix("master/")).unwrap_or(text);
    if name.is_empty() {
        return Err("expected the name of a master or a node, as in `barque status`".into());
    }
    // The prefix stays: it tells a master from a node of the same name on another machine.
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::{Cli, Command};

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let words = shell_words::split(&format!("barque {line}")).unwrap();
        Cli::try_parse_from(words).map(|cli| cli.command)
    }

    #[test]
    fn ambiguous_or_incomplete_operations_are_wrong_usage() {
        for line in [
            "reboot",
            "reboot --if-required",
            "reboot n1 --all",
            "reboot node/",
            "reboot schedule '0 3 * * sun'",
            "reboot schedule --for 3h",
            "reboot schedule --allow-downtime",
            "reboot schedule --remove --for 3h",
            "reboot schedule '0 3 * * sun' --for 3h --remove",
            "upgrade apply",
            "upgrade apply a.deb --installed",
            "maintenance skip",
        ] {
            assert_eq!(parse(line).expect_err(line).exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn reboot_without_machines_offers_all() {
        let message = parse("reboot").unwrap_err().to_string();
        assert!(message.contains("|--all>"), "{message}");
    }

    #[test]
    fn schedule_is_a_subcommand_unless_it_has_a_prefix() {
        let Ok(Command::Reboot(args)) = parse("reboot schedule") else { panic!("not a reboot") };
        assert!(args.command.is_some());

        let Ok(Command::Reboot(args)) = parse("reboot node/schedule master/m1 n2") else { panic!("not a reboot") };
        assert!(args.command.is_none());
        assert_eq!(args.names, ["node/schedule", "master/m1", "n2"]);
    }
}

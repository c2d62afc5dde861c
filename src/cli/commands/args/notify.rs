//! The flags of `barque notify`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use notification_model::Format;

use crate::flags::AdministratorOptions;

/// `barque notify …`.
#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Send problems to a webhook from now on, if it accepts a test message
    Enable(NotifyEnableArgs),
    /// Send a test message
    Test(AdministratorOptions),
    /// Show the last delivery, failures, and the problems that were reported
    Status(AdministratorOptions),
    /// Stop the messages and the heartbeat, and forget their URLs
    Disable(AdministratorOptions),
}

/// `barque notify enable`.
#[derive(Debug, Args)]
pub struct NotifyEnableArgs {
    /// File with the webhook's URL, or - for standard input. Append /slack to a URL of Discord
    #[arg(long, value_name = "FILE")]
    pub url_file: PathBuf,
    /// slack for Slack, Discord and Mattermost, text for ntfy, json for programs
    #[arg(long, value_name = "slack|text|json")]
    pub format: Format,
    /// File with a URL to request every minute, so that an outside monitor notices a dead cluster
    #[arg(long, value_name = "FILE")]
    pub heartbeat_url_file: Option<PathBuf>,
    /// The cluster's name in messages [default: its id]
    #[arg(long, value_parser = notification_model::parse_name)]
    pub name: Option<String>,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

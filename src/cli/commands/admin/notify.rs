//! `barque notify`: enables, tests, shows and disables notifications. The leader does the work.

use std::path::Path;
use std::time::Duration;

use explain::text::printable;
use notification_model::{Channel, Format, Heartbeat, Overview, PATH, Request, SecretUrl};
use serde_json::json;

use crate::access::request::{minute, read_text, show};
use crate::admin::leader;
use crate::args::{AdministratorOptions, NotifyCommand, NotifyEnableArgs};
use crate::{Error, kubeconfig};

/// Covers an election, a test message and a heartbeat.
const DEADLINE: Duration = Duration::from_secs(45);

/// Runs a subcommand.
pub async fn run(command: NotifyCommand) -> Result<(), Error> {
    match command {
        NotifyCommand::Enable(args) => {
            let overview = ask(&args.options, Request::Enable(Box::new(read_channel(&args)?))).await?;
            show(&args.options, &overview, &format!("Sent a test message.\n{}", describe(&overview)));
        }
        NotifyCommand::Test(options) => {
            let overview = ask(&options, Request::Test).await?;
            show(&options, &overview, "Sent a test message.\n");
        }
        NotifyCommand::Status(options) => {
            let overview = ask(&options, Request::Status).await?;
            show(&options, &overview, &describe(&overview));
        }
        NotifyCommand::Disable(options) => {
            let overview = ask(&options, Request::Disable).await?;
            show(&options, &overview, "Notifications are disabled, and so is the heartbeat.\n");
        }
    }
    Ok(())
}

fn read_channel(args: &NotifyEnableArgs) -> Result<Channel, Error> {
    let url = read_url("--url-file", &args.url_file)?;
    let heartbeat_file = args.heartbeat_url_file.as_deref();
    let heartbeat_url = heartbeat_file.map(|path| read_url("--heartbeat-url-file", path)).transpose()?;
    Ok(Channel { url, format: args.format, heartbeat_url, name: args.name.clone() })
}

fn read_url(flag: &str, path: &Path) -> Result<SecretUrl, Error> {
    // The error about a missing file would show the URL.
    if path.to_string_lossy().contains("://") {
        return Err(Error::Failed(format!(
            "{flag} takes the name of a file, because the URL is a secret: save the URL in a file, or pass - and type it"
        )));
    }
    let invalid = |reason: &str| Error::Parse { path: path.to_owned(), reason: reason.to_owned() };
    let url = SecretUrl::from_file(&read_text(path)?).map_err(invalid)?;
    if url.is_unencrypted() {
        eprintln!("Warning: the URL of {flag} does not use HTTPS, so others on the network can read it.");
    }
    Ok(url)
}

async fn ask(options: &AdministratorOptions, request: Request) -> Result<Overview, Error> {
    let places = match request {
        Request::Status => kubeconfig::places(options.kubeconfig.clone()),
        _ => kubeconfig::certain_places(options.kubeconfig.clone())?,
    };
    let (client, _) = kubeconfig::administrator(&places)?;
    match leader::ask(&client, PATH, &json!(request), DEADLINE).await {
        Ok(answer) => serde_json::from_value(answer)
            .map_err(|_| Error::Failed("the master's answer is invalid: upgrade barque".into())),
        Err(Error::Client(client::Error::Api { code: 404, .. })) => Err(Error::Upgrade(
            "the leader's release has no notifications: upgrade all masters, and run `barque upgrade finish`".into(),
        )),
        // These refusals are written for the user.
        Err(Error::Client(client::Error::Api { code: 409 | 424, message, .. })) => {
            Err(Error::Failed(printable(&message)))
        }
        Err(error) => Err(error),
    }
}

fn describe(overview: &Overview) -> String {
    if !overview.enabled {
        return "Notifications are disabled. `barque notify enable` enables them.\n".to_owned();
    }
    let format = overview.format.map_or("unknown", Format::name);
    let mut lines = vec![format!("Notifications are enabled, in the format {format}, for cluster {}.", overview.name)];
    if overview.muted {
        lines.push("Nothing is sent, because this rehearsal has the settings of the original cluster.".to_owned());
    }
    lines.push(format!("Heartbeat: {}", describe_heartbeat(overview)));
    if let Some(time) = overview.last_delivery {
        lines.push(format!("Last message: {} UTC", minute(time)));
    }
    if let Some(reason) = &overview.failure {
        lines.push(format!("The last message has failed, and is retried: {reason}"));
    }
    lines.extend(overview.reported.iter().map(|problem| format!("Reported: {problem}")));
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn describe_heartbeat(overview: &Overview) -> String {
    match (overview.heartbeat, &overview.heartbeat_failure) {
        (Heartbeat::Off, _) => "none, so nobody is told if all masters fail (see --heartbeat-url-file)".to_owned(),
        (Heartbeat::Inherited, _) => "paused in this copy of the cluster, until `barque notify enable`".to_owned(),
        (Heartbeat::Withdrawn, _) => "paused, because this cluster was restored elsewhere".to_owned(),
        (Heartbeat::On, _) if overview.failure.is_some() => "paused until a message is delivered".to_owned(),
        (Heartbeat::On, Some(reason)) => format!("failing: {reason}"),
        (Heartbeat::On, None) => "every minute".to_owned(),
    }
}

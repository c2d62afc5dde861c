//! `barque api-name`: adds, lists and removes the public DNS names and addresses of the API.

use std::time::Duration;

use client::{Call, Client};
use explain::text::printable;
use health::facts::ApiNameFacts;
use http::Method;
use objects::records::api_names::{ApiName, ApiNames, NameChange, PATH};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use crate::admin::{quorum, status};
use crate::args::{AdministratorOptions, ApiNameCommand};
use crate::{Error, kubeconfig, output};

/// How long the masters that answer may take to issue their certificates.
const ISSUE_DEADLINE: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a subcommand.
pub async fn run(command: ApiNameCommand) -> Result<(), Error> {
    let connect = |options: &AdministratorOptions| -> Result<Client, Error> {
        Ok(kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig.clone())?)?.0)
    };
    match command {
        ApiNameCommand::Add { names, options } => {
            let url = names.first().map(ApiName::url).unwrap_or_default();
            let report = change(&connect(&options)?, &NameChange::Add(names)).await?;
            let advice = format!(
                "New kubeconfigs and `barque auth show` use {url}. To change an existing kubeconfig:\n  \
                 kubectl config set-cluster NAME --server={url}\n"
            );
            report.print(&options, &advice);
        }
        ApiNameCommand::List(options) => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig.clone()))?;
            let views = survey(&client).await?;
            let names = in_views(&views);
            Report::new(names.clone(), &views, |served| served == names.as_slice()).print(&options, "");
        }
        ApiNameCommand::Remove { names, options } => {
            let client = connect(&options)?;
            let present = in_views(&survey(&client).await?);
            if let Some(unknown) = names.iter().find(|name| !present.contains(name)) {
                return Err(Error::Failed(format!("{unknown} is not a name of the API: see `barque api-name list`")));
            }
            let report = change(&client, &NameChange::Remove(names)).await?;
            report.print(&options, "Update the kubeconfigs that use a removed name: `kubectl config set-cluster`.\n");
        }
    }
    Ok(())
}

/// Changes the names, and waits until the masters that answer have issued their certificates.
pub async fn change(client: &Client, change: &NameChange) -> Result<Report, Error> {
    let names = quorum::guard(client, send(client, change)).await?.names;
    let end = Instant::now() + ISSUE_DEADLINE;
    loop {
        let views = status::masters(client).await?;
        let report = Report::new(names.clone(), &views, |served| change.is_applied(served));
        let is_awaited = |master: &MasterReport| master.certificate == Certificate::Outdated;
        if !report.masters.iter().any(is_awaited) || Instant::now() >= end {
            return Ok(report);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn send(client: &Client, change: &NameChange) -> Result<ApiNames, Error> {
    let call = || Call::new(Method::POST, PATH).json(&json!(change)).repeatable().deadline(quorum::DEADLINE);
    let mut response = client.request(call()).await?;
    if response.status == http::StatusCode::NOT_FOUND {
        // A master of an earlier release has answered.
        let views = status::masters(client).await?;
        let Some(upgraded) = views.iter().find(|view| facts(view).is_some()) else { return Err(too_old()) };
        response = client.request_to(&status::route(upgraded), call()).await?;
    }
    let answer = response.json(PATH).map_err(|error| match error {
        client::Error::Api { code: 400 | 409, message, .. } => {
            Error::Failed(format!("failed to change the names of the API: {}", printable(&message)))
        }
        error => error.into(),
    })?;
    ApiNames::deserialize(&answer).map_err(|error| Error::Failed(format!("failed to decode the names: {error}")))
}

/// The views of the masters, of which at least one reports the names.
async fn survey(client: &Client) -> Result<Vec<status::View>, Error> {
    let views = status::masters(client).await?;
    if status::best(&views).is_none() {
        let reasons: Vec<String> = views.into_iter().filter_map(|(.., view)| view.err()).collect();
        return Err(Error::Failed(format!("failed to read the names of the API: {}", reasons.join("; "))));
    }
    if views.iter().all(|view| facts(view).is_none()) {
        return Err(too_old());
    }
    Ok(views)
}

fn too_old() -> Error {
    Error::Upgrade("names of the API need masters of release 0.5.0 or later: upgrade them first".into())
}

/// The names in a master's certificate; `None` if the master does not answer, or runs an earlier release.
pub fn facts((.., view): &status::View) -> Option<ApiNameFacts> {
    ApiNameFacts::deserialize(view.as_ref().ok()?.get("api_names")?).ok()
}

/// The cluster's names, according to the master that has applied most of the log.
pub fn in_views(views: &[status::View]) -> Vec<ApiName> {
    let applied = |(.., view): &status::View| view.as_ref().ok().and_then(|view| view["last_applied"].as_u64());
    let reports = views.iter().filter_map(|view| Some((applied(view), facts(view)?)));
    reports.max_by_key(|(applied, _)| *applied).map(|(_, facts)| facts.cluster).unwrap_or_default()
}

/// The names, and how far each master serves them. This is the stable form of `-o json`.
#[derive(Debug, Serialize)]
pub struct Report {
    names: Vec<ApiName>,
    masters: Vec<MasterReport>,
}

#[derive(Debug, Serialize)]
struct MasterReport {
    name: String,
    certificate: Certificate,
    /// The key `names` of the master's configuration.
    configured: Vec<String>,
}

/// The state of a master's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Certificate {
    /// The certificate has the cluster's names.
    Current,
    /// The master has not applied the last change.
    Outdated,
    /// The master runs an earlier release.
    Unsupported,
    /// The master runs, but this machine is outside its network.
    Unchecked,
    /// The master does not answer.
    Unreachable,
}

impl Report {
    /// `is_current` judges the names that a master serves.
    fn new(names: Vec<ApiName>, views: &[status::View], is_current: impl Fn(&[ApiName]) -> bool) -> Self {
        let hidden = status::hidden_masters(views);
        let mut masters = Vec::new();
        for view in views {
            let (name, address, answer) = view;
            let name = name.clone().unwrap_or_else(|| address.authority());
            let facts = facts(view);
            let certificate = match &facts {
                Some(facts) if is_current(&facts.cluster) => Certificate::Current,
                Some(_) => Certificate::Outdated,
                None if answer.is_ok() => Certificate::Unsupported,
                None if hidden.contains(&name) => Certificate::Unchecked,
                None => Certificate::Unreachable,
            };
            masters.push(MasterReport { name, certificate, configured: facts.unwrap_or_default().configured });
        }
        Self { names, masters }
    }

    /// One sentence for each master that is not known to serve the names.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |MasterReport { name, certificate, .. }: &MasterReport| {
            let problem = match certificate {
                Certificate::Current => return None,
                Certificate::Unsupported if self.names.is_empty() => return None,
                Certificate::Outdated => "has not applied the last change of the names: see `barque status`",
                Certificate::Unsupported => "runs an earlier release, and serves the names only after its upgrade",
                Certificate::Unchecked => "runs, but its certificate cannot be checked from outside its network",
                Certificate::Unreachable => "is unreachable, and updates its certificate when it is back",
            };
            Some(format!("Master {} {problem}.", printable(name)))
        };
        self.masters.iter().filter_map(warning).collect()
    }

    fn text(&self) -> String {
        let mut text = String::new();
        if self.names.is_empty() {
            text += "The API has no names. `barque api-name add HOST` adds one.\n";
        }
        for name in &self.names {
            text += &format!("{}\n", name.url());
        }
        for master in self.masters.iter().filter(|master| !master.configured.is_empty()) {
            let line = format!(
                "Master {} also serves {}, from `names` in its configuration file, which is in no backup.",
                master.name,
                master.configured.join(", ")
            );
            text += &format!("{}\n", printable(&line));
        }
        text
    }

    fn print(&self, options: &AdministratorOptions, advice: &str) {
        output::show(options.output, self, || self.text() + advice);
        for warning in self.warnings() {
            eprintln!("Warning: {warning}");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn view(name: &str, answer: Option<Value>) -> status::View {
        (Some(name.to_owned()), format!("{name}:1").parse().unwrap(), answer.ok_or_else(|| "refused".to_owned()))
    }

    #[test]
    fn report_names_the_masters_that_do_not_serve_the_newest_names() {
        let serving = |applied: u64, names: &[&str]| {
            Some(json!({"id": 1, "last_applied": applied, "api_names": {"cluster": names, "configured": []}}))
        };
        let views = [
            view("behind", serving(5, &[])),
            view("current", serving(6, &["api.example.com:443"])),
            view("old", Some(json!({"id": 3, "last_applied": 7}))),
            view("down", None),
        ];
        let names = in_views(&views);
        let report = Report::new(names.clone(), &views, |served| served == names.as_slice());
        assert_eq!(report.text(), "https://api.example.com:443\n");
        let warnings = report.warnings();
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        for (warning, words) in
            warnings.iter().zip(["behind has not applied", "old runs an earlier", "down is unreach"])
        {
            assert!(warning.contains(words), "{warning}");
        }
    }
}

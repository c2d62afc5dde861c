//! `barque ingress`: runs Traefik as the cluster's Ingress and Gateway API controller.
//!
//! Masters and agents know nothing of HTTP routing. The command never installs Gateway API's definitions, because Helm
//! refuses objects that exist.

mod cluster;
pub mod dashboard;
mod manifests;
mod report;
mod settings;
#[cfg(test)]
mod upload_tests;

use std::time::Duration;

use client::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::args::{AdministratorOptions, IngressCommand, Output};
use crate::progress::Progress;
use crate::{Error, kubeconfig};
use report::Report;
use settings::Settings;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the Service may take to get an address once the pods are ready.
const ADDRESS_DEADLINE: Duration = Duration::from_secs(30);

/// Runs a subcommand.
pub async fn run(command: IngressCommand) -> Result<(), Error> {
    let connect = |options: &AdministratorOptions| -> Result<Client, Error> {
        Ok(kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig.clone())?)?.0)
    };
    match command {
        IngressCommand::Enable { image, timeout, options } => {
            let client = connect(&options)?;
            let mut progress = Progress::new();
            let outcome = Box::pin(enable(&client, image.as_deref(), timeout, &mut progress)).await;
            match &outcome {
                Ok(report) if report.problems.is_empty() => progress.done(),
                _ => progress.fail(),
            }
            conclude(&options, &outcome?)
        }
        IngressCommand::Show(options) => {
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig.clone()))?;
            let Some(mut observed) = Box::pin(cluster::observe(&client)).await? else {
                let text = "The Ingress controller is not enabled. `barque ingress enable` starts it.";
                print(&options, &json!({"enabled": false}), text);
                return Ok(());
            };
            observed.missing = cluster::missing(&client, &observed.proxies).await?;
            observed.unreachable = cluster::unreachable_nodes(&client).await?;
            conclude(&options, &observed.report())
        }
        IngressCommand::Disable(options) => {
            let removed = disable(&connect(&options)?).await?;
            let text = if removed.is_empty() {
                "The Ingress controller is not enabled."
            } else {
                "Removed the Ingress controller. Your Ingresses, Gateways and routes are kept, but no longer served."
            };
            print(&options, &json!({"enabled": false, "removed": removed}), text);
            Ok(())
        }
    }
}

fn print(options: &AdministratorOptions, json: &Value, text: &str) {
    match options.output {
        Output::Json => println!("{json}"),
        Output::Text => println!("{text}"),
    }
}

/// Prints a report, and fails with its problems.
fn conclude(options: &AdministratorOptions, report: &Report) -> Result<(), Error> {
    print(options, &json!(report), &report.text());
    if report.problems.is_empty() { Ok(()) } else { Err(Error::Ingress(report.problems.join("\n"))) }
}

async fn enable(
    client: &Client,
    image: Option<&str>,
    timeout: Duration,
    progress: &mut Progress,
) -> Result<Report, Error> {
    progress.begin("Applying the manifests");
    let installed = cluster::proxies(client).await?;
    let classes = cluster::classes(client).await?;
    let definitions = cluster::gateway_definitions(client).await?;
    let mut manifests = manifests::all(&Settings::choose(image, installed.as_ref(), &classes, &definitions));
    let credential = identity::self_signed::generate("Barque Ingress default certificate")?;
    let certificate = manifests::default_certificate(credential.certificate_pem(), credential.key_pem());
    for manifest in manifests.iter().chain([&certificate]) {
        if cluster::metadata(client, manifest).await?.is_some_and(|found| !settings::is_owned(&found)) {
            return Err(Error::Ingress(format!(
                "{} already exists and was not created by `barque ingress enable`. Nothing was changed. If it belongs \
                 to another Traefik, keep using that one, or uninstall it first",
                manifest.title()
            )));
        }
    }
    let secret_uid = cluster::create_once(client, &certificate).await?;
    for manifest in &mut manifests {
        manifest.follow_certificate(&secret_uid);
        cluster::apply(client, manifest).await?;
    }
    progress.begin("Waiting for Traefik and its address");
    wait(client, timeout, progress).await
}

/// Waits until Traefik serves, fails to pull its image, or the time is up. Returns the last report.
async fn wait(client: &Client, timeout: Duration, progress: &mut Progress) -> Result<Report, Error> {
    let started = Instant::now();
    let mut rolled_out: Option<Instant> = None;
    loop {
        let observed = Box::pin(cluster::observe(client)).await?.ok_or_else(|| {
            Error::Ingress("the controller was removed while it was starting: run `barque ingress enable` again".into())
        })?;
        let mut report = observed.report();
        if report.problems.is_empty() || observed.pull_failure().is_some() {
            return Ok(report);
        }
        rolled_out = observed.is_rolled_out().then(|| rolled_out.unwrap_or_else(Instant::now));
        if started.elapsed() >= timeout || rolled_out.is_some_and(|since| since.elapsed() >= ADDRESS_DEADLINE) {
            let seconds = started.elapsed().as_secs();
            let late = format!("timed out after {seconds} s; the objects stay, and `barque ingress show` shows them");
            report.problems.insert(0, late);
            return Ok(report);
        }
        progress.news(&format!("{} of {} nodes updated, {} ready", report.updated, report.nodes, report.ready));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the titles of the objects that it removed.
async fn disable(client: &Client) -> Result<Vec<String>, Error> {
    let mut removed = Vec::new();
    for manifest in manifests::possible().iter().rev() {
        if cluster::delete_owned(client, manifest).await? {
            removed.push(manifest.title());
        }
    }
    Ok(removed)
}

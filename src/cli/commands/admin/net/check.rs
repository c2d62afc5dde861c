//! `barque net check`: asks each node what it reaches, and shows the faults of all of them.

use std::sync::Arc;

use client::Client;
use network_model::findings::NodeFindings;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::report::{Node, Report};
use crate::admin::{agent_findings, quorum};
use crate::args::{AdministratorOptions, Output};
use crate::{Error, kubeconfig};

/// How many nodes are asked at a time.
const PARALLEL: usize = 16;

/// Checks the network and shows what was found.
pub async fn run(args: AdministratorOptions) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(args.kubeconfig))?;
    let path = format!("/api/v1/nodes?labelSelector=%21{}", identity::node_labels::HOLLOW);
    let nodes = quorum::guard(&client, client.list(&path)).await?;
    let report = diagnose(&client, nodes["items"].as_array().map_or(&[][..], Vec::as_slice)).await?;
    match args.output {
        Output::Json => println!("{}", json!(report)),
        Output::Text => print!("{}", report.render()),
    }
    match report.faults.len() {
        0 => Ok(()),
        1 => Err(Error::Network("found 1 network problem".to_owned())),
        count => Err(Error::Network(format!("found {count} network problems"))),
    }
}

/// The report on these nodes. Fails if the caller may not ask their agents.
pub async fn diagnose(client: &Client, nodes: &[Value]) -> Result<Report, client::Error> {
    Ok(Report::new(&ask(client, nodes).await?))
}

/// Asks the agents of all nodes, several at once.
async fn ask(client: &Client, nodes: &[Value]) -> Result<Vec<Node>, client::Error> {
    let places = Arc::new(Semaphore::new(PARALLEL));
    let asked: Vec<_> = nodes
        .iter()
        .map(|node| {
            let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            let ready = objects::conditions::is_true(&node["status"], "Ready");
            let (client, places) = (client.clone(), places.clone());
            tokio::spawn(async move {
                // An agent that is known to be away would only be waited for.
                let findings = if ready {
                    let _place = places.acquire_owned().await;
                    agent_findings::try_ask::<NodeFindings>(&client, &name, "check").await?
                } else {
                    Err("it is not Ready".to_owned())
                };
                Ok::<_, client::Error>(Node { name, ready, findings })
            })
        })
        .collect();
    let mut nodes = Vec::new();
    for asking in asked {
        if let Ok(node) = asking.await {
            nodes.push(node?);
        }
    }
    Ok(nodes)
}

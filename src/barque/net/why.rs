//! `barque net why`: gathers what is known about the way from a pod to a Service, and shows it.

use client::Client;
use pod_network::WayFindings;
use serde_json::{Value, json};

use super::explanation::{Facts, explain};
use super::findings;
use super::target::{Target, is_label, similar};
use crate::cli::{NetWhyArgs, Output};
use crate::{Error, kubeconfig, quorum};

/// Follows the way from a pod to a Service and shows what fails first.
pub async fn run(args: NetWhyArgs) -> Result<(), Error> {
    let (namespace, pod) = (args.namespace, args.pod);
    let target = Target::read(&args.service, &namespace).ok_or_else(|| {
        Error::Usage(format!("invalid Service {:?}: use NAME or NAME.NAMESPACE, optionally with :PORT", args.service))
    })?;
    if !is_label(&namespace) || !pod.split('.').all(is_label) {
        return Err(Error::Usage(format!(
            "invalid pod {namespace}/{pod}: pass only its name, and its namespace with -n"
        )));
    }
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(args.kubeconfig))?;
    let explanation = explain(&quorum::guard(&client, gather(&client, namespace, pod, target)).await?);
    match args.output {
        Output::Json => println!("{}", json!(explanation)),
        Output::Text => print!("{}", explanation.render()),
    }
    if explanation.remedy.is_some() {
        return Err(Error::Network("the pod cannot reach the Service".to_owned()));
    }
    Ok(())
}

async fn gather(client: &Client, namespace: String, pod: String, target: Target) -> Result<Facts, Error> {
    let object = read(client, &format!("/api/v1/namespaces/{namespace}/pods/{pod}")).await?;
    let service = read(client, &format!("/api/v1/namespaces/{}/services/{}", target.namespace, target.name)).await?;
    let hint = if service.is_none() { hint(client, &target).await? } else { None };
    let node = object.as_ref().and_then(|pod| pod["spec"]["nodeName"].as_str()).filter(|node| !node.is_empty());
    let way = match node {
        Some(node) => {
            let path = format!("way/{namespace}/{pod}/{}/{}", target.namespace, target.name);
            Some((node.to_owned(), findings::ask::<WayFindings>(client, node, &path).await))
        }
        None => None,
    };
    Ok(Facts { namespace, pod, target, exists: object.is_some(), way, service, hint })
}

/// Reads an object; `None` if there is none.
async fn read(client: &Client, path: &str) -> Result<Option<Value>, Error> {
    match client.get(path).await {
        Ok(object) => Ok(Some(object)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The Service that was probably meant, as `NAME.NAMESPACE`.
async fn hint(client: &Client, target: &Target) -> Result<Option<String>, Error> {
    let services = client.list("/api/v1/services").await?;
    let name = |service: &Value, field: &str| service["metadata"][field].as_str().unwrap_or_default().to_owned();
    let all: Vec<(String, String)> = services["items"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|service| (name(service, "namespace"), name(service, "name")))
        .collect();
    let all: Vec<(&str, &str)> = all.iter().map(|(namespace, name)| (namespace.as_str(), name.as_str())).collect();
    Ok(similar(target, &all).map(|(namespace, name)| format!("{name}.{namespace}")))
}

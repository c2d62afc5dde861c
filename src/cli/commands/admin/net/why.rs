//! `barque net why`: gathers what is known about the way from a pod to a Service, pod or address, and shows it.
//!
//! The agent connects from the pod's network namespace, because policies treat the router differently. The outcome is
//! compared with the verdict of `network_model::policies`, which also finds nodes with outdated rules.

use std::collections::BTreeSet;
use std::net::IpAddr;

use client::Client;
use explain::{Finding, Question, Severity};
use k8s_openapi::api::core::v1::{Pod, Service};
use network_model::findings::WayFindings;
use network_model::policies::Protocol;
use serde_json::{Value, json};
use views::View;

use super::destination::{Destination, Direct, is_pod_name, service_at};
use super::explanation::{Facts, ServiceFacts, TargetFacts, explain};
use super::policy::{self, NodeFacts, PolicyFacts};
use super::steps::Explanation;
use super::target::{Target, similar};
use crate::admin::agent_findings::{self, NO_SERVICE};
use crate::admin::quorum;
use crate::args::{NetWhyArgs, Output};
use crate::insight::why;
use crate::{Error, kubeconfig, refusal};

/// Follows the way from a pod to its target and shows what fails first.
pub async fn run(args: NetWhyArgs) -> Result<(), Error> {
    let (namespace, pod) = (args.namespace, args.pod);
    let destination = Destination::parse(&args.target, &namespace).ok_or_else(|| {
        Error::Usage(format!(
            "invalid target {:?}: use a Service's NAME or NAME.NAMESPACE, pod/NAME, pod/NAMESPACE/NAME or an IP \
             address, optionally with :PORT",
            args.target
        ))
    })?;
    if !is_pod_name(&namespace, &pod) {
        return Err(Error::Usage(format!(
            "invalid pod {namespace}/{pod}: pass only its name, and its namespace with -n"
        )));
    }
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(args.kubeconfig))?;
    let facts = quorum::guard(&client, Box::pin(gather(&client, namespace, pod, destination))).await?;
    let mut explanation = explain(&facts);
    Box::pin(add_root_cause(&client, &facts, &mut explanation)).await;
    match args.output {
        Output::Json => println!("{}", json!(explanation)),
        Output::Text => print!("{}", explanation.render()),
    }
    if explanation.remedy.is_some() {
        let target = if matches!(facts.target, TargetFacts::Service(_)) { "Service" } else { "target" };
        return Err(Error::Network(format!("the pod cannot reach the {target}")));
    }
    Ok(())
}

/// Where the pod does not run or the Service has no usable endpoint, adds what `barque why` says about it. Masters of
/// earlier releases say nothing.
async fn add_root_cause(client: &Client, facts: &Facts, explanation: &mut Explanation) {
    let (object, namespace) = match (explanation.steps.iter().find(|step| !step.ok), &facts.target) {
        (Some(step), _) if step.about == "pod" => (format!("pod/{}", facts.pod), &facts.namespace),
        (Some(step), TargetFacts::Service(ServiceFacts { target, .. })) if step.about == "endpoint" => {
            (format!("service/{}", target.name), &target.namespace)
        }
        _ => return,
    };
    let question = Question { object: Some(object), namespace: Some(namespace.clone()), ..Question::default() };
    let findings = why::ask(client, question).await.map(|report| report.findings).unwrap_or_default();
    // The steps have more to say about policies.
    let is_new = |one: &Finding<String>| one.severity == Severity::Problem && one.cause != "network-policy";
    if let Some(Finding { summary, remedy, .. }) = findings.into_iter().find(is_new) {
        explanation.bad("cause", format!("{summary} {remedy}"), remedy);
    }
}

async fn gather(client: &Client, namespace: String, pod: String, destination: Destination) -> Result<Facts, Error> {
    let object: Option<Pod> = read(client, &format!("/api/v1/namespaces/{namespace}/pods/{pod}")).await?;
    let node = object.as_ref().and_then(|pod| pod.spec.as_ref()?.node_name.clone()).filter(|node| !node.is_empty());
    let target = Box::pin(resolve(client, &destination, node.as_deref())).await?;
    let way = match node {
        Some(node) => {
            let path = format!("way/{namespace}/{pod}/{}", way_to(&destination, &target));
            let way = agent_findings::try_ask::<WayFindings>(client, &node, &path).await?;
            Some((node, way))
        }
        None => None,
    };
    let exists = object.is_some();
    // After the probes, so that their drops are among the recent ones.
    let policies = match (object, &way) {
        (Some(source), Some((_, Ok(way)))) => {
            let (addresses, namespace) = destinations(&target, way);
            Box::pin(policy::gather(client, source, &addresses, namespace)).await?
        }
        _ => PolicyFacts::default(),
    };
    Ok(Facts { namespace, pod, exists, way, target, policies })
}

/// Reads the object that a target names, or that has its address. `node` is the client's.
async fn resolve(client: &Client, destination: &Destination, node: Option<&str>) -> Result<TargetFacts, Error> {
    let target = match destination {
        Destination::Service(target) => target.clone(),
        Destination::Pod { namespace, name, port } => {
            let pod: Option<Pod> = read(client, &format!("/api/v1/namespaces/{namespace}/pods/{name}")).await?;
            return Ok(TargetFacts::Direct(Direct::of_pod(namespace, name, pod.as_ref(), port.as_ref())));
        }
        Destination::Address(address, port) => {
            let nodes: Vec<NodeFacts> = policy::nodes(client).await?;
            let services: Vec<Service> = policy::list(client, "/api/v1/services").await?;
            let owners: Vec<&NodeFacts> = nodes.iter().filter(|one| one.has_address(*address)).collect();
            // The client's own node translates a Service's address before policies apply, but not another node's.
            let is_remote = !owners.is_empty() && owners.iter().all(|one| Some(one.node.name.as_str()) != node);
            match service_at(&services, *address, port.as_ref(), !owners.is_empty()) {
                Some(target) if !is_remote => target,
                service => {
                    let pods = policy::pods_at(client, &nodes, &BTreeSet::from([*address]), None).await?;
                    let direct = Direct::of_address(*address, pods.first(), port.as_ref());
                    return Ok(TargetFacts::Direct(direct.map(|direct| Direct { service, ..direct })));
                }
            }
        }
    };
    let path = format!("/api/v1/namespaces/{}/services/{}", target.namespace, target.name);
    let object: Option<Value> = read(client, &path).await?;
    let hint = if object.is_none() { hint(client, &target).await? } else { None };
    let by_name = matches!(destination, Destination::Service(_));
    Ok(TargetFacts::Service(ServiceFacts { target, object, hint, by_name }))
}

/// The end of the agent's route: the Service and a `WayQuery`.
fn way_to(destination: &Destination, target: &TargetFacts) -> String {
    match target {
        TargetFacts::Service(ServiceFacts { target, object, .. }) => {
            let ipv6 = match destination {
                Destination::Address(address, _) => address.is_ipv6(),
                _ => object.as_ref().is_some_and(|service| service["spec"]["ipFamilies"][0] == "IPv6"),
            };
            format!("{}/{}?ipv6={ipv6}", target.namespace, target.name)
        }
        TargetFacts::Direct(Ok(Direct { address, ports, .. })) => {
            let tcp = ports.iter().filter(|(protocol, _)| *protocol == Protocol::Tcp);
            let ports: Vec<String> = tcp.map(|(_, port)| port.to_string()).collect();
            format!("{NO_SERVICE}?address={address}&ports={}", ports.join(","))
        }
        TargetFacts::Direct(Err(_)) => NO_SERVICE.to_owned(),
    }
}

/// The addresses that the pod's connections go to, and the namespace of a Service's pods.
fn destinations<'a>(target: &'a TargetFacts, way: &WayFindings) -> (BTreeSet<IpAddr>, Option<&'a str>) {
    match target {
        TargetFacts::Service(service) => {
            let endpoints = way.ports.iter().flatten().flat_map(|port| &port.endpoints);
            (endpoints.map(|endpoint| endpoint.address.ip()).collect(), Some(service.target.namespace.as_str()))
        }
        TargetFacts::Direct(direct) => (direct.iter().map(|direct| direct.address).collect(), None),
    }
}

/// Reads an object; `None` if there is none.
async fn read<T: View>(client: &Client, path: &str) -> Result<Option<T>, Error> {
    match client.get(path).await {
        Ok(object) => views::from_value(object)
            .map(Some)
            .map_err(|error| Error::Network(format!("failed to decode the response to GET {path}: {error}"))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The Service that was probably meant, as `NAME.NAMESPACE`.
async fn hint(client: &Client, target: &Target) -> Result<Option<String>, Error> {
    let services = match client.list("/api/v1/services").await {
        Err(error) if refusal::lacks_permission(&error) => return Ok(None),
        services => services?,
    };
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

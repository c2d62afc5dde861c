//! The explanation of `barque net why`: the steps from a pod to its target up to the first that fails. Pure.

use std::net::SocketAddr;

use network_model::findings::{EndpointFindings, PodLink, PortFindings, Probe, WayFindings};
use network_model::policies::Protocol;
use serde_json::Value;

use super::destination::{Direct, Fault};
use super::policy::{Decision, PolicyFacts, Review};
use super::report::{milliseconds, reason};
use super::steps::Explanation;
use super::target::Target;

/// What is known about a pod and its target.
pub struct Facts {
    pub namespace: String,
    pub pod: String,
    /// Whether there is such a pod.
    pub exists: bool,
    /// The pod's node, and what its agent found out, or why it did not say.
    pub way: Option<(String, Result<WayFindings, String>)>,
    pub target: TargetFacts,
    pub policies: PolicyFacts,
}

/// What is known about the target.
pub enum TargetFacts {
    Service(ServiceFacts),
    /// A pod, or an address that no Service has.
    Direct(Result<Direct, Fault>),
}

/// What is known about a Service.
pub struct ServiceFacts {
    pub target: Target,
    /// The Service object.
    pub object: Option<Value>,
    /// Another Service that may be meant.
    pub hint: Option<String>,
    /// Whether it was given by name, so that the pod needs DNS to find it.
    pub by_name: bool,
}

/// Follows the way as far as it goes.
pub fn explain(facts: &Facts) -> Explanation {
    let mut out = Explanation::default();
    let Some((node, way)) = pod(facts, &mut out) else { return out };
    let mut review = Review::new(&facts.policies, &facts.namespace, &facts.pod);
    review.dns(matches!(&facts.target, TargetFacts::Service(service) if service.by_name), &mut out);
    match &facts.target {
        TargetFacts::Service(facts) => {
            if let Some(service) = service(facts, &mut out) {
                ports(&facts.target, node, way, service, &mut review, &mut out);
            }
        }
        TargetFacts::Direct(Ok(target)) => direct(target, way, &mut review, &mut out),
        TargetFacts::Direct(Err(Fault { problem, remedy })) => out.bad("target", problem.clone(), remedy),
    }
    review.finish(&mut out);
    out
}

/// The pod's node and its findings, if the pod has the cluster's network.
fn pod<'a>(facts: &'a Facts, out: &mut Explanation) -> Option<(&'a str, &'a WayFindings)> {
    let Facts { namespace, pod, .. } = facts;
    let name = format!("{namespace}/{pod}");
    if !facts.exists {
        let remedy = "find its name with `kubectl get pods -A`, and pass its namespace with -n.";
        out.bad("pod", format!("Pod {name} was not found."), remedy);
        return None;
    }
    let describe = format!("see `kubectl describe pod -n {namespace} {pod}`.");
    let Some((node, way)) = &facts.way else {
        out.bad("pod", format!("{name} is not scheduled yet."), describe);
        return None;
    };
    let way = match way {
        Ok(way) => way,
        Err(reason) => {
            let text = format!("Failed to get the network state of {name} from the agent on {node}: {reason}.");
            out.bad("pod", text, "run `barque net check` to list unreachable nodes.");
            return None;
        }
    };
    let on = format!("{name} on {node}");
    match &way.pod {
        PodLink::Routed => {
            out.good("pod", format!("{on} is attached to the cluster network."));
            return Some((node.as_str(), way));
        }
        PodLink::Bridged => out.bad(
            "pod",
            format!("{on} was created before the cluster network, and can only reach pods on the same machine."),
            "recreate the pod: use `kubectl rollout restart` if it belongs to a Deployment, otherwise delete and create it.",
        ),
        PodLink::NoRouter(reason) => out.bad(
            "pod",
            format!("{on} can only reach pods on the same machine, because the node has no router: {reason}."),
            "fix the cause above, restart the node's agent, and recreate the pod.",
        ),
        PodLink::NotRunning => out.bad("pod", format!("{on} is not running."), describe),
    }
    None
}

/// The Service object, if the Service leads to endpoints.
fn service<'a>(facts: &'a ServiceFacts, out: &mut Explanation) -> Option<&'a Value> {
    let Target { namespace, name, .. } = &facts.target;
    let full = format!("{namespace}/{name}");
    let Some(service) = &facts.object else {
        let remedy = match &facts.hint {
            Some(hint) => format!("did you mean {hint}? `kubectl get services -A` lists all Services."),
            None => "find its name with `kubectl get services -A`.".to_owned(),
        };
        out.bad("service", format!("Service {full} was not found."), remedy);
        return None;
    };
    let spec = &service["spec"];
    if spec["type"] == "ExternalName" {
        let other = spec["externalName"].as_str().unwrap_or_default();
        out.good(
            "service",
            format!("{full} is an ExternalName alias for {other}, and has no cluster IP or endpoints."),
        );
        return None;
    }
    match spec["clusterIP"].as_str().unwrap_or_default() {
        "None" => out.good(
            "service",
            format!("{full} is headless: its name resolves to the pod IPs, and ports are not translated."),
        ),
        "" => {
            let remedy = format!("see `kubectl describe service -n {namespace} {name}`.");
            out.bad("service", format!("{full} has no cluster IP yet."), remedy);
            return None;
        }
        address => {
            let second = spec["clusterIPs"][1].as_str().map(|second| format!(", and {second}")).unwrap_or_default();
            out.good("service", format!("{full} has cluster IP {address}{second}."));
        }
    }
    Some(service)
}

/// The endpoints of the port that was named, or of all.
fn ports(
    target: &Target,
    node: &str,
    way: &WayFindings,
    service: &Value,
    review: &mut Review<'_>,
    out: &mut Explanation,
) {
    let Some(ports) = &way.ports else {
        let text = format!("{node} has not received the Service yet.");
        out.bad("service", text, "check with `barque status` that the node's agent can reach a master.");
        return;
    };
    let is_wanted = |port: &&PortFindings| {
        target.port.as_ref().is_none_or(|wanted| *wanted == port.name || *wanted == port.port.to_string())
    };
    let wanted: Vec<&PortFindings> = ports.iter().filter(is_wanted).collect();
    if let (Some(port), []) = (&target.port, &wanted[..]) {
        let all: Vec<String> = ports.iter().map(|port| port.port.to_string()).collect();
        let text = format!("It has no port {port}.");
        out.bad("service", text, format!("use one of its ports: {}.", all.join(", ")));
    }
    for port in wanted {
        let number = format!("{}/{}", port.port, port.protocol);
        if port.endpoints.is_empty() {
            let (text, remedy) = without_endpoints(port, service);
            out.bad("endpoint", format!("Port {number} has no usable endpoints: {text}."), remedy);
        }
        let protocol = Protocol::parse(Some(&port.protocol.to_uppercase())).unwrap_or(Protocol::Tcp);
        let mut decisions = Vec::new();
        for endpoint in &port.endpoints {
            let decision = review.decide(protocol, endpoint.address);
            let attempt = Attempt {
                about: "endpoint",
                place: endpoint_place(&number, endpoint),
                probe: endpoint.connection.as_ref(),
                from_pod: way.from_pod,
                if_refused: "make the application listen on this port on 0.0.0.0 rather than 127.0.0.1, or correct the \
                             Service's targetPort.",
                if_silent: CHECK_NODES,
            };
            attempt.explain(&decision, out);
            decisions.push(decision);
        }
        review.report(&decisions, out);
        let (dropped, all) = (decisions.iter().filter(|one| one.is_dropped()).count(), decisions.len());
        if 0 < dropped && dropped < all {
            let text = format!(
                "NetworkPolicies block {dropped} of the {all} endpoints of port {number}, so only some connections \
                 time out."
            );
            out.warn("policy", text);
        }
    }
}

/// The ports of a pod or an address.
fn direct(target: &Direct, way: &WayFindings, review: &mut Review<'_>, out: &mut Explanation) {
    for &(protocol, port) in &target.ports {
        let address = SocketAddr::new(target.address, port);
        let decision = review.decide(protocol, address);
        let tried = way.connections.iter().find(|(tried, _)| protocol == Protocol::Tcp && *tried == port);
        let pod = target.pod.as_ref().map(|pod| format!(", pod {pod}")).unwrap_or_default();
        let attempt = Attempt {
            about: "target",
            place: format!("The target is {address}/{}{pod}", protocol.as_str().to_lowercase()),
            probe: tried.map(|(_, probe)| probe),
            from_pod: way.from_pod,
            if_refused: "check the port, and make the application listen on all addresses rather than on 127.0.0.1.",
            if_silent: match target.pod {
                Some(_) => CHECK_NODES,
                None => "no running pod has this address: see `kubectl get pods -A -o wide`.",
            },
        };
        attempt.explain(&decision, out);
        review.report(&[decision], out);
    }
    if let Some(Target { namespace, name, .. }) = &target.service {
        let text = format!(
            "Another node forwards this port to Service {namespace}/{name}, whose endpoints were not checked. Their \
             NetworkPolicies may see a node's address instead of the pod's: connect to {name}.{namespace} instead."
        );
        out.warn("service", text);
    }
}

/// Why a port has no endpoints, and what to do.
fn without_endpoints(port: &PortFindings, service: &Value) -> (&'static str, String) {
    let selector = service["spec"]["selector"].as_object().into_iter().flatten();
    let labels: Vec<String> =
        selector.map(|(label, value)| format!("{label}={}", value.as_str().unwrap_or_default())).collect();
    let namespace = service["metadata"]["namespace"].as_str().unwrap_or_default();
    let pods = format!("`kubectl get pods -n {namespace} -l {}`", labels.join(","));
    let is_local = service["spec"]["internalTrafficPolicy"] == "Local";
    match (labels.is_empty(), port.known) {
        (true, 0) => {
            ("the Service has no selector and no endpoints", "add a selector, or create an EndpointSlice.".to_owned())
        }
        (false, 0) => (
            "no pod matches the Service's selector",
            format!("compare the Service's selector with the pods' labels: {pods} must list them."),
        ),
        _ if is_local => (
            "it has `internalTrafficPolicy: Local` and no ready endpoint on this node",
            "run a pod of the Service on this node, or set the policy to Cluster.".to_owned(),
        ),
        (true, _) => (
            "no endpoint is ready, exposes this port and has an allowed address",
            format!(
                "see `kubectl get endpointslices -n {namespace} -o yaml`. Master, loopback and link-local addresses \
                 are excluded."
            ),
        ),
        (false, _) => (
            "none of its pods is ready and exposes this port",
            format!("see {pods}, and `kubectl describe pod` for failing readiness probes."),
        ),
    }
}

fn endpoint_place(port: &str, endpoint: &EndpointFindings) -> String {
    let pod = endpoint.pod.as_ref().map(|pod| format!(", pod {pod}")).unwrap_or_default();
    let node = endpoint.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
    format!("Port {port} routes to {}{pod}{node}", endpoint.address)
}

const CHECK_NODES: &str = "run `barque net check` to test connectivity between nodes.";
const OUTDATED_RULES: &str = "a node has not applied the current policies yet. Try again; if this persists, check \
    its conditions with `kubectl describe node`, and with `barque status` that its agent reaches a master.";

/// A connection to one address and port.
struct Attempt<'a> {
    about: &'static str,
    /// The first part of the sentence.
    place: String,
    probe: Option<&'a Probe>,
    /// Whether the probe was subject to the pod's policies.
    from_pod: bool,
    /// Remedies.
    if_refused: &'static str,
    if_silent: &'static str,
}

impl Attempt<'_> {
    /// Adds the step that compares the outcome of the probe with the decision of the policies.
    fn explain(&self, decision: &Decision, out: &mut Explanation) {
        let (about, place) = (self.about, &self.place);
        match self.probe {
            Some(Probe::Micros(_) | Probe::Refused) if decision.is_dropped() && self.from_pod => {
                out.bad(
                    about,
                    format!("{place}, which was reached although NetworkPolicies forbid it."),
                    OUTDATED_RULES,
                );
            }
            _ if decision.is_dropped() => {
                let text = format!("{place}, but {} the connection.", decision.culprits());
                out.bad(about, text, Review::REMEDY);
            }
            None => out.good(about, format!("{place}; no connection was attempted.")),
            Some(Probe::Micros(micros)) => {
                out.good(about, format!("{place}, which accepts connections ({}).", milliseconds(*micros)));
            }
            Some(Probe::Refused) => out.bad(about, format!("{place}, which refuses connections."), self.if_refused),
            Some(Probe::Failed(_)) if !self.from_pod && decision.isolates_destination() => {
                let why = "the pod's agent is too old to connect from the pod, and policies keep out its router";
                out.warn(about, format!("{place}, which was not tested: {why}."));
            }
            Some(Probe::Failed(_)) if decision.just_dropped => {
                let text = format!("{place}, but a node dropped the connection although NetworkPolicies allow it.");
                out.bad(about, text, OUTDATED_RULES);
            }
            Some(failed @ Probe::Failed(_)) => {
                let text = format!("{place}, which cannot be reached: {}.", reason(failed).unwrap_or_default());
                out.bad(about, text, self.if_silent);
            }
        }
    }
}

#[cfg(test)]
mod policy_tests;
#[cfg(test)]
mod tests;

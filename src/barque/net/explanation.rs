//! The explanation of `barque net why`: the steps from a pod to a Service up to the first that fails.

use pod_network::{EndpointFindings, PodLink, PortFindings, Probe, WayFindings};
use serde::Serialize;
use serde_json::Value;

use super::paragraph::paragraph;
use super::report::{milliseconds, reason};
use super::target::Target;

/// What is known about a pod and a Service.
pub struct Facts {
    pub namespace: String,
    pub pod: String,
    pub target: Target,
    /// Whether there is such a pod.
    pub exists: bool,
    /// The pod's node, and what its agent found out, or why it did not say.
    pub way: Option<(String, Result<WayFindings, String>)>,
    /// The Service object.
    pub service: Option<Value>,
    /// Another Service that may be meant.
    pub hint: Option<String>,
}

/// The stable form of `-o json`.
#[derive(Debug, Default, Serialize)]
pub struct Explanation {
    pub steps: Vec<Step>,
    /// What to do about the first step that fails; `None` if the pod reaches the Service.
    pub remedy: Option<String>,
}

/// One step of the way.
#[derive(Debug, Serialize)]
pub struct Step {
    /// `pod`, `service` or `endpoint`.
    pub about: &'static str,
    pub ok: bool,
    pub text: String,
}

impl Explanation {
    fn good(&mut self, about: &'static str, text: String) {
        self.steps.push(Step { about, ok: true, text });
    }

    /// Adds a step that fails. The remedy of the first one stays.
    fn bad(&mut self, about: &'static str, text: String, remedy: impl Into<String>) {
        self.steps.push(Step { about, ok: false, text });
        self.remedy.get_or_insert_with(|| remedy.into());
    }

    /// The explanation for people.
    pub fn render(&self) -> String {
        let step = |step: &Step| {
            let mark = if step.ok { ' ' } else { '!' };
            paragraph(&format!("{mark} {:<9} ", step.about), &step.text)
        };
        let steps: String = self.steps.iter().map(step).collect();
        let remedy = self.remedy.iter().map(|remedy| format!("\n{}", paragraph("What to do: ", remedy)));
        steps + &remedy.collect::<String>()
    }
}

/// Follows the way as far as it goes.
pub fn explain(facts: &Facts) -> Explanation {
    let mut out = Explanation::default();
    if let Some((node, way)) = pod(facts, &mut out)
        && let Some(service) = service(facts, &mut out)
    {
        ports(facts, node, way, service, &mut out);
    }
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
fn service<'a>(facts: &'a Facts, out: &mut Explanation) -> Option<&'a Value> {
    let Target { namespace, name, .. } = &facts.target;
    let full = format!("{namespace}/{name}");
    let Some(service) = &facts.service else {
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
        address => out.good("service", format!("{full} has cluster IP {address}.")),
    }
    Some(service)
}

/// The endpoints of the port that was named, or of all.
fn ports(facts: &Facts, node: &str, way: &WayFindings, service: &Value, out: &mut Explanation) {
    let Some(ports) = &way.ports else {
        let text = format!("{node} has not received the Service yet.");
        out.bad("service", text, "check with `barque status` that the node's agent can reach a master.");
        return;
    };
    let is_wanted = |port: &&PortFindings| {
        facts.target.port.as_ref().is_none_or(|wanted| *wanted == port.name || *wanted == port.port.to_string())
    };
    let wanted: Vec<&PortFindings> = ports.iter().filter(is_wanted).collect();
    if let (Some(port), []) = (&facts.target.port, &wanted[..]) {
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
        for endpoint in &port.endpoints {
            try_endpoint(&number, endpoint, out);
        }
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

fn try_endpoint(port: &str, endpoint: &EndpointFindings, out: &mut Explanation) {
    let pod = endpoint.pod.as_ref().map(|pod| format!(", pod {pod}")).unwrap_or_default();
    let node = endpoint.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
    let place = format!("Port {port} routes to {}{pod}{node}", endpoint.address);
    match &endpoint.connection {
        None => out.good("endpoint", format!("{place}; no connection was attempted.")),
        Some(Probe::Micros(micros)) => {
            out.good("endpoint", format!("{place}, which accepts connections ({}).", milliseconds(*micros)));
        }
        Some(Probe::Refused) => out.bad(
            "endpoint",
            format!("{place}, which refuses connections."),
            "make the application listen on this port on 0.0.0.0 rather than 127.0.0.1, or correct the Service's \
             targetPort.",
        ),
        Some(failed @ Probe::Failed(_)) => out.bad(
            "endpoint",
            format!("{place}, which cannot be reached: {}.", reason(failed).unwrap_or_default()),
            "run `barque net check` to test connectivity between nodes.",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn endpoint(connection: Option<Probe>) -> EndpointFindings {
        let address = "10.1.3.2:8080".parse().unwrap();
        EndpointFindings { address, node: Some("n2".into()), pod: Some("d/api-1".into()), connection }
    }

    /// A pod on a node with a router, and a Service with one endpoint that answers.
    fn facts() -> Facts {
        let port = PortFindings {
            name: "http".into(),
            port: 80,
            protocol: "tcp".into(),
            endpoints: vec![endpoint(Some(Probe::Micros(400)))],
            known: 1,
        };
        Facts {
            namespace: "d".into(),
            pod: "web".into(),
            target: Target::read("api", "d").unwrap(),
            exists: true,
            way: Some(("n1".into(), Ok(WayFindings { pod: PodLink::Routed, ports: Some(vec![port]) }))),
            service: Some(json!({
                "metadata": {"namespace": "d", "name": "api"},
                "spec": {"clusterIP": "10.2.0.7", "selector": {"app": "api"}},
            })),
            hint: None,
        }
    }

    fn way(facts: &mut Facts) -> &mut WayFindings {
        match &mut facts.way {
            Some((_, Ok(way))) => way,
            _ => panic!("the agent did not answer"),
        }
    }

    fn port(facts: &mut Facts) -> &mut PortFindings {
        &mut way(facts).ports.as_mut().unwrap()[0]
    }

    #[test]
    fn a_way_without_faults_ends_at_the_endpoints() {
        for port in [None, Some("80"), Some("http")] {
            let mut facts = facts();
            facts.target.port = port.map(str::to_owned);
            let found = explain(&facts);
            let steps: Vec<_> = found.steps.iter().map(|step| (step.about, step.ok)).collect();
            assert_eq!(steps, [("pod", true), ("service", true), ("endpoint", true)], "{found:?}");
            assert_eq!(found.remedy, None);
        }
        let text = explain(&facts()).render();
        assert!(
            text.contains("  endpoint  Port 80/tcp routes to 10.1.3.2:8080, pod d/api-1 on n2, which accepts"),
            "{text}"
        );
    }

    #[test]
    fn the_first_fault_ends_the_way_and_has_the_remedy() {
        type Change = fn(&mut Facts);
        let rows: [(Change, usize, &str, &str); 14] = [
            (|facts| facts.exists = false, 1, "Pod d/web was not found", "kubectl get pods"),
            (|facts| facts.way = None, 1, "not scheduled yet", "kubectl describe pod -n d web"),
            (|facts| facts.way = Some(("n1".into(), Err("it is away".into()))), 1, "it is away", "barque net check"),
            (|facts| way(facts).pod = PodLink::Bridged, 1, "before the cluster network", "recreate the pod"),
            (|facts| way(facts).pod = PodLink::NoRouter("no nft".into()), 1, "no router: no nft", "fix the cause"),
            (|facts| way(facts).pod = PodLink::NotRunning, 1, "is not running", "kubectl describe pod"),
            (|facts| facts.service = None, 2, "Service d/api was not found", "kubectl get services"),
            (
                |facts| (facts.service, facts.hint) = (None, Some("api.shop".into())),
                2,
                "Service d/api was not found",
                "did you mean api.shop",
            ),
            (|facts| facts.service = Some(json!({"spec": {}})), 2, "no cluster IP yet", "kubectl describe service"),
            (|facts| way(facts).ports = None, 3, "n1 has not received the Service", "barque status"),
            (|facts| facts.target.port = Some("81".into()), 3, "no port 81", "one of its ports: 80"),
            (
                |facts| {
                    port(facts).endpoints.clear();
                    port(facts).known = 0;
                },
                3,
                "no pod matches",
                "-l app=api",
            ),
            (|facts| port(facts).endpoints.clear(), 3, "none of its pods is ready", "readiness"),
            (
                |facts| {
                    let failed = endpoint(Some(Probe::Failed("no answer".into())));
                    port(facts).endpoints = vec![endpoint(Some(Probe::Refused)), failed];
                },
                4,
                "refuses connections",
                "0.0.0.0",
            ),
        ];
        for (change, steps, problem, remedy) in rows {
            let mut facts = facts();
            change(&mut facts);
            let found = explain(&facts);
            assert_eq!(found.steps.len(), steps, "{problem}: {found:?}");
            let first = found.steps.iter().find(|step| !step.ok).unwrap();
            assert!(first.text.contains(problem), "{problem}: {found:?}");
            assert!(found.remedy.as_ref().unwrap().contains(remedy), "{remedy}: {found:?}");
        }
    }

    #[test]
    fn another_name_has_no_endpoints_and_is_no_fault() {
        let mut facts = facts();
        facts.service = Some(json!({"spec": {"type": "ExternalName", "externalName": "db.example"}}));
        let found = explain(&facts);
        assert!(found.remedy.is_none() && found.steps[1].text.contains("alias for db.example"), "{found:?}");
    }
}

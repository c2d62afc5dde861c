//! Explanations of the way to a Service in a cluster without NetworkPolicies.

use super::*;
use serde_json::json;

fn endpoint(connection: Option<Probe>) -> EndpointFindings {
    let address = "10.1.3.2:8080".parse().unwrap();
    EndpointFindings { address, node: Some("n2".into()), pod: Some("d/api-1".into()), connection }
}

/// A pod on a node with a router, and a Service with one endpoint that answers.
pub(super) fn facts() -> Facts {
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
        exists: true,
        way: Some((
            "n1".into(),
            Ok(WayFindings {
                pod: PodLink::Routed,
                ports: Some(vec![port]),
                connections: Vec::new(),
                from_pod: true,
                listeners: None,
                udp_listeners: None,
            }),
        )),
        target: TargetFacts::Service(ServiceFacts {
            target: Target::read("api", "d").unwrap(),
            object: Some(json!({
                "metadata": {"namespace": "d", "name": "api"},
                "spec": {"clusterIP": "10.2.0.7", "selector": {"app": "api"}},
            })),
            hint: None,
            by_name: true,
        }),
        policies: PolicyFacts::default(),
    }
}

pub(super) fn named(facts: &mut Facts) -> &mut ServiceFacts {
    match &mut facts.target {
        TargetFacts::Service(service) => service,
        TargetFacts::Direct(_) => panic!("the target is no Service"),
    }
}

pub(super) fn way(facts: &mut Facts) -> &mut WayFindings {
    match &mut facts.way {
        Some((_, Ok(way))) => way,
        _ => panic!("the agent did not answer"),
    }
}

pub(super) fn port(facts: &mut Facts) -> &mut PortFindings {
    &mut way(facts).ports.as_mut().unwrap()[0]
}

#[test]
fn healthy_path_is_traced_to_the_endpoints() {
    for port in [None, Some("80"), Some("http")] {
        let mut facts = facts();
        named(&mut facts).target.port = port.map(str::to_owned);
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
fn trace_stops_at_the_first_fault_and_suggests_a_fix() {
    type Change = fn(&mut Facts);
    let rows: [(Change, usize, &str, &str); 14] = [
        (|facts| facts.exists = false, 1, "Pod d/web was not found", "kubectl get pods"),
        (|facts| facts.way = None, 1, "not scheduled yet", "kubectl describe pod -n d web"),
        (|facts| facts.way = Some(("n1".into(), Err("it is away".into()))), 1, "it is away", "barque net check"),
        (|facts| way(facts).pod = PodLink::Bridged, 1, "before the cluster network", "recreate the pod"),
        (|facts| way(facts).pod = PodLink::NoRouter("no nft".into()), 1, "no router: no nft", "fix the cause"),
        (|facts| way(facts).pod = PodLink::NotRunning, 1, "is not running", "kubectl describe pod"),
        (|facts| named(facts).object = None, 2, "Service d/api was not found", "kubectl get services"),
        (
            |facts| {
                named(facts).object = None;
                named(facts).hint = Some("api.shop".into());
            },
            2,
            "Service d/api was not found",
            "did you mean api.shop",
        ),
        (|facts| named(facts).object = Some(json!({"spec": {}})), 2, "no cluster IP yet", "kubectl describe service"),
        (|facts| way(facts).ports = None, 3, "n1 has not received the Service", "barque status"),
        (|facts| named(facts).target.port = Some("81".into()), 3, "no port 81", "one of its ports: 80"),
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
fn external_name_service_without_endpoints_is_not_a_fault() {
    let mut facts = facts();
    named(&mut facts).object = Some(json!({"spec": {"type": "ExternalName", "externalName": "db.example"}}));
    let found = explain(&facts);
    assert!(found.remedy.is_none() && found.steps[1].text.contains("alias for db.example"), "{found:?}");
}

//! Names, as pods resolve them, and the API at the name that client libraries use.

use std::collections::BTreeSet;
use std::net::IpAddr;

use harness::{Error, IMAGE};
use serde_json::json;
use testkit::require;

use super::{Api, NAMESPACE, Site, servers, service};

#[test]
fn headless_service_resolves_to_its_ready_pods() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    // It belongs to the Service, runs, and never becomes ready.
    site.apply(&json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "unready", "namespace": NAMESPACE, "labels": {"site": "web"}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": IMAGE,
            "command": ["sleep", "1000000"], "readinessProbe": {"exec": {"command": ["false"]}}}]},
    }));
    site.kubectl("wait --for=jsonpath={.status.phase}=Running pod/unready --timeout=60s");
    let ready: BTreeSet<IpAddr> = site.web.iter().map(|pod| pod.address).collect();
    for pod in &site.web {
        site.eventually(&format!("all ready pods from {}", pod.node), || {
            let found = pod.finds("each.net.svc.cluster.local")?;
            if found == ready { Ok(Some(())) } else { Err(Error::Answer(format!("{found:?} instead of {ready:?}"))) }
        });
    }
    site.kubectl("delete pod unready --timeout=60s");
}

#[test]
fn pods_of_a_stateful_set_find_each_other_by_host_name() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    site.apply(&service("db", json!({"clusterIP": "None", "selector": {"app": "db"}, "ports": [{"port": 8080}]})));
    site.apply(&servers("StatefulSet", "db", json!({"replicas": 2, "serviceName": "db"})));
    site.kubectl("rollout status statefulset/db --timeout=60s");
    let pods = site.pods("app=db");
    assert_eq!(pods.len(), 2, "{pods:?}");
    for (from, to) in [(&pods[0], &pods[1]), (&pods[1], &pods[0]), (&pods[0], &pods[0])] {
        let host = format!("{}.db:8080", to.name);
        let seen = site.eventually(&format!("{host} from {}", from.name), || from.asks(&host));
        assert_eq!((&seen.server, seen.client), (&to.name, from.address));
    }
}

#[test]
fn external_name_resolves_to_its_target() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    for pod in &site.web {
        site.eventually(&format!("an answer for {}", pod.node), || pod.asks("alias"));
    }
}

#[test]
fn pods_reach_the_api_through_the_kubernetes_service() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    for pod in &site.web {
        site.eventually(&format!("the API from {}", pod.node), || pod.asks_api(None));
        let address = pod.says("echo $KUBERNETES_SERVICE_HOST").expect("it has an environment");
        let address: IpAddr = address.trim().parse().expect("an address");
        assert_eq!(pod.finds("kubernetes.default.svc.cluster.local").expect("an answer"), BTreeSet::from([address]));
        pod.asks_api(Some("kubernetes.default")).expect("its certificate has this name");
    }
}

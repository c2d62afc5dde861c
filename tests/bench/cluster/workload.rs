//! The applications of the cluster. Each has a Deployment with readiness and liveness probes, a Service and a
//! NetworkPolicy, and twenty share a namespace.

use std::ops::Range;
use std::time::Duration;

use harness::{Error, wait};
use serde_json::{Value, json};

use super::nodes::{PODS_MAX, SIMULATED};
use crate::manifests::{self, Constraint};
use crate::plane::Plane;

const APPLICATIONS_PER_NAMESPACE: usize = 20;
const PORT: u16 = 8080;
/// How long a new namespace may be without its ServiceAccount.
const NAMESPACE_DEADLINE: Duration = Duration::from_secs(60);

/// The pods that an application's NetworkPolicy admits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Peers {
    /// The pods of one other application
    Caller,
    /// All pods of its namespace
    Namespace,
}

pub struct Workload {
    pub services: usize,
    pub replicas: usize,
    pub peers: Peers,
}

impl Workload {
    pub fn pods(&self) -> usize {
        self.services * self.replicas
    }

    /// Fails unless the nodes have room for the pods, and for as many again during a rollout.
    pub fn check_fits(&self, nodes: usize) -> Result<(), Error> {
        if 2 * self.pods() <= nodes * PODS_MAX as usize {
            return Ok(());
        }
        let pods = self.pods();
        Err(Error::Aborted(format!("{pods} pods are too many for {nodes} nodes: lower --services or --replicas")))
    }

    /// Creates the namespaces of all applications.
    pub async fn create_namespaces(&self, plane: &Plane) -> Result<(), Error> {
        let namespaces = self.services.div_ceil(APPLICATIONS_PER_NAMESPACE);
        let creating = plane.for_each(namespaces, async |api, number| {
            let name = namespace_of(number * APPLICATIONS_PER_NAMESPACE);
            api.create("/api/v1/namespaces", &json!({"metadata": {"name": name}})).await?;
            let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
            wait("a ServiceAccount", NAMESPACE_DEADLINE, async || api.get(&account).await.map(|_| Some(()))).await
        });
        creating.await
    }

    /// Creates the NetworkPolicies and the Deployments of all applications.
    pub async fn create_pods(&self, plane: &Plane) -> Result<(), Error> {
        let creating = plane.for_each(self.services, async |api, number| {
            api.create(&policies_path(number), &self.policy(number)).await?;
            api.create(&deployments_path(number), &self.deployment(number)).await
        });
        creating.await
    }

    /// Creates the Services of these applications. Once their pods are ready, each causes only one EndpointSlice.
    pub async fn create_services(&self, plane: &Plane, applications: Range<usize>) -> Result<(), Error> {
        let creating = plane.for_each(applications.len(), async |api, index| {
            let number = applications.start + index;
            api.create(&format!("/api/v1/namespaces/{}/services", namespace_of(number)), &service(number)).await
        });
        creating.await
    }

    /// Changes the template of enough Deployments to replace `pods` pods, evenly spread over the namespaces. Returns how
    /// many pods they have.
    pub async fn roll_out(&self, plane: &Plane, pods: usize) -> Result<usize, Error> {
        let deployments = pods.div_ceil(self.replicas).min(self.services);
        let patch = json!({"spec": {"template": {"metadata": {"annotations": {"release": "2"}}}}});
        let patching = plane.for_each(deployments, async |api, index| {
            let number = index * self.services / deployments;
            api.patch(&format!("{}/{}", deployments_path(number), name(number)), &patch).await
        });
        patching.await?;
        Ok(deployments * self.replicas)
    }

    fn deployment(&self, number: usize) -> Value {
        let mut deployment = manifests::deployment(&name(number), self.replicas, Constraint::Plain);
        let pod = &mut deployment["spec"]["template"]["spec"];
        pod["nodeSelector"] = json!({SIMULATED: "true"});
        let container = &mut pod["containers"][0];
        let check = json!({"path": "/healthz", "port": PORT});
        container["ports"] = json!([{"name": "http", "containerPort": PORT}]);
        container["readinessProbe"] = json!({"httpGet": check, "initialDelaySeconds": 2, "periodSeconds": 5});
        container["livenessProbe"] = json!({"httpGet": check, "initialDelaySeconds": 10});
        // Stands for the drain of a real node, during which the endpoint is terminating.
        container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 1}}});
        deployment
    }

    fn policy(&self, number: usize) -> Value {
        let peers = match self.peers {
            Peers::Caller => {
                let first = number - number % APPLICATIONS_PER_NAMESPACE;
                json!({"matchLabels": {"app": name(first + (number + 1) % APPLICATIONS_PER_NAMESPACE)}})
            }
            Peers::Namespace => json!({}),
        };
        policy(&name(number), &peers)
    }
}

/// A NetworkPolicy that admits the pods which the selector `peers` matches to those of an application.
pub fn policy(application: &str, peers: &Value) -> Value {
    json!({"metadata": {"name": application}, "spec": {
        "podSelector": {"matchLabels": {"app": application}},
        "ingress": [{"from": [{"podSelector": peers}], "ports": [{"port": PORT}]}],
    }})
}

/// The NetworkPolicies in the namespace of an application.
pub fn policies_path(number: usize) -> String {
    format!("/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies", namespace_of(number))
}

/// The Deployments in the namespace of an application.
pub fn deployments_path(number: usize) -> String {
    format!("/apis/apps/v1/namespaces/{}/deployments", namespace_of(number))
}

fn service(number: usize) -> Value {
    json!({"metadata": {"name": name(number)}, "spec": {
        "selector": {"app": name(number)},
        "ports": [{"name": "http", "port": 80, "targetPort": "http"}],
    }})
}

fn name(number: usize) -> String {
    format!("app-{number}")
}

fn namespace_of(number: usize) -> String {
    format!("team-{}", number / APPLICATIONS_PER_NAMESPACE)
}

//! Requests to the agent of a pod's node, about the pod or one of its containers.

use http::{HeaderName, HeaderValue, Method, Response};
use hyper::body::Incoming;
use objects::Status;
use serde_json::Value;

use crate::context::RequestContext;
use crate::http::query;
use crate::outbound::agent::AgentAddress;
use registry::Target;

/// The agent of a pod's node, with the pod and container of a request.
pub struct PodAgent<'a> {
    context: &'a RequestContext,
    target: &'a Target,
    agent: AgentAddress,
    /// The container's name; empty for the pod as a whole.
    pub container: String,
}

impl<'a> PodAgent<'a> {
    /// For the container of `pod` that a request to `target` names, or the only one.
    ///
    /// # Errors
    /// 400 when the container is ambiguous or does not exist, or the pod has no node; 404 and 500 when its node is not
    /// known or not reachable.
    pub fn for_container(context: &'a RequestContext, target: &'a Target, pod: &Value) -> Result<Self, Status> {
        let container = container(pod, context.query.get("container"))?;
        Ok(Self { container, ..Self::for_pod(context, target, pod)? })
    }

    /// For `pod` as a whole.
    ///
    /// # Errors
    /// 400 when the pod has no node; 404 and 500 when its node is not known or not reachable.
    pub fn for_pod(context: &'a RequestContext, target: &'a Target, pod: &Value) -> Result<Self, Status> {
        let agent = AgentAddress::of_pod(&context.api.store.current(), pod)?;
        Ok(Self { context, target, agent, container: String::new() })
    }

    /// Sends a request for `action`, with those of the client's query parameters that are in `parameters`. The request
    /// has no body; that of the response is not read yet.
    ///
    /// # Errors
    /// 500 when the agent cannot be reached, or does not answer in time.
    pub async fn request(
        &self,
        method: Method,
        action: &str,
        parameters: &[&str],
        headers: &[(HeaderName, HeaderValue)],
    ) -> Result<Response<Incoming>, Status> {
        let mut path = format!(
            "/{action}/{}/{}",
            query::encode(&self.target.namespace),
            query::encode(self.target.name.as_deref().unwrap_or(""))
        );
        if !self.container.is_empty() {
            path.push_str(&format!("/{}", query::encode(&self.container)));
        }
        let mut separator = '?';
        for (key, value) in self.context.query.pairs().filter(|(key, _)| parameters.contains(key)) {
            path.push_str(&format!("{separator}{key}={}", query::encode(value)));
            separator = '&';
        }
        let headers = headers.iter().cloned().collect();
        self.agent.request(&*self.context.api.cluster, method, &path, headers).await
    }
}

/// The container that a request names, or the only one.
fn container(pod: &Value, given: Option<&str>) -> Result<String, Status> {
    let pod_name = pod["metadata"]["name"].as_str().unwrap_or("");
    let listed = |key: &str| -> Vec<&str> {
        pod["spec"][key].as_array().into_iter().flatten().filter_map(|one| one["name"].as_str()).collect()
    };
    let (containers, inits) = (listed("containers"), listed("initContainers"));
    let ephemeral = listed("ephemeralContainers");
    match (given, containers.as_slice()) {
        (Some(given), _) => {
            if containers.iter().chain(&inits).chain(&ephemeral).any(|name| *name == given) {
                Ok(given.to_owned())
            } else {
                Err(Status::bad_request(format!("container {given} is not valid for pod {pod_name}")))
            }
        }
        (None, [only]) => Ok((*only).to_owned()),
        _ => {
            let mut message = format!(
                "a container name must be specified for pod {pod_name}, choose one of: [{}]",
                containers.join(" ")
            );
            if !inits.is_empty() {
                message.push_str(&format!(" or one of the init containers: [{}]", inits.join(" ")));
            }
            if !ephemeral.is_empty() {
                message.push_str(&format!(" or one of the ephemeral containers: [{}]", ephemeral.join(" ")));
            }
            Err(Status::bad_request(message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn container_name_is_required_when_ambiguous() {
        let one = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a"}]}});
        let two = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "i"}]}});
        let helped = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a"}],
            "initContainers": [{"name": "i"}], "ephemeralContainers": [{"name": "e"}]}});
        assert_eq!((container(&one, None).unwrap(), container(&helped, None).unwrap()), ("a".into(), "a".into()));
        assert_eq!(container(&helped, Some("e")).unwrap(), "e");
        assert_eq!(container(&two, Some("i")).unwrap(), "i");
        let rows = [
            (
                &two,
                None,
                "a container name must be specified for pod p, choose one of: [a b] or one of the init containers: [i]",
            ),
            (&one, Some("x"), "container x is not valid for pod p"),
        ];
        for (pod, given, message) in rows {
            let status = container(pod, given).unwrap_err();
            assert_eq!((status.code, status.message.as_str()), (400, message));
        }
    }
}

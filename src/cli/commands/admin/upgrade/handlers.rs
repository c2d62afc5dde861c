//! The pods that do not get the handler of their RuntimeClass, which releases up to 0.3.0 ignored. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::node::v1::RuntimeClass;
use serde::Serialize;

use super::policies::paragraph;

/// The default handler of Docker, unless its configuration names another.
const DOCKER_DEFAULT: &str = "runc";
/// Parts of the versions of agents that ignore handlers.
const OLD_RELEASES: [&str; 3] = ["+barque.0.1.", "+barque.0.2.", "+barque.0.3."];

/// A pod that does not get its handler.
#[derive(Debug, Serialize)]
pub struct Mismatch {
    /// As `namespace/name`.
    pod: String,
    node: String,
    /// The cause and its remedy.
    problem: String,
}

/// The mismatches among pods that have not ended.
pub fn mismatches(pods: &[Pod], classes: &[RuntimeClass], nodes: &[Node]) -> Vec<Mismatch> {
    let nodes: BTreeMap<_, _> = nodes.iter().filter_map(|node| Some((node.metadata.name.as_ref()?, node))).collect();
    let mismatch = |pod: &Pod| {
        let (metadata, spec) = (&pod.metadata, pod.spec.as_ref()?);
        let (class, node) = (spec.runtime_class_name.as_ref().filter(|it| !it.is_empty())?, spec.node_name.as_ref()?);
        let problem = match classes.iter().find(|it| it.metadata.name.as_ref() == Some(class)) {
            Some(class) => problem(metadata.uid.as_ref()?, &class.handler, nodes.get(node)?)?,
            None => format!("RuntimeClass {class} does not exist; create it again"),
        };
        let pod = format!("{}/{}", metadata.namespace.as_ref()?, metadata.name.as_ref()?);
        Some(Mismatch { pod, node: node.clone(), problem })
    };
    pods.iter().filter_map(mismatch).collect()
}

/// A node's list of pods that have a class and run under the default handler.
pub fn default_handler_pods(node: &Node) -> Option<&String> {
    node.metadata.annotations.as_ref()?.get(objects::runtime_handlers::DEFAULT_HANDLER_PODS)
}

/// Whether a node runs release 0.3.0 or an earlier one.
pub fn has_old_agent(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|it| OLD_RELEASES.iter().any(|old| it.kubelet_version.contains(old)))
}

fn problem(uid: &str, handler: &str, node: &Node) -> Option<String> {
    let status = node.status.as_ref()?;
    // An agent that was rolled back leaves the newer one's handlers in the status.
    let Some(available) = status.runtime_handlers.as_ref().filter(|_| !has_old_agent(node)) else {
        return (handler != DOCKER_DEFAULT).then(|| format!("the agent ignores the handler {handler}; upgrade it"));
    };
    if !available.iter().any(|it| it.name.as_deref() == Some(handler)) {
        return Some(format!("the node lacks the handler {handler}; add it to Docker, or change the pod's class"));
    }
    let listed = default_handler_pods(node)?;
    let actual = serde_json::from_str::<BTreeMap<String, String>>(listed).ok()?.remove(uid)?;
    (actual != handler).then(|| format!("it was started under {actual:?} instead of {handler:?}; replace the pod"))
}

/// The paragraph for `barque upgrade check`.
pub fn render(mismatches: &[Mismatch]) -> String {
    let heading = "These pods do not get the handler of their RuntimeClass. Those that run keep running, but after\n\
                   `barque upgrade finish` a node without the handler starts no such pod, not even after a reboot:";
    let lines: Vec<String> = mismatches.iter().map(|it| format!("{} on {}: {}", it.pod, it.node, it.problem)).collect();
    paragraph(heading, &lines)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use views::from_value;

    use super::*;

    #[test]
    fn pod_is_named_if_its_node_lacks_or_has_ignored_its_handler() {
        let classes =
            ["runc", "runsc"].map(|name| from_value(json!({"metadata": {"name": name}, "handler": name})).unwrap());
        let (old, plain, both) = (json!(null), json!([{"name": "runc"}]), json!([{"name": "runc"}, {"name": "runsc"}]));
        for (class, handlers, listed, expected) in [
            ("runsc", &old, "{}", "the agent ignores"),
            ("runsc", &plain, "{}", "the node lacks"),
            ("runsc", &both, r#"{"u": "runc"}"#, "it was started under"),
            ("deleted", &both, "{}", "RuntimeClass deleted does not exist"),
            ("runsc", &both, r#"{"other": "runc"}"#, ""),
            ("runc", &both, r#"{"u": "runc"}"#, ""),
            ("runc", &old, "{}", ""),
            ("", &old, "{}", ""),
        ] {
            let pod = json!({"metadata": {"namespace": "shop", "name": "p", "uid": "u"},
                "spec": {"nodeName": "n", "runtimeClassName": class}});
            let node = json!({"metadata": {"name": "n", "annotations": {(objects::runtime_handlers::DEFAULT_HANDLER_PODS): listed}},
                "status": {"runtimeHandlers": handlers}});
            let text = render(&mismatches(&[from_value(pod).unwrap()], &classes, &[from_value(node).unwrap()]));
            assert_eq!(text.contains(&format!("shop/p on n: {expected}")), !expected.is_empty(), "{class}: {text}");
        }
    }

    #[test]
    fn handlers_in_the_status_of_a_rolled_back_agent_do_not_count() {
        for (release, is_named) in [("0.3.0", true), (env!("CARGO_PKG_VERSION"), false)] {
            let info = json!({"kubeletVersion": format!("v1.37.0+barque.{release}")});
            let node = from_value(json!({"status": {"runtimeHandlers": [{"name": "runsc"}], "nodeInfo": info}}));
            assert_eq!(problem("u", "runsc", &node.unwrap()).is_some(), is_named, "{release}");
        }
    }
}

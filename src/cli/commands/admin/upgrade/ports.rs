//! The nodes that publish ports only at their own address, because their configuration lacks `portAddresses`. Pure.

use k8s_openapi::api::core::v1::Node;
use serde::Serialize;

use super::handlers::has_old_agent;
use super::policies::paragraph;
use crate::docs;

/// A node without `portAddresses`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Unpublished {
    node: String,
    /// The other addresses of its machine; `None` if the agent is too old to report them.
    closed_addresses: Option<Vec<String>>,
}

/// The nodes for which the key makes, or may make, a difference.
pub fn unpublished(nodes: &[Node]) -> Vec<Unpublished> {
    let of_node = |node: &Node| {
        let closed_addresses = if has_old_agent(node) {
            None
        } else {
            let listed = node.metadata.annotations.as_ref()?.get(network_model::ports_in_use::UNPUBLISHED_ADDRESSES)?;
            Some(listed.split(',').map(str::to_owned).collect())
        };
        Some(Unpublished { node: node.metadata.name.clone()?, closed_addresses })
    };
    nodes.iter().filter_map(of_node).collect()
}

/// The paragraph for `barque upgrade check`.
pub fn render(nodes: &[Unpublished]) -> String {
    let page = docs::cite("docs/workloads/networking.md#addresses-of-ports");
    let heading = format!(
        "These nodes keep serving node ports and host ports only at their own address, while new nodes use all.\n\
         To choose, set `portAddresses` in node.yaml once the agent is upgraded ({page}):"
    );
    let line = |one: &Unpublished| match &one.closed_addresses {
        Some(addresses) => format!("{}: closed at {}", one.node, addresses.join(", ")),
        None => one.node.clone(),
    };
    paragraph(&heading, &nodes.iter().map(line).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn key_is_named_for_old_agents_and_for_machines_with_closed_addresses() {
        let text = |release: &str, annotations: Value| {
            let node = json!({"metadata": {"name": "n", "annotations": annotations},
                "status": {"nodeInfo": {"kubeletVersion": format!("v1.37.0+barque.{release}")}}});
            render(&unpublished(&[views::from_value(node).unwrap()]))
        };
        let old = text("0.3.0", json!({}));
        assert!(old.contains("`portAddresses`") && old.contains("\n  n\n"), "{old}");
        let upgraded = text("0.4.0", json!({(network_model::ports_in_use::UNPUBLISHED_ADDRESSES): "10.0.0.1,fd00::1"}));
        assert!(upgraded.contains("n: closed at 10.0.0.1, fd00::1\n"), "{upgraded}");
        assert_eq!(text("0.4.0", json!({})), "");
    }
}

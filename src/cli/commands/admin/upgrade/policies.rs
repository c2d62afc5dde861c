//! What an upgrade means for NetworkPolicies: which stored ones will take effect, and which nodes will not enforce
//! them. Pure.

use std::fmt::Write;

use objects::policy_enforcement;
use serde::Serialize;
use serde_json::Value;

use super::plan::Node;

/// Most policies or nodes in one list of the text.
const LISTED_MAX: usize = 50;

/// The NetworkPolicies of a cluster before or after `barque upgrade finish`.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Policies {
    /// Stored policies that take effect when the upgrade is finished, as `namespace/name`.
    pub pending: Vec<String>,
    /// Nodes whose agents are too old to enforce policies.
    pub old_agents: Vec<String>,
    /// Other nodes that cannot enforce them, as `name: reason`.
    pub failing_nodes: Vec<String>,
}

impl Policies {
    /// From the policies that are not enforced yet, and all nodes.
    pub fn new(pending: &[Value], nodes: &[Node]) -> Self {
        let name = |policy: &Value| {
            ["namespace", "name"].map(|key| policy["metadata"][key].as_str().unwrap_or_default()).join("/")
        };
        let failing = |node: &Node| Some(format!("{}: {}", node.name, node.policy_problem.as_ref()?));
        Self {
            pending: pending.iter().map(name).collect(),
            old_agents: nodes.iter().filter(|node| node.is_too_old_for_policies()).map(|it| it.name.clone()).collect(),
            failing_nodes: nodes.iter().filter_map(failing).collect(),
        }
    }

    /// The paragraphs with which `barque upgrade check` begins.
    pub fn before_finish(&self) -> String {
        let heading = "These NetworkPolicies are stored but not enforced yet. They take effect with `barque upgrade finish`,\n\
                       and then block all traffic of the selected pods that they do not allow. Review them first:";
        paragraph(heading, &self.pending) + &self.nodes()
    }

    /// The paragraphs with which `barque upgrade finish` begins when it has raised the level.
    pub fn after_finish(&self) -> String {
        paragraph("These NetworkPolicies are enforced from now on:", &self.pending) + &self.nodes()
    }

    fn nodes(&self) -> String {
        let old = "The agents of these nodes are too old to enforce NetworkPolicies. Upgrade them:";
        paragraph(old, &self.old_agents)
            + &paragraph("These nodes cannot enforce NetworkPolicies:", &self.failing_nodes)
    }
}

/// Why an agent that supports NetworkPolicies does not enforce them, from its Node's status.
pub fn reported_problem(status: &Value) -> Option<String> {
    policy_enforcement::problem(status).filter(|_| policy_enforcement::is_supported(status)).map(str::to_owned)
}

/// A heading, its items and an empty line; nothing without items.
pub fn paragraph(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let mut out = format!("{heading}\n");
    // Writing to a string cannot fail.
    for item in items.iter().take(LISTED_MAX) {
        let _ = writeln!(out, "  {item}");
    }
    if items.len() > LISTED_MAX {
        let _ = writeln!(out, "  and {} more (-o json lists all)", items.len() - LISTED_MAX);
    }
    out + "\n"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn summary_lists_pending_policies_before_nodes_that_cannot_enforce_them() {
        let node = |name: &str, version: &str, supports_network_policies, problem: Option<&str>| Node {
            name: name.into(),
            version: version.into(),
            ready: true,
            supports_network_policies,
            policy_problem: problem.map(str::to_owned),
        };
        let nodes = [
            node("new", "2", true, None),
            node("old", "2", false, None),
            node("bridged", "2", true, Some("nft is missing")),
            node("without-agent", "", false, None),
        ];
        let policy = |number| json!({"metadata": {"namespace": "shop", "name": format!("p{number}")}});
        let policies = Policies::new(&[policy(0)], &nodes);
        assert_eq!(
            json!(policies),
            json!({"pending": ["shop/p0"], "oldAgents": ["old"], "failingNodes": ["bridged: nft is missing"]})
        );
        let text = policies.before_finish();
        let places =
            ["`barque upgrade finish`", "  shop/p0\n", "  old\n", "  bridged: "].map(|it| text.find(it).unwrap());
        assert!(places.is_sorted(), "{text}");

        let many = Policies::new(&(0..LISTED_MAX + 2).map(policy).collect::<Vec<_>>(), &[]);
        assert!(many.after_finish().ends_with("  shop/p49\n  and 2 more (-o json lists all)\n\n"));
        assert_eq!(Policies::new(&[], &nodes[..1]).before_finish(), "");
    }
}

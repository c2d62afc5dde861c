//! The switch with all nodes, as the API and `barque net encryption -o json` show it.

use serde::{Deserialize, Serialize};

use crate::pod_encryption::{Member, Phase, Problem, Reason, Role, Switch, Waiting, advance};

/// The state of encryption in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The switch.
    #[serde(flatten)]
    pub switch: Switch,
    /// Whether the last phase is reached, and applied by all Ready nodes.
    pub done: bool,
    /// What the cluster waits for.
    pub waiting: Option<String>,
    /// The nodes that have pods of their own.
    pub nodes: Vec<NodeStatus>,
}

/// The state of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Its name.
    pub name: String,
    /// Whether it is Ready.
    pub ready: bool,
    /// The phase that it has applied; `None` if it does not follow the switch.
    pub phase: Option<Phase>,
    /// Its WireGuard key.
    pub public_key: Option<String>,
    /// Whether the cluster waits for it.
    pub blocks: bool,
    /// The kind of its problem.
    pub reason: Option<Reason>,
    /// Cause and remedy.
    pub message: Option<String>,
}

impl Status {
    /// Sums up a switch and the nodes, by name.
    pub fn new(switch: Switch, members: &[(&str, &Member)]) -> Self {
        let outcome = advance(switch, members.iter().copied());
        // Nodes that only wait for a peer are not the cause.
        let is_late = |member: &Member| member.report.as_ref().is_none_or(|report| report.step < switch.step);
        let blocking = members.iter().filter(|(_, member)| switch.waits_for(member));
        let first = blocking.min_by_key(|(_, member)| (Problem::of(switch, member).is_none(), !is_late(member)));
        let waiting = match first {
            Some((name, member)) => Some(match Problem::of(switch, member) {
                Some(problem) => format!("node {name}: {}", problem.message),
                None if is_late(member) => {
                    format!("node {name} has not applied phase {}: if that lasts, check its agent's log", switch.phase)
                }
                None => format!("node {name} is testing WireGuard with the other nodes"),
            }),
            None => (outcome == Err(Waiting::Majority)).then(|| {
                "fewer than half of the nodes are Ready: start their agents, or delete the Nodes that are gone"
                    .to_owned()
            }),
        };
        let shown = members.iter().filter(|(_, member)| member.role != Role::None);
        let nodes = shown.map(|(name, member)| NodeStatus::new(switch, name, member)).collect();
        Self { switch, done: outcome == Ok(None), waiting, nodes }
    }
}

impl NodeStatus {
    fn new(switch: Switch, name: &str, member: &Member) -> Self {
        let (reason, message) = Problem::of(switch, member).map(|problem| (problem.reason, problem.message)).unzip();
        Self {
            name: name.to_owned(),
            ready: member.ready,
            phase: (member.role == Role::Router).then(|| member.phase()),
            public_key: member.public_key().map(str::to_owned),
            blocks: switch.waits_for(member),
            reason,
            message,
        }
    }
}

//! What masters tell a node about NetworkPolicies: its own pods, the policies that select them, and the addresses of
//! their peers. A node learns neither names nor labels of other pods.
//!
//! The stream is a watch whose objects are [`Batch`]es. It begins with everything, and goes on with changes. Policies and
//! groups are never deleted explicitly: both sides forget those that nothing refers to.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::net::IpAddr;
use std::sync::Arc;

use crate::policies::{Block, NamedPort, Port, Protocol};

/// The path of the stream. Its parameter `node` names the node.
pub const PATH: &str = "/barque/v1/policies";

/// Identifies a group of pods by a digest of its definition, which is the same on all masters.
pub type GroupId = u64;

/// One line of the stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// Whether the next line belongs to the same update. An update takes effect as a whole.
    #[serde(default)]
    pub more: bool,
}

/// A change of what a node knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// A pod of the node, by uid. Each is sent, with or without policies: the node starts no pod before that.
    Pod(String, OwnPod),
    /// The pod with this uid has ended or was deleted.
    PodEnded(String),
    /// A policy, by `namespace/name`.
    Policy(String, Arc<NodePolicy>),
    /// A group with all its members on other nodes.
    Group(GroupId, Group, Members),
    /// More members of a group. Two pods can have one address for a while, so members are counted.
    Joined(GroupId, Members),
    /// Former members of a group.
    Left(GroupId, Members),
    /// The summary.
    Summary(Summary),
}

/// Facts that belong to no single pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// Whether the cluster had any policy when a pod of the node last changed.
    pub in_use: bool,
    /// Why some peers are left out, and what to do.
    pub problem: Option<String>,
}

/// A pod of the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnPod {
    /// The policies that select it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<String>,
    /// The groups that it belongs to. The node knows its address before the masters do.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub groups: BTreeSet<GroupId>,
    /// Its named ports, if it has policies or groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<NamedPort>,
}

/// A policy with groups in place of selectors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePolicy {
    /// `None` if it does not isolate in this direction.
    pub ingress: Option<Vec<NodeRule>>,
    /// The same for egress.
    pub egress: Option<Vec<NodeRule>>,
}

/// A rule of a [`NodePolicy`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeRule {
    /// Whether every address is a peer.
    pub all_peers: bool,
    /// The peers that are pods.
    pub groups: Vec<GroupId>,
    /// The peers that are addresses.
    pub blocks: Vec<Block>,
    /// `None` for all protocols and ports. In an egress rule only ranges: its names are in the groups below.
    pub ports: Option<Vec<Port>>,
    /// Egress: groups whose members are allowed at their named ports.
    pub named: Vec<GroupId>,
    /// The same, for members whose addresses are in `blocks`.
    pub named_in_blocks: Option<GroupId>,
}

impl NodePolicy {
    /// The groups that it refers to.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        let rules = self.ingress.iter().chain(&self.egress).flatten();
        rules.flat_map(|rule| rule.groups.iter().chain(&rule.named).chain(&rule.named_in_blocks)).copied()
    }
}

/// What a node knows of a group beside its members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The names of ports. Without any, members are addresses; with some, addresses and ports.
    pub ports: Arc<BTreeSet<(String, Protocol)>>,
    /// Whether the cluster's DNS belongs to it.
    pub dns: bool,
}

impl Group {
    /// The members that a pod of the group stands for.
    pub fn members(&self, addresses: &[IpAddr], ports: &[NamedPort]) -> Vec<Member> {
        if self.ports.is_empty() {
            return addresses.iter().map(|address| Member { address: *address, port: None }).collect();
        }
        let wanted = ports.iter().filter(|port| self.ports.contains(&(port.name.clone(), port.protocol)));
        let at = |port: &NamedPort| {
            let port = Some((port.protocol, port.port));
            addresses.iter().map(move |address| Member { address: *address, port })
        };
        wanted.flat_map(at).collect()
    }
}

/// A member of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// The address of a pod.
    pub address: IpAddr,
    /// One of its named ports.
    pub port: Option<(Protocol, u16)>,
}

/// Members, which may repeat. In JSON they are one string, because a parsed array would take five times the memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Members(pub Vec<Member>);

impl fmt::Display for Member {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            None => write!(out, "{}", self.address),
            Some((protocol, port)) => write!(out, "{}/{}/{port}", self.address, protocol.as_str()),
        }
    }
}

impl Member {
    fn parse(text: &str) -> Option<Self> {
        let Some((address, rest)) = text.split_once('/') else {
            return Some(Self { address: text.parse().ok()?, port: None });
        };
        let (protocol, port) = rest.split_once('/')?;
        Some(Self {
            address: address.parse().ok()?,
            port: Some((Protocol::parse(Some(protocol))?, port.parse().ok()?)),
        })
    }
}

impl From<Members> for String {
    fn from(members: Members) -> Self {
        members.0.iter().fold(Self::new(), |mut text, member| {
            // Writing to a string cannot fail.
            let _ = write!(text, "{member} ");
            text
        })
    }
}

impl TryFrom<String> for Members {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parse = |one: &str| Member::parse(one).ok_or_else(|| format!("invalid group member {one:?}"));
        text.split_whitespace().map(parse).collect::<Result<_, _>>().map(Self)
    }
}

//! A Node, as far as encryption is concerned. The leader and the other agents read it in the same way.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::pod_encryption::Phase;

/// The annotation of a Node with its agent's [`Report`] as JSON. A node can change no other Node than its own.
pub const ANNOTATION: &str = "network.barque/encryption";
/// Longer reports are ignored, because every agent keeps and saves those of all nodes.
const REPORT_BYTES_MAX: usize = 4096;

/// What an agent has done about the switch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The step of the switch that it follows.
    pub step: u64,
    /// The phase that it has applied and saved.
    pub phase: Phase,
    /// Its WireGuard key in Base64, while it accepts WireGuard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    /// What its machine lacks for WireGuard, with the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// Whether it has yet to confirm the phase with some peers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub checking: bool,
    /// The first few peers that have not answered by WireGuard in time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<String>,
    /// Cause and remedy for the first of them, if it is not the usual port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// The part that a node takes in traffic between machines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// None: it is simulated, has no agent of Barque, or has no router yet.
    #[default]
    None,
    /// None: its pods are on the container engine's bridge.
    Bridge,
    /// Its agent does not know encryption.
    TooOld,
    /// It has a router that follows the switch.
    Router,
}

/// A node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Whether it is Ready.
    pub ready: bool,
    /// Its part.
    pub role: Role,
    /// Its agent's last report; `None` until the switch is first turned.
    pub report: Option<Report>,
}

impl Member {
    /// Reads a Node object.
    pub fn read(node: &Value) -> Self {
        let conditions = node["status"]["conditions"].as_array().map_or(&[][..], Vec::as_slice);
        let condition = |name: &str, field: &str| {
            conditions.iter().find(|one| one["type"] == name).and_then(|one| one[field].as_str()).unwrap_or("")
        };
        // NetworkPolicies came with the same release, and the leader marks the agents that lack them.
        let is_too_old = condition("NetworkPoliciesNotEnforced", "reason") == "AgentTooOld";
        let is_simulated = node["status"]["nodeInfo"]["containerRuntimeVersion"]
            .as_str()
            .is_some_and(|version| version.starts_with("sim://"));
        let role = match condition("PodsOnBridge", "status") {
            _ if is_simulated => Role::None,
            "True" => Role::Bridge,
            _ if is_too_old => Role::TooOld,
            "False" => Role::Router,
            _ => Role::None,
        };
        let text = node["metadata"]["annotations"][ANNOTATION].as_str().filter(|text| text.len() <= REPORT_BYTES_MAX);
        let report = text.and_then(|text| serde_json::from_str(text).ok());
        Self { ready: condition("Ready", "status") == "True", role, report }
    }

    /// The phase that it has applied.
    pub fn phase(&self) -> Phase {
        self.report.as_ref().map_or(Phase::Off, |report| report.phase)
    }

    /// Its public key in Base64, if it accepts WireGuard.
    pub fn public_key(&self) -> Option<&str> {
        self.report.as_ref()?.public_key.as_deref()
    }

    /// Whether peers in the phase Preferred send WireGuard to it. It enters that phase only after handshakes with them.
    pub fn prefers_wireguard(&self) -> bool {
        self.phase() >= Phase::Preferred && self.public_key().is_some()
    }

    /// Whether it has a router that cannot encrypt.
    pub fn cannot_encrypt(&self) -> bool {
        match self.role {
            Role::TooOld => true,
            Role::Router => self.report.as_ref().is_some_and(|report| report.missing.is_some()),
            Role::None | Role::Bridge => false,
        }
    }
}

impl AsRef<Member> for Member {
    fn as_ref(&self) -> &Member {
        self
    }
}

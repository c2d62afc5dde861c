//! Which of several machines with one node's certificate is that node, as after the cloning of a VM. Pure.
//!
//! An annotation of the Node lists the agents that claim it, the most senior first. Agents change it by compare-and-swap:
//!
//! - An agent that starts adds its claim behind those from its own location, or else at the end.
//! - An agent refuses all claims behind its own. So only a living agent refuses another, and a restart raises no alarm.
//! - An agent that has run unopposed for [`PROBATION`] drops the claims before its own. Its volumes are the newer ones then.
//!
//! The copy of a running VM shares its original's claim. The one that finds the node's Lease written by somebody else
//! claims again under a new id, and the other one refuses that.

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The annotation of a Node with its [`Claims`].
pub const CLAIMS: &str = "barque.io/agent-claims";
/// The annotation of a Node in which a refused machine leaves its address.
pub const REFUSED_CLONE: &str = "barque.io/refused-clone";

/// How long a machine that was silent can take its node back.
pub const PROBATION: Duration = Duration::from_secs(600);
/// How long a living agent needs to refuse a claim.
pub const OBJECTION_TIME: Duration = Duration::from_secs(2);
/// How long another machine waits for an agent that was stopped. Its disk may have been moved since.
const RESTART_TIME: Duration = Duration::from_secs(20);
/// The most claims, and the most refusals, in the annotation.
const ENTRIES_MAX: usize = 6;

/// Where an agent runs. `/etc/machine-id` is no part of it, because it is copied with the disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The id that the firmware or hypervisor gives the machine; empty if it has none.
    pub hardware: String,
    /// The data directory; empty for an agent of a release that makes no claims.
    pub dir: String,
    /// The node's address.
    pub address: IpAddr,
}

impl Location {
    /// Whether more differs than a new address, or a renamed directory, explains.
    pub fn is_other_machine(&self, other: &Self) -> bool {
        let both_have_ids = !self.hardware.is_empty() && !other.hardware.is_empty();
        (both_have_ids && self.hardware != other.hardware) || (self.dir != other.dir && self.address != other.address)
    }

    fn is_only_an_address(&self) -> bool {
        self.dir.is_empty()
    }

    fn matches(&self, own: &Self) -> bool {
        self == own || (self.is_only_an_address() && self.address == own.address)
    }
}

/// The claim of one agent process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Claim {
    id: String,
    location: Location,
}

/// The claims to one Node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claims {
    /// The most senior first.
    agents: Vec<Claim>,
    /// The ids of refused claims, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    refused: Vec<String>,
}

impl Claims {
    /// The claims in a Node. An annotation that does not parse has none.
    pub fn of(node: &Value) -> Self {
        let text = node["metadata"]["annotations"][CLAIMS].as_str().unwrap_or_default();
        serde_json::from_str(text).unwrap_or_default()
    }

    /// The value of the annotation.
    pub fn to_annotation(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The location of the most senior claim.
    pub fn senior(&self) -> Option<&Location> {
        self.agents.first().map(|claim| &claim.location)
    }

    /// Whether a claim was refused lately.
    pub fn has_refusals(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Only the last claim, whose probation has ended.
    pub fn settled(&self) -> Self {
        Self { agents: self.agents.last().cloned().into_iter().collect(), refused: Vec::new() }
    }

    fn position(&self, id: &str) -> Option<usize> {
        self.agents.iter().position(|claim| claim.id == id)
    }
}

/// The state of a node according to its condition `Ready`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The leader has not missed its heartbeats yet.
    Alive,
    /// The node's agent was stopped, and is silent.
    AgentStopped,
    /// The machine reboots, or answers other nodes. The leader ends this state after five minutes.
    ExpectedBack,
    /// It was shut down, has failed, or has never reported.
    Gone,
}

/// The status of a Node, as one agent sees it.
#[derive(Debug, Clone, Copy)]
pub struct Registration {
    /// The address of the agent that wrote it.
    pub address: Option<IpAddr>,
    /// Whether it was written on another machine, or before this one's last boot.
    pub is_of_other_boot: bool,
    /// The state of the node.
    pub presence: Presence,
}

/// The outcome of an agent's look at the claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The Node is to have these claims, of which the agent's is the last.
    Claim(Claims),
    /// The node runs at that location. The agent must stop for good.
    Refused(Location),
}

/// One agent's side of the protocol.
#[derive(Debug, Clone)]
pub struct Claimant {
    claim: Claim,
    /// The last of its ids that it has seen in the Node.
    confirmed_id: Option<String>,
}

impl Claimant {
    /// An agent that starts, with a random `id`.
    pub fn new(id: String, location: Location) -> Self {
        Self { claim: Claim { id, location }, confirmed_id: None }
    }

    /// Takes a new random `id`, because a copy of this process may have the present one.
    pub fn change_id(&mut self, id: String) {
        // The write of an unconfirmed id may have succeeded, and the agent would then refuse its own claim.
        if self.confirmed_id.as_ref() == Some(&self.claim.id) {
            self.claim.id = id;
        }
    }

    /// Records that the Node has the claims of the last decision.
    pub fn confirm(&mut self) {
        self.confirmed_id = Some(self.claim.id.clone());
    }

    /// Decides on the `found` claims of a Node whose status has the `registered` address.
    pub fn decide(&self, found: &Claims, registered: Option<IpAddr>) -> Decision {
        let own = &self.claim;
        let ids = || std::iter::once(&own.id).chain(&self.confirmed_id);
        if let Some(winner) = found.agents.iter().find(|claim| !claim.location.is_only_an_address())
            && ids().any(|id| found.refused.contains(id))
        {
            return Decision::Refused(winner.location.clone());
        }
        let mut claims = found.clone();
        let by_id = ids().find_map(|id| found.position(id));
        let by_location = found.agents.iter().rposition(|claim| claim.location.matches(&own.location));
        if let Some(position) = by_id.or(by_location) {
            for junior in claims.agents.split_off(position + 1) {
                claims.refused.insert(0, junior.id);
            }
            claims.refused.truncate(ENTRIES_MAX);
        } else if let Some(address) = registered
            && address != own.location.address
            && found.agents.iter().all(|claim| claim.location.address != address)
        {
            // An agent of an older release makes no claim. It finds this one when it is upgraded.
            let location = Location { hardware: String::new(), dir: String::new(), address };
            claims.agents.push(Claim { id: String::new(), location });
        }
        if claims.agents.last() != Some(own) {
            claims.agents.push(own.clone());
        }
        while claims.agents.len() > ENTRIES_MAX {
            claims.agents.remove(1);
        }
        Decision::Claim(claims)
    }

    /// Whether the agent may start its pods, after its claim has stood for the time `waited`. `has_moved` says that its data
    /// directory has last run pods at another location.
    pub fn may_start(&self, claims: &Claims, node: &Registration, has_moved: bool, waited: Duration) -> bool {
        let own = &self.claim.location;
        let locations = claims.agents.iter().map(|claim| &claim.location);
        let rivals: Vec<&Location> = locations.filter(|location| !location.matches(own)).collect();
        let has_same_address = node.address == Some(own.address);
        if rivals.is_empty() || (has_same_address && !has_moved) {
            // Only the boot id shows a copy that has the address and the hardware id of its original.
            let may_be_a_copy = node.is_of_other_boot && node.presence == Presence::Alive && has_same_address;
            return !may_be_a_copy || waited >= OBJECTION_TIME;
        }
        let may_be_other_machine = node.is_of_other_boot || rivals.iter().any(|rival| rival.is_other_machine(own));
        let is_other_machine = rivals.iter().any(|rival| rival.is_other_machine(own) && !rival.is_only_an_address());
        match node.presence {
            Presence::Alive if may_be_other_machine && !has_same_address => false,
            Presence::Alive => waited >= OBJECTION_TIME,
            Presence::AgentStopped => !is_other_machine || waited >= RESTART_TIME,
            Presence::ExpectedBack => !is_other_machine,
            Presence::Gone => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(id: &str, hardware: &str, host: u8) -> Claimant {
        let location = Location { hardware: hardware.into(), dir: "/data".into(), address: [10, 0, 0, host].into() };
        Claimant::new(id.into(), location)
    }

    /// The claims that `agent` writes to a Node at 10.0.0.1.
    fn claim(agent: &Claimant, found: &Claims) -> Claims {
        match agent.decide(found, Some([10, 0, 0, 1].into())) {
            Decision::Claim(claims) => claims,
            Decision::Refused(winner) => panic!("refused by {winner:?}"),
        }
    }

    #[test]
    fn delay_of_a_start_depends_on_what_has_changed() {
        use Presence::{AgentStopped, Alive, ExpectedBack, Gone};
        let before = claim(&agent("first", "a", 1), &Claims::default());
        for (case, hardware, host, is_of_other_boot, presence, seconds) in [
            ("restart", "a", 1, false, Alive, Some(0)),
            ("reboot", "a", 1, true, ExpectedBack, Some(0)),
            ("reboot that the leader has missed", "a", 1, true, Alive, Some(2)),
            ("new address", "a", 2, false, Alive, Some(2)),
            ("reboot with a new address", "a", 2, true, ExpectedBack, Some(0)),
            ("moved disk", "b", 2, true, Gone, Some(0)),
            ("copy", "b", 2, true, Alive, None),
            ("copy without a hardware id", "", 2, true, Alive, None),
            ("copy during a reboot", "b", 1, true, ExpectedBack, None),
            ("copy of a stopped agent", "b", 2, true, AgentStopped, Some(20)),
        ] {
            let second = agent("second", hardware, host);
            let claims = claim(&second, &before);
            let node = Registration { address: Some([10, 0, 0, 1].into()), is_of_other_boot, presence };
            let has_moved = hardware != "a" || host != 1;
            let delay = (0..600).find(|at| second.may_start(&claims, &node, has_moved, Duration::from_secs(*at)));
            assert_eq!(delay, seconds, "{case}");
        }
    }

    #[test]
    fn original_of_an_older_release_is_senior_after_its_upgrade() {
        let copy = agent("copy", "b", 2);
        let claims = claim(&agent("upgraded", "a", 1), &claim(&copy, &Claims::default()));
        assert!(matches!(copy.decide(&claims, None), Decision::Refused(winner) if winner.hardware == "a"));
    }

    #[test]
    fn former_machine_is_refused_after_the_probation_of_its_successor() {
        let successor = agent("successor", "b", 2);
        let settled = claim(&successor, &claim(&agent("first", "a", 1), &Claims::default())).settled();
        let returned = agent("returned", "a", 1);
        let claims = claim(&successor, &claim(&returned, &settled));
        assert!(matches!(returned.decide(&claims, None), Decision::Refused(winner) if winner.hardware == "b"));
    }
}

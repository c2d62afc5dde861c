//! The decisions of an agent: which phase it applies, and when it confirms it.
//!
//! An agent reports its key and phase in an annotation of its Node, which no other agent may write and all watch
//! already. It confirms a step only after handshakes with its peers, and after it has seen their reports of the same
//! step, because its watch may lag.

use crate::pod_encryption::{Member, Phase, Role, Switch};

/// Another node, as an agent knows it.
#[derive(Debug, Clone, Copy)]
pub struct Peer<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its Node in the agent's copy, which may lag.
    pub member: &'a Member,
    /// Whether it has answered by WireGuard, or is on the same machine.
    pub is_reached: bool,
}

/// What an agent has yet to confirm with its peers.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Check<'a> {
    /// Whether a peer has not reported the phase yet, or is unreached.
    pub is_pending: bool,
    /// The peers that accept WireGuard and have not answered.
    pub unreached: Vec<&'a str>,
}

/// The switch that an agent follows after it has `received` one from a master.
pub fn newer(known: Switch, received: Switch) -> Switch {
    if received.step > known.step { received } else { known }
}

/// Whether agents test connectivity to their peers under this switch.
pub fn is_testing(switch: Switch) -> bool {
    switch.enabled && switch.phase > Phase::Off
}

/// The phase to apply after `applied`.
pub fn phase(switch: Switch, applied: Phase, has_wireguard: bool, peers: &[Peer<'_>]) -> Phase {
    // A switch that is on never lowers the phase: after a restore it may start again from Off.
    let wanted = if switch.enabled { switch.phase.max(applied) } else { switch.phase.min(applied) };
    match wanted {
        // Also without WireGuard: the node is cut off rather than send in the clear.
        Phase::Required => Phase::Required,
        _ if !has_wireguard => Phase::Off,
        // The leader has not waited for a node that joined or returned since, so each node tests for itself.
        Phase::Preferred if applied < Phase::Preferred && confirm(switch, Phase::Prepared, peers).is_pending => {
            Phase::Prepared
        }
        wanted => wanted,
    }
}

/// What remains to be confirmed after the phase has been applied with these peers.
pub fn check<'a>(switch: Switch, peers: &[Peer<'a>]) -> Check<'a> {
    let check = if is_testing(switch) { confirm(switch, switch.phase, peers) } else { Check::default() };
    // No phase follows Required, so unreached peers are only reported.
    Check { is_pending: check.is_pending && switch.phase < Phase::Required, ..check }
}

/// Whether all peers that can encrypt are reached, and in the phase `least` or later. Only reports of this step count:
/// the agent's copy of the Nodes may lag by several steps.
fn confirm<'a>(switch: Switch, least: Phase, peers: &[Peer<'a>]) -> Check<'a> {
    let mut check = Check::default();
    for Peer { name, member, is_reached } in peers {
        if !member.ready || member.role != Role::Router || member.cannot_encrypt() {
            continue;
        }
        let is_current = member.report.as_ref().is_some_and(|report| report.step >= switch.step);
        check.is_pending |= !(is_current && *is_reached && member.phase() >= least);
        if member.public_key().is_some() && !is_reached {
            check.unreached.push(name);
        }
    }
    check
}

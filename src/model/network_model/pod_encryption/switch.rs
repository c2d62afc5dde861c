//! The cluster's switch, and when the leader may move it to the next phase.
//!
//! The switch is a hidden record, so no client can delete it and heartbeats bring it without another watch. Agents save
//! it and follow only a higher `step`, so a lagging master or a restored backup cannot turn encryption off.

use serde::{Deserialize, Serialize};

use crate::pod_encryption::{Member, Phase, Role};

/// What the administrator wants, and how far the cluster has come. The default is that of a cluster without a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// Whether traffic is to be encrypted.
    pub enabled: bool,
    /// The phase that nodes are to apply now.
    pub phase: Phase,
    /// Grows with every change. Agents ignore a lower step than they know, so neither a lagging master nor a restored
    /// backup turns encryption off.
    pub step: u64,
}

/// Why the switch stays in its phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waiting<T> {
    /// This node holds it back; others may, too.
    Node(T),
    /// Fewer than half of the nodes are Ready, so too few have tested the phase.
    Majority,
}

impl Switch {
    /// The phase after this one; `None` at the end.
    pub fn next_phase(&self) -> Option<Phase> {
        match (self.enabled, self.phase) {
            (true, Phase::Required) | (false, Phase::Off) => None,
            (true, Phase::Off) | (false, Phase::Preferred) => Some(Phase::Prepared),
            (true, Phase::Prepared) | (false, Phase::Required) => Some(Phase::Preferred),
            (true, Phase::Preferred) => Some(Phase::Required),
            (false, Phase::Prepared) => Some(Phase::Off),
        }
    }

    /// The switch after an administrator has asked for `enabled`, at `now` in milliseconds since 1970.
    ///
    /// The step follows the clock, so that it also exceeds the steps that the cluster has lost. After such a loss the
    /// switch resumes from the phase that most nodes are in: one node must not be able to choose it.
    pub fn turned(self, enabled: bool, members: &[&Member], now: u64) -> Self {
        let is_lost = members.iter().any(|member| self.is_behind(member));
        if enabled == self.enabled && !is_lost {
            return self;
        }
        let reports = || members.iter().filter(|member| member.role == Role::Router).flat_map(|member| &member.report);
        let mut phases: Vec<Phase> = reports().map(|report| report.phase).collect();
        phases.sort();
        let phase = phases.get(phases.len() / 2).copied().filter(|_| is_lost).unwrap_or(self.phase);
        // A master's clock may have been ahead, but an absurd step must not use up the numbers.
        let reported = reports().map(|report| report.step).filter(|step| *step < now.saturating_mul(2)).max();
        Self { enabled, phase, step: now.max(self.step.max(reported.unwrap_or(0)).saturating_add(1)) }
    }

    /// Whether a node follows a later switch than this one, which it therefore ignores.
    pub fn is_behind(&self, member: &Member) -> bool {
        let is_off = !self.enabled && self.phase == Phase::Off;
        let report = member.report.as_ref().filter(|_| member.role == Role::Router);
        report.is_some_and(|report| report.step > self.step && !(is_off && report.phase == Phase::Off))
    }

    /// Whether the cluster has to wait for this node.
    pub fn waits_for(&self, member: &Member) -> bool {
        // A node that cannot encrypt prevents the start, and the phase that would cut it off.
        let needs_all = self.enabled && matches!(self.phase, Phase::Off | Phase::Preferred);
        match (member.role, &member.report) {
            _ if !member.ready => false,
            (Role::None | Role::Bridge, _) => false,
            (Role::TooOld, _) => needs_all,
            (Role::Router, None) => self.step > 0,
            (Role::Router, Some(report)) if report.step < self.step || self.is_behind(member) => true,
            (Role::Router, Some(_)) if !self.enabled => false,
            (Role::Router, Some(report)) if report.missing.is_some() => needs_all,
            (Role::Router, Some(report)) => report.phase < self.phase || report.checking,
        }
    }
}

/// The next switch, if all nodes have confirmed this one; `None` at the end. Stops at the first node that has not.
///
/// # Errors
/// What the cluster waits for.
pub fn advance<T, M: AsRef<Member>>(
    switch: Switch,
    members: impl IntoIterator<Item = (T, M)>,
) -> Result<Option<Switch>, Waiting<T>> {
    let (mut all, mut ready) = (0_usize, 0_usize);
    for (name, member) in members {
        let member = member.as_ref();
        if switch.waits_for(member) {
            return Err(Waiting::Node(name));
        }
        if matches!(member.role, Role::Router | Role::TooOld) {
            all += 1;
            ready += usize::from(member.ready);
        }
    }
    match switch.next_phase() {
        Some(_) if switch.enabled && 2 * ready < all => Err(Waiting::Majority),
        next => Ok(next.map(|phase| Switch { phase, step: switch.step.saturating_add(1), ..switch })),
    }
}

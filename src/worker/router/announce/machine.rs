//! The state machine for the addresses of one link. It takes the time and received frames, and returns frames to send.
//!
//! ARP cannot tell which of two holders was chosen last, nor a holder from a foreign host. Holders therefore also
//! broadcast claims with the term of their assignment, and the lower term yields.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::frames::{CLAIMS_MAX, Claim, Frame, Mac, Message, Stage};

/// An address is free if this many probes, each followed by the interval, get no answer.
pub(super) const PROBES: u8 = 2;
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The first announcement is repeated. Some hosts ignore a change within a second of the last one.
const REPEATS: u8 = 5;
const REPEAT_INTERVAL: Duration = Duration::from_millis(1100);
/// Keeps the address in the tables of switches and routers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Limits the announcements that other hosts can cause.
const ANNOUNCEMENT_GAP: Duration = Duration::from_millis(100);
/// Two claims fit into the two seconds in which a healed network must have one holder.
const CLAIM_INTERVAL: Duration = Duration::from_millis(750);
/// After this long without its claim, a holder with a higher term counts as gone.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
const CONFLICT_RETRY: Duration = Duration::from_secs(2);
/// How long an address that is no longer wanted waits for its successor.
const LINGER: Duration = Duration::from_secs(1);
/// A process that did not run for this long may have been replaced meanwhile.
const STALL: Duration = Duration::from_secs(2);

/// What an announcer does with an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// It checks that no other host has the address.
    Probing,
    /// It answers for the address.
    Holding,
    /// This machine of the cluster was chosen later.
    Superseded(Mac),
    /// This foreign host answers for the address.
    Conflict(Mac),
    /// It cannot answer, for this reason.
    Failed(String),
}

impl State {
    /// What an administrator must fix, with the remedy.
    pub fn problem(&self, address: IpAddr) -> Option<String> {
        match self {
            Self::Probing | Self::Holding | Self::Superseded(_) => None,
            Self::Conflict(mac) => Some(format!(
                "the host with the MAC address {mac} already answers for {address}: give that host another address, \
                 or choose another floating address"
            )),
            Self::Failed(reason) => Some(format!("failed to announce {address}: {reason}")),
        }
    }
}

pub(super) struct Machine {
    mac: Mac,
    cluster: u64,
    entries: BTreeMap<IpAddr, Entry>,
    last_run: Instant,
    next_claims: Instant,
    frames: Vec<Frame>,
    claims: Vec<Claim>,
}

struct Entry {
    term: u64,
    phase: Phase,
    /// Runs in every phase but `Superseded`: a holder probes when another host uses its address.
    probe: Option<Probe>,
    /// The last machine that claimed the address. It is not a foreign host.
    peer: Option<Mac>,
    /// When an address that is no longer wanted is dropped.
    expires: Option<Instant>,
}

#[derive(Clone, Copy)]
enum Phase {
    Probing,
    Holding { last: Option<Instant>, next: Instant, repeats: u8 },
    Superseded { by: Mac, until: Instant },
    Conflict { with: Mac },
}

#[derive(Clone, Copy)]
struct Probe {
    next: Instant,
    sent: u8,
    answer: Option<Mac>,
}

impl Probe {
    fn at(next: Instant) -> Option<Self> {
        Some(Self { next, sent: 0, answer: None })
    }
}

impl Entry {
    fn is_holding(&self) -> bool {
        matches!(self.phase, Phase::Holding { .. })
    }

    fn restart(&mut self, now: Instant) {
        (self.phase, self.probe) = (Phase::Probing, Probe::at(now));
    }

    /// Takes the address, or announces it again.
    fn hold(&mut self, now: Instant) {
        let last = match self.phase {
            Phase::Holding { last, .. } => last,
            _ => None,
        };
        let next = last.map_or(now, |last| now.max(last + ANNOUNCEMENT_GAP));
        (self.phase, self.probe) = (Phase::Holding { last, next, repeats: REPEATS }, None);
    }

    fn claim(&self, address: IpAddr, stage: Stage) -> Claim {
        Claim { address, term: self.term, stage }
    }

    fn deadline(&self) -> Option<Instant> {
        let phase = match self.phase {
            Phase::Holding { next, .. } => Some(next),
            Phase::Superseded { until, .. } => Some(until),
            Phase::Probing | Phase::Conflict { .. } => None,
        };
        [phase, self.probe.map(|probe| probe.next), self.expires].into_iter().flatten().min()
    }
}

impl Machine {
    pub fn new(mac: Mac, cluster: u64, now: Instant) -> Self {
        let (frames, claims) = (Vec::new(), Vec::new());
        Self { mac, cluster, entries: BTreeMap::new(), last_run: now, next_claims: now, frames, claims }
    }

    /// Replaces the wanted addresses and their terms.
    pub fn set(&mut self, wanted: &BTreeMap<IpAddr, u64>, now: Instant) {
        self.wake(now);
        for (_, entry) in self.entries.iter_mut().filter(|(address, _)| !wanted.contains_key(address)) {
            entry.expires.get_or_insert(now + LINGER);
        }
        for (&address, &term) in wanted {
            let new = Entry { term, phase: Phase::Probing, probe: Probe::at(now), peer: None, expires: None };
            let entry = self.entries.entry(address).or_insert(new);
            if entry.term != term && matches!(entry.phase, Phase::Superseded { .. }) {
                entry.restart(now);
            }
            (entry.term, entry.expires) = (term, None);
        }
    }

    /// Makes the next [`Machine::poll`] announce every address that is held and still wanted.
    pub fn announce_again(&mut self, now: Instant) {
        for entry in self.entries.values_mut().filter(|entry| entry.expires.is_none()) {
            if let Phase::Holding { next, .. } = &mut entry.phase {
                *next = now.min(*next);
            }
        }
    }

    /// Handles a frame from the link. Answers come from the next [`Machine::poll`].
    pub fn receive(&mut self, frame: &Frame, now: Instant) {
        self.wake(now);
        if frame.source == self.mac {
            return;
        }
        match &frame.message {
            Message::Claims { cluster, claims } if *cluster == self.cluster => {
                claims.iter().for_each(|claim| self.on_claim(frame.source, claim, now));
            }
            Message::Request { target, sender }
                if target != sender && self.entries.get(target).is_some_and(Entry::is_holding) =>
            {
                self.frames.push(Frame::answer(self.mac, *target, (frame.source, *sender)));
            }
            _ => {}
        }
        let used = frame.asserted().and_then(|address| self.entries.get_mut(&address));
        if let Some(entry) = used.filter(|entry| entry.peer != Some(frame.source)) {
            let is_holding = entry.is_holding();
            match &mut entry.probe {
                Some(probe) if probe.sent > 0 => probe.answer = Some(frame.source),
                None if is_holding => entry.probe = Probe::at(now),
                _ => {}
            }
        }
    }

    fn on_claim(&mut self, peer: Mac, claim: &Claim, now: Instant) {
        let Some(entry) = self.entries.get_mut(&claim.address) else { return };
        entry.peer = Some(peer);
        if let Some(probe) = &mut entry.probe {
            probe.answer.take_if(|answer| *answer == peer);
        }
        let peer_wins = (claim.term, peer) > (entry.term, self.mac);
        match (claim.stage, entry.is_holding(), peer_wins) {
            // Keep answering until the successor does. The claim spares it the rest of its probes.
            (Stage::Probing, true, _) => self.claims.push(entry.claim(claim.address, Stage::Holding)),
            (Stage::Probing | Stage::Holding, was_holding, true) => {
                if was_holding {
                    self.claims.push(entry.claim(claim.address, Stage::Released));
                }
                (entry.phase, entry.probe) = (Phase::Superseded { by: peer, until: now + CLAIM_TIMEOUT }, None);
            }
            // A third machine has the highest term.
            (Stage::Holding, false, false) if matches!(entry.phase, Phase::Superseded { .. }) => {}
            // Hosts may have learned the peer's MAC address.
            (Stage::Holding, _, false) | (Stage::Released, true, _) => entry.hold(now),
            (Stage::Probing | Stage::Released, false, _) => {}
        }
    }

    /// After a freeze, requests that waited in the socket must not be answered before the address is checked again.
    fn wake(&mut self, now: Instant) {
        if now > self.last_run + STALL {
            self.entries.values_mut().filter(|entry| entry.is_holding()).for_each(|entry| entry.restart(now));
        }
        self.last_run = now;
    }

    /// Does what is due, and returns the frames to send.
    pub fn poll(&mut self, now: Instant) -> Vec<Frame> {
        self.wake(now);
        let claims_due = now >= self.next_claims;
        if claims_due {
            self.next_claims = now + CLAIM_INTERVAL;
        }
        let Self { mac, entries, frames, claims, .. } = self;
        entries.retain(|_, entry| entry.expires.is_none_or(|expires| now < expires && entry.is_holding()));
        for (&address, entry) in entries {
            if matches!(entry.phase, Phase::Superseded { until, .. } if now >= until) {
                entry.restart(now);
            }
            match entry.probe.filter(|probe| now >= probe.next) {
                Some(probe) if probe.sent < PROBES => {
                    entry.probe = Some(Probe { next: now + PROBE_INTERVAL, sent: probe.sent + 1, ..probe });
                    frames.push(Frame::probe(*mac, address));
                    claims.push(entry.claim(address, Stage::Probing));
                }
                Some(Probe { answer: Some(with), .. }) => {
                    (entry.phase, entry.probe) = (Phase::Conflict { with }, Probe::at(now + CONFLICT_RETRY));
                }
                Some(_) => entry.hold(now),
                None => {}
            }
            let Phase::Holding { next, repeats, .. } = entry.phase else { continue };
            if now >= next {
                let next = now + if repeats > 0 { REPEAT_INTERVAL } else { REFRESH_INTERVAL };
                entry.phase = Phase::Holding { last: Some(now), next, repeats: repeats.saturating_sub(1) };
                frames.extend(Frame::announcements(*mac, address));
            }
            if claims_due || now >= next {
                claims.push(entry.claim(address, Stage::Holding));
            }
        }
        // Claims go last: the announcement that a claim provokes must follow everything that this machine has sent.
        let (mut frames, claims) = (std::mem::take(&mut self.frames), std::mem::take(&mut self.claims));
        frames.extend(claims.chunks(CLAIMS_MAX).map(|claims| Frame::claims(self.mac, self.cluster, claims)));
        frames
    }

    /// When [`Machine::poll`] is due next.
    pub fn deadline(&self) -> Instant {
        self.entries.values().filter_map(Entry::deadline).fold(self.next_claims, Instant::min)
    }

    /// The wanted addresses, and those that wait for their successor.
    pub fn states(&self) -> impl Iterator<Item = (IpAddr, State)> {
        self.entries.iter().map(|(address, entry)| {
            let state = match entry.phase {
                Phase::Probing => State::Probing,
                Phase::Holding { .. } => State::Holding,
                Phase::Superseded { by, .. } => State::Superseded(by),
                Phase::Conflict { with } => State::Conflict(with),
            };
            (*address, state)
        })
    }
}

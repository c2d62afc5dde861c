//! All facts that the status is derived from, typed: the views of the masters, and what this machine knows. Pure.

use client::Address;
use explain::outages::WorkloadFacts;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use state::damage::Damage;

use crate::facts::{Facts, MemberFacts, Validity};
use crate::survey::{self, Survey};

/// A master that has lacked an entry for more seconds is stuck: no sync takes that long.
pub(crate) const LAG_SECONDS_MAX: u64 = 10;

/// The cluster as it was observed at one moment.
#[derive(Debug)]
pub struct Observation {
    /// This machine's time.
    pub now: Timestamp,
    /// The masters.
    pub masters: Vec<ObservedMaster>,
    /// The most reliable view ([`survey::best`]); empty if no master answers.
    pub cluster: Facts,
    /// Addresses of no master that gave no usable answer, with the reason.
    pub others: Vec<(Address, String)>,
    /// Whether this machine is outside the masters' network ([`survey::is_outside`]).
    pub is_outside: bool,
    /// Set for a cluster of `barque up`.
    pub local: Option<Local>,
    /// Validity of the kubeconfig's client certificate, and how it is renewed.
    pub client_certificate: Option<(Validity, String)>,
    /// Validity of the newest authority that the kubeconfig trusts.
    pub trusted_authority: Option<Validity>,
}

/// One master.
#[derive(Debug)]
pub struct ObservedMaster {
    /// Its name, or else its address.
    pub name: String,
    /// Its API address.
    pub address: Address,
    /// Its entry in the most reliable list of members.
    pub member: Option<MemberFacts>,
    /// What it reports, or why it is unreachable.
    pub facts: Result<Facts, String>,
    /// The seconds by which its clock is ahead of this machine's.
    pub clock_offset: Option<i64>,
}

/// Facts of a cluster of `barque up`.
#[derive(Debug, Clone, Copy)]
pub struct Local {
    /// Whether its containers are simulated.
    pub is_simulated: bool,
    /// Whether its gateway runs.
    pub has_gateway: bool,
}

impl Observation {
    /// Decodes the views of a survey.
    pub fn new(survey: Survey, now: Timestamp) -> Self {
        let decode = |view: &Value| Facts::deserialize(view);
        let cluster = survey::best(&survey.masters).and_then(|view| decode(view).ok()).unwrap_or_default();
        let observe = |(name, address, view): survey::View| {
            let clock_offset = view.as_ref().ok().and_then(|view| view[survey::CLOCK_OFFSET].as_i64());
            let facts = view.and_then(|view| {
                decode(&view).map_err(|error| format!("{address}: failed to decode its status: {error}"))
            });
            let is_own = |member: &&MemberFacts| match &facts {
                Ok(facts) => member.id == facts.id,
                // A dead master and its replacement can have one address.
                Err(_) => member.api == address.to_string() && name.as_ref().is_none_or(|name| *name == member.name),
            };
            let member = cluster.members.iter().find(is_own).cloned();
            let known = member.as_ref().map(|member| member.name.clone());
            let name = name.or(known).unwrap_or_else(|| address.authority());
            ObservedMaster { name, address, member, facts, clock_offset }
        };
        let is_outside = survey::is_outside(&survey.masters);
        let masters = survey.masters.into_iter().map(observe).collect();
        let others = survey.others;
        Self {
            now,
            masters,
            cluster,
            others,
            is_outside,
            local: None,
            client_certificate: None,
            trusted_authority: None,
        }
    }

    /// The masters that answer, with their facts.
    pub fn answering(&self) -> impl Iterator<Item = (&ObservedMaster, &Facts)> {
        self.masters.iter().filter_map(|master| Some((master, master.facts.as_ref().ok()?)))
    }

    /// The problems of workloads. If the leader does not say, any master that follows it can.
    pub fn workloads(&self) -> Option<&WorkloadFacts> {
        let mut current = self.answering().filter(|(_, facts)| facts.quorum);
        self.cluster.workloads.as_ref().or_else(|| current.find_map(|(_, facts)| facts.workloads.as_ref()))
    }

    /// The members with a vote.
    pub fn voters(&self) -> impl Iterator<Item = &MemberFacts> {
        self.cluster.members.iter().filter(|member| member.voter)
    }

    /// How many voters are a quorum.
    pub fn needed(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// Whether a master is in contact with the others, and does not answer because this machine is outside their network.
    pub fn is_hidden(&self, master: &ObservedMaster) -> bool {
        master.member.as_ref().is_some_and(|member| self.is_hidden_member(member))
    }

    /// Whether any master [is hidden](Self::is_hidden), so that a finding about all masters could be false.
    pub fn has_hidden(&self) -> bool {
        self.masters.iter().any(|master| self.is_hidden(master))
    }

    /// As [`Self::is_hidden`], for a member.
    pub fn is_hidden_member(&self, member: &MemberFacts) -> bool {
        self.is_outside && member.is_connected() && !self.answers(member)
    }

    /// The role that a master reports, or that the others know of a hidden one; `None` if it is unreachable.
    pub fn role<'a>(&self, master: &'a ObservedMaster) -> Option<&'a str> {
        match (&master.facts, &master.member) {
            (Ok(facts), _) => Some(&facts.role),
            (Err(_), Some(member)) if self.is_hidden_member(member) => {
                Some(if self.cluster.leader == Some(member.id) {
                    "leader"
                } else if member.voter {
                    "follower"
                } else {
                    "learner"
                })
            }
            (Err(_), _) => None,
        }
    }

    fn answers(&self, member: &MemberFacts) -> bool {
        self.answering().any(|(_, facts)| facts.id == member.id)
    }

    /// How many voters answer this machine, or are hidden from it.
    pub fn reachable(&self) -> usize {
        self.voters().filter(|voter| self.answers(voter) || self.is_hidden_member(voter)).count()
    }

    /// How many voters are [`Self::reachable`] and are not cut off from the leader, stuck or rolled back.
    pub fn participating(&self) -> usize {
        let takes_part = |id: u64| {
            let works = |facts: &Facts| !facts.rolled_back && facts.disk_stall_ms.is_none();
            self.answering().any(|(master, facts)| facts.id == id && works(facts) && !self.is_cut_off(master))
        };
        let running = self.voters().filter(|voter| takes_part(voter.id) || self.is_hidden_member(voter));
        running.filter(|voter| self.stuck_for(voter).is_none()).count()
    }

    /// How many more masters may fail.
    pub fn tolerates(&self) -> usize {
        self.participating().saturating_sub(self.needed())
    }

    /// How many more machines may fail while pods can still be started elsewhere with their data; `None` if the masters
    /// do not say.
    pub fn applications_tolerate(&self) -> Option<usize> {
        let nodes = self.cluster.nodes.iter().filter(|node| node.ready).count();
        let volumes = self.cluster.volumes.as_ref()?;
        if volumes.without_failover.count > 0 {
            return Some(0);
        }
        let copies = volumes.copies_min.unwrap_or(nodes);
        Some(self.tolerates().min(copies.min(nodes).saturating_sub(1)))
    }

    /// For how many seconds a member has lacked an entry, if that is too long.
    pub fn stuck_for(&self, member: &MemberFacts) -> Option<u64> {
        self.cluster.health.as_ref()?.lag_seconds.get(&member.id).copied().filter(|seconds| *seconds > LAG_SECONDS_MAX)
    }

    /// Whether a master answers this machine, but has no contact with a leader that the others have.
    pub fn is_cut_off(&self, master: &ObservedMaster) -> bool {
        self.cluster.quorum
            && master.facts.as_ref().is_ok_and(|facts| !facts.quorum)
            && master.member.as_ref().is_some_and(|member| !member.is_connected())
    }

    /// The damage of a master, as it reports it, or else as it has last told another one.
    pub fn damage(&self, id: u64) -> Option<&Damage> {
        let own = self.answering().find(|(_, facts)| facts.id == id);
        let views = self.answering().filter(|(_, facts)| own.is_none() || facts.id == id);
        views.flat_map(|(_, facts)| &facts.members).filter(|member| member.id == id).find_map(|it| it.damage.as_ref())
    }

    /// The leader.
    pub fn leader(&self) -> Option<&MemberFacts> {
        self.cluster.members.iter().find(|member| Some(member.id) == self.cluster.leader)
    }

    /// Whether too few voters are in contact to elect or keep a leader. During an election they are in contact, however long it
    /// takes. With long timers a leader reports a quorum for many seconds after losing it.
    pub fn lacks_quorum(&self) -> bool {
        let needed = self.needed();
        let reaches_majority = |facts: &Facts| {
            let is_reached = |id: u64| facts.members.iter().any(|member| member.id == id && member.is_connected());
            self.voters().filter(|voter| is_reached(voter.id)).count() >= needed
        };
        let has_majority = self.cluster.quorum && self.reachable() >= needed
            || self.answering().any(|(_, facts)| reaches_majority(facts));
        self.voters().count() > 0 && !has_majority
    }

    /// Why the masters that do not answer are unreachable.
    pub fn reasons(&self) -> String {
        let reasons = self.masters.iter().filter_map(|master| master.facts.as_ref().err().map(String::as_str));
        reasons.collect::<Vec<_>>().join("; ")
    }

    /// The command that starts a master.
    pub fn start_command(&self) -> &'static str {
        if self.local.is_some() { "`barque up`" } else { "`systemctl start barque-master`" }
    }
}

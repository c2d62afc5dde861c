//! An operation that is being put together, and the checks that reboots and upgrades share.

use std::collections::{BTreeMap, BTreeSet};

use super::{Origin, Start, Survey, SurveyedNode};
use crate::api::{Kind, Preview, StartOptions, State};
use crate::observation::Answer;
use crate::record::{Machine, Operation, Phase, Step};
use crate::stop::{self, Action, Obstacle, Stop, Verdict};
use crate::{eligibility, names, status, text};

/// The most refusals, the most outages and the most losses that a preview lists.
const SENTENCES_MAX: usize = 50;

pub struct Draft<'a> {
    pub survey: &'a Survey,
    /// At first it has all machines of the cluster.
    pub operation: Operation,
    refusals: Vec<String>,
    outages: Vec<String>,
}

impl<'a> Draft<'a> {
    pub fn new(kind: Kind, survey: &'a Survey, options: &StartOptions, origin: Origin) -> Self {
        let operation = Operation {
            id: origin.id,
            cluster: origin.cluster,
            kind,
            release: None,
            packages: Vec::new(),
            if_required: false,
            allow_downtime: options.allow_downtime,
            window_closes: None,
            started_by: origin.user.as_deref().map(text::line),
            started_at: origin.now,
            ended_at: None,
            phase: Phase::Roll,
            since: origin.now,
            halt: None,
            abort: None,
            machines: machines(survey),
            unknown: BTreeMap::new(),
        };
        let mut draft = Self { survey, operation, refusals: Vec::new(), outages: Vec::new() };
        for name in &options.skip {
            match names::find(&draft.operation.machines, name) {
                Ok(index) => draft.skip(index, "it was left out with --skip"),
                Err(refusal) => draft.refuse(refusal),
            }
        }
        draft
    }

    /// Returns the indexes of the machines that take part so far.
    pub fn remaining(&self) -> Vec<usize> {
        let machines = &self.operation.machines;
        (0..machines.len()).filter(|&index| !machines[index].step.is_final()).collect()
    }

    /// Returns the answer of the process that carries out a machine's orders.
    pub fn answer(&self, index: usize) -> &'a Answer {
        let answer = match &self.operation.machines[index].master {
            Some(master) => self.survey.masters.get(master),
            None => self.node(index).map(|node| &node.answer),
        };
        answer.unwrap_or(&Answer::Silent)
    }

    pub fn node(&self, index: usize) -> Option<&'a SurveyedNode> {
        self.survey.nodes.get(self.operation.machines[index].node.as_ref()?)
    }

    pub fn skip(&mut self, index: usize, reason: &str) {
        let machine = &mut self.operation.machines[index];
        machine.skipped = Some(text::clause(reason));
        machine.step = Step::Skipped;
    }

    /// Leaves out a machine that needs nothing.
    pub fn exempt(&mut self, index: usize, reason: &str) {
        self.skip(index, reason);
        self.operation.machines[index].is_complete = true;
    }

    pub fn skip_nodes_that_are_down(&mut self) {
        for index in self.remaining() {
            let is_down = self.node(index).is_some_and(|node| !node.facts.is_ready);
            if is_down && self.operation.machines[index].master.is_none() {
                self.skip(index, "its node is down");
            }
        }
    }

    /// Checks the node beside a master, whose agent has to pass the checks after the machine's turn.
    pub fn check_agent(&self, index: usize) -> Result<(), String> {
        match self.node(index) {
            Some(node) if node.answer == Answer::TooOld => Err(eligibility::TOO_OLD.to_owned()),
            Some(node) if !node.facts.is_ready => Err("its node is not Ready".to_owned()),
            Some(node) if node.answer == Answer::Silent => Err("its agent does not answer".to_owned()),
            Some(node) if node.facts.is_cut_off => Err("its node is cut off from the pod network".to_owned()),
            _ => Ok(()),
        }
    }

    pub fn refuse(&mut self, refusal: String) {
        add_sentence(&mut self.refusals, refusal);
    }

    /// Refuses the operation because of a machine. `reason` is a clause about the machine.
    pub fn refuse_machine(&mut self, index: usize, reason: &str) {
        let name = self.operation.machines[index].name();
        self.refuse(format!("Machine {name} cannot take part: {reason}. To go on without it, add --skip {name}."));
    }

    pub fn judge(&self, index: usize, action: Action) -> Verdict {
        let machine = &self.operation.machines[index];
        let mut stop = Stop::new(action, machine.master.as_deref(), machine.node.as_deref());
        stop.workloads = self.node(index).map(|node| node.harmed.clone()).unwrap_or_default();
        stop::decide(&self.survey.cluster, &stop)
    }

    pub fn add_verdict(&mut self, index: usize, verdict: &Verdict) {
        for obstacle in &verdict.obstacles {
            // A failing webhook refuses the pods of every machine.
            let is_own = obstacle.is_about_workloads() && !matches!(obstacle, Obstacle::WebhookFails(_));
            if is_own && self.remaining().len() > 1 {
                let name = self.operation.machines[index].name();
                self.refuse(format!("{obstacle} To go on without machine {name}, add --skip {name}."));
            } else {
                self.refuse(obstacle.to_string());
            }
        }
        for outage in &verdict.outages {
            add_sentence(&mut self.outages, outage.to_string());
        }
    }

    pub fn finish(mut self, dry_run: bool) -> Start {
        if !self.outages.is_empty() && !self.operation.allow_downtime {
            self.refusals.push("The outages cannot be avoided: add --allow-downtime to accept them.".to_owned());
        }
        let release = self.operation.release.clone();
        let mut preview = Preview { release, outages: self.outages, refusals: self.refusals, ..Preview::default() };
        for machine in &self.operation.machines {
            let rows = if machine.step == Step::Skipped { &mut preview.skipped } else { &mut preview.machines };
            rows.push(status::row(&self.operation, machine));
        }
        for machine in &preview.machines {
            let Some(node) = machine.node.as_ref().and_then(|node| self.survey.nodes.get(node)) else { continue };
            for loss in &node.losses {
                add_sentence(&mut preview.losses, loss.clone());
            }
        }
        let starts = !dry_run && preview.refusals.is_empty() && !preview.machines.is_empty();
        Start { preview, operation: starts.then_some(self.operation) }
    }
}

/// Checks what rules out every operation, whatever the machines say.
pub fn check_cluster(survey: &Survey, last: Option<&Operation>) -> Result<(), String> {
    if survey.level < survey.required_level {
        return Err(format!(
            "The cluster is at level {}, and needs level {}. Upgrade one machine at a time as `barque upgrade check` \
             says, and run `barque upgrade finish`.",
            survey.level, survey.required_level
        ));
    }
    let Some(last) = last.filter(|last| !last.has_ended()) else { return Ok(()) };
    let name = if last.kind == Kind::Reboot { "a reboot" } else { "an upgrade" };
    Err(if last.state() == State::Halted {
        format!("Another operation, {name}, has halted: see `barque maintenance status`, and resume or cancel it.")
    } else {
        format!("Another operation, {name}, is running: wait for it with `barque maintenance status --follow`.")
    })
}

pub fn refused(refusal: String) -> Start {
    Start { preview: Preview { refusals: vec![refusal], ..Preview::default() }, operation: None }
}

/// Returns all machines: the masters with the leader last, and then the other nodes. Only a master's report can say that
/// a node is on its machine.
fn machines(survey: &Survey) -> Vec<Machine> {
    let release = |answer: &Answer| answer.report().map(|report| text::release(&report.release)).unwrap_or_default();
    let mut masters: Vec<&String> = survey.cluster.masters.iter().map(|master| &master.name).collect();
    masters.sort_by_key(|&name| (*name == survey.leader, name));

    let mut machines = Vec::new();
    let mut beside_masters = BTreeSet::new();
    for name in masters {
        let answer = survey.masters.get(name).unwrap_or(&Answer::Silent);
        let mut machine = Machine { master: Some(name.clone()), release: release(answer), ..Machine::default() };
        if let Some(node) = answer.report().and_then(|report| report.node.as_ref())
            && survey.nodes.contains_key(node)
            && beside_masters.insert(node)
        {
            machine.node = Some(node.clone());
        }
        machines.push(machine);
    }
    for (name, node) in &survey.nodes {
        if !beside_masters.contains(name) {
            machines.push(Machine { node: Some(name.clone()), release: release(&node.answer), ..Machine::default() });
        }
    }
    machines
}

fn add_sentence(sentences: &mut Vec<String>, sentence: String) {
    if sentences.len() < SENTENCES_MAX && !sentences.contains(&sentence) {
        sentences.push(sentence);
    } else if sentences.len() == SENTENCES_MAX && !sentences.contains(&sentence) {
        sentences.push("There are more, which are not listed.".to_owned());
    }
}

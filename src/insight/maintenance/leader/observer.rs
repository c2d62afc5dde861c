//! Observes the machines that the model names, and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use health::stop_facts;
use maintenance_model::api::Kind;
use maintenance_model::observation::{Answer, DrainPlan, Member, Observation, Observed, Watch, Watchlist};
use maintenance_model::orders::Ask;
use maintenance_model::record::{MachineId, Operation};
use objects::Resource;
use state::State;

use super::Leader;
use super::background::{Backup, Plans};
use super::drain::NodeDrain;
use crate::volumes::VolumeIndex;
use crate::{asks, nodes, workloads};

/// The answers of masters and of agents. The agent beside a master is listed under its node.
type Answers = BTreeMap<MachineId, Answer>;

/// The sources of an operation's observations that outlast a pass.
#[derive(Default)]
pub struct Observer {
    pub backup: Backup,
    /// The drains that are under way, by node.
    pub drains: BTreeMap<String, NodeDrain>,
    plans: Plans,
    volumes: VolumeIndex,
}

impl Observer {
    /// Returns the observation, and the state that it was taken from.
    ///
    /// Asks can take seconds, so the facts that allow a stop are read after them. The read of the state is linearizable,
    /// which also proves that this master still leads.
    pub(super) async fn observe(
        &mut self,
        leader: &Leader,
        operation: &Operation,
        watchlist: &Watchlist,
    ) -> Result<(Observation, State), String> {
        let answers = ask_watched(leader, watchlist).await;
        let masters = leader.environment.observe_masters().await?;
        let state = leader.service.fresh().await.map_err(|status| status.message)?;
        if state.tenure().map(|tenure| tenure.token) != Some(leader.store.token()) {
            return Err("this master no longer leads".to_owned());
        }

        let mut observation = Observation {
            leader: leader.service.master.clone(),
            level: state.level(),
            cluster: masters.cluster,
            agreeing: masters.agreeing,
            backup: self.backup.outcome(),
            ..Observation::default()
        };
        if operation.kind == Kind::Reboot {
            observation.cluster.volumes = self.volumes.on_nodes(&state, &watched_nodes(watchlist, |_| true));
        }
        if watchlist.needs_members {
            observation.members = Some(members(leader, &state, &answers));
        }

        let mut to_plan = watched_nodes(watchlist, |watch| watch.needs_plan);
        to_plan.retain(|node| !workloads::leaving_pods(&state, node).is_empty());
        self.plans.refresh(Arc::clone(&leader.service.environment), &to_plan);
        let draining = watched_nodes(watchlist, |watch| watch.needs_pods);
        self.drains.retain(|node, _| draining.contains(&node.as_str()));

        for watch in &watchlist.machines {
            let answer = answers.get(&watch.id).cloned().unwrap_or_default();
            let mut observed = Observed { answer, ..Observed::default() };
            if let Some(node) = &watch.node {
                if matches!(watch.id, MachineId::Master(_)) {
                    observed.agent = answers.get(&MachineId::Node(node.clone())).cloned().unwrap_or_default();
                }
                observed.node = state.get(&nodes::key(node)).map(|stored| nodes::facts(stored));
                observed.unavailable = workloads::unavailable(&state, &watch.displaced);
                if watch.needs_plan {
                    observed.plan = self.plan(&state, node);
                }
                if watch.needs_pods {
                    let drain = self.drain(node, operation);
                    observed.pods_left = drain.pods_left(&state, leader.service.environment.now());
                }
            }
            observation.machines.insert(watch.id.clone(), observed);
        }
        Ok((observation, state))
    }

    /// The drain of a node, which begins with its first use.
    pub fn drain(&mut self, node: &str, operation: &Operation) -> &mut NodeDrain {
        self.drains.entry(node.to_owned()).or_insert_with(|| NodeDrain::new(node, operation.allow_downtime))
    }

    fn plan(&self, state: &State, node: &str) -> Option<Result<DrainPlan, String>> {
        if workloads::leaving_pods(state, node).is_empty() {
            return Some(Ok(DrainPlan::default()));
        }
        Some(match self.plans.get(node)? {
            Ok(plan) => {
                Ok(DrainPlan { harmed: stop_facts::workloads(plan), displaced: workloads::displaced(state, plan) })
            }
            Err(error) => Err(error.clone()),
        })
    }
}

async fn ask_watched(leader: &Leader, watchlist: &Watchlist) -> Answers {
    let environment = &*leader.service.environment;
    let mut asked = BTreeSet::new();
    for watch in &watchlist.machines {
        asked.insert(watch.id.clone());
        asked.extend(watch.node.clone().map(MachineId::Node));
    }
    if watchlist.needs_members {
        asked.extend(environment.master_names().into_iter().map(MachineId::Master));
    }
    let requests = asked.into_iter().map(|machine| (machine, Ask::default())).collect();
    let state = leader.store.current();
    asks::ask_all(environment, &state, requests, asks::PASS_DEADLINE).await.into_iter().collect()
}

fn watched_nodes(watchlist: &Watchlist, is_wanted: impl Fn(&Watch) -> bool) -> Vec<&str> {
    let wanted = watchlist.machines.iter().filter(|watch| is_wanted(watch));
    wanted.filter_map(|watch| watch.node.as_deref()).collect()
}

fn members(leader: &Leader, state: &State, answers: &Answers) -> Vec<Member> {
    let mut members = Vec::new();
    for name in leader.service.environment.master_names() {
        let report = answers.get(&MachineId::Master(name.clone())).and_then(Answer::report);
        let release = report.map(|report| report.release.clone()).unwrap_or_default();
        members.push(Member { name, is_master: true, release });
    }
    for node in state.list(&Resource::from(nodes::RESOURCE)) {
        members.push(Member { name: node.key.name.to_string(), is_master: false, release: nodes::release(node) });
    }
    members
}

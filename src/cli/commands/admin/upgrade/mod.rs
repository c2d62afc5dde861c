//! `barque upgrade`: goes with an administrator from one release to another, a machine at a time, and ends the way back
//! when told so.

mod handlers;
mod plan;
mod policies;
mod ports;
mod table;

use std::time::Duration;

use client::{Address, Call, Client};
use health::observation::Observation;
use health::stop_facts;
use k8s_openapi::api::core::v1;
use maintenance_model::stop::{self, Action, Stop};
use objects::CompactSort;
use serde_json::{Value, json};

use crate::admin::{leader, quorum, status};
use crate::args::{AdministratorOptions, Output, UpgradeArgs, UpgradeCommand};
use crate::{Error, kubeconfig};
use plan::{Cluster, Master, Node, Release, Step};
use policies::Policies;

/// How long one master may take to name its release.
const ANSWER_DEADLINE: Duration = Duration::from_millis(1_500);
/// What stands before Barque's version in the version of the API.
const VERSION_MARK: &str = "+barque.";

/// Shows the next step, or finishes the upgrade.
pub async fn run(args: UpgradeArgs) -> Result<(), Error> {
    match args.command {
        UpgradeCommand::Apply(args) => Box::pin(super::maintenance::apply::run(args)).await,
        UpgradeCommand::Check(options) => check(options).await,
        UpgradeCommand::Finish(options) => finish(options).await,
    }
}

fn own() -> Release {
    Release { version: Some(versions::release().to_owned()), level: state::level::known() }
}

async fn check(options: AdministratorOptions) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;
    let (cluster, seen) = look(&client).await?;
    let facts = stop_facts::from_observation(&seen);
    let own = own();
    let mut obstacles = Vec::from_iter(unfinished_operation(&seen));
    obstacles.extend(obstacles_to_restart(&cluster, &facts, &own));
    let outages = outages_of_next_step(&cluster, &facts, &own);
    let policies = policies(&client, &cluster).await?;
    let nodes: Vec<v1::Node> =
        if cluster.quorum { Box::pin(list(&client, "/api/v1/nodes")).await? } else { Vec::new() };
    let mismatches = Box::pin(mismatches(&client, &cluster, &nodes)).await?;
    let unpublished = ports::unpublished(&nodes);
    match options.output {
        Output::Json => {
            let next = cluster.next(&own);
            println!(
                "{}",
                json!({"release": own, "cluster": cluster, "next": next, "obstacles": obstacles, "outages": outages,
                    "networkPolicies": policies, "runtimeHandlerMismatches": mismatches,
                    "nodesWithoutPortAddresses": unpublished})
            );
        }
        Output::Text => print!(
            "{}{}{}{}",
            policies.before_finish(),
            handlers::render(&mismatches),
            ports::render(&unpublished),
            table::render(&cluster, &own, &obstacles, &outages)
        ),
    }
    match obstacles.len() {
        0 => Ok(()),
        _ => Err(match status::missing_quorum(status::masters(&client).await?) {
            Some(reason) => Error::Upgrade(format!("it is not safe to restart a master; no quorum: {reason}")),
            None => Error::Upgrade("it is not safe to restart a master: see above".to_owned()),
        }),
    }
}

/// The obstacle of a reboot or upgrade that has not ended. It may stop any master next, and a restart fails a trial.
fn unfinished_operation(seen: &Observation) -> Option<String> {
    let operation = seen.cluster.maintenance.unfinished_operation()?;
    let state = if operation.is_advancing() { "is under way" } else { "has halted" };
    let title = explain::text::printable(&operation.title);
    Some(format!(
        "The {title} {state}: see `barque maintenance status`, and restart nothing by hand until it has ended."
    ))
}

/// Why no master may be restarted with the release. The administrator may pick any, so the decision names none.
fn obstacles_to_restart(cluster: &Cluster, facts: &stop::Cluster, own: &Release) -> Vec<String> {
    let mut verdict = stop::decide(facts, &Stop::new(Action::Restart, None, None));
    // A bad release may be why most nodes are down, and then these restarts are the cure.
    verdict.obstacles.retain(|obstacle| *obstacle != stop::Obstacle::EvictionsPaused);
    cluster.incompatibility(own).into_iter().chain(verdict.obstacles.iter().map(ToString::to_string)).collect()
}

fn outages_of_next_step(cluster: &Cluster, facts: &stop::Cluster, own: &Release) -> Vec<String> {
    let Step::Master(name) = cluster.next(own) else { return Vec::new() };
    let verdict = stop::decide(facts, &Stop::new(Action::Restart, Some(&name), None));
    verdict.outages.iter().map(ToString::to_string).collect()
}

async fn finish(options: AdministratorOptions) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig)?)?;
    quorum::require(&client).await?;
    let (cluster, _) = look(&client).await?;
    let own = own();
    if let Some(reason) = cluster.incompatibility(&own) {
        return Err(Error::Upgrade(reason));
    }
    // A leader of an older release does not know the request.
    let lacks = |master: &&Master| master.role == "leader" && master.release.level < own.level;
    if let Some(leader) = cluster.masters.iter().find(lacks) {
        return Err(Error::Upgrade(format!(
            "the leader, {}, runs a release that supports levels up to {}: upgrade it first (barque upgrade check)",
            leader.name, leader.release.level
        )));
    }
    let policies = policies(&client, &cluster).await?;
    let mut answer = if cluster.level == own.level {
        json!({"level": own.level, "before": own.level})
    } else {
        leader::ask(&client, "/barque/v1/level", &json!({"level": own.level}), quorum::DEADLINE).await?
    };
    answer["downgradeLimits"] = json!(cluster.downgrade_limits);
    answer["networkPolicies"] = json!(policies);
    let (level, before) = (&answer["level"], &answer["before"]);
    match options.output {
        Output::Json => println!("{answer}"),
        Output::Text if level == before => println!(
            "The cluster is already at level {level}, the highest that this release supports: there is nothing to finish. {}",
            if cluster.downgrade_limits.is_empty() {
                format!("Releases that know level {level} can come back.")
            } else {
                cluster.downgrade_limits.join(" ")
            }
        ),
        Output::Text => println!(
            "{}The cluster was raised from level {before} to {level}. Masters can no longer be downgraded to releases \
             that do not support it.",
            policies.after_finish()
        ),
    }
    Ok(())
}

/// The stored NetworkPolicies that are not enforced yet, and the nodes that do not enforce any.
async fn policies(client: &Client, cluster: &Cluster) -> Result<Policies, Error> {
    let list = if cluster.quorum && cluster.level < state::level::NETWORK_POLICIES {
        quorum::guard(client, client.list("/apis/networking.k8s.io/v1/networkpolicies")).await?
    } else {
        Value::Null
    };
    Ok(Policies::new(list["items"].as_array().map_or(&[][..], Vec::as_slice), &cluster.nodes))
}

/// The pods that do not get the handler of their RuntimeClass.
async fn mismatches(client: &Client, cluster: &Cluster, nodes: &[v1::Node]) -> Result<Vec<handlers::Mismatch>, Error> {
    const PODS: &str = "/api/v1/pods?fieldSelector=status.phase!%3DSucceeded,status.phase!%3DFailed";
    if !cluster.quorum {
        return Ok(Vec::new());
    }
    let classes = list(client, "/apis/node.k8s.io/v1/runtimeclasses").await?;
    // Most clusters are spared a list of all pods. Nodes also list the pods of classes that were deleted.
    if classes.is_empty() && nodes.iter().all(|node| handlers::default_handler_pods(node).is_none()) {
        return Ok(Vec::new());
    }
    Ok(handlers::mismatches(&list(client, PODS).await?, &classes, nodes))
}

async fn list<T: views::View>(client: &Client, path: &str) -> Result<Vec<T>, Error> {
    let list = quorum::guard(client, client.list(path)).await?;
    views::items(&list).map_err(|error| Error::Upgrade(format!("failed to decode {path}: {error}")))
}

/// The cluster as its masters describe it, for the plan and for the stop decision.
async fn look(client: &Client) -> Result<(Cluster, Observation), Error> {
    let views = status::masters(client).await?;
    let Some(best) = status::best(&views) else {
        let reasons: Vec<String> = views.into_iter().filter_map(|(_, _, view)| view.err()).collect();
        return Err(Error::Upgrade(format!("no master is reachable ({})", reasons.join("; "))));
    };
    if let Some(name) = status::hidden_masters(&views).first() {
        return Err(status::outside_error(name));
    }
    let newest = views.iter().filter_map(|(_, _, view)| view.as_ref().ok()?["last_applied"].as_u64()).max();
    let mut masters = Vec::new();
    for master in &views {
        let (name, address, view) = master;
        let role = view.as_ref().ok().and_then(|view| view["role"].as_str()).unwrap_or("unreachable").to_owned();
        let applied = view.as_ref().ok().and_then(|view| view["last_applied"].as_u64());
        masters.push(Master {
            name: name.clone().unwrap_or_else(|| address.authority()),
            release: release(client, &status::route(master), view.as_ref().ok()).await,
            role,
            lag: newest.zip(applied).map_or(0, |(newest, applied)| newest.saturating_sub(applied)),
        });
    }
    masters.compact_sort_by(|one, other| one.name.cmp(&other.name));
    let seen = status::observation_of(views.clone());
    let quorum = stop_facts::from_observation(&seen).has_quorum;
    // Without a quorum nodes cannot be listed, and only the masters matter.
    let nodes = if quorum { quorum::guard(client, client.list("/api/v1/nodes")).await? } else { Value::Null };
    let nodes = nodes["items"].as_array().map_or(&[][..], Vec::as_slice).iter().map(|node| Node {
        name: node["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
        version: barque_version(&node["status"]["nodeInfo"]["kubeletVersion"]).unwrap_or_default(),
        ready: objects::conditions::is_true(&node["status"], "Ready"),
        supports_network_policies: objects::policy_enforcement::is_supported(&node["status"]),
        policy_problem: policies::reported_problem(&node["status"]),
    });
    let level = best["level"]["cluster"].as_u64().and_then(|level| u32::try_from(level).ok()).unwrap_or(1);
    let downgrade_limits = downgrade_limits(best, level);
    Ok((Cluster { level, quorum, masters, nodes: nodes.collect(), downgrade_limits }, seen))
}

/// What excludes earlier releases although they know the cluster's level, by a master's status.
fn downgrade_limits(status: &Value, level: u32) -> Vec<&'static str> {
    let limits = [
        (
            // From level 2 on, the level excludes more releases than this.
            level == 1 && !status["epoch"].is_null(),
            "The cluster was rebuilt or restored, so masters need release 0.2.0 or later: agents refuse older ones.",
        ),
        (
            status["keys_replaced"] == true,
            "The cluster's keys were replaced, so nodes need release 0.2.0 or later unless they join again.",
        ),
    ];
    limits.into_iter().filter_map(|(applies, limit)| applies.then_some(limit)).collect()
}

/// What a master runs. Releases that do not name their level know the first one only.
async fn release(client: &Client, address: &Address, view: Option<&Value>) -> Release {
    let known = view.and_then(|view| view["level"]["known"].as_u64()).and_then(|level| u32::try_from(level).ok());
    let answer = match view {
        Some(_) => client.request_to(address, Call::get("/version").deadline(ANSWER_DEADLINE)).await.ok(),
        None => None,
    };
    let version = answer.and_then(|answer| barque_version(&answer.json("the version").ok()?["gitVersion"]));
    Release { version, level: known.unwrap_or(1) }
}

/// Barque's part of a version such as `v1.37.0+barque.0.2.0`.
fn barque_version(version: &Value) -> Option<String> {
    Some(version.as_str()?.split_once(VERSION_MARK)?.1.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_is_an_obstacle_until_it_has_ended_even_between_two_machines() {
        for (state, expected) in [("running", "0.6.0 is under way"), ("halted", "0.6.0 has halted"), ("returned", "")] {
            let operation = json!({"title": "upgrade to 0.6.0", "state": state});
            let seen = health::samples::observed(|views| views[0]["maintenance"] = json!({"operation": operation}));
            let obstacle = unfinished_operation(&seen).unwrap_or_default();
            assert!(obstacle.contains(expected) && obstacle.is_empty() == expected.is_empty(), "{state}: {obstacle}");
        }
    }

    #[test]
    fn paused_evictions_do_not_hide_the_next_step() {
        let cluster =
            Cluster { level: 1, quorum: true, masters: Vec::new(), nodes: Vec::new(), downgrade_limits: Vec::new() };
        let mut facts = stop::Cluster { has_quorum: true, are_evictions_paused: true, ..stop::Cluster::default() };
        assert!(obstacles_to_restart(&cluster, &facts, &own()).is_empty());
        facts.is_restoring = true;
        assert_eq!(obstacles_to_restart(&cluster, &facts, &own()), [stop::Obstacle::Restore.to_string()]);
    }
}

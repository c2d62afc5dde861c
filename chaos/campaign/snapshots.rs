//! Masters whose disks go back to a snapshot, and clones of running masters, with the rules for each.

use std::time::Duration;

use client::{Call, PatchKind};
use harness::Error;
use http::Method;
use serde_json::{Value, json};

use super::Flaw;
use super::promises::{self, PATIENCE, QUESTION, ask};
use super::traffic::Traffic;
use crate::Fleet;
use crate::fleet::wait;

/// Writes between a snapshot and the rollback to it.
const WRITES_LOST: usize = 50;
/// Masters tell each other twice a second how far they are. What the others have not heard of cannot be missed.
const REPORTS_SPREAD: Duration = Duration::from_millis(1_500);
/// The exit code of a master that must not be started again as it is.
const REFUSED: i32 = 3;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const NODE: &str = "/api/v1/nodes/node-1";

/// Rolls one master back while the others run. It must catch up.
pub async fn roll_back_one(fleet: &mut Fleet, host: usize, traffic: &Traffic, flaw: Option<Flaw>) -> Result<(), Error> {
    fleet.take_snapshots(&[host]).await?;
    let witness = write_after_snapshot(fleet, traffic).await?;
    fleet.roll_back(&[host])?;
    if flaw == Some(Flaw::NoCatchUp) {
        fleet.others(host).into_iter().try_for_each(|other| fleet.world().part(host, other))?;
    }
    fleet.launch(host)?;
    all_masters_have(fleet, &witness, "rollback").await
}

/// Rolls a majority back while `keeper` runs. They must not outvote it.
pub async fn roll_back_most(
    fleet: &mut Fleet,
    keeper: usize,
    traffic: &Traffic,
    flaw: Option<Flaw>,
) -> Result<(), Error> {
    let most: Vec<usize> = fleet.others(keeper).into_iter().take(fleet.len() / 2 + 1).collect();
    let hosts = if flaw == Some(Flaw::OutvotedSurvivor) { (0..fleet.len()).collect() } else { most.clone() };
    fleet.take_snapshots(&hosts).await?;
    let witness = write_after_snapshot(fleet, traffic).await?;
    // A write that only the majority has would be lost whatever masters do. From here on each needs the others, too.
    most.iter().take((fleet.len() - 1) / 2).try_for_each(|host| fleet.kill(*host))?;
    traffic.await_writes(10).await?;
    fleet.roll_back(&hosts)?;
    fleet.clear_faults()?;
    all_masters_have(fleet, &witness, "majority rollback").await
}

/// Takes a snapshot of all masters, and starts a pod after it. Returns the pod's name.
pub async fn snapshot_all(fleet: &mut Fleet, traffic: &Traffic) -> Result<String, Error> {
    // The snapshot has the Lease of a node that has run a pod.
    promises::agent_follows(fleet).await?;
    fleet.take_snapshots(&(0..fleet.len()).collect::<Vec<_>>()).await?;
    traffic.await_writes(WRITES_LOST).await?;
    promises::start_pod(fleet).await
}

/// Rolls all masters back to [`snapshot_all`]. The agent must report that, follow them, and keep the pod `younger`.
pub async fn roll_back_all(fleet: &mut Fleet, younger: &str, flaw: Option<Flaw>) -> Result<(), Error> {
    fleet.roll_back(&(0..fleet.len()).collect::<Vec<_>>())?;
    if flaw == Some(Flaw::SilentRollback) {
        fleet.kill_nodes()?;
    }
    fleet.clear_faults()?;
    fleet.all_ready().await?;
    let client = fleet.client(0)?;
    let is_reported = async || {
        let status = client.json(Call::get("/barque/v1/status").deadline(QUESTION)).await?;
        Ok::<_, Error>(status["nodes"][0]["went_back"].is_string())
    };
    let reported =
        wait("a report that the cluster went back", PATIENCE, async || Ok(is_reported().await?.then_some(())));
    reported.await.map_err(Error::breaks("went back"))?;
    promises::agent_follows(fleet).await?;
    promises::younger_pod_runs_on(fleet, younger).await?;
    let is_acknowledged = async || {
        let now = base::clock::now().as_second().to_string();
        let patch = json!({"metadata": {"annotations": {"barque.io/rollback-acknowledged": now}}});
        client.patch(NODE, PatchKind::Merge, &patch).await?;
        Ok((!is_reported().await?).then_some(()))
    };
    wait("the end of the report", PATIENCE, is_acknowledged).await.map_err(Error::breaks("went back"))
}

/// Starts a clone of a running master. It must end, and the cluster must keep the address of the original.
pub async fn clone_master(fleet: &mut Fleet, host: usize, flaw: Option<Flaw>) -> Result<(), Error> {
    fleet.take_snapshots(&[host]).await?;
    if flaw == Some(Flaw::AcceptedClone) {
        fleet.kill(host)?;
    }
    let clone = fleet.start_clone(host)?;
    let client = fleet.client(fleet.others(host)[0])?;
    let is_member = |status: &Value| {
        status["members"].as_array().into_iter().flatten().any(|member| member["peer"] == *clone.peer.as_str())
    };
    let outcome = async || {
        let ended = clone.ended();
        let status = client.json(Call::get("/barque/v1/status").deadline(QUESTION)).await?;
        Ok(if is_member(&status) { Some(None) } else { ended.map(Some) })
    };
    match wait("the end of a clone", PATIENCE, outcome).await.map_err(Error::breaks("clones"))? {
        Some((status, line)) if status.code() == Some(REFUSED) && line.contains("clone") => Ok(()),
        Some((status, line)) => Err(Error::broken("clones", format!("a clone has ended with {status}: {line}"))),
        None => Err(Error::broken("clones", format!("a clone has taken the place of master {}", host + 1))),
    }
}

/// Creates an object that no snapshot has, lets the traffic go on, and returns the object's path.
async fn write_after_snapshot(fleet: &Fleet, traffic: &Traffic) -> Result<String, Error> {
    let name = format!("witness-{}", base::random::suffix(8));
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}});
    promises::create(&fleet.client(0)?, ACCOUNTS, &account).await?;
    traffic.await_writes(WRITES_LOST).await?;
    let path = format!("{ACCOUNTS}/{name}");
    for host in 0..fleet.len() {
        ask(&fleet.client(host)?, Method::GET, &path).await?;
    }
    tokio::time::sleep(REPORTS_SPREAD).await;
    Ok(path)
}

/// Every master has the object at `path` again, by a linearizable read.
async fn all_masters_have(fleet: &mut Fleet, path: &str, rule: &'static str) -> Result<(), Error> {
    for host in 0..fleet.len() {
        let client = fleet.client(host)?;
        let read = async || match client.json(Call::get(path).deadline(QUESTION)).await {
            Ok(_) => Ok(Some(true)),
            Err(error) if error.is_not_found() => Ok(Some(false)),
            Err(error) => Err(error.into()),
        };
        let found = wait(&format!("a read from master {} after a rollback", host + 1), PATIENCE, read).await;
        fleet.none_ended()?;
        if !found.map_err(Error::breaks(rule))? {
            return Err(Error::broken(rule, format!("master {} has lost the acknowledged {path}", host + 1)));
        }
    }
    Ok(())
}

//! `barque leave`: takes this machine out of its cluster and cleans it.
//!
//! All checks come before the first change. Once the node is drained, progress is saved in [`JOURNAL`], so that an interrupted
//! run can be repeated after the credentials and the configuration have been moved away.

mod cleanup;
mod data;
mod departure;
mod images;

use std::path::{Path, PathBuf};

use commands::args::LeaveArgs;
use commands::progress::Progress;
use commands::{docs, paths};
use serde::{Deserialize, Serialize};

use crate::member::{self, Member};
use crate::{Error, kubeconfig, root, systemd};
use departure::{Departure, Obstacle};

/// Exists while a `leave` is unfinished. `init` and `join` refuse to run then.
const JOURNAL: &str = "/etc/barque/leaving.json";

/// The state of a `leave`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Journal {
    member: Member,
    /// The cluster's id; `None` if the machine never finished joining.
    cluster: Option<String>,
    /// The masters as they were last seen: the machine's own may no longer run.
    masters: Vec<String>,
    /// The name of the directories that data and configuration are moved into.
    archive: String,
    /// Whether nothing is left to ask of the cluster.
    detached: bool,
}

impl Journal {
    fn new(member: Member) -> Self {
        let of_node = member.node.as_ref().and_then(|node| Some(node.record.as_ref()?.cluster.clone()));
        let cluster = member.master.as_ref().and_then(|own| master::cluster_id(&own.dir)).or(of_node);
        let archive = data::archive_name(base::clock::now());
        Self { detached: cluster.is_none(), member, cluster, masters: Vec::new(), archive }
    }

    fn save(&self) -> Result<(), Error> {
        Ok(configuration::write(Path::new(JOURNAL), self)?)
    }
}

/// Leaves the cluster.
pub async fn run(args: LeaveArgs) -> Result<(), Error> {
    let _lock = root::lock("leave")?;
    let mut progress = Progress::new();
    if args.stop_only {
        return cleanup::stop_serving(&mut progress).await;
    }
    let mut journal = match member::read_if_present(Path::new(JOURNAL))? {
        Some(journal) => journal,
        None => Journal::new(Member::discover()?),
    };
    if journal.member.master.is_none() && journal.member.node.is_none() {
        return delete_archives(&args);
    }
    if !systemd::is_booted() {
        let page = docs::cite("docs/operate/machines.md#remove-a-master");
        return Err(refusal(&format!("`barque leave` needs systemd to stop the services; see {page}")));
    }
    let earlier = if args.delete_data { data::archives()? } else { Vec::new() };
    let (departure, mut remaining) = check(&journal, &args, &mut progress).await?;
    if args.dry_run {
        progress.done();
        print!("{}", plan(&journal, departure.as_ref(), &earlier, &args));
        remaining.iter().for_each(|line| println!("{line}"));
        return Ok(());
    }
    if let Some(departure) = &departure {
        departure.drain(&args, &mut progress).await?;
        journal.masters = departure.masters();
        journal.save()?;
        remaining.extend(departure.remove_master(&mut progress).await?);
    } else {
        journal.detached = true;
        journal.save()?;
    }
    cleanup::stop_services(&mut progress).await?;
    if let Some(node) = &journal.member.node {
        cleanup::clean(node, args.force, &mut progress).await?;
    }
    // Only now: a running agent would register the Node again, and its deletion frees the pods' volumes for other nodes.
    if let Some(departure) = &departure {
        remaining.extend(departure.delete_node(&mut progress).await?);
        remaining.extend(Box::pin(departure.revoke(&mut progress)).await);
        journal.detached = true;
        journal.save()?;
    }
    progress.begin(if args.delete_data { "delete data and configuration" } else { "archive data and configuration" });
    remaining.extend(kubeconfig::uninstall(journal.cluster.as_deref())?.iter().map(|it| format!("Warning: {it}.")));
    let outcome = data::retire(&journal.member, &journal.archive, Path::new(JOURNAL), args.delete_data)?;
    progress.done();
    println!("This machine has left the cluster.");
    remaining.iter().chain(&outcome).for_each(|line| println!("{line}"));
    Ok(())
}

/// Checks that the machine may leave. Returns what to do in the cluster, and what `--force` leaves undone there.
async fn check(
    journal: &Journal,
    args: &LeaveArgs,
    progress: &mut Progress,
) -> Result<(Option<Departure>, Vec<String>), Error> {
    check_services(&journal.member).await?;
    if journal.detached {
        return Ok((None, Vec::new()));
    }
    // A master that runs here is a member, even if the node is a clone.
    if journal.member.node.as_ref().is_some_and(|own| node::is_clone(&own.dir))
        && systemd::state(systemd::MASTER).await?.active_state != "active"
    {
        return Ok((None, vec!["The cluster was not changed: this machine has a copy of another one's data.".into()]));
    }
    progress.begin("check the cluster");
    let departure = match Box::pin(Departure::examine(&journal.member, &journal.masters)).await {
        Ok(departure) => departure,
        Err(obstacle) => return Ok((None, vec![overrule(&obstacle, args.force, &journal.member)?])),
    };
    let losses = departure.losses();
    if !losses.is_empty() && !args.accept_data_loss && !args.force {
        return Err(refusal(&format!(
            "the cluster would lose:\n  {}\nMove them to other nodes ({}), or add --accept-data-loss",
            losses.join("\n  "),
            docs::cite("docs/operate/machines.md#remove-a-machine")
        )));
    }
    for loss in losses {
        progress.note(&format!("the cluster loses {loss}"));
    }
    Ok((Some(departure), Vec::new()))
}

/// Refuses to stop a service whose identity is unknown: neither the quorum nor its pods could be checked.
async fn check_services(member: &Member) -> Result<(), Error> {
    let has_master = member.master.as_ref().is_some_and(|own| own.id.is_some());
    let has_node = member.node.as_ref().is_some_and(|node| node.record.is_some());
    for (unit, is_known, file) in
        [(systemd::MASTER, has_master, paths::MASTER_CONFIG), (systemd::NODE, has_node, paths::NODE_CONFIG)]
    {
        if !is_known && systemd::state(unit).await?.active_state == "active" {
            return Err(refusal(&format!(
                "{unit} is running, but {file} does not lead to its data. Correct that file; or remove this member \
                 from the cluster by hand, run `systemctl stop {unit}`, and run `barque leave` again"
            )));
        }
    }
    Ok(())
}

/// Refuses, or with `force` says what remains to be done in the cluster.
fn overrule(obstacle: &Obstacle, force: bool, member: &Member) -> Result<String, Error> {
    match obstacle {
        Obstacle::NeededForQuorum(reason) => Err(refusal(&format!(
            "the quorum needs this master: {reason}. Start the masters that are down, or remove them with `barque master \
             remove NAME`, then run `barque leave` again"
        ))),
        Obstacle::Failed(reason) => Err(refusal(&format!("failed to check the removal of this master: {reason}"))),
        Obstacle::RunsElsewhere(address) if force => {
            Ok(format!("The cluster was not changed: the master at {address} is still a member."))
        }
        Obstacle::RunsElsewhere(address) => Err(refusal(&format!(
            "barque-master is stopped or cut off here, but this master answers at {address}. If this machine is a clone, \
             add --force to clean it without changing the cluster; if the master was started by hand, stop it first"
        ))),
        Obstacle::NodeClaimed(address) if force => {
            Ok(format!("The cluster was not changed: start the machine at {address}, which is still a member."))
        }
        Obstacle::NodeClaimed(address) => Err(refusal(&format!(
            "this node last ran on another machine, at {address}, which can still take it back. If this machine is a \
             clone, add --force to clean it without changing the cluster; if its disk was moved here, run `barque leave` \
             again once the agent has run for ten minutes"
        ))),
        Obstacle::NodeClaimedBesideMaster(address) => Err(refusal(&format!(
            "this node last ran on another machine, at {address}, which can still take it back. If this machine is a \
             clone, run `systemctl stop barque-master` and then `barque leave --force`; if its disk was moved here, run \
             `barque leave` again once the agent has run for ten minutes"
        ))),
        Obstacle::LastMaster if force => {
            Ok("It was the last master: any other machine needs `barque leave --force`.".into())
        }
        Obstacle::LastMaster => Err(refusal(
            "this is the last master with a vote, and the cluster would end with it. Join masters until there are three; or, \
             to end the cluster, run `barque leave` on the other machines and then `barque leave --force` here",
        )),
        Obstacle::Unreachable(_) if force => {
            let master =
                member.master.as_ref().and_then(|own| own.id).map(|id| format!("\n  barque master remove {id}"));
            let record = member.node.as_ref().and_then(|node| node.record.as_ref());
            let node =
                record.map(|record| format!("\n  kubectl delete node {0}\n  barque revoke node/{0}", record.name));
            let commands: String = master.into_iter().chain(node).collect();
            let rebuild = if member.master.is_some() {
                let page = docs::cite("docs/operate/recovery.md#rebuild-from-one-master");
                format!("\nIf the other masters are no majority, see {page}.")
            } else {
                String::new()
            };
            Ok(format!("The cluster was not told. If it still exists, run on a master:{commands}{rebuild}"))
        }
        Obstacle::Unreachable(reason) => Err(refusal(&format!(
            "failed to reach the cluster: {reason}. To clean this machine without telling the cluster, add --force"
        ))),
    }
}

fn refusal(reason: &str) -> Error {
    Error::Machine(format!("{reason}. Nothing was changed"))
}

/// The text of `--dry-run`.
fn plan(journal: &Journal, departure: Option<&Departure>, earlier: &[PathBuf], args: &LeaveArgs) -> String {
    let mut steps = departure.map(Departure::steps).unwrap_or_default();
    steps.push("stop and disable the services".into());
    if journal.member.node.is_some() {
        steps.push("remove containers, router, firewall rules and mounts".into());
    }
    let dirs: Vec<String> = data::directories(&journal.member).iter().map(|dir| dir.display().to_string()).collect();
    let verb = if args.delete_data { "delete" } else { "archive" };
    steps.push(format!("{verb} Barque's files in {}", dirs.join(", ")));
    steps.extend(earlier.iter().map(|dir| format!("delete {}, which an earlier run has kept", dir.display())));
    format!("Nothing was changed. `barque leave` would:\n  {}\n", steps.join("\n  "))
}

/// On a machine that is no member, only `--delete-data` has something to do.
fn delete_archives(args: &LeaveArgs) -> Result<(), Error> {
    let archives = data::archives()?;
    if archives.is_empty() || !args.delete_data {
        let hint =
            if archives.is_empty() { "" } else { "; `barque leave --delete-data` deletes the data that it has kept" };
        return Err(refusal(&format!("this machine is not a member of a cluster{hint}")));
    }
    for dir in &archives {
        if args.dry_run {
            println!("Would delete {}", dir.display());
        } else {
            let kept = data::delete(dir)?;
            println!("Deleted {}", dir.display());
            kept.iter().for_each(|line| println!("{line}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn force_overrides_every_check_except_quorum_loss_in_a_working_cluster() {
        for (obstacle, refused, forced) in [
            (Obstacle::LastMaster, "until there are three", Some("last master")),
            (Obstacle::Unreachable("refused".into()), "add --force", Some("was not told")),
            (Obstacle::NeededForQuorum("m2 is down".into()), "barque master remove NAME", None),
            (Obstacle::Failed("timed out".into()), "timed out", None),
            (Obstacle::RunsElsewhere("10.0.0.1:6443".into()), "is a clone", Some("was not changed")),
            (Obstacle::NodeClaimedBesideMaster([10, 0, 0, 1].into()), "systemctl stop barque-master", None),
            (Obstacle::NodeClaimed([10, 0, 0, 1].into()), "is a clone", Some("was not changed")),
        ] {
            let error = overrule(&obstacle, false, &Member::default()).unwrap_err().to_string();
            assert!(error.contains(refused) && error.ends_with("Nothing was changed"), "{error}");
            let outcome = overrule(&obstacle, true, &Member::default()).ok();
            assert_eq!(outcome.is_some(), forced.is_some(), "{obstacle:?}");
            assert!(outcome.unwrap_or_default().contains(forced.unwrap_or_default()));
        }
    }
}

//! Findings about single masters: why one is unreachable, what else answers at its address, its vote, its lag, its address.

use client::Address;
use messages::masters::MasterUnreachable;
use state::damage::Stage;

use crate::finding::Finding;
use crate::finding::Severity::{Critical, Info, Warning};
use crate::observation::{Observation, ObservedMaster};
use crate::survey::{OTHER_CLUSTER, OTHER_EPOCH, is_about_dates};

/// Lag beyond which a master is reported: more entries than a burst of writes leaves.
const LAG_ENTRIES_MAX: u64 = 5_000;
/// Part of the reason of a handshake with a server of another certificate authority.
const OTHER_AUTHORITY: &str = "another authority";

/// The findings of all masters, and of other clusters at known addresses.
pub fn find(seen: &Observation) -> Vec<Finding> {
    let mut found = Vec::new();
    for master in &seen.masters {
        found.extend(match &master.facts {
            // Outside their network, a private address may belong to any other server.
            Err(_) if seen.is_hidden(master) => None,
            Err(reason) => foreign(&master.address, master.member.as_ref().map(|_| master.name.as_str()), reason)
                .or_else(|| unreachable(seen, master, reason)),
            Ok(_) => cut_off(seen, master).or_else(|| lag(seen, master)),
        });
        found.extend(moved(master));
    }
    found.extend(outside(seen));
    found.extend(seen.others.iter().filter_map(|(address, reason)| foreign(address, None, reason)));
    for learner in seen.cluster.members.iter().filter(|member| !member.voter) {
        found.push(
            Warning
                .finding(
                    "learner",
                    format!("Master {} is a learner: it does not vote or add to fault tolerance.", learner.name),
                    format!(
                        "It is promoted once it has caught up and all voters are reachable. Otherwise check its \
                 `peers.advertise` ({}), or run `barque master remove {}`.",
                        learner.peer, learner.id
                    ),
                )
                .about(&learner.name),
        );
    }
    found
}

/// The masters that run, but that this machine cannot ask.
fn outside(seen: &Observation) -> Option<Finding> {
    let hidden = seen.masters.iter().filter(|master| seen.is_hidden(master));
    let names: Vec<&str> = hidden.map(|master| master.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        Info.finding(
            "outside-view",
            format!(
                "This machine is outside the masters' network. These masters are in contact with the one that answers, but \
                 their disks, certificates, releases and backups were not checked: {}.",
                names.join(", ")
            ),
            "For all findings, run `barque status` on a master.",
        )
    })
}

/// Another cluster at this address, if the reason says so; `master` is the member that should be there.
fn foreign(address: &Address, master: Option<&str>, reason: &str) -> Option<Finding> {
    let place = master.map_or_else(|| address.to_string(), |name| format!("{address}, the address of master {name},"));
    let rejoin = "move its data directory aside, and join it again (`barque token create --role master`)";
    if reason.contains(OTHER_EPOCH) {
        return Some(Critical.finding(
            "split-cluster",
            format!(
                "Split brain: {place} serves another cluster with the same keys (another restore or rebuild of this \
                 one, or a master from before it). Clients can write to both, and the writes are never merged."
            ),
            format!(
                "Keep one cluster. If the other has only masters, run `systemctl stop barque-master` on each, {rejoin}. \
                 If it has nodes of its own, their pods and floating addresses outlast its masters: power off all its \
                 machines, or run `barque leave --force` on every one before any of them joins this cluster."
            ),
        ).about(address.to_string()));
    }
    (reason.contains(OTHER_AUTHORITY) || reason.contains(OTHER_CLUSTER)).then(|| {
        let otherwise = match master {
            Some(name) => format!("Otherwise run `barque master remove {name}`."),
            None => {
                "Otherwise create a new kubeconfig on a master: `barque kubeconfig --servers HOST:PORT`.".to_owned()
            }
        };
        Critical.finding(
            "other-cluster",
            format!("{place} serves another cluster, or a master with different keys ({reason})."),
            format!(
                "A master with an empty data directory and no `join` creates a new cluster. If that happened, stop it, \
                 add `join` to its configuration, {rejoin}. {otherwise}"
            ),
        ).about(address.to_string())
    })
}

fn unreachable(seen: &Observation, master: &ObservedMaster, reason: &str) -> Option<Finding> {
    // If no master answers, one finding has all reasons.
    seen.answering().next()?;
    let name = &master.name;
    let (id, is_connected) = master.member.as_ref().map_or((None, false), |it| (Some(it.id), it.is_connected()));
    // It runs, and opens its API port once it is refilled.
    if id.and_then(|id| seen.damage(id)).is_some_and(|damage| damage.stage == Stage::Refilling) && is_connected {
        return None;
    }
    let had_full_disk =
        seen.answering().any(|(_, facts)| id.is_some_and(|id| facts.members_with_disk_pressure.contains(&id)));
    let disk = if had_full_disk { " It last reported a nearly full disk." } else { "" };
    let remedy = if is_about_dates(reason) {
        "Compare its clock with this machine's (`timedatectl`), and correct the wrong one.".to_owned()
    } else if is_connected {
        "The other masters can reach it: check its `api.advertise`, and the network between this machine and its API port."
            .to_owned()
    } else if seen.local.is_some() {
        "Start it with `barque up`.".to_owned()
    } else if seen.lacks_quorum() {
        "Check `systemctl status barque-master` on its machine.".to_owned()
    } else {
        format!(
            "Check `systemctl status barque-master` on its machine. If it is permanently lost, join another master \
             under its name, or run `barque master remove {name}`."
        )
    };
    let message = MasterUnreachable { master: name, detail: &format!("{reason}.{disk}") }.to_string();
    Some(Warning.finding("master-unreachable", message, remedy).about(name))
}

fn cut_off(seen: &Observation, master: &ObservedMaster) -> Option<Finding> {
    let peer = &master.member.as_ref().filter(|_| seen.is_cut_off(master))?.peer;
    Some(Warning.finding(
        "master-cut-off",
        format!("Master {} is running, but has no contact with the leader.", master.name),
        format!("Check that the other masters reach {peer}; `journalctl -u barque-master` shows why connections fail."),
    ).about(&master.name))
}

fn lag(seen: &Observation, master: &ObservedMaster) -> Option<Finding> {
    let (member, facts) = (master.member.as_ref()?, master.facts.as_ref().ok()?);
    let entries = member.lag.unwrap_or(0).max(seen.cluster.last_applied.saturating_sub(facts.last_applied));
    let seconds = seen.stuck_for(member);
    (entries > LAG_ENTRIES_MAX || seconds.is_some()).then(|| {
        let time = seconds.map(|seconds| format!(" and {seconds} s")).unwrap_or_default();
        Warning.finding(
            "master-lags",
            format!("Master {} is {entries} entries{time} behind the leader.", master.name),
            "Do not restart another master until it has caught up. If it does not, check its storage, its network and \
             `journalctl -u barque-master`.",
        ).about(&master.name)
    })
}

/// What a master reports about its own address, or else what the others know.
fn moved(master: &ObservedMaster) -> Option<Finding> {
    let name = &master.name;
    let message = match master.facts.as_ref().ok().and_then(|facts| facts.outdated_address.as_ref()) {
        Some(reason) => format!("Master {name} has moved: {reason}."),
        None => {
            let address = master.member.as_ref()?.moved_to.as_ref()?;
            format!("Master {name} has moved to {address}: the leader has not recorded that yet.")
        }
    };
    let remedy =
        "If this persists, list the new `peers` addresses of all masters under `otherMasters` in their configurations.";
    Some(Warning.finding("master-moved", message, remedy).about(name))
}

//! Findings about masters whose data is damaged, differs from that of others, or was repaired.

use state::damage::{Damage, Stage};

use crate::facts::MemberFacts;
use crate::finding::Finding;
use crate::finding::Severity::{Critical, Warning};
use crate::observation::Observation;

/// The damaged and the repaired masters, and states that differ.
pub fn find(seen: &Observation) -> Vec<Finding> {
    let damaged = seen.cluster.members.iter().filter_map(|member| Some(damaged(seen, member, seen.damage(member.id)?)));
    let mut found: Vec<Finding> = damaged.collect();
    found.extend(differing(seen));
    found.extend(rewritten(seen));
    for (master, facts) in seen.answering() {
        let repairs = facts.health.as_ref().map_or(&[][..], |health| &health.repairs);
        let Some(last) = repairs.last() else { continue };
        let times = if repairs.len() > 1 { format!(" {} times in a day, last", repairs.len()) } else { String::new() };
        found.push(Warning.finding(
            "master-repaired",
            format!("Master {} was repaired{times} at {:.0}: {}.", master.name, last.at, last.reason),
            "Check its disk and memory (`journalctl -k`). The damaged files are in `data/damaged-*` of its data directory, \
             and can be deleted.",
        ).about(&master.name));
    }
    found
}

/// The masters that have written lost files again from memory.
fn rewritten(seen: &Observation) -> Vec<Finding> {
    let mut found = Vec::new();
    for (master, facts) in seen.answering() {
        let Some(last) = facts.health.as_ref().and_then(|health| health.rewrites.last()) else { continue };
        found.push(Warning.finding(
            "master-repaired",
            format!("Master {} wrote lost files again from memory at {:.0} ({}).", master.name, last.at, last.reason),
            "Exclude its data directory from clean-ups and from logrotate: `data/db/*.log` is part of the database. If no \
             program has changed the files, check its disk. You can delete `data/damaged-*`.",
        ).about(format!("the files of {}", master.name)));
    }
    found
}

fn damaged(seen: &Observation, member: &MemberFacts, Damage { reason, stage }: &Damage) -> Finding {
    let (name, start) = (&member.name, seen.start_command());
    let (severity, effect, remedy) = match stage {
        Stage::Refilling => {
            return Warning.finding(
                "master-repairing",
                format!("Master {name} has set its damaged data aside. It does not serve until it is refilled."),
                format!(
                    "That needs a leader. Restart no other master meanwhile, and start any that is down with {start}."
                ),
            ).about(name);
        }
        // A backup is a copy of the memory.
        Stage::Serving if reason.contains("corrupted in memory") => (
            Critical,
            "It still serves.",
            "Run `systemctl restart barque-master` on it, check its memory, and distrust its newest backups."
                .to_owned(),
        ),
        Stage::Serving => (
            Critical,
            "It serves from memory, and may not start again.",
            format!("Run `barque backup file create` now, before any restart. {}", next_step(seen)),
        ),
        Stage::Waiting => (Critical, "It has stopped, with its data unchanged.", next_step(seen)),
        Stage::Diverged => (
            Critical,
            "It has stopped, and is not repaired because it has committed entries that other masters have lost.",
            format!(
                "Check `journalctl -u barque-master` on {name}. To give those entries up, move its data directory aside \
                 and join it again."
            ),
        ),
        Stage::Postponed => (
            Critical,
            "It has stopped, and waits because it was repaired three times within an hour.",
            format!(
                "Its disk or memory is failing: join another machine in its place, or run `barque master remove {name}`."
            ),
        ),
    };
    severity
        .finding("master-damaged", format!("The data of master {name} is damaged: {reason}. {effect}"), remedy)
        .about(name)
}

/// What lets a repair begin, or replaces it.
fn next_step(seen: &Observation) -> String {
    let is_intact = |id: u64| seen.damage(id).is_none_or(|damage| damage.stage == Stage::Refilling);
    let intact = seen.voters().filter(|voter| is_intact(voter.id)).count();
    // One that does not answer may be far behind.
    let best = seen.answering().filter(|(_, facts)| is_intact(facts.id)).max_by_key(|(_, facts)| facts.last_applied);
    match best {
        None if intact == 0 => {
            "No master is intact: restore the newest backup with `barque master restore`.".to_owned()
        }
        None if intact < seen.needed() => format!(
            "Too few masters are intact for a repair: start the others with {}, and rebuild from one of them. Only if they \
             are lost, run `barque master restore`.",
            seen.start_command()
        ),
        Some((master, _)) if intact < seen.needed() => format!(
            "Too few masters are intact for a repair: once {} has caught up, stop all and run `barque master rebuild` there.",
            master.name
        ),
        _ if seen.cluster.level.cluster < state::level::DIGESTS => {
            "It is repaired after `barque upgrade finish`.".to_owned()
        }
        _ => format!(
            "It is repaired once {} other masters agree: start those that are down with {}. If they are lost, stop it \
             and run `barque master rebuild` on an intact master.",
            seen.needed(),
            seen.start_command()
        ),
    }
}

/// A master that differs from a majority stops by itself, so a difference that lasts has none, or began between releases.
fn differing(seen: &Observation) -> Option<Finding> {
    let pairs = seen.answering().flat_map(|(master, facts)| facts.members.iter().map(move |member| (master, member)));
    let differing: Vec<_> =
        pairs.filter(|(_, member)| member.state_differs && seen.damage(member.id).is_none()).collect();
    let (master, other) = differing.first()?;
    let message = format!(
        "The states of masters {} and {} differ, although they have applied the same log.",
        master.name, other.name
    );
    let across_releases = differing.iter().find(|(_, member)| member.differed_across_releases);
    let remedy = match across_releases {
        Some(_) if seen.cluster.advancing_operation().is_some() => {
            "The upgrade takes its release back, and the wrong state is then repaired: see `barque maintenance status`."
                .to_owned()
        }
        // A master forgets the difference when it changes its release.
        Some((witness, _)) => format!(
            "They began to differ while the masters ran different releases, and {} has kept its release since. Nothing is \
             repaired while releases differ: return all masters to the previous one. If this stays, stop all, and run \
             `barque master rebuild` on a master that never ran the new release.",
            witness.name
        ),
        None => format!(
            "The wrong one is repaired once a majority agrees: start the masters that are down with {}. If all run and \
             this stays, compare their objects, stop all, and run `barque master rebuild` on the one to keep.",
            seen.start_command()
        ),
    };
    Some(Critical.finding("states-differ", message, remedy))
}

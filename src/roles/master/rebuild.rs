//! Rebuilding of a cluster that has lost its quorum for good: one master, which must not run, becomes the only one, with all
//! that it has. This works on a copy of its data.

use std::collections::BTreeMap;
use std::path::Path;

use consensus::{Member, Remains};
use database::{Owner, Storage};
use futures::future::BoxFuture;
use identity::Epoch;
use jiff::Timestamp;

use crate::new_data::{NewData, newest_change_ms};
use crate::record::{DATA, Record};
use crate::{Error, Options, record, survivors};

/// What a rebuilt cluster begins with, or would begin with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebuilt {
    /// Name of the master.
    pub master: String,
    /// The other masters, which are given up.
    pub lost: Vec<String>,
    /// Term and index of the last entry of its log.
    pub last: (u64, u64),
    /// When the last change was made.
    pub newest_change: Option<Timestamp>,
    /// Changes at the end of its log that were not applied. Nobody may have been told that they were made.
    pub unconfirmed: u64,
    /// Number of objects.
    pub objects: usize,
    /// How many agents said that they hear no other master, and how many did not answer.
    pub agents: (usize, usize),
}

/// What an administrator asks for.
#[derive(Debug, Clone, Default)]
pub struct RebuildRequest {
    /// The names of all other masters.
    pub lost: Vec<String>,
    /// Whether to go on from this master even if the cluster was rebuilt or restored without it.
    pub accepts_older: bool,
    /// Whether only to say what would be left.
    pub dry_run: bool,
}

/// Makes the master in this folder the only one of its cluster. `progress` is told what is being done.
///
/// # Errors
/// [`Error::Refused`] with the reason when another master answers or is not named as lost; otherwise why the folder cannot be
/// read or written. Nothing has changed then.
pub fn rebuild<'a>(
    options: &'a Options,
    request: &'a RebuildRequest,
    progress: &'a mut (dyn FnMut(&str) + Send),
) -> BoxFuture<'a, Result<Rebuilt, Error>> {
    Box::pin(async move {
        let dir = options.dir.as_path();
        let data = dir.join(DATA);
        let (saved, authority) = match record::load(dir)? {
            Some((mut record, authority)) => {
                record::complete_replacement(dir, &mut record)?;
                (Some(record), authority)
            }
            None if data.exists() => (None, record::load_keys(dir)?),
            None => return Err(Error::NoMaster(dir.to_owned())),
        };
        Storage::must_exist(&data)?;
        progress("copying the data");
        let new = NewData::copied(dir)?;
        progress("reading the copy");
        let remains = Remains::read(new.storage())?;
        let is_record_lost = saved.is_none();
        let mut record = saved.map_or_else(|| record_of(new.storage(), dir), Ok)?;
        let known = remains.members.get(&record.id).cloned();
        // The only master of a cluster is rebuilt only if it cannot start.
        let is_alone = known.is_some() && remains.members.len() == 1 && request.lost.is_empty();
        if !(is_alone && (is_record_lost || Remains::has_wrong_digest(new.storage()))) {
            check_lost(&remains.members, record.id, &request.lost)?;
        }
        progress("checking the other masters");
        let answering = survivors::masters(&authority, record.id, &remains.members, &options.other_masters).await?;
        check_silence(&answering, remains.voters.len())?;
        progress("checking the agents");
        let own = known.as_ref().map_or_else(String::new, |member| member.api.clone());
        let hearsay = survivors::agents(&authority, record.id, &own, &remains.state).await?;
        if let Some((node, master)) = &hearsay.heard {
            return Err(Error::Refused(format!(
                "node {node} is in contact with master {master}, so part of the cluster is still running. Start this \
             master normally, and check that the masters can reach each other"
            )));
        }
        let is_older = hearsay.epoch.is_after(&Epoch::of_cluster(&record.cluster));
        if let Some(began) = hearsay.epoch.began().filter(|_| is_older && !request.accepts_older) {
            return Err(Error::Refused(format!(
                "the cluster was rebuilt or restored without this master at {began}, and all later changes would be lost: \
             start a master from that time or later, or restore one of their backups. If none is left, add \
             --accept-older-data"
            )));
        }
        let rebuilt = Rebuilt {
            master: options.name.clone(),
            lost: names_of_others(&remains.members, record.id),
            last: remains.last,
            newest_change: i64::try_from(newest_change_ms(&remains.state))
                .ok()
                .and_then(|ms| Timestamp::from_millisecond(ms).ok()),
            unconfirmed: remains.unapplied,
            objects: remains.state.len(),
            agents: (hearsay.asked, hearsay.silent),
        };
        if !request.dry_run {
            progress("writing the new data");
            new.take_over(options, (remains, base::clock::now()), &hearsay, &mut record)?;
        }
        Ok(rebuilt)
    })
}

/// The record of a master that has lost it, from the owner of its data.
fn record_of(storage: &Storage, dir: &Path) -> Result<Record, Error> {
    let Owner { cluster, id } = storage.owner()?.ok_or_else(|| Error::NoMaster(dir.to_owned()))?;
    Ok(Record { version: 1, cluster, id, founder: false, begun: true, replaced: false, removed: false })
}

/// Refuses unless all the others are named as lost.
fn check_lost(members: &BTreeMap<u64, Member>, own: u64, lost: &[String]) -> Result<(), Error> {
    let others = names_of_others(members, own);
    let refused = |reason: String| Err(Error::Refused(reason));
    if !members.contains_key(&own) {
        return refused("this master was removed from the cluster: rebuild from another master".into());
    }
    if others.is_empty() {
        return refused("this is already the only master of the cluster: start it".into());
    }
    if let Some(unknown) = lost.iter().find(|name| !others.contains(name)) {
        return refused(format!("no other master is named {unknown:?}: the others are {}", others.join(", ")));
    }
    let unnamed: Vec<&String> = others.iter().filter(|name| !lost.contains(name)).collect();
    if !unnamed.is_empty() {
        let flags: Vec<String> = others.iter().map(|name| format!("--lost {name}")).collect();
        return refused(format!(
            "a rebuild drops all other masters, so list each of them as lost: {}. If a majority can be started, do \
             that instead to avoid data loss",
            flags.join(" ")
        ));
    }
    Ok(())
}

/// Refuses while another master answers.
fn check_silence(answering: &[String], voters: usize) -> Result<(), Error> {
    let names = answering.join(", ");
    match answering.len() {
        0 => Ok(()),
        others if 2 * (others + 1) > voters => Err(Error::Refused(format!(
            "{names} can be reached, which with this master is a majority of {voters}. Start this master normally to \
             avoid data loss. If it stopped because they have lost its entries, stop them first"
        ))),
        _ => Err(Error::Refused(format!(
            "{names} can be reached and may have newer changes: stop it, compare the term and then the entry that \
             `--dry-run` shows on each master, and rebuild from the most recent one"
        ))),
    }
}

fn names_of_others(members: &BTreeMap<u64, Member>, own: u64) -> Vec<String> {
    let mut names: Vec<String> =
        members.iter().filter(|(id, _)| **id != own).map(|(_, member)| member.name.clone()).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(names: &[&str]) -> BTreeMap<u64, Member> {
        (1..).zip(names).map(|(id, name)| (id, Member { name: (*name).into(), ..Member::default() })).collect()
    }

    #[test]
    fn all_other_masters_must_be_declared_lost() {
        let check = |own: u64, lost: &[&str]| {
            let lost: Vec<String> = lost.iter().map(|name| (*name).to_owned()).collect();
            check_lost(&members(&["a", "b", "c"]), own, &lost).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(check(1, &["c", "b"]), "");
        assert!(check(1, &["b"]).contains("--lost b --lost c"));
        assert!(check(1, &["b", "c", "d"]).contains("\"d\": the others are b, c"));
        assert!(check(1, &["a", "b", "c"]).contains("\"a\""), "it is the one that stays");
        assert!(check(9, &["a", "b", "c"]).contains("was removed"));
        assert!(check_lost(&members(&["a"]), 1, &[]).unwrap_err().to_string().contains("start it"));
    }

    #[test]
    fn rebuild_is_refused_while_another_master_responds() {
        let check = |answering: &[&str], voters| {
            let names: Vec<String> = answering.iter().map(|name| (*name).to_owned()).collect();
            check_silence(&names, voters).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(check(&[], 3), "");
        assert!(check(&["b"], 3).contains("majority of 3"));
        assert!(check(&["b"], 5).contains("rebuild from the most recent one"));
        assert!(check(&["b", "c"], 5).contains("majority of 5"));
    }
}

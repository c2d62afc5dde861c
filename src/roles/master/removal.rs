//! `barque master remove`: finds the master by its name, and has consensus remove it.

use std::sync::Arc;

use consensus::{Consensus, Leadership, MemberStatus};
use objects::Status;
use objects::records::removed_masters;
use serde_json::{Value, json};
use state::{Change, Precondition, Refusal};
use store::{FencedStore, Store};
use tokio::time::Instant;

use crate::exclusions::{self, Exclusive};

/// Removes the master of this name or id for good, or only says whether that is possible. A request by id may be repeated.
pub async fn remove(
    consensus: &Consensus,
    store: &Store,
    cluster: &str,
    name: &str,
    dry_run: bool,
) -> Result<Value, Status> {
    let Leadership::Leader { token } = *consensus.leadership().borrow() else {
        return Err(Status::unavailable("this master is not the leader: send the request to the leader"));
    };
    let members = consensus.status().members;
    // The answer to an earlier request was lost.
    let is_gone = |id: &u64| {
        let recorded = store.current().get(&removed_masters::record_key(*id)).is_some();
        recorded && members.iter().all(|member| member.id != *id)
    };
    if let Some(id) = name.parse::<u64>().ok().filter(is_gone) {
        return Ok(answer(&members, name, id));
    }
    let MemberStatus { id, name, .. } = find(&members, name)?;
    exclusions::check(&store.shared(), cluster, Exclusive::RemoveMaster)?;
    let store = FencedStore::new(store.clone(), token);
    let record = async {
        let failed =
            |error: store::Error| consensus::Error::Unavailable(format!("failed to record the removal: {error}"));
        let record = removed_masters::record(*id, name, &base::random::uid(), base::clock::now());
        let record = Arc::new(record.map_err(|error| consensus::Error::Refused(error.to_string()))?);
        let key = removed_masters::record_key(*id);
        let recorded =
            store.transact(vec![Precondition::Absent(key.clone())], vec![Change::Put { key, object: record }]).await;
        match recorded {
            // An earlier attempt got this far.
            Ok(_) | Err(store::Error::Refused(Refusal::AlreadyExists(_))) => Ok(()),
            Err(error) => Err(failed(error)),
        }
    };
    let outcome = if dry_run {
        consensus.check_removal(*id).await
    } else {
        consensus.remove_member(*id, record, Instant::now() + store::DEADLINE).await
    };
    outcome.map_err(|error| match error {
        consensus::Error::Refused(reason) => {
            Status::new(409, "Conflict", format!("{name} cannot be removed: {reason}"))
        }
        error => Status::unavailable(error.to_string()),
    })?;
    Ok(answer(&members, name, *id))
}

fn answer(members: &[MemberStatus], name: &str, id: u64) -> Value {
    let voters = members.iter().filter(|member| member.voter && member.id != id).count();
    json!({"name": name, "id": id, "voters": voters, "tolerates": voters.saturating_sub(1) / 2})
}

/// The member of this name or id. A dead master and the one that replaces it have the same name until the replacement has
/// a vote.
fn find<'a>(members: &'a [MemberStatus], name: &str) -> Result<&'a MemberStatus, Status> {
    let named: Vec<&MemberStatus> =
        members.iter().filter(|member| member.name == name || member.id.to_string() == name).collect();
    match named.as_slice() {
        [one] => Ok(one),
        [] => {
            let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            names.sort_unstable();
            let known = names.join(", ");
            Err(Status::new(404, "NotFound", format!("no master is named {name:?}: the masters are {known}")))
        }
        several => {
            let ids = several.iter().map(|member| member.id.to_string()).collect::<Vec<_>>().join(", ");
            Err(Status::new(409, "Conflict", format!("several masters are named {name:?}: select one by ID ({ids})")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_is_found_by_its_name_or_id() {
        let member =
            |id: u64, name: &str| MemberStatus { id, name: name.into(), voter: true, ..MemberStatus::default() };
        let members = [member(11, "a"), member(12, "b"), member(13, "b")];
        assert_eq!(find(&members, "a").unwrap().id, 11);
        assert_eq!(find(&members, "13").unwrap().id, 13);
        let unknown = find(&members, "c").unwrap_err();
        assert!(unknown.code == 404 && unknown.message.contains("the masters are a, b, b"), "{}", unknown.message);
        assert!(find(&members, "b").unwrap_err().message.contains("by ID (12, 13)"));
    }
}

//! The changes of a cluster that are refused during a rolling reboot or upgrade.
//!
//! A halted operation stops no machine, and may wait for exactly such a change, as for the replacement of a dead master.

use apiserver::StoreRequest;
use backup_model::api::{Request, STORE};
use http::Method;
use maintenance_model::api::{self, Kind};
use objects::Status;
use state::State;

/// A change that does not go with every operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exclusive {
    RaiseLevel,
    ReplaceKeys,
    AddMaster,
    RemoveMaster,
    RestoreVolume,
}

/// Checks a change against the operation of `cluster`, which is the id with the epoch.
///
/// # Errors
/// 409, with the reason and what to do.
pub fn check(state: &State, cluster: &str, change: Exclusive) -> Result<(), Status> {
    let Some(operation) = maintenance::records::operation(state, cluster) else { return Ok(()) };
    match refusal(operation.kind, operation.state(), change) {
        Some(message) => Err(Status::new(409, "Conflict", message)),
        None => Ok(()),
    }
}

/// Checks a request to the backup store, which may begin a restore.
///
/// # Errors
/// As [`check`].
pub fn check_store_request(state: &State, cluster: &str, request: &StoreRequest<'_>) -> Result<(), Status> {
    if request.path != STORE || request.method != Method::POST {
        return Ok(());
    }
    let Err(refused) = check(state, cluster, Exclusive::RestoreVolume) else { return Ok(()) };
    // The backup store reports a body that is invalid.
    let is_restore = serde_json::from_slice(&request.body).is_ok_and(|request| begins_restore(&request));
    if is_restore { Err(refused) } else { Ok(()) }
}

fn begins_restore(request: &Request) -> bool {
    match request {
        Request::Restore(wanted) => !wanted.resumes,
        Request::Foreign(_, inner) => begins_restore(inner),
        _ => false,
    }
}

/// Why a change is refused during an operation of this kind and state. Pure.
fn refusal(kind: Kind, state: api::State, change: Exclusive) -> Option<String> {
    if state.has_ended() {
        return None;
    }
    let is_upgrade = kind == Kind::Upgrade;
    let is_advancing = state != api::State::Halted;
    let (subject, danger) = match change {
        Exclusive::RaiseLevel if is_upgrade => {
            ("the cluster level cannot be raised", "machines could no longer return to the previous release")
        }
        Exclusive::ReplaceKeys if is_advancing => {
            ("the keys cannot be replaced", "the machines that it stops would miss the new ones")
        }
        Exclusive::AddMaster if is_advancing => {
            ("no master can join", "it stops masters by the present quorum, and would leave the new one out")
        }
        Exclusive::RemoveMaster if is_advancing => {
            ("no master can be removed", "it stops masters by the present quorum")
        }
        // A reboot waits for restores, and nothing is restored to a node that it has cordoned.
        Exclusive::RestoreVolume if is_upgrade && is_advancing => {
            ("no volume can be restored", "a release on trial would write the data")
        }
        _ => return None,
    };
    let operation = if is_upgrade { "an upgrade" } else { "a rolling reboot" };
    let remedy = match state {
        api::State::Halted => "It has halted: `barque maintenance status` shows how to continue or to end it",
        api::State::Returning => "Wait for its end with `barque maintenance status --follow`",
        _ => "Wait for its end with `barque maintenance status --follow`, or run `barque maintenance cancel`",
    };
    Some(format!("{subject} during {operation}, because {danger}. {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::Exclusive::{AddMaster, RaiseLevel, RemoveMaster, ReplaceKeys, RestoreVolume};
    use super::*;

    #[test]
    fn operation_refuses_only_the_changes_that_it_makes_unsafe() {
        let all = [RaiseLevel, ReplaceKeys, AddMaster, RemoveMaster, RestoreVolume];
        let cases: [(Kind, api::State, &[Exclusive]); 7] = [
            (Kind::Upgrade, api::State::Running, &all),
            (Kind::Upgrade, api::State::Returning, &all),
            (Kind::Upgrade, api::State::Halted, &[RaiseLevel]),
            (Kind::Upgrade, api::State::Succeeded, &[]),
            (Kind::Upgrade, api::State::Returned, &[]),
            (Kind::Reboot, api::State::Running, &[ReplaceKeys, AddMaster, RemoveMaster]),
            (Kind::Reboot, api::State::Halted, &[]),
        ];
        for (kind, state, expected) in cases {
            let refused: Vec<Exclusive> =
                all.into_iter().filter(|change| refusal(kind, state, *change).is_some()).collect();
            assert_eq!(refused, expected, "{kind:?} {state:?}");
        }
    }
}

//! The verdict of the guard, which watches a release on trial and needs no master.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How long a node's trial may stay unconfirmed. The pods of a silent node are evicted after five minutes.
pub const NODE_LIMIT: Duration = Duration::from_secs(180);
/// The same with a master, which may also have to lead for a minute.
pub const MASTER_LIMIT: Duration = Duration::from_secs(240);
/// After the guard has ended, how long a service on trial may be unable to read its orders before it returns by itself.
pub const STALL_LIMIT: Duration = NODE_LIMIT;

/// The maintainer's request to a running guard. Only the guard decides, so a confirmation cannot race with a revert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Keep the trial, and end.
    Confirm,
    /// Revert now.
    Return,
}

/// The guard's observations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Watch {
    /// The time since the guard's start.
    pub elapsed: Duration,
    /// Whether the machine has a master.
    pub has_master: bool,
    /// A unit whose process of the new release has exited.
    pub exited: Option<String>,
    /// The first unit that is not ready with the new release yet.
    pub unready: Option<String>,
    /// The maintainer's request.
    pub request: Option<Request>,
}

/// The guard's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It looks again.
    Wait,
    /// It ends, and the trial stays.
    Keep,
    /// It returns the machine to the installed release, for this reason.
    Revert(String),
}

/// Decides about a trial.
pub fn verdict(watch: &Watch) -> Verdict {
    if let Some(unit) = &watch.exited {
        return Verdict::Revert(format!("{unit} exited"));
    }
    if watch.request == Some(Request::Return) {
        return Verdict::Revert("the leader ended the trial".to_owned());
    }
    if watch.request == Some(Request::Confirm) && watch.unready.is_none() {
        return Verdict::Keep;
    }
    let limit = if watch.has_master { MASTER_LIMIT } else { NODE_LIMIT };
    if watch.elapsed < limit {
        return Verdict::Wait;
    }
    let minutes = limit.as_secs() / 60;
    Verdict::Revert(match &watch.unready {
        Some(unit) => format!("{unit} did not become ready within {minutes} minutes"),
        None => format!("the leader did not confirm the new release within {minutes} minutes"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(seconds: u64) -> Watch {
        Watch { elapsed: Duration::from_secs(seconds), ..Watch::default() }
    }

    #[test]
    fn trial_is_kept_only_if_it_is_ready_and_confirmed() {
        let unit = || Some("u".to_owned());
        let confirm = Some(Request::Confirm);
        for (watch, expected) in [
            (after(179), "Wait"),
            (after(180), "did not confirm the new release within 3 minutes"),
            (Watch { has_master: true, ..after(239) }, "Wait"),
            (Watch { has_master: true, ..after(240) }, "within 4 minutes"),
            (Watch { unready: unit(), ..after(180) }, "u did not become ready"),
            (Watch { request: confirm, ..after(1) }, "Keep"),
            (Watch { request: confirm, unready: unit(), ..after(1) }, "Wait"),
            (Watch { request: confirm, exited: unit(), ..after(1) }, "u exited"),
            (Watch { request: Some(Request::Return), ..after(1) }, "the leader ended the trial"),
        ] {
            let found = format!("{:?}", verdict(&watch));
            assert!(found.contains(expected), "{watch:?}: {found}");
        }
    }
}

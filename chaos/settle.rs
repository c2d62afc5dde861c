//! Waits until a cluster has nothing left to do, so that a test can read once.

use std::time::Duration;

use client::{Call, Client};
use serde_json::Value;
use testkit::Wait;

use crate::Error;

/// The deadline of one request.
const REQUEST: Duration = Duration::from_secs(10);

/// Waits until no controller has work left, and each of these masters has applied all that was written until then. Each
/// client is of one master, and the leader must be among them.
///
/// The scheduler, agents, the writing of Events, and controllers that wait for a time are not waited for.
///
/// # Errors
/// [`Error::Late`] with the controllers that are busy, or the master that is behind.
pub async fn settle(masters: &[Client]) -> Result<(), Error> {
    let idle = async || {
        let statuses = futures::future::try_join_all(masters.iter().map(status)).await?;
        idle_revision(&statuses).map_err(Error::Answer)
    };
    let revision = Wait::new("idle controllers").poll_async(idle).await?;
    for master in masters {
        let what = format!("revision {revision} on {}", master.endpoints().current());
        let applied = async || status(master).await.is_ok_and(|status| status["revision"].as_u64() >= Some(revision));
        Wait::new(&what).poll_async(applied).await?;
    }
    Ok(())
}

/// [`settle`] for callers in and outside an async runtime. The clients must be new: their connections end with this call.
///
/// # Errors
/// As [`settle`].
pub fn settle_blocking(masters: &[Client]) -> Result<(), Error> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Error::system("start a runtime"))?.block_on(settle(masters))
    };
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

async fn status(master: &Client) -> Result<Value, Error> {
    Ok(master.json(Call::get("/barque/v1/status").deadline(REQUEST)).await?)
}

/// The revision at which the controllers of the newest leader are idle, or why there is none.
fn idle_revision(statuses: &[Value]) -> Result<u64, String> {
    let newest = statuses.iter().map(|status| status["term"].as_u64()).max().flatten();
    let leads = |status: &&Value| status["role"] == "leader" && status["term"].as_u64() == newest;
    let leader = statuses.iter().find(leads).ok_or("no master leads")?;
    let revision = match leader.get("controllers") {
        // Earlier releases do not report them.
        None => &leader["revision"],
        Some(controllers) if controllers["busy"].as_array().is_some_and(Vec::is_empty) => &controllers["revision"],
        Some(controllers) => return Err(format!("the leader's controllers: {controllers}")),
    };
    revision.as_u64().ok_or_else(|| format!("no revision in {leader}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_idle_controllers_of_the_newest_leader_count() {
        let master = |role: &str, term: u64, controllers: Value| json!({"role": role, "term": term, "revision": 5, "controllers": controllers});
        let idle = master("leader", 2, json!({"revision": 7, "busy": []}));
        assert_eq!(idle_revision(&[master("follower", 2, Value::Null), idle.clone()]), Ok(7));
        assert!(idle_revision(&[master("follower", 3, Value::Null), idle]).is_err(), "a deposed leader");
        assert!(idle_revision(&[master("leader", 2, Value::Null)]).is_err(), "they have not started");
        let busy = idle_revision(&[master("leader", 2, json!({"revision": 7, "busy": ["job"]}))]);
        assert!(busy.unwrap_err().contains("job"));
        assert_eq!(idle_revision(&[json!({"role": "leader", "term": 2, "revision": 5})]), Ok(5));
    }
}

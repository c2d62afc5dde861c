//! Out-of-memory kills that the engine's inspection does not show.
//!
//! containerd reports a kill by the kernel and the exit as two events, in either order. Where the exit comes first, the
//! engine lists the container with `OOMKilled: false`: newer engines for a moment, 20.10 for good. Its `oom` event comes
//! in both cases, so the engine's recent events decide about a container that ended by SIGKILL.
//!
//! With the systemd cgroup driver there may be no event at all: systemd removes the empty cgroup, and containerd can be
//! too late to read the count of kills from it. systemd reads that count first and logs the kill, so its journal
//! decides where the events do not.

use super::engine::Docker;
use crate::Exit;
use crate::limits::{OOM_EVENT_AGE_MAX, OOM_EVENT_WAIT, QUERY_DEADLINE};
use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptions;
use futures::StreamExt;
use jiff::Timestamp;
use std::collections::HashMap;
use std::process::Stdio;
use tokio::process::Command;
use tracing::warn;

const SIGKILL: i32 = 9;

/// Matches systemd's journal entry about a unit in which the kernel killed a process (`SD_MESSAGE_UNIT_OUT_OF_MEMORY`).
/// Only systemd itself can write an entry with `_PID=1`.
const OOM_ENTRY: [&str; 2] = ["MESSAGE_ID=fe6faa94e7774663a0da52717891d8ef", "_PID=1"];

impl Docker {
    /// Whether the kernel killed a container for lack of memory. Waits only where a SIGKILL of a moment ago has no known
    /// sender: one that was sent through the engine is among its events already.
    pub(crate) async fn oom_killed(&self, id: &str, exit: &Exit) -> bool {
        let Some((since, until)) = event_window(exit, base::clock::now()) else { return exit.oom_killed };
        if let Some(oom_killed) = self.verdict_of_events(id, since, until).await {
            return oom_killed;
        }
        let driver = self.detected().await.ok().and_then(|detected| detected.cgroup_driver);
        driver.is_some_and(|driver| driver.systemd) && Box::pin(journal_shows_oom_kill(id, since)).await
    }

    /// The [`verdict`] of the first event of a container that has one.
    async fn verdict_of_events(&self, id: &str, since: Timestamp, until: Timestamp) -> Option<bool> {
        let filter = |key: &str, values: &[&str]| (key.to_owned(), values.iter().map(ToString::to_string).collect());
        let filters = HashMap::from([filter("container", &[id]), filter("event", &["oom", "kill"])]);
        let text = |time: Timestamp| Some(format!("{}.{:09}", time.as_second(), time.subsec_nanosecond()));
        let options = EventsOptions { filters: Some(filters), since: text(since), until: text(until) };
        let call = |client: bollard::Docker| async move {
            // The engine sends past events first, and ends the stream at `until`.
            let mut events = client.events(Some(options)).boxed();
            while let Some(event) = events.next().await {
                if let Some(oom_killed) = verdict(&event?) {
                    return Ok(Some(oom_killed));
                }
            }
            Ok(None)
        };
        self.call("reading a container's events", QUERY_DEADLINE, call).await.unwrap_or_else(|error| {
            warn!(id, %error, "failed to read the engine's events, so an OOM kill may show as an error");
            None
        })
    }
}

/// Whether systemd has logged a kill for lack of memory in the scope of a container. `since` excludes an earlier run
/// of a container that was restarted by hand.
async fn journal_shows_oom_kill(id: &str, since: Timestamp) -> bool {
    let mut command = Command::new("journalctl");
    command.args(["--system", "--quiet", "--lines=1", "--output=cat", &format!("--since=@{}", since.as_second())]);
    command.args(OOM_ENTRY).arg(format!("UNIT=docker-{id}.scope")).stdin(Stdio::null()).kill_on_drop(true);
    let error = match base::within(QUERY_DEADLINE, "journalctl", command.output()).await {
        Ok(Ok(output)) if output.status.success() => return !output.stdout.is_empty(),
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    warn!(id, error, "failed to read systemd's journal, so an OOM kill may show as an error");
    false
}

/// The time in which an event about the cause of this exit can lie; `None` where the inspection says all.
fn event_window(exit: &Exit, now: Timestamp) -> Option<(Timestamp, Timestamp)> {
    if exit.oom_killed || exit.signal != Some(SIGKILL) {
        return None;
    }
    let awaited = now.checked_add(OOM_EVENT_WAIT).ok()?;
    let until = exit.finished?.checked_add(OOM_EVENT_AGE_MAX).ok()?.min(awaited);
    Some((exit.started?.min(until), until))
}

/// Whether an event says that memory ran out, or that the engine sent the SIGKILL; `None` if it says neither.
fn verdict(event: &EventMessage) -> Option<bool> {
    let signal = || event.actor.as_ref()?.attributes.as_ref()?.get("signal")?.parse().ok();
    match event.action.as_deref()? {
        "oom" => Some(true),
        "kill" if signal() == Some(SIGKILL) => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::fake_engine::{Facts, FakeEngine, ID};
    use crate::{Change, Event, Runtime};
    use serde_json::json;

    /// An engine whose container ended by SIGKILL, with `OOMKilled: false`.
    fn engine(events: &[(&'static str, &'static str)]) -> FakeEngine {
        let state = json!({
            "Status": "exited", "ExitCode": 137, "OOMKilled": false,
            "StartedAt": "2026-01-01T10:00:00.75Z", "FinishedAt": "2026-01-01T10:00:00.98Z",
        });
        FakeEngine::start(Facts { state, events: events.to_vec(), ..Default::default() })
    }

    async fn lists_oom_killed(engine: &FakeEngine) -> bool {
        engine.docker.list().await.unwrap().containers[0].state.exit().unwrap().oom_killed
    }

    #[tokio::test]
    async fn events_decide_whether_a_sigkill_was_an_oom_kill() {
        let cases: [(&[_], bool); 5] = [
            (&[("oom", "")], true),
            (&[("kill", "15"), ("oom", "")], true),
            (&[("kill", "15"), ("kill", "9")], false),
            (&[("kill", "9"), ("oom", "")], false),
            (&[], false),
        ];
        for (events, expected) in cases {
            assert_eq!(lists_oom_killed(&engine(events)).await, expected, "{events:?}");
        }
    }

    #[tokio::test]
    async fn late_oom_event_marks_the_listed_container_as_oom_killed() {
        let engine = engine(&[]);
        assert!(!lists_oom_killed(&engine).await);
        engine.facts.lock().unwrap().events.push(("oom", ""));
        let mut events = engine.docker.events();
        assert!(matches!(events.next().await, Some(Event::Resync)));
        assert!(matches!(events.next().await, Some(Event::Changed { change: Change::OutOfMemory, .. })));
        assert!(lists_oom_killed(&engine).await);
    }

    #[tokio::test]
    async fn oom_cause_is_kept_after_engine_events_expire() {
        let engine = engine(&[("oom", "")]);
        assert!(lists_oom_killed(&engine).await);
        engine.facts.lock().unwrap().events.clear();
        engine.docker.outdate(ID);
        assert!(lists_oom_killed(&engine).await);
        engine.facts.lock().unwrap().state["FinishedAt"] = json!("2026-01-01T11:00:00Z");
        engine.docker.outdate(ID);
        assert!(!lists_oom_killed(&engine).await, "it was started again by hand, and this is another exit");
    }

    #[test]
    fn oom_event_is_awaited_only_after_a_recent_sigkill() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let killed =
            Exit { signal: Some(SIGKILL), started: Some(at(50)), finished: Some(at(100)), ..Default::default() };
        assert_eq!(event_window(&killed, at(102)), Some((at(50), at(102) + OOM_EVENT_WAIT)));
        assert_eq!(event_window(&killed, at(900)), Some((at(50), at(100) + OOM_EVENT_AGE_MAX)));
        let set_back = at(10) + OOM_EVENT_WAIT;
        assert_eq!(
            event_window(&killed, at(10)),
            Some((set_back, set_back)),
            "the engine refuses a window that ends first"
        );
        assert_eq!(event_window(&Exit { oom_killed: true, ..killed.clone() }, at(100)), None);
        assert_eq!(event_window(&Exit { signal: Some(15), ..killed }, at(100)), None);
    }
}

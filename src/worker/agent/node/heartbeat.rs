//! Heartbeats to the masters: once a second, or as often as the masters of a large cluster ask. Each response lists the
//! masters of the cluster, which the agent saves, and the silent nodes whose routers it is to probe.

use super::{authorities, revocations};
use crate::context::{Context, UsageRecipient};
use crate::image_exchange;
use crate::limits::{HEARTBEAT_DEADLINE, HEARTBEAT_LATENESS_MAX, HEARTBEAT_SLOWDOWN_MAX};
use crate::runtime_class::set_enforcement;
use base::Stopping;
use client::{Address, Call, Response};
use http::{Method, StatusCode};
use pod_network::{ClusterRanges, RouterProbes};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// While no master answers, one of so many heartbeats is logged.
const MISSED_PER_WARNING: u64 = 30;

/// What an agent takes from the response to a heartbeat.
struct Instructions {
    /// The nodes whose routers it is to probe.
    probe: Vec<String>,
    /// How much longer than a second the masters want the interval to be.
    slowdown: Duration,
}

/// The outcome of a heartbeat.
enum Outcome {
    Accepted(Instructions),
    Rejected,
    Unanswered,
}

/// Sends heartbeats until `stopping`. Publishes in `slowdown` how much longer the masters want their interval to be.
pub(crate) async fn send_heartbeats(
    context: Arc<Context>,
    mut uid: watch::Receiver<Option<String>>,
    slowdown: watch::Sender<Duration>,
    stopping: Stopping,
) {
    let (mut next, mut missed) = (Instant::now(), 0_u64);
    loop {
        tokio::select! {
            () = stopping.stopped() => return,
            () = tokio::time::sleep_until(next) => {}
            // A heartbeat follows the registration at once.
            Ok(()) = uid.changed() => {}
        }
        let (began, known) = (Instant::now(), *slowdown.borrow());
        let node_uid = uid.borrow_and_update().clone().unwrap_or_default();
        let mut body = json!({"node": context.options.node, "uid": node_uid});
        if context.options.trust.is_some() {
            body["authorities"] = json!(context.authorities.borrow().version);
            body[access_model::MemberRevocations::HEARTBEAT_FIELD] = json!(context.revocations.borrow().version);
        }
        let deadline = HEARTBEAT_DEADLINE + known / 2;
        let Some(outcome) = stopping.unless(Box::pin(exchange(&context, body, deadline, &slowdown))).await else {
            return;
        };
        missed = if matches!(outcome, Outcome::Unanswered) { missed + 1 } else { 0 };
        if missed % MISSED_PER_WARNING == 1 {
            tracing::warn!(missed, reasons = context.client.endpoints().reasons(), "no master accepted the heartbeat");
        }
        let extra = match outcome {
            Outcome::Accepted(Instructions { slowdown: wanted, .. }) if wanted == known => wanted,
            // Agents that started together spread over the new interval.
            Outcome::Accepted(Instructions { slowdown: wanted, .. }) => {
                slowdown.send_replace(wanted);
                base::random::jitter(Duration::ZERO..wanted + Duration::from_millis(1))
            }
            // The grace period has room for several retries.
            Outcome::Rejected | Outcome::Unanswered => known / 4,
        };
        // The slowdown grows with the number of nodes.
        context.client.set_rewatch_spread(*slowdown.borrow());
        next = began + context.options.heartbeat + extra;
    }
}

/// Sends a heartbeat, makes the probes that the leader asks for, and reports their results at once in a second heartbeat,
/// so that they are never stale.
async fn exchange(
    context: &Context,
    mut body: Value,
    deadline: Duration,
    slowdown: &watch::Sender<Duration>,
) -> Outcome {
    if context.network.can_probe() {
        body["probes"] = json!(RouterProbes::default());
    }
    let outcome = send(context, &body, deadline, slowdown).await;
    let Outcome::Accepted(instructions) = &outcome else { return outcome };
    let results = context.network.probe_routers(&instructions.probe).await;
    if results != RouterProbes::default() {
        body["probes"] = json!(results);
        // Not retried: the next round has newer results.
        if let Some(master) = context.client.endpoints().candidates().into_iter().next()
            && let Err(error) = context.client.request_to(&master, call(&body, deadline)).await
        {
            tracing::debug!(%master, %error, "failed to report the probes of other nodes");
        }
    }
    outcome
}

fn call(body: &Value, deadline: Duration) -> Call {
    Call::new(Method::POST, "/barque/v1/heartbeat").json(body).deadline(deadline).repeatable()
}

/// Sends one heartbeat to the current master, and to the next one if that fails.
async fn send(context: &Context, body: &Value, deadline: Duration, slowdown: &watch::Sender<Duration>) -> Outcome {
    let endpoints = context.client.endpoints();
    for master in endpoints.candidates() {
        match send_to(context, &master, body, deadline, slowdown.clone()).await {
            Ok(response) if response.status.is_success() => {
                endpoints.succeeded(&master);
                endpoints.set_unauthorized(false);
                let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
                context.network.set_encryption(&answer);
                context.network.set_ranges(ClusterRanges::read(&answer));
                context.network.set_policies_served(answer["servesPolicies"] == true);
                let checks_configs = answer[objects::config_check::HEARTBEAT_FIELD] == true;
                context.configs.set_history(checks_configs.then(|| cluster_history(context)));
                set_enforcement(context, answer["enforcesRuntimeHandlers"] == true).await;
                if let Some(runs) = answer[backup_model::api::HEARTBEAT_FIELD].as_array() {
                    context
                        .backup_runs
                        .send_replace(runs.iter().filter_map(Value::as_str).map(str::to_owned).collect());
                }
                context.exchange.record_heartbeat(image_heartbeat(context, body, &answer));
                update_masters(context, &masters_of(&answer)).await;
                authorities::follow(context, &answer).await;
                revocations::update_from_heartbeat(context, &answer).await;
                let recipient = usage_recipient_of(master, &answer);
                context.usage_recipient.send_if_modified(|known| {
                    let changed = *known != recipient;
                    *known = recipient;
                    changed
                });
                let probe = serde_json::from_value(answer["probe"].clone()).unwrap_or_default();
                return Outcome::Accepted(Instructions { probe, slowdown: slowdown_of(&answer) });
            }
            Ok(response) if response.status == StatusCode::SERVICE_UNAVAILABLE || response.status.is_server_error() => {
                endpoints.failed(&master, &format!("heartbeat failed with status {}", response.status));
            }
            Ok(response) => {
                // Not a failure of the master: another one would reject the heartbeat too.
                if !endpoints.is_unauthorized() {
                    tracing::warn!(%master, error = %response.refusal(), "heartbeat rejected");
                }
                endpoints.set_unauthorized(response.status == StatusCode::UNAUTHORIZED);
                return Outcome::Rejected;
            }
            Err(reason) => endpoints.failed(&master, &reason),
        }
    }
    Outcome::Unanswered
}

/// Sends one heartbeat to a master. After `deadline` it is no longer waited for, but not cancelled: an overloaded master
/// would otherwise record none at all, and evict the pods of healthy nodes. A late response still counts for the master's
/// health and for `slowdown`.
async fn send_to(
    context: &Context,
    master: &Address,
    body: &Value,
    deadline: Duration,
    slowdown: watch::Sender<Duration>,
) -> Result<Response, String> {
    let (client, master, call) =
        (context.client.clone(), master.clone(), call(body, deadline + HEARTBEAT_LATENESS_MAX));
    let (sender, response) = tokio::sync::oneshot::channel::<Result<Response, client::Error>>();
    let sending = async move {
        let outcome = client.request_to(&master, call).await;
        if let Err(Ok(late)) = sender.send(outcome)
            && late.status.is_success()
        {
            client.endpoints().succeeded(&master);
            let answer: Value = serde_json::from_slice(&late.body).unwrap_or_default();
            slowdown.send_replace(slowdown_of(&answer));
        }
    };
    base::task::spawn("heartbeat request", Box::pin(sending));
    match tokio::time::timeout(deadline, response).await {
        Ok(Ok(outcome)) => outcome.map_err(|error| error.to_string()),
        Ok(Err(_)) | Err(_) => Err(format!("heartbeat timed out after {deadline:?}")),
    }
}

/// How much longer than a second the interval in a response is. Small clusters and older masters name none.
fn slowdown_of(answer: &Value) -> Duration {
    let interval = Duration::from_millis(answer["intervalMs"].as_u64().unwrap_or(0));
    interval.saturating_sub(Duration::from_secs(1)).min(HEARTBEAT_SLOWDOWN_MAX)
}

/// What the response to the heartbeat `sent` says about images, if the cluster exchanges them.
fn image_heartbeat(context: &Context, sent: &Value, answer: &Value) -> Option<image_exchange::Heartbeat> {
    let version = answer[image_model::api::HEARTBEAT_FIELD].as_str()?.to_owned();
    let node_uid = sent["uid"].as_str().unwrap_or_default().to_owned();
    let history = format!("{node_uid} {}", cluster_history(context));
    Some(image_exchange::Heartbeat { version, node_uid, history, slowdown: slowdown_of(answer) })
}

/// An identifier that changes with each restore or rollback of the cluster that the agent notices.
fn cluster_history(context: &Context) -> String {
    let rollback = context.floor.seen().rollback.map_or(0, |rollback| rollback.number);
    format!("{} {rollback}", context.client.epoch().get())
}

/// The master of a response, if it accepts usage reports. Older masters would log each one as a denied request.
fn usage_recipient_of(master: Address, answer: &Value) -> Option<UsageRecipient> {
    let interval = Duration::from_secs(1) + slowdown_of(answer);
    (answer["acceptsUsage"] == true).then_some(UsageRecipient { master, interval })
}

/// Uses the cluster's list of masters from now on, beside the configured ones, and saves it.
async fn update_masters(context: &Context, masters: &[Address]) {
    let endpoints = context.client.endpoints();
    let saved = !context.masters_unsaved.load(Ordering::Relaxed);
    let learned = endpoints.learned();
    let is_known = learned.len() == masters.len() && masters.iter().all(|master| learned.contains(master));
    if masters.is_empty() || (saved && is_known) {
        return;
    }
    if let Err(error) = endpoints.replace(masters.iter().cloned()) {
        tracing::warn!(%error, "ignoring invalid list of masters");
        return;
    }
    let (folder, list) = (context.data_folder.clone(), endpoints.snapshot());
    let saving =
        base::spawn_blocking(move || if folder.masters() == list { Ok(()) } else { folder.save_masters(&list) });
    let outcome = saving.await;
    let failed = matches!(outcome, Ok(Err(_)));
    let failed_before = context.masters_unsaved.swap(failed, Ordering::Relaxed);
    if let (Ok(Err(error)), false) = (outcome, failed_before) {
        tracing::warn!(%error, "failed to save list of masters, retrying");
    }
}

/// The masters in a response: addresses, or objects with an address. Empty if any entry cannot be parsed.
fn masters_of(answer: &Value) -> Vec<Address> {
    let text = |entry: &Value| -> Option<String> {
        let found = entry.as_str().or_else(|| ["url", "api", "address"].iter().find_map(|key| entry[*key].as_str()))?;
        Some(found.to_owned())
    };
    let list = answer["masters"].as_array().into_iter().flatten();
    let parsed: Option<Vec<Address>> = list.map(|entry| text(entry)?.parse().ok()).collect();
    parsed.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_interval_from_the_master_is_optional_and_clamped() {
        for (interval, seconds) in [(json!(null), 0), (json!(10), 0), (json!(2_000), 1), (json!(u64::MAX), 29)] {
            assert_eq!(slowdown_of(&json!({"intervalMs": interval})), Duration::from_secs(seconds), "{interval}");
        }
    }

    #[test]
    fn usage_is_sent_at_the_heartbeat_interval_only_to_masters_that_accept_it() {
        let seconds = |answer: Value| Some(usage_recipient_of("a:1".parse().unwrap(), &answer)?.interval.as_secs());
        assert_eq!(seconds(json!({"masters": []})), None);
        assert_eq!(seconds(json!({"acceptsUsage": true})), Some(1));
        assert_eq!(seconds(json!({"acceptsUsage": true, "intervalMs": 10_000})), Some(10));
    }

    #[test]
    fn master_list_with_an_invalid_entry_is_ignored() {
        let count = |answer: Value| masters_of(&answer).len();
        assert_eq!(count(json!({"masters": ["https://a:1", "b:2"]})), 2);
        assert_eq!(count(json!({"masters": [{"name": "m", "url": "https://a:1"}]})), 1);
        assert_eq!(count(json!({"masters": ["https://a:1", 7]})), 0);
        assert_eq!(count(json!({})), 0);
    }
}

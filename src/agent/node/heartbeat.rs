//! Heartbeats to the masters, once a second. Each response lists the masters of the cluster, which the agent saves, and
//! the silent nodes whose routers it is to probe.

use super::authorities;
use crate::context::Context;
use crate::limits::HEARTBEAT_DEADLINE;
use base::Stopping;
use client::{Address, Call};
use http::{Method, StatusCode};
use pod_network::{ClusterRanges, RouterProbes};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::watch;

/// While no master answers, one of so many heartbeats is logged.
const MISSED_PER_WARNING: u64 = 30;

/// Sends heartbeats until `stopping`.
pub(crate) async fn send_heartbeats(
    context: Arc<Context>,
    mut uid: watch::Receiver<Option<String>>,
    stopping: Stopping,
) {
    let mut ticks = tokio::time::interval(context.options.heartbeat);
    // Heartbeats that were missed while the machine slept are not sent later.
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut missed = 0_u64;
    loop {
        tokio::select! {
            () = stopping.stopped() => return,
            _ = ticks.tick() => {}
            // A heartbeat follows the registration at once.
            Ok(()) = uid.changed() => {}
        }
        let node_uid = uid.borrow_and_update().clone().unwrap_or_default();
        let mut body = json!({"node": context.options.node, "uid": node_uid});
        if context.options.trust.is_some() {
            body["authorities"] = json!(context.authorities.borrow().version);
        }
        let Some(is_answered) = stopping.unless(Box::pin(exchange(&context, body))).await else { return };
        missed = if is_answered { 0 } else { missed + 1 };
        if missed % MISSED_PER_WARNING == 1 {
            tracing::warn!(missed, reasons = context.client.endpoints().reasons(), "no master accepted the heartbeat");
        }
    }
}

/// Sends a heartbeat, makes the probes that the leader asks for, and reports their results at once in a second heartbeat,
/// so that they are never stale. False when no master answers.
async fn exchange(context: &Context, mut body: Value) -> bool {
    if context.network.can_probe() {
        body["probes"] = json!(RouterProbes::default());
    }
    let Some(to_probe) = send(context, &body).await else { return false };
    let results = context.network.probe_routers(&to_probe).await;
    if results != RouterProbes::default() {
        body["probes"] = json!(results);
        // Not retried: the next round has newer results.
        if let Some(master) = context.client.endpoints().candidates().into_iter().next()
            && let Err(error) = context.client.request_to(&master, call(&body)).await
        {
            tracing::debug!(%master, %error, "failed to report the probes of other nodes");
        }
    }
    true
}

fn call(body: &Value) -> Call {
    Call::new(Method::POST, "/barque/v1/heartbeat").json(body).deadline(HEARTBEAT_DEADLINE).repeatable()
}

/// Sends one heartbeat to the current master, and to the next one if that fails. Returns the nodes to probe; `None` when
/// no master answers.
async fn send(context: &Context, body: &Value) -> Option<Vec<String>> {
    let endpoints = context.client.endpoints();
    for master in endpoints.candidates() {
        match context.client.request_to(&master, call(body)).await {
            Ok(response) if response.status.is_success() => {
                endpoints.succeeded(&master);
                let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
                context.network.set_ranges(ClusterRanges::read(&answer));
                update_masters(context, &masters_of(&answer)).await;
                authorities::follow(context, &answer).await;
                return Some(serde_json::from_value(answer["probe"].clone()).unwrap_or_default());
            }
            Ok(response) if response.status == StatusCode::SERVICE_UNAVAILABLE || response.status.is_server_error() => {
                endpoints.failed(&master, &format!("heartbeat failed with status {}", response.status));
            }
            Ok(response) => {
                // Not a failure of the master: another one would reject the heartbeat too.
                tracing::warn!(%master, status = %response.status, "heartbeat rejected");
                return Some(Vec::new());
            }
            Err(error) => endpoints.failed(&master, &error.to_string()),
        }
    }
    None
}

/// Uses the cluster's list of masters from now on, beside the configured ones, and saves it.
async fn update_masters(context: &Context, masters: &[Address]) {
    let endpoints = context.client.endpoints();
    let saved = !context.masters_unsaved.load(Ordering::Relaxed);
    if masters.is_empty() || (saved && endpoints.learned() == masters) {
        return;
    }
    if let Err(error) = endpoints.replace(masters.iter().cloned()) {
        tracing::warn!(%error, "ignoring invalid list of masters");
        return;
    }
    let (folder, list) = (context.data_folder.clone(), endpoints.snapshot());
    let saving =
        tokio::task::spawn_blocking(move || if folder.masters() == list { Ok(()) } else { folder.save_masters(&list) });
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
    fn lists_of_masters_are_parsed_as_a_whole() {
        let count = |answer: Value| masters_of(&answer).len();
        assert_eq!(count(json!({"masters": ["https://a:1", "b:2"]})), 2);
        assert_eq!(count(json!({"masters": [{"name": "m", "url": "https://a:1"}]})), 1);
        assert_eq!(count(json!({"masters": ["https://a:1", 7]})), 0);
        assert_eq!(count(json!({})), 0);
    }
}

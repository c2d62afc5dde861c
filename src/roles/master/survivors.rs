//! Whether anybody else goes on with the cluster: asked before a master is made its only one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::Member;
use futures::StreamExt;
use identity::{Authority, Epoch, ReloadableCert, tls};
use jiff::Timestamp;
use objects::Resource;
use rustls::ClientConfig;
use serde_json::Value;
use state::State;
use tokio::time::Instant;

use crate::Error;

/// How many are asked at once.
const ASKED_AT_ONCE: usize = 64;
/// How long one agent may take.
const AGENT_DEADLINE: Duration = Duration::from_secs(4);
/// A master that an agent has reached within this time lives: agents send a heartbeat every second.
const HEARD_WITHIN: Duration = Duration::from_secs(3);
/// How long agents are asked again that were in contact with another master: it may have died a moment ago.
const DOUBT: Duration = Duration::from_secs(6);
/// Pause between two questions.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The masters of the cluster that answer at the addresses of `members` or at `others`, by name where that is known.
pub async fn masters(
    authority: &Authority,
    own: u64,
    members: &BTreeMap<u64, Member>,
    others: &[String],
) -> Result<Vec<String>, Error> {
    let tls = tls::peer_client(&authority.peers()?, ReloadableCert::new(authority.master_peer(own)?)?)?;
    // One that has joined or was restored since has an id that is not known here.
    let any = tls::api_client(&authority.peers()?, Some(ReloadableCert::new(authority.master_peer(own)?)?))?;
    let addresses: BTreeSet<String> = members.values().map(|member| &member.peer).chain(others).cloned().collect();
    let answers = futures::stream::iter(addresses).map(|address| {
        let (tls, any) = (Arc::clone(&tls), Arc::clone(&any));
        async move {
            if !consensus::answers(any, own, &address).await {
                return None;
            }
            for (id, member) in members {
                if consensus::answers(Arc::clone(&tls), *id, &address).await {
                    return Some(member.name.clone());
                }
            }
            Some(format!("a master at {address}"))
        }
    });
    let mut alive: Vec<String> = answers.buffer_unordered(ASKED_AT_ONCE).filter_map(std::future::ready).collect().await;
    alive.sort();
    alive.dedup();
    Ok(alive)
}

/// What the agents of a cluster say of its masters.
#[derive(Debug, Default)]
pub struct Hearsay {
    /// How many answered, and can say it.
    pub asked: usize,
    /// How many did not answer, or are of a release that cannot say it.
    pub silent: usize,
    /// A node and the master that it is in contact with.
    pub heard: Option<(String, String)>,
    /// The newest epoch that any of them has seen.
    pub epoch: Epoch,
    /// The highest revision that any of them has seen.
    pub revision: u64,
}

/// Asks the agents of all nodes in `state` whether they are in contact with another master than that at `own`.
pub async fn agents(authority: &Authority, id: u64, own: &str, state: &State) -> Result<Hearsay, Error> {
    let tls = tls::agent_client(&authority.serving()?, ReloadableCert::new(authority.master_client(id)?)?)?;
    let nodes: Vec<Value> = state.list(&Resource::from("nodes")).filter_map(|node| node.to_value().ok()).collect();
    let end = Instant::now() + DOUBT;
    loop {
        let hearsay = ask(&tls, nodes.clone(), own).await;
        if hearsay.heard.is_none() || Instant::now() > end {
            return Ok(hearsay);
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

async fn ask(tls: &Arc<ClientConfig>, nodes: Vec<Value>, own: &str) -> Hearsay {
    let answers = futures::stream::iter(nodes).map(|node| {
        let tls = Arc::clone(tls);
        async move {
            let asking = apiserver::ask_agent(&node, tls, "/masters");
            let answer = tokio::time::timeout(AGENT_DEADLINE, asking).await;
            (node["metadata"]["name"].as_str().unwrap_or_default().to_owned(), answer.ok().and_then(Result::ok))
        }
    });
    let answers: Vec<(String, Option<Value>)> = answers.buffer_unordered(ASKED_AT_ONCE).collect().await;
    let mut hearsay = Hearsay::default();
    for (node, answer) in answers {
        let Some(answer) = answer else {
            hearsay.silent += 1;
            continue;
        };
        hearsay.asked += 1;
        // Clients read revisions as signed numbers: one near their limit is nothing that a cluster gave.
        let revision = answer["revision"].as_u64().filter(|revision| *revision < 1 << 62);
        hearsay.revision = hearsay.revision.max(revision.unwrap_or(0));
        // Text is always an epoch.
        let seen: Epoch = answer["epoch"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
        if seen.is_after(&hearsay.epoch) {
            hearsay.epoch = seen;
        }
        if let Some(master) = in_contact(&answer, own) {
            hearsay.heard = Some((node, master));
        }
    }
    hearsay
}

/// The master other than that at `own` with which an agent is in contact, by its answer.
fn in_contact(answer: &Value, own: &str) -> Option<String> {
    let time = |value: &Value| value.as_str()?.parse::<Timestamp>().ok();
    let now = time(&answer["now"])?;
    let masters = answer["masters"].as_array()?.iter();
    let heard = masters.filter(|master| master["condition"] == "good" && master["url"] != own).find(|master| {
        time(&master["last_ok"])
            .is_some_and(|at| Duration::try_from(now.duration_since(at)).is_ok_and(|ago| ago < HEARD_WITHIN))
    });
    heard.and_then(|master| master["url"].as_str()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_recent_contact_with_another_master_shows_that_it_survives() {
        let answer = |url: &str, condition: &str, last: &str| {
            let master = json!({"url": url, "condition": condition, "last_ok": last});
            in_contact(&json!({"now": "2026-01-01T00:00:30Z", "masters": [master]}), "https://a:1")
        };
        let other = "https://b:1";
        assert_eq!(answer(other, "good", "2026-01-01T00:00:29Z").as_deref(), Some(other));
        assert_eq!(answer(other, "good", "2026-01-01T00:00:10Z"), None, "it died meanwhile");
        assert_eq!(answer(other, "failing", "2026-01-01T00:00:29Z"), None);
        assert_eq!(answer("https://a:1", "good", "2026-01-01T00:00:29Z"), None, "it is this one");
        assert_eq!(in_contact(&json!({}), other), None);
    }
}

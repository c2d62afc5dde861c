//! Makes the calls of probes. An answer is `ok`, the `Debug` text of an error, what is wrong with a success, or a list of nodes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use objects::Key;
use serde_json::json;
use state::{Committed, Origin, Precondition, RequestId, Revision, Token, Transaction};
use store::usage::{NodeUsage, UsageReport, UsageRequest};
use store::{NodeHeartbeat, Proposer, RouterProbes};
use tokio::time::{Instant, sleep};

use crate::clients::{NAMESPACE, put};
use crate::disk::Image;
use crate::machine::Master;
use crate::operator::{self, Request};
use crate::plan::Call;
use crate::shared::Shared;
use crate::world::{MACHINES_MAX, World};

/// The uid of the nodes that calls speak for.
pub const NODE_UID: &str = "probe";
const USAGE: NodeUsage = NodeUsage { timestamp_ms: 1, window_ms: 2, cpu_nanocores: 3, memory_bytes: 4 };

/// The writes of all calls. Each creates an object of its own.
#[derive(Default)]
pub struct Writes {
    begun: u64,
    /// Whether each object must exist, or must not. Those with an unknown outcome are left out.
    outcomes: Vec<(Key, bool)>,
    /// The last acknowledged one of each machine.
    last: BTreeMap<usize, (Transaction, Committed)>,
}

/// Where the answer to a call will be.
pub type Answer = Shared<Option<String>>;

impl World {
    /// Begins a call that may take `time`; `None` while the master does not run.
    pub fn call(&mut self, number: usize, call: Call, time: u64, writes: &Shared<Writes>) -> Option<Answer> {
        let member = match call {
            Call::Add { id, name } => {
                if id == self.machines.len() as u64 + 1 && self.machines.len() < MACHINES_MAX {
                    self.add_machine(Image::default()).name = format!("m{name}");
                }
                let added = self.machines.get(id as usize - 1);
                added.map(|machine| consensus::Member { name: format!("m{name}"), ..machine.member() })
            }
            _ => None,
        };
        let (answer, writes) = (Answer::default(), writes.clone());
        let answered = answer.clone();
        let has_begun = self.machines[number].spawn(|master| async move {
            let deadline = Instant::now() + Duration::from_millis(time);
            let (client, node) = (Origin::Client("probe".into()), format!("m{}", number + 1));
            let outcome = match call {
                Call::Write => write(&master, number, client, 0, &writes, deadline).await,
                Call::WriteBytes(bytes) => write(&master, number, client, bytes, &writes, deadline).await,
                Call::FencedWrite(token) => {
                    write(&master, number, Origin::Leader(Token(token)), 0, &writes, deadline).await
                }
                Call::RepeatOf(id) => repeat(&master, (id as usize).saturating_sub(1), &writes, deadline).await,
                Call::Recreate => recreate(&master, number, &writes, deadline).await,
                Call::Compact(revision) => master.consensus.compact(Revision(revision)).await.map_err(text),
                Call::Heartbeat => heartbeat(&master, node, deadline).await,
                Call::Suspect => {
                    master.liveness.suspect("silent");
                    Ok(())
                }
                Call::RecordUsage => {
                    let report = UsageReport { node, usage: Some(USAGE), pods: Vec::new() };
                    master.consensus.usage(UsageRequest::Record(report), deadline).await.map(drop).map_err(text)
                }
                Call::ReadUsage => read_usage(&master, deadline).await,
                Call::Repeat => repeat(&master, number, &writes, deadline).await,
                Call::Read => read(&master, &writes, deadline).await,
                Call::Transfer => transfer(&master, deadline).await,
                Call::Add { id, .. } => match member {
                    Some(member) => operator::perform(&master, Request::Add(id, member)).await.map_err(text),
                    None => Err(format!("there is no machine m{id}")),
                },
                Call::Remove(id) => operator::perform(&master, Request::Remove(id)).await.map_err(text),
                Call::RecordRemoval(id) => {
                    operator::record_removal(&master, id, &base::random::uid()).await.map_err(text)
                }
            };
            *answered.lock() = Some(outcome.err().unwrap_or_else(|| "ok".into()));
        });
        has_begun.then_some(answer)
    }
}

fn text(error: impl Debug) -> String {
    format!("{error:?}")
}

async fn write(
    master: &Master,
    number: usize,
    origin: Origin,
    bytes: u64,
    writes: &Shared<Writes>,
    deadline: Instant,
) -> Result<(), String> {
    let value = {
        let mut writes = writes.lock();
        writes.begun += 1;
        writes.begun
    };
    let key = Key::new("configmaps", NAMESPACE, &format!("call-{value}"));
    let is_fenced = matches!(origin, Origin::Leader(_));
    let data = if bytes == 0 { json!({}) } else { json!({"filler": "x".repeat(bytes as usize)}) };
    let transaction = Transaction {
        id: RequestId(base::random::u128()),
        origin,
        at_ms: base::clock::millis().cast_unsigned(),
        preconditions: vec![Precondition::Absent(key.clone())],
        changes: vec![put(key.clone(), "ConfigMap", value, ("data", data))],
    };
    let outcome = master.consensus.propose(transaction.clone(), deadline).await;
    let mut writes = writes.lock();
    // A plan expects the failure of a fenced write only after the end of its tenure.
    if is_fenced || !matches!(outcome, Err(store::Error::Unknown(_))) {
        writes.outcomes.push((key, outcome.is_ok()));
    }
    writes.last.insert(number, (transaction, outcome.map_err(text)?));
    Ok(())
}

async fn repeat(master: &Master, number: usize, writes: &Shared<Writes>, deadline: Instant) -> Result<(), String> {
    let (transaction, first) = writes.lock().last.get(&number).cloned().ok_or("there is no write to repeat")?;
    let second = master.consensus.propose(transaction, deadline).await.map_err(text)?;
    if second == first { Ok(()) } else { Err(format!("{second:?} in place of {first:?}")) }
}

async fn recreate(master: &Master, number: usize, writes: &Shared<Writes>, deadline: Instant) -> Result<(), String> {
    let (last, _) = writes.lock().last.get(&number).cloned().ok_or("there is no write to repeat")?;
    let transaction = Transaction { id: RequestId(base::random::u128()), ..last };
    master.consensus.propose(transaction, deadline).await.map(drop).map_err(text)
}

/// Answers with the nodes to probe, if there are any.
async fn heartbeat(master: &Master, node: String, deadline: Instant) -> Result<(), String> {
    let heartbeat = NodeHeartbeat { node, uid: NODE_UID.into(), probes: Some(RouterProbes::default()) };
    let to_probe = master.consensus.heartbeat(heartbeat, deadline).await.map_err(text)?;
    if to_probe.is_empty() { Ok(()) } else { Err(to_probe.join(",")) }
}

/// Answers with the nodes that have the recorded usage.
async fn read_usage(master: &Master, deadline: Instant) -> Result<(), String> {
    let names: Vec<String> = (1..=MACHINES_MAX).map(|id| format!("m{id}")).collect();
    let found = master.consensus.usage(UsageRequest::Nodes(names.clone()), deadline).await.map_err(text)?;
    let recorded = names.into_iter().zip(found.nodes).filter(|(_, usage)| *usage == Some(USAGE));
    Err(recorded.map(|(name, _)| name).collect::<Vec<_>>().join(","))
}

async fn read(master: &Master, writes: &Shared<Writes>, deadline: Instant) -> Result<(), String> {
    let outcomes = writes.lock().outcomes.clone();
    let state = master.store.fresh(deadline).await.map_err(text)?;
    match outcomes.iter().find(|(key, exists)| state.get(key).is_some() != *exists) {
        Some((key, true)) => Err(format!("the acknowledged write of {} is missing", key.name)),
        Some((key, false)) => Err(format!("the failed write of {} was applied", key.name)),
        None => Ok(()),
    }
}

async fn transfer(master: &Master, deadline: Instant) -> Result<(), String> {
    master.consensus.transfer_leadership(deadline).await.map_err(text)?;
    // Another task publishes the leader.
    sleep(Duration::from_millis(1)).await;
    let status = master.consensus.status();
    status.leader.filter(|leader| *leader != status.id).map(drop).ok_or_else(|| "no other master leads".into())
}

//! A damaged master, whose consensus does not run, asks the others for a clearance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use state::damage::{Damage, Stage};
use tokio::io::{self, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::clearance::{Clearance, Decision, LastKnown, decide};
use super::message::{Assessment, RepairRequest};
use crate::Error;
use crate::network::frame::{self, KEEPALIVE, Kind};
use crate::network::message::{Hello, Process};
use crate::network::peer::{CLONE_MARK, CONNECT_DEADLINE, say_hello};
use crate::network::transport::Dialer;
use crate::network::{Request, Response};
use crate::removal::REMOVED_MARK;

/// Interval between rounds of questions.
const ASK_EVERY: Duration = Duration::from_millis(300);
/// A master that reaches no other for so long gives up, so that it reports its damage to whoever has started it.
const ALONE_MAX: Duration = Duration::from_secs(10);

/// A damaged master.
pub struct Applicant {
    /// Id of its cluster.
    pub cluster: String,
    /// Its id.
    pub id: u64,
    /// Its address for peers.
    pub address: String,
    /// As in [`Options`](crate::Options).
    pub other_masters: Vec<String>,
    /// Opens connections to other masters.
    pub dialer: Arc<dyn Dialer>,
    /// What it has stored for this case.
    pub last_known: LastKnown,
}

/// Why a master is not repaired.
#[derive(Debug)]
pub enum Denial {
    /// It cannot be, for this reason. Another start may succeed.
    Impossible(&'static str),
    /// It was removed from the cluster.
    Removed,
    /// It must not be started again: [`Error::Cloned`] or [`Error::Diverged`].
    Halted(Error),
}

impl Applicant {
    /// Asks until the others give a clearance; they show `reason` meanwhile. None is taken before `not_before`.
    ///
    /// # Errors
    /// [`Denial`].
    pub async fn wait_for_clearance(mut self, reason: &str, not_before: Instant) -> Result<Clearance, Denial> {
        if !self.last_known.allows_repair(&self.cluster) {
            return Err(Denial::Impossible("the cluster was below level 3 when this master last ran"));
        }
        let process = Process { incarnation: base::random::u128(), address: self.address.clone() };
        let (mut last_answer, mut logged, mut needs_commit) = (Instant::now(), "", false);
        loop {
            let stage = if Instant::now() < not_before { Stage::Postponed } else { Stage::Waiting };
            let request = Request::Repair(RepairRequest {
                damage: Damage { reason: reason.to_owned(), stage },
                applied: self.last_known.progress.committed,
                span: self.last_known.span,
                needs_commit,
            });
            let answers = self.ask_all(&process, &request).await?;
            let decision = decide(self.id, &self.address, &self.last_known, &answers);
            let has_asked =
                std::mem::replace(&mut needs_commit, stage == Stage::Waiting && decision == Decision::NeedsCommit);
            let why = match decision {
                Decision::OtherHistory => return Err(Denial::Halted(Error::Diverged(self.names_of_others()))),
                _ if stage == Stage::Postponed => "it was repaired too often lately",
                Decision::Cleared(clearance) => return Ok(clearance),
                Decision::NeedsCommit if !has_asked => continue,
                Decision::NeedsCommit => "the leader has failed to commit an entry",
                Decision::Wait(why) => why,
            };
            if why != std::mem::replace(&mut logged, why) {
                warn!(why, "this master waits for its repair, with its data unchanged");
            }
            if let Some(newest) = answers.into_values().max_by_key(|answer| answer.progress.committed) {
                self.last_known.members.extend(newest.members);
                last_answer = Instant::now();
            } else if last_answer.elapsed() >= ALONE_MAX {
                return Err(Denial::Impossible("no other master is reachable"));
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    fn names_of_others(&self) -> Vec<String> {
        let others = self.last_known.members.iter().filter(|(id, _)| **id != self.id);
        let mut names: Vec<String> = others.map(|(_, member)| member.name.clone()).collect();
        names.sort();
        names
    }

    /// Asks every other member, at its last known address and at the configured ones.
    async fn ask_all(&self, process: &Process, request: &Request) -> Result<BTreeMap<u64, Assessment>, Denial> {
        let mut asked = FuturesUnordered::new();
        for (id, member) in self.last_known.members.iter().filter(|(id, _)| **id != self.id) {
            let elsewhere = self.other_masters.iter().filter(|other| ![&member.peer, &self.address].contains(other));
            for address in std::iter::once(&member.peer).chain(elsewhere) {
                asked.push(
                    async move { (*id, timeout(CONNECT_DEADLINE, self.ask(*id, address, process, request)).await) },
                );
            }
        }
        let mut answers = BTreeMap::new();
        while let Some((id, answer)) = asked.next().await {
            match answer {
                Ok(Ok(Response::Assessment(assessment))) => drop(answers.insert(id, *assessment)),
                Ok(Ok(Response::Refused(reason))) if reason.starts_with(REMOVED_MARK) => return Err(Denial::Removed),
                Ok(Ok(Response::Refused(reason))) if reason.starts_with(CLONE_MARK) => {
                    return Err(Denial::Halted(Error::Cloned(reason)));
                }
                _ => {}
            }
        }
        Ok(answers)
    }

    /// The response to the request, or the refusal of the connection.
    async fn ask(&self, to: u64, address: &str, process: &Process, request: &Request) -> io::Result<Response> {
        let hello = Hello { cluster: self.cluster.clone(), from: self.id, to };
        let (mut stream, welcome) = say_hello(&*self.dialer, address, hello, process).await?;
        if let refusal @ Response::Refused(_) = welcome.message()? {
            return Ok(refusal);
        }
        stream.write_all(&frame::encode(Kind::Request, KEEPALIVE + 1, request)?).await?;
        stream.flush().await?;
        loop {
            let answer = frame::read(&mut stream).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            if answer.number != KEEPALIVE {
                return answer.message();
            }
        }
    }
}

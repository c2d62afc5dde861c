//! Handler of requests from other masters.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::raft::AppendError;
use openraft::rt::WatchReceiver;
use state::Command;
use state::damage::{Damage, Stage};
use tokio::time::{Instant, timeout};

use crate::consensus::Inner;
use crate::formats::{AppendResponse, RemoteError};
use crate::integrity::comparison::SAMPLES_MAX;
use crate::integrity::message::{Assessment, Digests, RepairRequest};
use crate::leadership::election::{Voter, grants_pre_vote};
use crate::leadership::{Leadership, connectivity, tenure};
use crate::network::{Request, Response};
use crate::rollback::Mark;
use crate::types::{LogId, Payload};
use crate::{Error, membership, proposer};

/// How long a damaged master waits for the entry that its repair needs: less than the deadline of its request.
const COMMIT_DEADLINE: Duration = Duration::from_millis(1_500);

/// Handles one request of the master `from`.
pub async fn handle(inner: Weak<Inner>, from: u64, request: Request) -> Response {
    let Some(inner) = inner.upgrade().filter(|inner| !inner.stopping.is_stopping()) else {
        return Response::Unavailable("this master is stopping".into());
    };
    match request {
        Request::Ping if inner.disk_pressure.load(Ordering::SeqCst) => Response::Refused("disk pressure".into()),
        Request::Ping => Response::Done,
        Request::Report(report) => {
            let with_samples = report.samples.is_some();
            inner.monitor.receive(from, *report).await;
            let own = inner.monitor.report(from, with_samples).await;
            own.map_or_else(|| Response::Unavailable("this master is stopping".into()), Response::Report)
        }
        Request::Repair(request) => match assess(&inner, from, request).await {
            Some(assessment) => Response::Assessment(Box::new(assessment)),
            None => Response::Unavailable("this master is stopping".into()),
        },
        _ if inner.monitor.is_cut_off(from) => {
            Response::Unavailable("the logs of the two masters have diverged".into())
        }
        // They would pile up in openraft. And a leader that refuses the probes of its followers is replaced sooner.
        Request::AppendEntries(_)
        | Request::InstallSnapshot(_)
        | Request::Vote(_)
        | Request::PreVote(_)
        | Request::ConnectedVoters
            if inner.disk_stall().is_some() =>
        {
            Response::Unavailable("the disk of this master does not respond".into())
        }
        Request::AppendEntries(mut append) => {
            // Nothing may be awaited before openraft has the append, or pipelined ones could overtake each other.
            let ids = || append.prev_log_id.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
            if let Err(reason) = inner.monitor.check_leader(from, append.vote, ids()) {
                return Response::Unavailable(reason.into());
            }
            let (term, committed, last) = (append.vote.leader_id.term, append.leader_commit, ids().max());
            inner.monitor.record_progress(from, Mark { term, committed });
            // The message itself counts as contact, not the write of its entries to disk.
            if term >= inner.raft.metrics().borrow_watched().current_term {
                inner.contact.record_message();
            } else {
                // openraft takes the commit index even of an append that it refuses, and this log may have diverged.
                append.leader_commit = None;
            }
            let answer = inner.raft.append_entries(append).await.map(|answer| match answer {
                Ok(_) => AppendResponse::Success,
                Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
                Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
            });
            if matches!(&answer, Ok(answer) if !matches!(answer, AppendResponse::HigherVote(_))) {
                inner.contact.record_message();
            }
            if matches!(answer, Ok(AppendResponse::Success)) && last >= committed {
                inner.monitor.record_catch_up(term, committed).await;
            }
            Response::AppendEntries(answer.map_err(RemoteError::failure))
        }
        Request::Vote(mut vote) => {
            let term = vote.vote.leader_id.term;
            inner.monitor.record_progress(from, Mark { term, committed: None });
            if !inner.supports(term, vote.last_log_id) {
                return Response::Unavailable("this master cannot vote for that log now".into());
            }
            vote.leadership_transfer_from = inner.waived_lease().await;
            let answer = inner.raft.vote(vote).await;
            if answer.as_ref().is_ok_and(|answer| answer.vote_granted) {
                inner.contact.record_message();
            }
            Response::Vote(answer.map_err(RemoteError::failure))
        }
        Request::InstallSnapshot(chunk) => {
            let vote = chunk.vote;
            if let Err(reason) = inner.monitor.check_leader(from, vote, chunk.header.meta.last_log_id.into_iter()) {
                return Response::Unavailable(reason.into());
            }
            inner.monitor.record_progress(from, Mark { term: vote.leader_id.term, committed: None });
            let Some(handles) = inner.monitor.handles() else {
                return Response::Unavailable("this master is stopping".into());
            };
            let answer = handles.snapshots.receive(&inner.raft, chunk).await;
            if answer.as_ref().is_ok_and(|answer| *answer == vote) {
                inner.contact.record_message();
            }
            Response::InstallSnapshot(answer)
        }
        Request::PreVote(ask) => {
            let voter = voter(&inner);
            let granted = grants_pre_vote(voter, inner.timers.election_max, from, ask)
                && inner.supports(ask.term, ask.last_log_id);
            if granted {
                inner.defer_to_candidate();
            }
            Response::PreVote(granted, voter.term)
        }
        Request::ReadIndex => read_index(&inner).await.map_or_else(Response::Unavailable, Response::ReadIndex),
        Request::ConnectedVoters => Response::ConnectedVoters(connectivity::connected_voters(&inner)),
        Request::ApiAddressOffer => Response::ApiAddressOffer(connectivity::api_address_offer(&inner)),
        Request::Digests(entries) => Response::Digests(Digests {
            digests: entries.into_iter().take(SAMPLES_MAX).map(|entry| inner.checkpoints.digest_at(entry)).collect(),
            damage: inner.damage(inner.id),
            is_sound: inner.is_sound(),
            agreeing: inner.findings.round().agreeing,
        }),
        Request::Propose(transactions, wait_ms) => {
            let deadline = Instant::now() + Duration::from_millis(u64::from(wait_ms));
            proposer::propose_for_peer(&inner, transactions, deadline).await
        }
        Request::NodeHeartbeat(heartbeat) => match *inner.leadership.borrow() {
            Leadership::Leader { .. } => {
                let nodes = inner.liveness.record(heartbeat);
                if nodes.is_empty() { Response::Done } else { Response::ProbeRouters(nodes) }
            }
            Leadership::Follower { .. } => Response::Unavailable("this master is not the leader".into()),
        },
        Request::Usage(request) => usage(&inner, request),
        Request::TimeoutNow => timeout_now(&inner, from).await,
        Request::AddMember(id, member) if id == from => done(membership::update_own_address(&inner, id, member).await),
        Request::AddMember(id, member) => done(membership::add_member_as_leader(&inner, id, member).await),
        Request::Announcement(message) => announcement(&inner, from, message).await,
        // No release sends it.
        Request::RemoveMember(_) => Response::Refused("masters are removed through the API".into()),
    }
}

/// The read index for a follower, which takes it for an entry of this master's term.
async fn read_index(inner: &Inner) -> Result<LogId, String> {
    let term = inner.tenure().ok_or("this master is not the leader")?.vote.leader_id.term;
    let at = inner.reads.index().await?;
    // This master may have been deposed meanwhile, and have asked its successor.
    if at.leader_id.term != term {
        return Err("this master is no longer the leader".into());
    }
    // The read index must be on disk here, like all that is applied.
    let is_applied = inner.applied_at_least(at.index, Instant::now() + inner.timers.election_max).await;
    if is_applied { Ok(at) } else { Err("the leader timed out applying the read index".into()) }
}

/// What this master knows that decides the repair of master `from`; `None` once it stops.
async fn assess(inner: &Inner, from: u64, request: RepairRequest) -> Option<Assessment> {
    let (seen, contradicts) = inner.monitor.assess(from, request.applied, request.span)?;
    let stage = if contradicts { Stage::Diverged } else { request.damage.stage };
    inner.findings.record_damage(from, Some(Damage { stage, ..request.damage }));
    let has_committed = request.needs_commit && commit_empty_entry(inner).await;
    let own = inner.last_known();
    // The tenure begins when its first entry is applied, and openraft's metrics may lag behind that.
    let leads = inner.tenure().is_some_and(|tenure| tenure.vote.leader_id.term == own.progress.term);
    let is_current = own.progress.committed.is_some_and(|entry| entry.leader_id.term == own.progress.term);
    Some(Assessment {
        progress: own.progress,
        leads: leads && is_current,
        has_committed,
        is_sound: inner.is_sound(),
        contradicts,
        seen,
        agreeing: inner.findings.round().agreeing,
        voters: inner.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().clone(),
        members: own.members,
    })
}

/// Whether this master leads, and has committed a new entry in time.
async fn commit_empty_entry(inner: &Inner) -> bool {
    let (Some(_), Ok(payload)) = (inner.tenure(), Payload::new(Command::Transact(Vec::new()))) else { return false };
    matches!(timeout(COMMIT_DEADLINE, inner.raft.client_write(payload)).await, Ok(Ok(_)))
}

fn usage(inner: &Inner, request: store::UsageRequest) -> Response {
    let view = *inner.leadership.borrow();
    match view {
        Leadership::Leader { .. } => Response::Usage(inner.liveness.usage().handle(request)),
        Leadership::Follower { .. } => Response::Unavailable("this master is not the leader".into()),
    }
}

fn voter(inner: &Inner) -> Voter {
    let silence = if inner.leader_has_exited() { Duration::MAX } else { inner.leader_silent_since().elapsed() };
    // Also true before its tenure has begun.
    let leads = tenure::leads_with_quorum(inner).is_some();
    let term = inner.raft.metrics().borrow_watched().current_term;
    Voter {
        id: inner.id,
        leads,
        asking: inner.contact.is_pre_voting(),
        silence,
        term,
        last_log_id: inner.last_log_id(),
    }
}

/// Holds an election at the request of the leader, which transfers its leadership.
async fn timeout_now(inner: &Inner, from: u64) -> Response {
    if inner.raft.metrics().borrow_watched().current_leader != Some(from) {
        return Response::Refused("only the leader may transfer leadership".into());
    }
    if !inner.may_stand() {
        return Response::Refused("this master cannot stand for election now".into());
    }
    crate::counters::count(&inner.counters.elections);
    match inner.raft.trigger().elect(false).await {
        Ok(()) => Response::Done,
        Err(error) => Response::Unavailable(error.to_string()),
    }
}

async fn announcement(inner: &Inner, from: u64, message: Vec<u8>) -> Response {
    if inner.raft.metrics().borrow_watched().current_leader != Some(from) {
        return Response::Refused("only the leader may send announcements".into());
    }
    let announced = Arc::clone(&inner.announced);
    match base::spawn_blocking(move || announced(&message)).await {
        Ok(Ok(())) => Response::Done,
        Ok(Err(reason)) => Response::Refused(reason),
        Err(error) => Response::Unavailable(error.to_string()),
    }
}

fn done(result: Result<(), Error>) -> Response {
    match result {
        Ok(()) => Response::Done,
        Err(Error::Refused(reason)) => Response::Refused(reason),
        Err(Error::Unavailable(reason)) => Response::Unavailable(reason),
        Err(error) => Response::Unavailable(error.to_string()),
    }
}

//! Messages between masters.

use std::collections::BTreeSet;

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};
use state::Transaction;
use store::{NodeHeartbeat, UsageRequest, UsageResponse};

use super::frame::Frame;
use crate::Member;
use crate::formats::{self, AppendResponse, Chunk, RemoteError};
use crate::integrity::message::{Assessment, Digests, RepairRequest};
use crate::leadership::api_address::Offer;
use crate::rollback::Report;
use crate::types::{Answer, LogId, TypeConfig, Vote};

/// The first message of a connection, from the side that opened it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Hello {
    /// The cluster that the caller belongs to.
    pub cluster: String,
    /// Id of the calling master; must be that of its certificate.
    pub from: u64,
    /// Id of the master that it means to reach.
    pub to: u64,
}

/// What a master says of itself behind its response to a hello. Older releases neither send nor read it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct About {
    /// The newest level of the cluster that it knows ([`state::level`]).
    pub level: u32,
}

/// The process of a master, sent behind a [`Hello`] and behind [`About`]. Older releases neither send nor read it; one that
/// sends it knows [`Request::Report`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Its random number, another one after each start.
    pub incarnation: u128,
    /// The peer address in its configuration.
    pub address: String,
}

/// The requests that a master knows beyond those of every release, sent behind its [`Process`] in response to a hello.
/// A release sends and reads the fields that it knows: see [`Features::read`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Features {
    /// It knows [`Request::Usage`]; from release 0.3.0 on.
    pub usage: bool,
    /// It knows [`Request::ConnectedVoters`].
    pub connectivity: bool,
    /// It knows [`Request::Digests`] and [`Request::Repair`].
    pub integrity: bool,
    /// It knows [`Request::ApiAddressOffer`].
    pub api_address: bool,
}

impl Features {
    /// Those of this release.
    pub const ALL: Self = Self { usage: true, connectivity: true, integrity: true, api_address: true };

    /// Those in the response to a hello.
    pub fn read(welcome: &Frame) -> Self {
        Self {
            usage: welcome.message::<(Response, About, Process, bool)>().is_ok_and(|(.., known)| known),
            connectivity: welcome.message::<(Response, About, Process, bool, bool)>().is_ok_and(|(.., known)| known),
            integrity: welcome.message::<(Response, About, Process, [bool; 2], bool)>().is_ok_and(|(.., known)| known),
            api_address: welcome
                .message::<(Response, About, Process, [bool; 3], bool)>()
                .is_ok_and(|(.., known)| known),
        }
    }
}

/// The release in the response to a hello, where it follows the [`Features`]. Releases up to 0.4.0 do not send it, and
/// further features must be sent behind it.
pub fn read_release(welcome: &Frame) -> Option<String> {
    let (.., release) = welcome.message::<(Response, About, Process, [bool; 4], String)>().ok()?;
    Some(release)
}

/// Request for a pre-vote, sent before an election.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PreVote {
    /// The term that the election would have.
    pub term: u64,
    /// The last entry of the candidate.
    #[serde(with = "formats")]
    pub last_log_id: Option<LogId>,
}

/// A request. bincode writes the number of a variant: their order must stay.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Checks the connection. The response `Refused` means that the disk is nearly full.
    Ping,
    /// Raft's AppendEntries.
    AppendEntries(#[serde(with = "formats")] AppendEntriesRequest<TypeConfig>),
    /// Raft's RequestVote.
    Vote(#[serde(with = "formats")] VoteRequest<TypeConfig>),
    /// Raft's InstallSnapshot, with one chunk of the snapshot.
    InstallSnapshot(Chunk),
    /// Asks whether this master would vote for the sender.
    PreVote(PreVote),
    /// To the leader: the read index for reads that have just arrived.
    ReadIndex,
    /// To the leader: proposes transactions, with a deadline in milliseconds.
    Propose(Vec<Transaction>, u32),
    /// To the leader: heartbeat of a node.
    NodeHeartbeat(NodeHeartbeat),
    /// From a leader that is stopping: hold an election now.
    TimeoutNow,
    /// To the leader: adds a master. From that master itself: its present address.
    AddMember(u64, Member),
    /// To the leader: removes a master.
    RemoveMember(u64),
    /// From the leader: something that every master has to know, whatever it is.
    Announcement(Vec<u8>),
    /// The report of the sender, which asks for that of the receiver.
    Report(Box<Report>),
    /// To the leader, if its [`Features`] allow it: a report or a lookup of resource usage.
    Usage(UsageRequest),
    /// From the leader, if the receiver's [`Features`] allow it: asks with which voters it is connected.
    ConnectedVoters,
    /// From level 3 on: asks for the digests of the receiver's state after these entries.
    Digests(#[serde(with = "formats")] Vec<LogId>),
    /// From level 3 on, from a damaged master: asks whether it may give up its data.
    Repair(RepairRequest),
    /// From the leader, if the receiver's [`Features`] allow it: asks whether it could lead and announce the API address.
    ApiAddressOffer,
}

/// A response. The order of the variants must stay, as in [`Request`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    /// Success.
    Done,
    /// Response to [`Request::AppendEntries`].
    AppendEntries(Result<AppendResponse, RemoteError>),
    /// Response to [`Request::Vote`].
    Vote(#[serde(with = "formats")] Result<VoteResponse<TypeConfig>, RemoteError>),
    /// Response to [`Request::InstallSnapshot`].
    InstallSnapshot(#[serde(with = "formats")] Result<Vote, RemoteError>),
    /// Whether the pre-vote is granted, and the term of the responding master: a candidate with an older one must catch
    /// up before it can win.
    PreVote(bool, u64),
    /// The read index: an entry that is committed, and on the leader's disk.
    ReadIndex(#[serde(with = "formats")] LogId),
    /// The outcome of each transaction, in order.
    Propose(Vec<ProposeOutcome>),
    /// Not done; retryable: this master is not the leader, or has no quorum.
    Unavailable(String),
    /// Not done; not retryable.
    Refused(String),
    /// Response to [`Request::Report`].
    Report(Box<Report>),
    /// Response to a [`Request::NodeHeartbeat`] with `probes`, which older releases do not send: the nodes to probe.
    ProbeRouters(Vec<String>),
    /// Response to [`Request::Usage`].
    Usage(UsageResponse),
    /// Response to [`Request::ConnectedVoters`].
    ConnectedVoters(BTreeSet<u64>),
    /// Response to [`Request::Digests`].
    Digests(Digests),
    /// Response to [`Request::Repair`].
    Assessment(Box<Assessment>),
    /// Response to [`Request::ApiAddressOffer`].
    ApiAddressOffer(Option<Offer>),
}

/// Outcome of a proposed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposeOutcome {
    /// Applied by the leader, with this entry of the log.
    Answered {
        /// The entry.
        #[serde(with = "formats")]
        at: LogId,
        /// The answer of the state machine.
        answer: Answer,
    },
    /// Certainly never in the log.
    NotDone(String),
    /// It may be in the log, now or later.
    Unknown(String),
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io;

    use objects::Key;
    use openraft::EntryPayload;
    use serde::de::DeserializeOwned;
    use state::{Change, Command, Committed, Origin, Precondition, Refusal, RequestId, Revision};

    use super::*;
    use crate::formats::SnapshotHeader;
    use crate::network::frame::{self, Kind};
    use crate::types::{Entry, Membership, Meta, Payload, disk_error};

    fn at(index: u64) -> LogId {
        LogId::new_term_index(3, index)
    }

    fn key() -> Key {
        Key::new("configmaps", "d", "a")
    }

    fn transaction() -> Transaction {
        Transaction {
            id: RequestId(7),
            origin: Origin::Node("n".into()),
            at_ms: 5,
            preconditions: vec![Precondition::Exists { key: key(), uid: Some("u".into()) }],
            changes: vec![Change::Delete { key: key() }],
        }
    }

    /// A joint configuration, from one voter to two.
    fn members() -> openraft::Membership<u64, Member> {
        let member =
            |name: &str| Member { name: name.into(), peer: format!("{name}:1"), api: format!("https://{name}") };
        let nodes: BTreeMap<u64, Member> = BTreeMap::from([(1, member("a")), (2, member("b"))]);
        crate::types::members(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], nodes)
    }

    fn requests() -> Vec<Request> {
        let vote = Vote::new_committed(3, 1);
        let command = Payload::new(Command::Transact(vec![transaction()])).unwrap();
        let payloads = [EntryPayload::Blank, EntryPayload::Normal(command), EntryPayload::Membership(members())];
        let entries = (6..).zip(payloads).map(|(index, payload)| Entry { log_id: at(index), payload }).collect();
        let last_membership = Membership::new(Some(at(4)), members());
        let header = SnapshotHeader { meta: Meta { last_log_id: Some(at(5)), last_membership }, id: "5-a".into() };
        vec![
            Request::Ping,
            Request::AppendEntries(AppendEntriesRequest {
                vote,
                prev_log_id: Some(at(5)),
                entries,
                leader_commit: None,
            }),
            Request::Vote(VoteRequest::new(Vote::new(4, 2), Some(at(5)))),
            Request::InstallSnapshot(Chunk { vote, header, offset: 300, data: vec![1, 2, 3], done: true }),
            Request::PreVote(PreVote { term: 4, last_log_id: None }),
            Request::Propose(vec![transaction()], 5_000),
            Request::NodeHeartbeat(NodeHeartbeat { node: "n".into(), uid: "u".into(), probes: None }),
            Request::AddMember(2, Member::default()),
            Request::Announcement(vec![1, 2, 3]),
            Request::Report(Box::default()),
            Request::Digests(vec![at(7), at(5)]),
            Request::Usage(UsageRequest::Pods(vec![("d".into(), "a".into())])),
        ]
    }

    fn responses() -> Vec<Response> {
        let disk = disk_error(&io::Error::other("it is full"));
        vec![
            Response::AppendEntries(Ok(AppendResponse::PartialSuccess(Some(at(6))))),
            Response::AppendEntries(Err(RemoteError::failure(disk))),
            Response::Vote(Ok(VoteResponse::new(Vote::new(4, 2), Some(at(5)), true))),
            Response::InstallSnapshot(Ok(Vote::new_committed(3, 1))),
            Response::PreVote(true, 3),
            Response::ReadIndex(at(7)),
            Response::Propose(vec![
                ProposeOutcome::Answered { at: at(7), answer: Ok(Committed { revisions: vec![Revision(300)] }) },
                ProposeOutcome::Answered { at: at(7), answer: Err(Refusal::NotFound(key())) },
                ProposeOutcome::Unknown("the connection broke".into()),
            ]),
            Response::Refused("no".into()),
            Response::ApiAddressOffer(Some(Offer { connected: 3, is_disk_slow: true, is_disk_nearly_full: false })),
            Response::Digests(Digests { digests: vec![None, Some(u64::MAX)], ..Digests::default() }),
            Response::Assessment(Box::new(Assessment { voters: vec![[1, 2].into()], ..Assessment::default() })),
            Response::ConnectedVoters(BTreeSet::from([1, 3])),
            Response::Usage(UsageResponse { nodes: vec![None], pods: vec![Some(store::usage::PodUsage::default())] }),
        ]
    }

    #[test]
    fn heartbeats_are_compatible_with_older_masters() {
        use crate::codec::{decode, encode};
        let old = ("n".to_owned(), "u".to_owned());
        let new = NodeHeartbeat { node: "n".into(), uid: "u".into(), probes: Some(store::RouterProbes::default()) };
        let bytes = encode("new", &new).unwrap();
        assert_eq!(decode::<NodeHeartbeat>("new", &bytes).unwrap(), new);
        assert_eq!(decode::<(String, String)>("new", &bytes).unwrap(), old);
        let from_old: NodeHeartbeat = decode("old", &encode("old", &old).unwrap()).unwrap();
        assert_eq!(from_old, NodeHeartbeat { probes: None, ..new });
    }

    #[tokio::test]
    async fn features_that_an_older_master_does_not_send_are_off() {
        let welcome = (Response::Done, About { level: 2 }, Process { incarnation: 1, address: "a:1".into() });
        let features = async |bytes: io::Result<Vec<u8>>| {
            Features::read(&frame::read(&mut &bytes.unwrap()[..]).await.unwrap().expect("a frame"))
        };
        assert_eq!(features(frame::encode(Kind::Hello, 0, &welcome)).await, Features::default());
        let released = Features { usage: true, ..Features::default() };
        assert_eq!(features(frame::encode(Kind::Hello, 0, &(&welcome, true))).await, released);
        assert_eq!(features(frame::encode(Kind::Hello, 0, &(&welcome, Features::ALL))).await, Features::ALL);
    }

    #[tokio::test]
    async fn release_follows_the_features_and_is_unknown_for_an_older_master() {
        let process = Process { incarnation: 1, address: "a:1".into() };
        let older = (Response::Done, About { level: 2 }, process, Features::ALL);
        let decode = async |bytes: Vec<u8>| frame::read(&mut &bytes[..]).await.unwrap().expect("a frame");
        assert_eq!(read_release(&decode(frame::encode(Kind::Hello, 0, &older).unwrap()).await), None);
        let welcome = decode(frame::encode(Kind::Hello, 0, &(&older, "0.6.0")).unwrap()).await;
        assert_eq!(read_release(&welcome).as_deref(), Some("0.6.0"));
        assert_eq!(Features::read(&welcome), Features::ALL);
    }

    /// The first frame of `bytes`, encoded again; `None` when it is refused.
    async fn read<T: Serialize + DeserializeOwned>(mut bytes: &[u8]) -> Option<Vec<u8>> {
        let frame = frame::read(&mut bytes).await.ok()??;
        let message: T = frame.message().ok()?;
        Some(frame::encode(frame.kind, frame.number, &message).expect("it came in a frame"))
    }

    /// A truncated message is refused; one with a flipped bit is refused, or decodes as another message.
    async fn check_damaged<T: Serialize + DeserializeOwned>(kind: Kind, message: &T) {
        let bytes = frame::encode(kind, 7, message).unwrap();
        assert_eq!(read::<T>(&bytes).await.as_ref(), Some(&bytes));
        for at in 0..bytes.len() {
            assert_eq!(read::<T>(&bytes[..at]).await, None, "{at} bytes of {bytes:?}");
            for bit in 0..8 {
                let mut bent = bytes.clone();
                bent[at] ^= 1 << bit;
                if let Some(other) = read::<T>(&bent).await {
                    assert_eq!(read::<T>(&other).await.as_ref(), Some(&other), "{bent:?}");
                }
            }
        }
    }

    /// A test instead of a target in `chaos/fuzz`, which would have to build RocksDB once more for this crate.
    #[tokio::test]
    async fn corrupted_messages_do_not_panic() {
        check_damaged(Kind::Hello, &Hello { cluster: "c".into(), from: 1, to: 2 }).await;
        for request in requests() {
            check_damaged(Kind::Request, &request).await;
        }
        for response in responses() {
            check_damaged(Kind::Response, &response).await;
        }
    }
}

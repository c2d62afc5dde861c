//! The records and messages of each release, from `tests/released`, are read and written byte for byte.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec;
use crate::formats::{self, AppendResponse, Format, RemoteError, SnapshotHeader};
use crate::network::{Request, Response};
use crate::raft_storage::state_machine::Applied;
use crate::rollback::{Mark, Span};
use crate::types::{Entry, LogId, Vote};

const RELEASES: [&str; 3] = [
    include_str!("../../../../tests/released/8ca99da.raft"),
    include_str!("../../../../tests/released/ea3a773.raft"),
    include_str!("../../../../tests/released/4e52f15.raft"),
];

struct Samples(&'static str);

impl Samples {
    fn bytes(&self, name: &str) -> Vec<u8> {
        let hex = self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect(name);
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    /// Decodes a sample, and checks that it encodes to the same bytes.
    fn value<T: Serialize + DeserializeOwned>(&self, name: &'static str) -> T {
        let value = codec::decode(name, &self.bytes(name)).unwrap();
        assert_eq!(codec::encode(name, &value).unwrap(), self.bytes(name), "{name}");
        value
    }

    /// The same for a type of openraft.
    fn record<T: Format>(&self, name: &'static str) -> T {
        let value = formats::decode(name, &self.bytes(name)).unwrap();
        assert_eq!(formats::encode(name, &value).unwrap(), self.bytes(name), "{name}");
        value
    }
}

#[test]
fn records_of_each_release_keep_their_bytes() {
    for samples in RELEASES.map(Samples) {
        let vote: Vote = samples.record("vote");
        let [blank, command, membership]: [Entry; 3] =
            ["entry-blank", "entry-command", "entry-membership"].map(|name| samples.record(name));
        assert!(vote.is_committed() && blank.log_id.leader_id.term == vote.leader_id.term);
        assert!(matches!(blank.payload, EntryPayload::Blank));
        assert!(matches!(command.payload, EntryPayload::Normal(payload) if payload.command().is_ok()));
        let EntryPayload::Membership(members) = membership.payload else { panic!("no membership") };
        assert_eq!((members.voter_ids().count(), members.nodes().count()), (3, 4));
        let applied: Applied = samples.value("applied");
        assert_eq!(applied.membership.membership(), &members);
        let header: SnapshotHeader = samples.record("snapshot-header");
        assert!(Some(samples.record::<LogId>("purged")) <= header.meta.last_log_id);
    }
}

#[test]
fn messages_of_each_release_keep_their_bytes() {
    use AppendResponse::{Conflict, HigherVote, Success};

    for samples in RELEASES.map(Samples) {
        let Request::PreVote(ask) = samples.value("pre-vote") else { panic!("no pre-vote") };
        let last = ask.last_log_id;
        assert!(matches!(samples.value("vote-request"), Request::Vote(vote) if vote.last_log_id == last));
        assert!(matches!(samples.value("append"), Request::AppendEntries(append) if append.prev_log_id == last));
        assert!(matches!(samples.value("heartbeat"), Request::AppendEntries(append) if append.entries.is_empty()));
        assert!(matches!(samples.value("chunk"), Request::InstallSnapshot(chunk) if chunk.data == b"BARQSNP"));
        assert!(matches!(samples.value("success"), Response::AppendEntries(Ok(Success))));
        assert!(matches!(samples.value("conflict"), Response::AppendEntries(Ok(Conflict))));
        assert!(matches!(samples.value("higher-vote"), Response::AppendEntries(Ok(HigherVote(_)))));
        assert!(matches!(samples.value("vote-response"), Response::Vote(Ok(answer)) if answer.vote_granted));
        assert!(matches!(samples.value("chunk-taken"), Response::InstallSnapshot(Ok(_))));
        assert!(matches!(samples.value("read-index"), Response::ReadIndex(at) if at.leader_id.term == ask.term));
    }
}

#[test]
fn report_and_progress_of_release_0_3_0_keep_their_bytes() {
    let samples = Samples(RELEASES[2]);
    assert!(matches!(samples.value("report"), Response::Report(report) if report.position.voters.len() == 3));
    let (_, marks, ..): (String, BTreeMap<u64, Mark>, Vec<Span>, Option<Mark>) = samples.value("progress");
    assert!(marks.values().any(|mark| mark.committed.is_some()));
}

#[test]
fn errors_of_each_release_are_decoded() {
    for samples in RELEASES.map(Samples) {
        let Response::InstallSnapshot(Err(error)) = samples.value("chunk-mismatch") else { panic!("no error") };
        assert_eq!(error, RemoteError::unexpected_chunk("s".into(), 5));
        let failure = codec::decode("a failure", &samples.bytes("chunk-failure")).unwrap();
        let Response::InstallSnapshot(Err(RemoteError::Failure(failure))) = failure else { panic!("{failure:?}") };
        assert!(failure.to_string().contains("after 0 records"), "{failure}");
    }
}

/// The program of each release accepts these bytes, and closes the connection if the last one is missing.
#[test]
fn failure_is_encoded_as_each_release_expects() {
    let response = Response::AppendEntries(Err(RemoteError::failure("full")));
    assert_eq!(codec::encode("a failure", &response).unwrap(), b"\x01\x01\x01\x01\0\x01\0\x01\0\x04full\0\0\0\0");
}

#[test]
fn log_id_keeps_its_field_names_in_json() {
    let json = r#"{"term":4,"committed":{"leader_id":3,"index":9}}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Mark>(json).unwrap()).unwrap(), json);
}

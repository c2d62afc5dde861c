//! Records that a dead master was removed, because another one of its name takes its place. If it comes back the others refuse
//! it, and it ends.

use std::sync::Arc;
use std::time::Duration;

use objects::records::removed_masters;
use state::{Change, Command, Origin, Precondition, RequestId, Token, Transaction};
use tokio::time::timeout;

use crate::Error;
use crate::types::{Payload, Raft};

/// How long the record may take.
const DEADLINE: Duration = Duration::from_secs(5);

/// As the leader in the tenure `token`: writes the record of the master with this id and name, at the time `at_ms` of the log.
pub async fn record(raft: &Raft, token: Token, at_ms: u64, (id, name): (u64, &str)) -> Result<(), Error> {
    let unavailable =
        |reason: &dyn std::fmt::Display| Error::Unavailable(format!("failed to record its removal: {reason}"));
    let object = removed_masters::record(id, name, &base::random::uid(), base::clock::now());
    let object = Arc::new(object.map_err(|error| Error::Refused(error.to_string()))?);
    let key = removed_masters::record_key(id);
    let transaction = Transaction {
        id: RequestId(base::random::u128()),
        origin: Origin::Leader(token),
        at_ms,
        // An earlier attempt may have got this far: then nothing is to be done.
        preconditions: vec![Precondition::Absent(key.clone())],
        changes: vec![Change::Put { key, object }],
    };
    let written = timeout(DEADLINE, raft.client_write(Payload::new(Command::Transact(vec![transaction]))?)).await;
    written.map_err(|_| unavailable(&"timed out"))?.map(drop).map_err(|error| unavailable(&error))
}

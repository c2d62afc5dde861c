//! Answers of recent transactions, by request id: a repeated transaction gets the first answer and is not applied
//! twice.
//!
//! A write whose response was lost in a change of leader is resent with the same random id, so its outcome is unknown
//! only when the deadline passes.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::command::FORMAT;
use crate::digest::Sum;
use crate::{Committed, Error, Refusal, RequestId, Row, Table, Write, command, rows};

/// Most answers kept: ten seconds at the highest rate that is aimed at, longer than any retry lasts.
const ANSWERS_MAX: usize = 65_536;
/// How long an answer is kept, in milliseconds; a request that is repeated later than this is long past its deadline.
const AGE_MS_MAX: u64 = 120_000;

/// Answer to a transaction.
pub type Answer = Result<Committed, Refusal>;

#[derive(Clone, Serialize, Deserialize)]
struct Answered {
    id: RequestId,
    at_ms: u64,
    answer: Answer,
}

#[derive(Clone, Default)]
pub(crate) struct Requests {
    by_sequence: OrdMap<u64, Answered>,
    sequences: OrdMap<RequestId, u64>,
    pub sum: Sum,
}

impl Requests {
    /// The answer that this request has got before.
    pub fn answer(&self, id: RequestId) -> Option<&Answer> {
        let sequence = self.sequences.get(&id)?;
        self.by_sequence.get(sequence).map(|answered| &answered.answer)
    }

    /// The time that the newest of them carried; 0 without one.
    pub fn time_ms(&self) -> u64 {
        self.by_sequence.get_max().map_or(0, |(_, answered)| answered.at_ms)
    }

    /// Records an answer and removes those beyond the bounds.
    pub fn record(&mut self, id: RequestId, at_ms: u64, answer: &Answer) -> Result<Vec<Write>, Error> {
        let sequence = self.by_sequence.get_max().map_or(0, |(sequence, _)| sequence + 1);
        let answered = Answered { id, at_ms, answer: answer.clone() };
        let value = command::encode(FORMAT, "a request row", &answered)?;
        let mut writes = vec![Write::Put(Row { table: Table::Requests, key: row_key(sequence), value })];
        self.insert(sequence, answered);
        while let Some((oldest, answered)) = self.by_sequence.get_min() {
            let (oldest, id) = (*oldest, answered.id);
            let old = answered.at_ms.saturating_add(AGE_MS_MAX) < at_ms;
            if oldest == sequence || !(old || self.by_sequence.len() > ANSWERS_MAX) {
                break;
            }
            self.sum.subtract(&(oldest, answered));
            self.by_sequence.remove(&oldest);
            self.sequences.remove(&id);
            writes.push(Write::Delete { table: Table::Requests, key: row_key(oldest) });
        }
        Ok(writes)
    }

    fn insert(&mut self, sequence: u64, answered: Answered) {
        self.sum.add(&(sequence, &answered));
        self.sequences.insert(answered.id, sequence);
        self.by_sequence.insert(sequence, answered);
    }

    /// The rows after this key.
    pub fn rows(&self, after: &[u8]) -> impl Iterator<Item = Result<Row, Error>> + use<'_> {
        self.by_sequence.range(rows::numbers_after(after)).map(|(sequence, answered)| {
            command::encode(FORMAT, "a request row", answered).map(|value| Row {
                table: Table::Requests,
                key: row_key(*sequence),
                value,
            })
        })
    }

    pub fn load(rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<Self, Error> {
        let mut requests = Self::default();
        for (key, value) in rows {
            let sequence = key
                .as_slice()
                .try_into()
                .map(u64::from_be_bytes)
                .map_err(|_| Error::Damaged { what: "a request row", reason: "its key is short".into() })?;
            requests.insert(sequence, command::decode("a request row", &value)?);
        }
        Ok(requests)
    }
}

fn row_key(sequence: u64) -> Vec<u8> {
    sequence.to_be_bytes().to_vec()
}

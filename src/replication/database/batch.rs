//! Write batches: operations that become durable together or not at all.

/// A column family of the state's rows, whose content this crate does not interpret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Objects by key.
    Objects,
    /// What each revision replaced.
    History,
    /// Answers of recent transactions.
    Requests,
    /// Revision, tenure and hash chain of the state.
    Machine,
}

impl Table {
    /// All tables.
    pub const ALL: [Table; 4] = [Table::Objects, Table::History, Table::Requests, Table::Machine];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Objects => "objects",
            Self::History => "history",
            Self::Requests => "requests",
            Self::Machine => "machine",
        }
    }
}

/// How durable a batch is when the call returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Synced: on disk when the call returns. For what is acknowledged to others (votes, entries).
    Synced,
    /// In the order of the write-ahead log, and synced with the next synced write. Enough for rows of the state: they
    /// follow from entries that were synced before them, and are computed again from these after a power cut.
    Ordered,
}

/// Writes that happen together, in the order they were added.
#[derive(Debug, Default)]
pub struct Batch {
    pub(crate) operations: Vec<Operation>,
}

#[derive(Debug)]
pub(crate) enum Operation {
    Append { index: u64, entry: Vec<u8> },
    Truncate { from: u64 },
    Purge { upto: u64, last_purged: Vec<u8> },
    ForgetPurged,
    Vote(Vec<u8>),
    Applied(Vec<u8>),
    Progress(Vec<u8>),
    Put { table: Table, key: Vec<u8>, value: Vec<u8> },
    Delete { table: Table, key: Vec<u8> },
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Adds a log entry, or replaces the one at its index.
    pub fn append(&mut self, index: u64, entry: Vec<u8>) {
        self.operations.push(Operation::Append { index, entry });
    }

    /// Removes all log entries from `from` on.
    pub fn truncate(&mut self, from: u64) {
        self.operations.push(Operation::Truncate { from });
    }

    /// Removes all log entries up to and including `upto`, and records `last_purged` (its log id) in the same step.
    pub fn purge(&mut self, upto: u64, last_purged: Vec<u8>) {
        self.operations.push(Operation::Purge { upto, last_purged });
    }

    /// Removes all log entries, and makes the log begin after `last_purged`, or at its very beginning.
    pub fn reset_log(&mut self, last_purged: Option<Vec<u8>>) {
        self.truncate(0);
        self.operations
            .push(last_purged.map_or(Operation::ForgetPurged, |last_purged| Operation::Purge { upto: 0, last_purged }));
    }

    /// Writes the vote.
    pub fn vote(&mut self, vote: Vec<u8>) {
        self.operations.push(Operation::Vote(vote));
    }

    /// Writes up to which entry the log is applied to the rows, and what else belongs to exactly this point.
    pub fn applied(&mut self, applied: Vec<u8>) {
        self.operations.push(Operation::Applied(applied));
    }

    /// Writes what this master knows of the progress of all masters.
    pub fn progress(&mut self, record: Vec<u8>) {
        self.operations.push(Operation::Progress(record));
    }

    /// Inserts or replaces a row.
    pub fn put(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.operations.push(Operation::Put { table, key, value });
    }

    /// Removes a row.
    pub fn delete(&mut self, table: Table, key: Vec<u8>) {
        self.operations.push(Operation::Delete { table, key });
    }
}

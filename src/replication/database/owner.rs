//! Owner of a data folder: one master of one cluster. Votes and entries of one master must never count as those of
//! another.

use std::fmt;

/// The master whose data a folder holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// Id of its cluster.
    pub cluster: String,
    /// Its own id in that cluster, never used twice.
    pub id: u64,
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "master {} of cluster {}", self.id, self.cluster)
    }
}

impl Owner {
    /// The id first, as it has a fixed length.
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.id.to_be_bytes(), self.cluster.as_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, cluster) = bytes.split_first_chunk()?;
        Some(Self { id: u64::from_be_bytes(*id), cluster: std::str::from_utf8(cluster).ok()?.to_owned() })
    }
}

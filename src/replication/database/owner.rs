//! Owner of a data folder: one master of one cluster, written before anything else and checked at every start. Votes
//! and entries of one master must never count as those of another.

use std::fmt;

use crate::batch::Durability;
use crate::engine::{Change, Family};
use crate::error::Error;
use crate::storage::Storage;

const OWNER_KEY: &[u8] = b"owner";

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
    fn encode(&self) -> Vec<u8> {
        [&self.id.to_be_bytes(), self.cluster.as_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, cluster) = bytes.split_first_chunk()?;
        Some(Self { id: u64::from_be_bytes(*id), cluster: std::str::from_utf8(cluster).ok()?.to_owned() })
    }
}

impl Storage {
    /// Checks that the folder belongs to this master; to be called before anything is read or written. A new folder is
    /// assigned to it, and so is one of a release that recorded no owner.
    ///
    /// # Errors
    /// [`Error::OtherOwner`] for the folder of another master; [`Error::Damaged`] or [`Error::Disk`] when it cannot be
    /// read or written.
    pub fn claim(&self, owner: &Owner) -> Result<(), Error> {
        match self.owner()? {
            Some(found) if found == *owner => Ok(()),
            Some(found) => Err(Error::OtherOwner { dir: self.dir().to_owned(), found, wanted: owner.clone() }),
            None => self.set_owner(owner),
        }
    }

    /// Assigns the folder to another cluster, for a copy that must be distinct from the original. The master keeps its
    /// id. A folder without an owner stays without one.
    ///
    /// # Errors
    /// [`Error::Damaged`] or [`Error::Disk`] when it cannot be read or written.
    pub fn change_cluster(&self, cluster: &str) -> Result<(), Error> {
        let Some(owner) = self.owner()? else { return Ok(()) };
        self.set_owner(&Owner { cluster: cluster.to_owned(), ..owner })
    }

    fn set_owner(&self, owner: &Owner) -> Result<(), Error> {
        self.engine().write(&[(Family::Meta, Change::put(OWNER_KEY, owner.encode()))], Durability::Synced)
    }

    /// The master that the folder belongs to; `None` before the first [`Storage::claim`].
    ///
    /// # Errors
    /// [`Error::Damaged`] or [`Error::Disk`] when it cannot be read.
    pub fn owner(&self) -> Result<Option<Owner>, Error> {
        let row = self.engine().get(Family::Meta, OWNER_KEY)?;
        row.map(|bytes| {
            Owner::decode(&bytes).ok_or_else(|| Error::Damaged {
                place: self.inner.dir.clone(),
                reason: "failed to decode its owner row".into(),
            })
        })
        .transpose()
    }
}

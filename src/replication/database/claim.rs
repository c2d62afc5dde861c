//! The record of a data folder's [`Owner`]: written before anything else, and checked at every start.

use crate::batch::Durability;
use crate::engine::{Change, Family};
use crate::error::Error;
use crate::owner::Owner;
use crate::storage::Storage;

const OWNER_KEY: &[u8] = b"owner";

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

//! Which cluster may write to a store. Each change of owner creates the file `owners/NUMBER`; the highest number counts.

use serde::{Deserialize, Serialize};

/// The content of an owner file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The number in the file's name.
    pub number: u64,
    /// The cluster's id, with its epoch.
    pub cluster: String,
    /// The id of the store's key.
    pub key: String,
}

/// How a cluster relates to a store's owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ownership {
    /// It is the owner.
    Own,
    /// It was rebuilt or restored from the owner, and takes over.
    Inherited,
    /// Another cluster has taken over.
    Lost,
}

impl Owner {
    /// The relation of `cluster`, whose state has the store's key id and the last owner number that it knows.
    pub fn ownership(&self, cluster: &str, key: &str, known: u64) -> Ownership {
        match self.key == key {
            true if self.cluster == cluster => Ownership::Own,
            true if self.number == known => Ownership::Inherited,
            _ => Ownership::Lost,
        }
    }
}

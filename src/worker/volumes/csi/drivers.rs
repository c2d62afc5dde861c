//! The drivers that have registered on this node, and their volumes in use.

use super::messages::{EXPAND_VOLUME, SINGLE_NODE_MULTI_WRITER, STAGE_UNSTAGE_VOLUME, VOLUME_MOUNT_GROUP};
use crate::named_locks::NamedLocks;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use tokio::sync::watch;

/// A driver that has registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Driver {
    /// The socket of its service for nodes.
    pub endpoint: PathBuf,
    /// Its capabilities on a node.
    pub capabilities: Vec<i32>,
}

impl Driver {
    /// Whether it stages a volume once for all pods of the node.
    pub fn stages(&self) -> bool {
        self.capabilities.contains(&STAGE_UNSTAGE_VOLUME)
    }

    /// Whether it lets file systems grow.
    pub fn expands(&self) -> bool {
        self.capabilities.contains(&EXPAND_VOLUME)
    }

    /// Whether it applies a pod's `fsGroup` itself.
    pub fn applies_group(&self) -> bool {
        self.capabilities.contains(&VOLUME_MOUNT_GROUP)
    }

    /// Whether it tells one writer apart from several.
    pub fn knows_single_writers(&self) -> bool {
        self.capabilities.contains(&SINGLE_NODE_MULTI_WRITER)
    }
}

/// The drivers of this node, and their volumes in use.
#[derive(Debug)]
pub(crate) struct Drivers {
    /// The kubelet's folder, by which drivers and this agent find each other.
    pub folder: PathBuf,
    known: Mutex<BTreeMap<String, Driver>>,
    /// The volumes that must not be detached, as a Node's status names them.
    pub in_use: watch::Sender<BTreeSet<String>>,
    /// Held while `in_use` is brought up to date: an older reading must not replace a newer one.
    pub updating_in_use: tokio::sync::Mutex<()>,
    /// Those in use that the status certainly lists, whichever write of it is under way.
    pub listed: watch::Sender<BTreeSet<String>>,
    /// One lock for each volume: it is released only while no other pod gets it.
    pub locks: NamedLocks,
}

impl Drivers {
    pub fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            known: Mutex::default(),
            in_use: watch::Sender::default(),
            updating_in_use: tokio::sync::Mutex::default(),
            listed: watch::Sender::default(),
            locks: NamedLocks::default(),
        }
    }

    /// A driver by its name.
    ///
    /// # Errors
    /// With a message, while it has not registered.
    pub fn get(&self, name: &str) -> Result<Driver, String> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let missing = || {
            format!(
                "driver name {name} not found in the list of registered CSI drivers: check that its node plugin (a \
                 DaemonSet) runs on this node with {} mounted",
                self.folder.display()
            )
        };
        known.get(name).cloned().ok_or_else(missing)
    }

    /// Adds a driver, or removes it.
    pub(super) fn set(&self, name: &str, driver: Option<Driver>) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        match driver {
            Some(driver) => drop(known.insert(name.to_owned(), driver)),
            None => drop(known.remove(name)),
        }
    }
}

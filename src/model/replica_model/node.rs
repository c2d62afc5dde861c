//! What a node does next with its replica.
//!
//! A node acts only on the newest record that it has saved to its disk, and one action at a time. It connects at most once
//! for each pairing. So what it has seen while disconnected still holds when its request arrives, however late that is.

use crate::drbd::{Connection, DiskState, Status};
use crate::{Phase, Record, Request, Version};

/// The [attachments](LocalState::attachment) of the primary and of the secondary.
pub type Attachments = [u64; 2];

/// What a node knows about its replica.
#[derive(Debug, Clone, Copy)]
pub struct LocalState {
    /// Identifies one attachment, from [`Action::Attach`] to [`Action::Detach`]. It is random, and survives a restart of
    /// the agent, but not a reboot.
    pub attachment: u64,
    /// On disk: the last attachment, if it ended cleanly and the files still have the same inodes and change times.
    pub last_clean: Option<u64>,
    /// On disk: the last pairing for which it has connected.
    pub pairing: Option<Version>,
    /// Whether the files for data and metadata exist.
    pub has_data: bool,
    /// Whether the metadata is as it was created.
    pub is_blank: bool,
    /// The device, if it is configured.
    pub device: Option<Status>,
    /// Whether pods may be using the device.
    pub is_published: bool,
    /// Whether the device has waited too long for its peer.
    pub has_connect_timed_out: bool,
    /// Whether the machine is shutting down, or the node knows that it was deposed and cannot save that record.
    pub is_stopping: bool,
    /// Whether the machine has a DRBD that the node can use.
    pub has_drbd: bool,
    /// Whether a primary is to write alone for now: the link stalls or breaks, the secondary is being replaced, or a
    /// resynchronization would reach a block that its own disk cannot read.
    pub avoids_peer: bool,
    /// On disk: the attachments in which it was last connected as the secondary, unless DRBD has refused a connection since.
    pub connected_attachments: Option<Attachments>,
}

impl LocalState {
    /// The attachments in which this secondary connects now.
    pub fn attachments(&self, record: &Record) -> Option<Attachments> {
        Some([record.primary.attachment?, self.attachment])
    }

    /// Whether DRBD's bitmaps have every difference. A connection completes them, and only the end of an attachment can
    /// make them incomplete again.
    fn can_resume(&self, record: &Record) -> bool {
        self.connected_attachments.is_some() && self.connected_attachments == self.attachments(record)
    }
}

/// One step of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Sends this to the masters, with the version of the saved record.
    Request(Request),
    /// Creates empty files.
    Create,
    /// Deletes the files, but not the saved record. The image is kept among the deleted volumes.
    Delete,
    /// [`Action::Detach`], and then [`Action::Delete`].
    SetAside,
    /// Removes [`LocalState::last_clean`], and configures the device.
    Attach,
    /// Generates a new attachment id, and then removes the device. If the disk is intact, syncs it and saves the old id
    /// as [`LocalState::last_clean`]; otherwise clears that. It succeeds even if nothing can be saved.
    Detach,
    /// Replaces the metadata by blank metadata, within the attachment. DRBD then compares all blocks by their checksums.
    Reset,
    /// `drbdsetup outdate`.
    Outdate,
    /// Saves this pairing, and then runs `drbdsetup connect`, on a secondary with `--discard-my-data`.
    Connect(Version),
    /// `drbdsetup disconnect --force`.
    Disconnect,
    /// `drbdsetup primary --force`.
    Promote,
    /// Unmounts the device, and runs `drbdsetup secondary`.
    Demote,
    /// `drbdsetup resume-io`, which completes the suspended writes without the peer.
    Resume,
    /// Lets pods use the device.
    Publish,
    /// Kills its pods. They need not have exited, which they cannot while their writes are suspended. It succeeds even if
    /// nothing can be saved.
    Unpublish,
}

/// The next step of `node`; `None` while it has nothing to do.
pub fn decide(node: &str, record: &Record, local: &LocalState) -> Option<Action> {
    let is_primary = node == record.primary.node;
    let is_registered = record.replica(node).is_some_and(|it| it.attachment == Some(local.attachment))
        && (is_primary || record.phase != Phase::Retired);
    let Some(device) = &local.device else { return without_device(node, record, local, is_registered) };
    // Deleted files last as long as the device, and may be the only copy.
    let is_dispensable = match record.phase {
        Phase::InSync(_) => device.peer_disk == Some(DiskState::UpToDate) || is_primary && !local.is_published,
        phase => !is_primary && phase == Phase::Single,
    };
    if !is_registered || local.is_stopping || !local.has_data && is_dispensable || device.disk == DiskState::Diskless {
        return step_down(local, device).or(disconnect(device)).or(Some(Action::Detach));
    }
    let has_connected = record.phase.pairing().is_some_and(|pairing| local.pairing == Some(pairing));
    if !is_primary && device.is_primary {
        step_down(local, device)
    } else if !has_connected && device.connection != Connection::StandAlone {
        Some(Action::Disconnect)
    } else if is_primary {
        as_primary(record, local, device, has_connected)
    } else {
        as_secondary(record, local, device, has_connected)
    }
}

/// Whether the primary's node has no data that it could serve.
pub fn has_lost_data(record: &Record, local: &LocalState) -> bool {
    !matches!(record.phase, Phase::Adopting | Phase::Retired)
        && local.device.as_ref().map_or(!local.has_data, |device| !is_usable(record, local, device))
}

fn is_usable(record: &Record, local: &LocalState, device: &Status) -> bool {
    device.disk >= DiskState::Consistent && local.pairing >= record.last_synced
}

fn without_device(node: &str, record: &Record, local: &LocalState, is_registered: bool) -> Option<Action> {
    if local.is_stopping {
        None
    } else if record.phase == Phase::Retired {
        (local.has_data && node != record.primary.node).then_some(Action::Delete)
    } else if record.replica(node).is_none() {
        // A stale copy is better than none, until its successor is complete.
        (local.has_data && matches!(record.phase, Phase::InSync(_))).then_some(Action::Delete)
    } else if !is_registered {
        let last_clean = local.last_clean.filter(|_| local.has_data);
        Some(Action::Request(Request::Register { attachment: local.attachment, last_clean }))
    } else if !local.has_drbd {
        without_drbd(node, record, local)
    } else if local.has_data {
        Some(Action::Attach)
    } else if local.last_clean.is_some() {
        // The files were lost after they had been registered as intact.
        Some(Action::Detach)
    } else {
        (node == record.secondary.node && record.phase == Phase::Single).then_some(Action::Create)
    }
}

/// Without DRBD, a primary can only turn its image into a local volume.
fn without_drbd(node: &str, record: &Record, local: &LocalState) -> Option<Action> {
    let is_intact = local.has_data && local.pairing >= record.last_synced;
    if node != record.primary.node || !record.is_retiring || !is_intact {
        return None;
    }
    match record.phase {
        Phase::Single => Some(Action::Request(Request::Retire)),
        Phase::Syncing(_) | Phase::InSync(_) if !record.primary.has_crashed => Some(Action::Request(Request::Fence)),
        _ => None,
    }
}

/// The pods are killed first: they would take the completion of their suspended writes for success.
fn step_down(local: &LocalState, device: &Status) -> Option<Action> {
    if local.is_published {
        Some(Action::Unpublish)
    } else if device.is_suspended {
        disconnect(device).or(Some(Action::Resume))
    } else {
        device.is_primary.then_some(Action::Demote)
    }
}

fn as_primary(record: &Record, local: &LocalState, device: &Status, has_connected: bool) -> Option<Action> {
    let fence = disconnect(device).or(Some(Action::Request(Request::Fence)));
    match record.phase {
        Phase::Adopting if device.is_primary => fence,
        Phase::Adopting => Some(Action::Promote),
        Phase::Retired => device.is_suspended.then_some(Action::Resume),
        _ if !is_usable(record, local, device) => None,
        Phase::Single if !device.is_primary => Some(Action::Promote),
        Phase::Single if device.is_suspended => Some(Action::Resume),
        Phase::Single if !local.is_published => Some(Action::Publish),
        Phase::Single if record.is_retiring && local.has_data => Some(Action::Request(Request::Retire)),
        Phase::Single if record.is_secondary_ready && !local.avoids_peer => Some(Action::Request(Request::Pair)),
        Phase::Single => None,
        // Only the secondary knows whether writes were acknowledged without this disk.
        _ if record.primary.has_crashed => None,
        _ if !local.is_published || device.is_suspended || record.secondary.has_crashed => fence,
        _ if record.is_retiring && local.has_data => fence,
        _ if local.avoids_peer && local.has_data => fence,
        Phase::Syncing(pairing) if !has_connected => Some(Action::Connect(pairing)),
        phase => match (device.connection, device.peer_disk) {
            (Connection::Connected, Some(DiskState::UpToDate)) => {
                matches!(phase, Phase::Syncing(_)).then_some(Action::Request(Request::Synced))
            }
            (Connection::StandAlone, _) | (_, Some(DiskState::Diskless)) => fence,
            (Connection::Connecting, _) if local.has_connect_timed_out => fence,
            _ => None,
        },
    }
}

fn as_secondary(record: &Record, local: &LocalState, device: &Status, has_connected: bool) -> Option<Action> {
    let request = |request| disconnect(device).or(Some(Action::Request(request)));
    let Some(pairing) = record.phase.pairing() else {
        if record.phase != Phase::Single || record.is_secondary_ready {
            return None;
        }
        // No copy of this record has been complete besides the primary. So this one is what a promotion has replaced.
        if record.last_synced.is_none() && device.disk > DiskState::Inconsistent {
            return disconnect(device).or(Some(Action::SetAside));
        }
        return request(Request::Ready);
    };
    // A secondary begins a generation when the primary's disk fails, and then gets the only copy of each write.
    let is_ahead = record.primary.has_crashed && device.has_new_generation;
    if has_connected && device.disk >= DiskState::Consistent && (record.expects_takeover() || is_ahead) {
        // If it has crashed too, each disk may lack writes, and only an administrator can choose.
        request(Request::TakeOver).filter(|_| !record.secondary.has_crashed)
    } else if record.primary.has_crashed {
        request(Request::Yield)
    } else if has_connected || record.secondary.has_crashed {
        None
    } else if record.needs_full_sync && !local.is_blank && !local.can_resume(record) {
        Some(Action::Reset)
    } else if device.disk > DiskState::Outdated {
        // A former primary has a generation of its own, which must not be mistaken for being ahead.
        Some(Action::Outdate)
    } else {
        Some(Action::Connect(pairing))
    }
}

fn disconnect(device: &Status) -> Option<Action> {
    (device.connection != Connection::StandAlone).then_some(Action::Disconnect)
}

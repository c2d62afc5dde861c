//! A model of DRBD 8.4 with protocol C, `fencing resource-and-stonith`, `on-io-error detach`,
//! `on-no-data-accessible suspend-io`, and no fence handler.
//!
//! `drbd.scenarios` runs on this model and on a real kernel. The comments name the functions of Linux 6.12.

use replica_model::Version;
use replica_model::drbd::DiskState::{Consistent, Diskless, Inconsistent, Outdated, UpToDate};
use replica_model::drbd::{Connection, DiskState, Status};

pub const BLOCKS: usize = 16;
/// For each block, the number of the last write to it.
pub type Blocks = [usize; BLOCKS];
/// The UUID of blank metadata, and an unset bitmap UUID.
const NONE: u64 = 0;

/// The files for data and metadata.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    pub blocks: Blocks,
    /// The blocks after a power loss.
    pub durable: Blocks,
    metadata: Metadata,
}

#[derive(Debug, Clone, Default)]
struct Metadata {
    state: DiskState,
    is_peer_outdated: bool,
    is_primary: bool,
    has_crashed_as_primary: bool,
    current_uuid: u64,
    bitmap_uuid: u64,
    /// One bit for each block that the peer lacks.
    bitmap: u16,
}

/// A write in progress.
#[derive(Debug, Clone, Copy)]
struct Write {
    number: usize,
    is_local: bool,
    /// Whether the peer has written it, once it has arrived there.
    is_remote: Option<bool>,
}

/// One machine's device. Write number `n` goes to block `n % BLOCKS`.
#[derive(Debug, Default)]
pub struct Device {
    pub disk: Disk,
    pub is_attached: bool,
    /// The last write that has succeeded, until its writer takes it.
    pub completed: Option<usize>,
    status: Status,
    secret: Version,
    discards: bool,
    /// Both ends of a connection have the same.
    connection_id: u64,
    pending: Option<Write>,
    /// A suspended device begins its generation when it resumes alone.
    needs_generation: bool,
    last_uuid: u64,
}

impl Device {
    pub fn new(machine: usize) -> Self {
        Self { last_uuid: (machine as u64) << 32, ..Self::default() }
    }

    pub fn status(&self) -> Option<Status> {
        let has_new_generation = self.has_disk() && self.disk.metadata.bitmap_uuid != NONE;
        self.is_attached.then_some(Status { has_new_generation, ..self.status })
    }

    pub fn is_blank(&self) -> bool {
        self.disk.metadata.current_uuid == NONE && self.disk.metadata.state == Inconsistent
    }

    pub fn has_disk(&self) -> bool {
        self.is_attached && self.status.disk != Diskless
    }

    pub fn is_connected_to(&self, peer: &Self) -> bool {
        self.is_connected() && peer.is_connected() && self.connection_id == peer.connection_id
    }

    pub fn is_writing(&self) -> bool {
        self.pending.is_some()
    }

    /// `drbd_adm_attach`. The activity log covers a volume this small.
    pub fn attach(&mut self) {
        let metadata = &mut self.disk.metadata;
        if metadata.is_primary {
            (metadata.has_crashed_as_primary, metadata.bitmap) = (true, u16::MAX);
        }
        // `bm_count_bits` clears the bitmap's last word.
        metadata.bitmap &= u16::MAX >> 1;
        let disk = if metadata.is_peer_outdated { metadata.state } else { metadata.state.min(Consistent) };
        self.status = Status { disk, peer_disk: metadata.is_peer_outdated.then_some(Outdated), ..Status::default() };
        self.is_attached = true;
        self.save();
    }

    pub fn has_differences(&self) -> bool {
        self.disk.metadata.bitmap != 0
    }

    pub fn detach(&mut self) {
        if self.has_disk() {
            self.flush();
        }
        self.lose_power();
    }

    pub fn lose_power(&mut self) {
        let disk = Disk { blocks: self.disk.durable, ..self.disk.clone() };
        *self = Self { disk, last_uuid: self.last_uuid, ..Self::default() };
    }

    pub fn reset(&mut self) {
        self.detach();
        self.disk.metadata = Metadata::default();
        self.attach();
    }

    pub fn flush(&mut self) {
        self.disk.durable = self.disk.blocks;
    }

    /// `__drbd_chk_io_error_`. The metadata keeps the state from before the error.
    pub fn fail_disk(&mut self) {
        self.status.disk = Diskless;
        self.suspend_without_data();
    }

    pub fn outdate(&mut self) {
        self.status.disk = self.status.disk.min(Outdated);
        self.save();
    }

    pub fn connect(&mut self, secret: Version, discards: bool) {
        (self.status.connection, self.secret, self.discards) = (Connection::Connecting, secret, discards);
    }

    pub fn disconnect(&mut self) {
        self.lose_connection();
        self.status.connection = Connection::StandAlone;
    }

    /// `drbd_set_role`, with force and without a peer.
    pub fn promote(&mut self) {
        if self.has_disk() {
            if self.status.disk != UpToDate || self.disk.metadata.bitmap_uuid == NONE {
                self.begin_generation();
            }
            (self.status.is_primary, self.status.disk) = (true, UpToDate);
            self.status.peer_disk = self.status.peer_disk.or(Some(Outdated));
            self.save();
        }
    }

    /// Has no effect while a write keeps the device open.
    pub fn demote(&mut self) {
        self.status.is_primary &= self.is_writing();
        self.save();
    }

    /// `drbd_adm_resume_io`.
    pub fn resume(&mut self) {
        if std::mem::take(&mut self.needs_generation) && self.has_disk() {
            self.begin_generation();
        }
        self.status.is_suspended = false;
        self.complete(false);
    }

    /// Begins a write with a flush, unless I/O is suspended.
    pub fn write(&mut self, number: usize) {
        if !self.status.is_primary || self.status.is_suspended || self.is_writing() {
            return;
        }
        self.pending = Some(Write { number, is_local: self.has_disk(), is_remote: None });
        if self.has_disk() {
            self.disk.blocks[number % BLOCKS] = number;
            self.flush();
        }
        if !self.is_connected() {
            self.complete(false);
        }
    }

    /// `sanitize_state`: I/O is suspended only if the peer was not known to be behind.
    pub fn lose_connection(&mut self) {
        if !self.is_connected() {
            return;
        }
        self.status.connection = Connection::Connecting;
        self.status.peer_disk = self.status.peer_disk.filter(|disk| matches!(disk, Inconsistent | Outdated));
        if self.status.is_primary && self.status.peer_disk.is_none() {
            (self.status.is_suspended, self.needs_generation) = (true, self.disk.metadata.bitmap_uuid == NONE);
        } else {
            self.complete(false);
        }
        self.save();
    }

    /// `drbd_sync_handshake`. The model has no history of UUIDs: `is_related` says whether two would have a common one.
    pub fn handshake(&mut self, peer: &mut Self, is_related: bool) {
        let is_waiting = |device: &Self| device.status.connection == Connection::Connecting;
        if !is_waiting(self) || !is_waiting(peer) || self.secret != peer.secret {
            return;
        }
        let source = if self.has_disk() && peer.has_disk() { self.compare(peer, is_related) } else { Ok(None) };
        let (source, target, is_syncing) = match source {
            Ok(Some(false)) => (peer, self, true),
            Ok(None) if peer.status.is_primary => (peer, self, false),
            Ok(source) => (self, peer, source.is_some()),
            Err(Refused) => return [self, peer].into_iter().for_each(Self::disconnect),
        };
        // A primary without a disk accepts only the data that it has last seen; the model accepts none.
        if target.status.is_primary || source.status.disk <= Inconsistent {
            return [source, target].into_iter().for_each(Self::disconnect);
        }
        // `receive_state`: a rebooted peer completes the suspended writes, although it has not got them.
        if !is_syncing && source.status.is_suspended && source.needs_generation && target.status.disk == Consistent {
            source.resume();
            source.status.is_suspended = true;
            return;
        }
        if is_syncing {
            source.begin_resync(target);
        } else if target.has_disk() {
            target.status.disk = UpToDate;
        }
        source.status.disk = UpToDate;
        let id = source.draw_uuid();
        for (disk, device) in [target.status.disk, UpToDate].into_iter().zip([source, target]) {
            (device.status.connection, device.status.is_suspended) = (Connection::Connected, false);
            (device.connection_id, device.discards, device.needs_generation) = (id, false, false);
            device.pending.iter_mut().for_each(|write| write.is_remote = None);
            device.learn(disk, false);
        }
    }

    /// Delivers this device's state to its connected peer, and one step of its write.
    pub fn send(&mut self, peer: &mut Self) {
        peer.learn(self.status.disk, self.status.is_primary);
        match &mut self.pending {
            Some(Write { is_remote: Some(is_remote), .. }) => {
                let is_remote = *is_remote;
                self.learn(peer.status.disk, false);
                self.complete(is_remote);
            }
            // `drbd_process_write_request`: a flush does not wait for the peer, so the write stays in its cache.
            Some(write) => {
                let is_written = peer.has_disk() && (write.is_local || peer.status.disk == UpToDate);
                write.is_remote = Some(is_written);
                if is_written {
                    peer.disk.blocks[write.number % BLOCKS] = write.number;
                    peer.disk.metadata.bitmap |= u16::from(!write.is_local) << (write.number % BLOCKS);
                }
            }
            None => {}
        }
    }

    /// Whether the resynchronization of the connected peer still has to compare this block, for which both disks read it.
    pub fn has_to_compare(&self, target: &Self, block: usize) -> bool {
        self.status.disk == UpToDate
            && target.status.disk == Inconsistent
            && self.disk.metadata.bitmap >> block & 1 == 1
    }

    /// Whether its metadata says that its blocks belong together.
    pub fn has_complete_image(&self) -> bool {
        self.disk.metadata.state > Inconsistent
    }

    /// Copies a few blocks, if the connected peer is being resynchronized.
    pub fn resync(&mut self, target: &mut Self) {
        if self.status.disk != UpToDate || target.status.disk != Inconsistent {
            return;
        }
        let bitmap = self.disk.metadata.bitmap;
        for block in (0..BLOCKS).filter(|block| bitmap >> block & 1 == 1).take(BLOCKS / 3) {
            target.disk.blocks[block] = self.disk.blocks[block];
            self.disk.metadata.bitmap &= !(1 << block);
        }
        if bitmap == 0 {
            target.flush();
            target.disk.metadata = Metadata { current_uuid: self.disk.metadata.current_uuid, ..Metadata::default() };
            target.status.disk = UpToDate;
            target.save();
        }
    }

    /// `drbd_uuid_compare`: whether this device is the source of a resynchronization, if one is needed.
    fn compare(&self, peer: &Self, is_related: bool) -> Result<Option<bool>, Refused> {
        let (own, other) = (&self.disk.metadata, &peer.disk.metadata);
        let either = |own: bool, other: bool| (own != other).then_some(own);
        let by_state = either(self.status.disk > Inconsistent, peer.status.disk > Inconsistent);
        let by_uuid = if own.current_uuid == other.current_uuid {
            let crashes = (own.has_crashed_as_primary, other.has_crashed_as_primary);
            let after_crash = either(self.status.is_primary, peer.status.is_primary).unwrap_or(crashes.0);
            either(own.bitmap_uuid != NONE, other.bitmap_uuid != NONE)
                .or((crashes.0 || crashes.1).then_some(after_crash))
        } else if own.current_uuid == NONE || own.current_uuid == other.bitmap_uuid {
            Some(false)
        } else if other.current_uuid == NONE || other.current_uuid == own.bitmap_uuid {
            Some(true)
        } else if is_related || own.bitmap_uuid == other.bitmap_uuid && own.bitmap_uuid != NONE {
            // `--discard-my-data` counts only in a split brain.
            Some(by_state.or(either(peer.discards, self.discards)).ok_or(Refused)?)
        } else {
            return Err(Refused);
        };
        Ok(by_state.or(by_uuid))
    }

    /// `drbd_start_resync`.
    fn begin_resync(&mut self, target: &mut Self) {
        self.disk.metadata.bitmap |= if target.is_blank() { u16::MAX } else { target.disk.metadata.bitmap };
        self.disk.metadata.bitmap_uuid = self.draw_uuid();
        target.disk.metadata = Metadata { current_uuid: self.disk.metadata.bitmap_uuid, ..Metadata::default() };
        target.status.disk = Inconsistent;
    }

    /// `after_state_ch`, for the state of the peer's disk.
    fn learn(&mut self, disk: DiskState, is_peer_primary: bool) {
        let (before, metadata) = (self.status.peer_disk.replace(disk), &mut self.disk.metadata);
        let has_writer = is_peer_primary || self.status.is_primary;
        match (self.status.disk, before, disk) {
            (UpToDate, Some(Inconsistent), UpToDate) => {
                (metadata.bitmap_uuid, metadata.has_crashed_as_primary) = (NONE, false)
            }
            (UpToDate, _, Diskless) if has_writer && metadata.bitmap_uuid == NONE => self.begin_generation(),
            _ => {}
        }
        self.suspend_without_data();
        self.save();
    }

    fn suspend_without_data(&mut self) {
        self.status.is_suspended |=
            self.status.is_primary && !self.has_disk() && self.status.peer_disk != Some(UpToDate);
    }

    /// `drbd_req_complete`: a write succeeds if either disk has it.
    fn complete(&mut self, is_remote: bool) {
        let Some(write) = self.pending.take_if(|_| !self.status.is_suspended) else { return };
        self.disk.metadata.bitmap |= u16::from(write.is_local && !is_remote) << (write.number % BLOCKS);
        self.completed = (write.is_local || is_remote).then_some(write.number);
    }

    /// `drbd_uuid_new_current`.
    fn begin_generation(&mut self) {
        let previous = self.disk.metadata.current_uuid;
        self.disk.metadata.bitmap_uuid = if previous == NONE { self.draw_uuid() } else { previous };
        self.disk.metadata.current_uuid = self.draw_uuid();
    }

    fn draw_uuid(&mut self) -> u64 {
        self.last_uuid += 1;
        self.last_uuid
    }

    fn is_connected(&self) -> bool {
        self.status.connection == Connection::Connected
    }

    /// The flags that `_drbd_set_state` writes.
    fn save(&mut self) {
        if self.has_disk() {
            let (metadata, status) = (&mut self.disk.metadata, self.status);
            (metadata.state, metadata.is_primary) = (status.disk, status.is_primary);
            metadata.is_peer_outdated = matches!(status.peer_disk, Some(Inconsistent | Outdated));
        }
    }
}

/// Both devices give up their connection.
struct Refused;

//! A node: its files, its device, its pod, and an agent that carries out the protocol's actions.

use std::time::Duration;

use replica_model::api::Message;
#[cfg(test)]
use replica_model::api::{DiskFault, Report};
use replica_model::drbd::{Connection, DiskState};
use replica_model::{Action, Attachments, Link, LocalState, Phase, Record, Request, Version, decide};

use super::drbd::{Device, Disk};

/// The ticks after which an agent stops waiting for a connection.
const CONNECT_TIMEOUT: u32 = 30;
/// How long a connection carries no data before the agent finds that its packets are lost.
const LINK_STALL: Duration = Duration::from_millis(5_500);
/// How long a disk hangs before the watchdog gives it up.
const DISK_HANG: Duration = Duration::from_secs(42);
/// The block that [`DiskHealth::BadBlock`] cannot read. Pods never read it.
const BAD_BLOCK: usize = 7;

/// What an agent keeps on disk.
#[derive(Clone, Default)]
pub struct Files {
    pub record: Option<Record>,
    /// The newest epoch of masters that it has seen.
    pub epoch: u64,
    pub last_clean: Option<u64>,
    pub pairing: Option<Version>,
    pub has_data: bool,
    pub connected_attachments: Option<Attachments>,
}

/// The state of a machine's disk, until it is repaired.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskHealth {
    #[default]
    Good,
    /// Every request fails. A read-only disk is the same to a replica.
    Dead,
    /// No request completes, so only the watchdog acts.
    Hung,
    /// The image can be overwritten, but nothing can be saved.
    Full,
    BadBlock,
}

/// The packets that a link between two nodes lets through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    Nothing,
    /// Handshakes and pings, but no blocks.
    SmallPackets,
    Everything,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Power {
    #[default]
    On,
    Stopping,
    Paused,
    Off,
}

#[derive(Default)]
pub struct Machine {
    pub power: Power,
    pub files: Files,
    pub device: Device,
    pub attachment: u64,
    pub has_pod: bool,
    /// What the agent has decided and not done yet, and on which record. Anything can happen in between.
    pub decided: Option<(Action, Version)>,
    /// The tick until which the agent is down, while the kernel runs.
    pub agent_returns: u32,
    pub last_heartbeat: u32,
    /// A snapshot of its disk.
    pub snapshot: Option<(Files, Disk)>,
    pub disk_health: DiskHealth,
    pub lacks_drbd: bool,
    /// Whether the leader has asked it to end its pairing.
    pub ends_pairing: bool,
    /// How often its pods were killed.
    pub kills: usize,
    /// For how many ticks the device has waited for its peer.
    connecting: u32,
    memory: Memory,
    clock: Duration,
    /// Since when its connection has carried no blocks, although it had some to send.
    stalled_since: Option<Duration>,
    hung_since: Option<Duration>,
}

/// The state that an agent loses when it dies.
#[derive(Default)]
struct Memory {
    link: Link,
    connecting_attachments: Option<Attachments>,
    /// A record that names another primary, and could not be saved.
    deposed_by: Option<Version>,
    has_disk_failed: bool,
}

impl Machine {
    pub fn new(number: usize) -> Self {
        Self { device: Device::new(number), ..Self::default() }
    }

    pub fn is_running(&self) -> bool {
        matches!(self.power, Power::On | Power::Stopping)
    }

    pub fn can_save(&self) -> bool {
        matches!(self.disk_health, DiskHealth::Good | DiskHealth::BadBlock)
    }

    pub fn tick(&mut self, length: Duration) {
        self.clock += length;
        self.hung_since = (self.disk_health == DiskHealth::Hung).then(|| self.hung_since.unwrap_or(self.clock));
        if self.disk_health == DiskHealth::Dead && self.device.has_disk() {
            self.device.fail_disk();
        }
        let is_connecting = self.device.status().is_some_and(|it| it.connection == Connection::Connecting);
        self.connecting = if is_connecting { self.connecting + 1 } else { 0 };
        if self.power == Power::Stopping && !self.device.is_attached {
            self.lose_power();
        }
    }

    /// Lets a node's DRBD connect and send, and returns whether it has a peer. `link` gives the path to another node, and
    /// the argument of [`Device::handshake`].
    pub fn exchange_blocks(machines: &mut [Self], node: usize, mut link: impl FnMut(usize) -> (Path, bool)) -> bool {
        let mut has_peer = false;
        for other in 0..machines.len() {
            let Ok([own, peer]) = machines.get_disjoint_mut([node, other]) else { continue };
            let (path, is_related) = link(other);
            if !peer.is_running() || path == Path::Nothing {
                continue;
            }
            let is_hung = own.disk_health == DiskHealth::Hung || peer.disk_health == DiskHealth::Hung;
            if !is_hung {
                own.device.handshake(&mut peer.device, is_related);
            }
            if !own.device.is_connected_to(&peer.device) {
                continue;
            }
            // `ko-count`: a primary gives up a peer whose disk does not complete its write.
            has_peer = peer.disk_health != DiskHealth::Hung || !own.device.is_writing();
            if path == Path::SmallPackets {
                if own.device.is_writing() {
                    own.stalled_since.get_or_insert(own.clock);
                }
            } else if !is_hung {
                own.stalled_since = None;
                own.send_blocks(peer);
            }
        }
        has_peer
    }

    fn send_blocks(&mut self, peer: &mut Self) {
        self.device.send(&mut peer.device);
        if self.device.has_to_compare(&peer.device, BAD_BLOCK) {
            for machine in [&mut *self, &mut *peer] {
                if machine.disk_health == DiskHealth::BadBlock {
                    machine.device.fail_disk();
                }
            }
        }
        self.device.resync(&mut peer.device);
    }

    /// Lets its pod begin a write.
    pub fn write(&mut self, number: usize) {
        if self.disk_health != DiskHealth::Hung {
            self.device.write(number);
        }
    }

    fn is_given_up(&self) -> bool {
        self.disk_health == DiskHealth::Hung && self.hung_since.is_some_and(|since| self.clock - since >= DISK_HANG)
    }

    /// Saves a newer record of the masters. Without a disk, it only notes whether that names another primary.
    pub fn learn(&mut self, name: &str, record: &Record) {
        if self.files.record.as_ref().is_some_and(|saved| saved.version >= record.version) {
            return;
        }
        if self.can_save() {
            self.files.record = Some(record.clone());
        } else if record.primary.node != name && (self.disk_health != DiskHealth::Hung || self.is_given_up()) {
            self.memory.deposed_by = self.memory.deposed_by.max(Some(record.version));
            self.has_pod &= !self.is_given_up();
        }
    }

    /// The agent's next action, as `worker.rs` finds it.
    pub fn next_action(&mut self, name: &str) -> Option<Action> {
        if self.disk_health == DiskHealth::Hung {
            return None;
        }
        let record = self.files.record.as_ref()?;
        let connection = self.device.status().map_or(Connection::StandAlone, |status| status.connection);
        let link = &mut self.memory.link;
        link.set_peer(if record.primary.node == name { &record.secondary.node } else { &record.primary.node });
        link.observe(connection, matches!(record.phase, Phase::InSync(_)), self.clock);
        if connection != Connection::Connected {
            self.stalled_since = None;
            if self.memory.link.was_refused() && self.can_save() {
                self.files.connected_attachments = None;
            }
        } else if let Some(attachments) = self.memory.connecting_attachments.take()
            && self.can_save()
        {
            self.files.connected_attachments = Some(attachments);
        }
        let action = decide(name, record, &self.observe());
        if action.is_none() && self.stalled_since.is_some_and(|since| self.clock - since >= LINK_STALL) {
            self.memory.link.note_stall(self.clock);
            return Some(Action::Disconnect);
        }
        action
    }

    /// Whether the read test has found the bad block.
    fn is_unreadable(&self) -> bool {
        let is_tested = |record: &Record| {
            !matches!(record.phase, Phase::InSync(_)) && (record.needs_full_sync || self.memory.has_disk_failed)
        };
        self.disk_health == DiskHealth::BadBlock && self.has_pod && self.files.record.as_ref().is_some_and(is_tested)
    }

    #[cfg(test)]
    pub fn report(&self) -> Report {
        let disk_fault = match self.disk_health {
            DiskHealth::Dead | DiskHealth::Full => Some(DiskFault::Failed),
            DiskHealth::Hung => self.is_given_up().then_some(DiskFault::Hung),
            DiskHealth::BadBlock => self.is_unreadable().then_some(DiskFault::Unreadable),
            DiskHealth::Good => None,
        };
        let failure = disk_fault.map(|fault| format!("its disk is {fault:?}"));
        Report {
            has_image: self.files.has_data,
            is_published: self.has_pod,
            failure: failure.or(self.lacks_drbd.then(|| "the kernel has no module drbd".to_owned())),
            disk_fault,
            broken_link: self.memory.link.broken_peer(),
            lacks_drbd: self.lacks_drbd,
            is_incomplete: Some(false),
            ..Report::default()
        }
    }

    pub fn observe(&self) -> LocalState {
        let version = self.files.record.as_ref().map(|record| record.version);
        LocalState {
            attachment: self.attachment,
            last_clean: self.files.last_clean,
            pairing: self.files.pairing,
            has_data: self.files.has_data,
            is_blank: self.device.is_blank(),
            device: self.device.status(),
            is_published: self.has_pod,
            has_connect_timed_out: self.connecting > CONNECT_TIMEOUT,
            is_stopping: self.power == Power::Stopping || self.memory.deposed_by > version,
            has_drbd: !self.lacks_drbd,
            avoids_peer: self.ends_pairing || self.memory.link.is_avoided(self.clock) || self.is_unreadable(),
            connected_attachments: self.files.connected_attachments,
        }
    }

    pub fn message(&self, request: Option<Request>) -> Message {
        Message { epoch: self.files.epoch, saved: self.files.record.clone(), request, ..Message::default() }
    }

    /// Carries out an action, and returns the request to send.
    pub fn perform(&mut self, action: Action) -> Option<Request> {
        let can_save = self.can_save();
        let attachments = self.files.record.as_ref().and_then(|record| self.observe().attachments(record));
        let files = &mut self.files;
        let device = &mut self.device;
        match action {
            _ if self.disk_health == DiskHealth::Hung || !can_save && needs_disk(action) => {}
            Action::Request(Request::TakeOver) if !device.has_disk() => {}
            Action::Request(request) => {
                if request == Request::TakeOver {
                    device.flush();
                }
                return Some(request);
            }
            Action::Create | Action::Delete => {
                (files.has_data, device.disk) = (action == Action::Create, Disk::default())
            }
            Action::SetAside => {
                self.perform(Action::Detach);
                self.files.last_clean = None;
                self.perform(Action::Delete);
            }
            Action::Attach | Action::Reset if !files.has_data || self.lacks_drbd => {}
            Action::Attach => {
                files.last_clean = None;
                device.attach();
            }
            Action::Detach => {
                self.memory.has_disk_failed |= device.status().is_some_and(|it| it.disk == DiskState::Diskless);
                let is_clean = can_save && files.has_data && device.has_disk() && !device.has_differences();
                files.last_clean = is_clean.then_some(self.attachment);
                self.attachment += 1;
                device.detach();
            }
            Action::Reset => device.reset(),
            Action::Outdate => device.outdate(),
            Action::Connect(pairing) => {
                files.pairing = Some(pairing);
                let is_secondary = device.status().is_some_and(|it| !it.is_primary);
                device.connect(pairing, is_secondary);
                self.memory.link.note_connect();
                self.memory.connecting_attachments = if is_secondary { attachments } else { None };
            }
            Action::Disconnect => {
                device.disconnect();
                self.memory.link.note_disconnect();
                self.memory.connecting_attachments = None;
            }
            Action::Promote => device.promote(),
            Action::Demote => device.demote(),
            Action::Resume => device.resume(),
            Action::Publish => self.has_pod = true,
            Action::Unpublish => {
                self.has_pod = false;
                self.kills += 1;
            }
        }
        None
    }

    /// Kills the agent in the middle of its action.
    pub fn kill_agent(&mut self) {
        self.memory = Memory::default();
        match self.decided.take() {
            _ if !self.can_save() => {}
            Some((Action::Connect(pairing), _)) => self.files.pairing = Some(pairing),
            Some((Action::Detach, version)) => {
                self.attachment += 1;
                if version.number % 2 == 0 {
                    self.device.detach();
                }
            }
            Some((Action::Reset, _)) => self.device.detach(),
            Some((Action::SetAside, _)) => {
                self.attachment += 1;
                self.device.detach();
            }
            _ => {}
        }
    }

    pub fn lose_power(&mut self) {
        (self.power, self.has_pod, self.decided) = (Power::Off, false, None);
        self.attachment += 1;
        self.memory = Memory::default();
        self.device.lose_power();
    }
}

/// Whether an action fails if the agent can write no file. Stepping down must not.
fn needs_disk(action: Action) -> bool {
    let steps_down =
        matches!(action, Action::Unpublish | Action::Disconnect | Action::Resume | Action::Demote | Action::Detach);
    !steps_down && !matches!(action, Action::Request(Request::Register { .. }))
}

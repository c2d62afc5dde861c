//! A node: its files, its device, its pod, and an agent that carries out the protocol's actions.

use replica_model::api::Message;
use replica_model::drbd::Connection;
use replica_model::{Action, LocalState, Record, Request, Version};

use super::drbd::{Device, Disk};

/// The ticks after which an agent stops waiting for a connection.
const CONNECT_TIMEOUT: u32 = 30;

/// What an agent keeps on disk.
#[derive(Clone, Default)]
pub struct Files {
    pub record: Option<Record>,
    /// The newest epoch of masters that it has seen.
    pub epoch: u64,
    pub last_clean: Option<u64>,
    pub pairing: Option<Version>,
    pub has_data: bool,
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
    /// For how many ticks the device has waited for its peer.
    connecting: u32,
}

impl Machine {
    pub fn new(number: usize) -> Self {
        Self { device: Device::new(number), ..Self::default() }
    }

    pub fn is_running(&self) -> bool {
        matches!(self.power, Power::On | Power::Stopping)
    }

    pub fn tick(&mut self) {
        let is_connecting = self.device.status().is_some_and(|it| it.connection == Connection::Connecting);
        self.connecting = if is_connecting { self.connecting + 1 } else { 0 };
        if self.power == Power::Stopping && !self.device.is_attached {
            self.lose_power();
        }
    }

    /// Lets a node's DRBD connect and send, and returns whether it has a peer. `link` is `None` for a node that it cannot
    /// reach, and otherwise the argument of [`Device::handshake`].
    pub fn exchange_blocks(machines: &mut [Self], node: usize, mut link: impl FnMut(usize) -> Option<bool>) -> bool {
        let mut has_peer = false;
        for other in 0..machines.len() {
            if let Ok([own, peer]) = machines.get_disjoint_mut([node, other])
                && peer.is_running()
                && let Some(choice) = link(other)
            {
                let (own, peer) = (&mut own.device, &mut peer.device);
                own.handshake(peer, choice);
                if own.is_connected_to(peer) {
                    has_peer = true;
                    own.send(peer);
                    own.resync(peer);
                }
            }
        }
        has_peer
    }

    pub fn observe(&self) -> LocalState {
        LocalState {
            attachment: self.attachment,
            last_clean: self.files.last_clean,
            pairing: self.files.pairing,
            has_data: self.files.has_data,
            is_blank: self.device.is_blank(),
            device: self.device.status(),
            is_published: self.has_pod,
            has_connect_timed_out: self.connecting > CONNECT_TIMEOUT,
            is_stopping: self.power == Power::Stopping,
        }
    }

    pub fn message(&self, request: Option<Request>) -> Message {
        Message { epoch: self.files.epoch, saved: self.files.record.clone(), request, ..Message::default() }
    }

    /// Carries out an action, and returns the request to send.
    pub fn perform(&mut self, action: Action) -> Option<Request> {
        let (files, device) = (&mut self.files, &mut self.device);
        match action {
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
            Action::Attach | Action::Reset if !files.has_data => {}
            Action::Attach => {
                files.last_clean = None;
                device.attach();
            }
            Action::Detach => {
                files.last_clean =
                    (files.has_data && device.has_disk() && !device.has_differences()).then_some(self.attachment);
                self.attachment += 1;
                device.detach();
            }
            Action::Reset => device.reset(),
            Action::Outdate => device.outdate(),
            Action::Connect(pairing) => {
                files.pairing = Some(pairing);
                device.connect(pairing, device.status().is_some_and(|it| !it.is_primary));
            }
            Action::Disconnect => device.disconnect(),
            Action::Promote => device.promote(),
            Action::Demote => device.demote(),
            Action::Resume => device.resume(),
            Action::Publish | Action::Unpublish => self.has_pod = action == Action::Publish,
        }
        None
    }

    /// Kills the agent in the middle of its action.
    pub fn kill_agent(&mut self) {
        match self.decided.take() {
            Some((Action::Connect(pairing), _)) => self.files.pairing = Some(pairing),
            Some((Action::Detach, version)) => {
                self.attachment += 1;
                if version.number % 2 == 0 {
                    self.device.detach();
                }
            }
            Some((Action::Reset, _)) => self.device.detach(),
            _ => {}
        }
    }

    pub fn lose_power(&mut self) {
        (self.power, self.has_pod, self.decided) = (Power::Off, false, None);
        self.attachment += 1;
        self.device.lose_power();
    }
}

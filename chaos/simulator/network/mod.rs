//! The simulated network: a link in each direction between any two machines, and the connections on them.

mod connection;
mod socket;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::task::Waker;

use rand::RngExt;
use rand::rngs::SmallRng;

use connection::{ACCEPTOR, Connection, DIALER};
pub use socket::Endpoint;

use crate::plan::Settings;
use crate::shared::{now, random_stream};

/// The faults of a link, in one direction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Condition {
    pub slower_by: u64,
    /// Its bandwidth, if that is limited.
    pub bytes_per_ms: Option<u64>,
    /// It carries nothing; what was written waits, as with TCP's retransmissions.
    pub stalls: bool,
    /// Connections that were opened in this direction carry nothing either way, as behind a firewall.
    pub blocks: bool,
    /// New connections in this direction are refused.
    pub refuses: bool,
}

struct Link {
    condition: Condition,
    delay: u64,
    jitter: u64,
    random: SmallRng,
}

impl Link {
    /// When a segment arrives that is sent now, unless it has to wait for an earlier one.
    fn arrival(&mut self) -> u64 {
        now() + self.delay + self.condition.slower_by + self.random.random_range(0..=self.jitter)
    }
}

/// Connections that wait to be accepted.
#[derive(Default)]
struct Backlog {
    connections: VecDeque<u64>,
    listener: Option<Waker>,
}

pub struct Network {
    settings: Settings,
    links: BTreeMap<(usize, usize), Link>,
    connections: BTreeMap<u64, Connection>,
    opened: u64,
    /// When each machine has last tried to connect to each master.
    attempts: BTreeMap<(usize, u64), u64>,
    /// The machine of each address that was ever listened on.
    machines: BTreeMap<String, usize>,
    listeners: BTreeMap<String, Backlog>,
    without_power: BTreeSet<usize>,
    are_buffers_restored: bool,
}

impl Network {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            links: BTreeMap::new(),
            connections: BTreeMap::new(),
            opened: 0,
            attempts: BTreeMap::new(),
            machines: BTreeMap::new(),
            listeners: BTreeMap::new(),
            without_power: BTreeSet::new(),
            are_buffers_restored: false,
        }
    }

    /// Gives sockets at least their default buffers. Those of a delayed link stay small: that is part of its fault.
    pub fn restore_buffers(&mut self) {
        self.are_buffers_restored = true;
    }

    fn buffer_bytes(&self, connection: &Connection) -> usize {
        let [one, other] = connection.ends.each_ref().map(|end| end.machine);
        let is_delayed = || self.condition(one, other).slower_by + self.condition(other, one).slower_by > 0;
        let least = if self.are_buffers_restored && !is_delayed() { Settings::default().socket_bytes } else { 0 };
        self.settings.socket_bytes.max(least) as usize
    }

    pub fn set_condition(&mut self, from: usize, to: usize, condition: Condition) {
        link(&mut self.links, &self.settings, from, to).condition = condition;
    }

    fn condition(&self, from: usize, to: usize) -> Condition {
        self.links.get(&(from, to)).map(|link| link.condition).unwrap_or_default()
    }

    /// Runs one millisecond.
    pub fn advance(&mut self) {
        let busy = |connection: &Connection| !connection.ends.iter().all(|end| end.is_idle());
        let busy: Vec<u64> = self.connections.iter().filter(|(_, one)| busy(one)).map(|(number, _)| *number).collect();
        for number in busy {
            self.establish(number);
            self.transmit(number, DIALER, true);
            self.transmit(number, ACCEPTOR, true);
        }
    }

    /// Lets a new connection reach its listener, or be refused, if the network allows it.
    fn establish(&mut self, number: u64) {
        let Some(connection) = self.connections.get(&number).filter(|one| !one.is_established) else { return };
        let [from, to] = connection.ends.each_ref().map(|end| end.machine);
        let (there, back) = (self.condition(from, to), self.condition(to, from));
        if there.stalls || there.blocks || back.stalls || self.without_power.contains(&to) {
            return;
        }
        let Some(connection) = self.connections.get_mut(&number) else { return };
        match self.listeners.get_mut(&connection.address).filter(|_| !there.refuses) {
            Some(backlog) => {
                (connection.is_established, connection.ends[ACCEPTOR].is_open) = (true, true);
                connection.ends[ACCEPTOR].last_contact = now();
                backlog.connections.push_back(number);
                backlog.listener.take().into_iter().for_each(Waker::wake);
            }
            None => connection.ends[DIALER].fail(io::ErrorKind::ConnectionRefused),
        }
    }

    /// Sends what one end has written. A limited bandwidth is spent once in each millisecond, when `is_tick`, in equal
    /// shares for the connections that have something to send.
    fn transmit(&mut self, number: u64, side: usize, is_tick: bool) {
        let Some(connection) = self.connections.get(&number).filter(|one| one.is_established) else { return };
        let machines = connection.ends.each_ref().map(|end| end.machine);
        let (from, to) = (machines[side], machines[1 - side]);
        let condition = self.condition(from, to);
        let budget = match condition.bytes_per_ms {
            _ if condition.stalls || self.condition(machines[DIALER], machines[ACCEPTOR]).blocks => 0,
            None => usize::MAX,
            Some(_) if !is_tick => 0,
            Some(bytes) => (bytes as usize).div_ceil(self.senders(from, to).max(1)),
        };
        if let Some(connection) = self.connections.get_mut(&number) {
            connection.transmit(side, link(&mut self.links, &self.settings, from, to), budget);
        }
    }

    fn senders(&self, from: usize, to: usize) -> usize {
        let sends = |one: &&Connection| {
            let [dialer, acceptor] = &one.ends;
            [(dialer, acceptor), (acceptor, dialer)]
                .iter()
                .any(|(own, other)| (own.machine, other.machine) == (from, to) && own.has_unsent())
        };
        self.connections.values().filter(|one| one.is_established).filter(sends).count()
    }

    /// A process closes its end.
    fn close(&mut self, number: u64, side: usize) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        connection.ends[side].is_open = false;
        connection.ends[side].finish();
        connection.ends[1 - side].last_contact = now();
        if !connection.ends[1 - side].is_open {
            self.connections.remove(&number);
        }
    }

    /// Breaks the connections that `from` has opened to `to`. The accepting end learns of it only if `is_noticed`.
    pub fn reset(&mut self, from: usize, to: usize, is_noticed: bool) {
        for Connection { ends: [dialer, acceptor], .. } in self.connections.values_mut() {
            if (dialer.machine, acceptor.machine) == (from, to) {
                dialer.vanish();
                dialer.fail(io::ErrorKind::ConnectionReset);
                if is_noticed {
                    acceptor.fail(io::ErrorKind::ConnectionReset);
                }
            }
        }
    }

    /// A machine loses power: its peers are told nothing.
    pub fn power_off(&mut self, machine: usize) {
        self.without_power.insert(machine);
        let ends = self.connections.values_mut().flat_map(|connection| &mut connection.ends);
        ends.filter(|end| end.machine == machine && end.is_open).for_each(|end| end.vanish());
    }

    /// A machine is back: it answers segments of its former connections with a reset.
    pub fn power_on(&mut self, machine: usize) {
        if self.without_power.remove(&machine) {
            let ends = self.connections.values_mut().flat_map(|connection| &mut connection.ends);
            ends.filter(|end| end.machine == machine).for_each(|end| end.is_silent = false);
        }
    }

    /// The masters to which a machine has tried to connect in the last second.
    pub fn dialed_by(&self, machine: usize) -> BTreeSet<u64> {
        let recent = self.attempts.iter().filter(|((from, _), at)| *from == machine && now() - **at < 1_000);
        recent.map(|((_, id), _)| *id).collect()
    }

    /// The machines that hold a connection whose other end is gone, each with the time of its last contact.
    pub fn dead_connections(&self) -> impl Iterator<Item = (usize, u64)> {
        self.connections.values().filter(|connection| connection.is_established).filter_map(|connection| {
            let open = connection.ends.iter().find(|end| end.is_open)?;
            connection.ends.iter().any(|end| !end.is_open).then_some((open.machine, open.last_contact))
        })
    }
}

fn link<'a>(
    links: &'a mut BTreeMap<(usize, usize), Link>,
    settings: &Settings,
    from: usize,
    to: usize,
) -> &'a mut Link {
    links.entry((from, to)).or_insert_with(|| Link {
        condition: Condition::default(),
        delay: settings.link_delay,
        jitter: settings.link_jitter,
        random: random_stream(settings.schedule, ("link", from, to)),
    })
}

//! Options of an API server: limits, deadlines, address ranges. Each limit bounds something that clients could make
//! grow.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use objects::allocation::{AddressRange, NODE_PORT_RANGE, SERVICE_RANGE};

use crate::audit;

/// How many times the limits on connections and watches all agents have together: enough for 5,000 nodes on one master.
pub(crate) const NODES_FACTOR: usize = 8;

/// Most bytes that hyper buffers for one HTTP/2 response before it stops taking chunks.
pub(crate) const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Most unread bytes of one HTTP/2 request body, and about the receive buffer of a new socket.
pub(crate) const RECEIVE_BUFFER_BYTES: u32 = 128 << 10;
/// The bytes of [`Options::in_flight_bytes_max`] that allow one more connection, and one more watch or stream.
const BYTES_PER_CONNECTION: usize = 32 << 10;
const BYTES_PER_WATCH: usize = 16 << 10;

/// The options of an API server.
#[derive(Debug, Clone)]
pub struct Options {
    /// Most open connections, for users with certificates and for all others; agents have several times as many.
    pub connections_max: usize,
    /// How long a client may take to send the head of a request; also how long an idle HTTP/1.1 connection is kept.
    pub head_deadline: Duration,
    /// Most bytes of a request body; upstream's limit.
    pub body_bytes_max: usize,
    /// How long a request that is neither a watch nor a stream may take, if it has no `timeout`.
    pub request_deadline: Duration,
    /// The longest `timeout` of a request.
    pub request_deadline_max: Duration,
    /// Most concurrent reads of users, and as many of nodes; upstream's default.
    pub reads_max: usize,
    /// The same for writes; upstream's default.
    pub writes_max: usize,
    /// The same for watches and streams; agents have several times as many.
    pub longrunning_max: usize,
    /// Most bytes that requests, responses and their buffers hold together. A small value also lowers the limits on
    /// connections and watches.
    pub in_flight_bytes_max: usize,
    /// How long a request waits for memory before it gets 429: long enough to find and close stalled connections.
    pub memory_wait: Duration,
    /// How long a read or write waits for a permit before it gets 429.
    pub queue_wait: Duration,
    /// Most pods and workloads that wait for the scheduler or their controller before new ones get 429.
    pub backlog_max: usize,
    /// The shortest life of a watch without `timeoutSeconds`; a random one up to twice as long, so that watches do not
    /// end together.
    pub watch_min: Duration,
    /// How often a watch checks that this master has a quorum, and gets a bookmark if it allows them.
    pub bookmark_every: Duration,
    /// How long a read waits for a revision that this master has not reached; upstream's.
    pub future_wait: Duration,
    /// How long open requests may take once the server stops.
    pub drain: Duration,
    /// The address ranges of Services, until the cluster has a ServiceCIDR.
    pub service_ranges: Vec<AddressRange>,
    /// The range of node ports.
    pub node_ports: RangeInclusive<u16>,
    /// The audit log.
    pub audit: Option<Arc<audit::Log>>,
}

impl Options {
    /// The same options with no more connections and watches than the memory allows. Idle ones reserve none.
    pub(crate) fn within_memory(mut self) -> Self {
        self.connections_max = self.connections_max.min(self.in_flight_bytes_max / BYTES_PER_CONNECTION);
        self.longrunning_max = self.longrunning_max.min(self.in_flight_bytes_max / BYTES_PER_WATCH);
        self
    }

    /// The memory that is set aside for the receive buffers of large writes that wait for their turn.
    pub(crate) fn waiting_bodies_bytes(&self) -> usize {
        self.in_flight_bytes_max / 8
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connections_max: 8192,
            head_deadline: Duration::from_secs(75),
            body_bytes_max: 3 * 1024 * 1024,
            request_deadline: Duration::from_secs(30),
            request_deadline_max: Duration::from_secs(60),
            reads_max: 400,
            writes_max: 200,
            longrunning_max: 16_384,
            in_flight_bytes_max: 512 << 20,
            memory_wait: Duration::from_secs(5),
            queue_wait: Duration::from_secs(1),
            backlog_max: 20_000,
            watch_min: Duration::from_secs(30 * 60),
            bookmark_every: Duration::from_secs(60),
            future_wait: Duration::from_secs(3),
            drain: Duration::from_secs(4),
            service_ranges: SERVICE_RANGE.parse().into_iter().collect(),
            node_ports: NODE_PORT_RANGE,
            audit: None,
        }
    }
}

//! The state of a DRBD device, in DRBD's terms.

/// The state of a backing disk, from worst to best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    /// It was detached after an I/O error. A failed flush counts too, although DRBD only logs that.
    Diskless,
    /// It is new, or its resynchronization is incomplete.
    #[default]
    Inconsistent,
    /// It is known to lack writes.
    Outdated,
    /// It was up to date when it was last attached.
    Consistent,
    /// DRBD knows of no write that it lacks. A disconnected secondary stays in this state while it falls behind.
    UpToDate,
}

/// The state of the connection to the peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Connection {
    /// It neither makes nor accepts connections.
    #[default]
    StandAlone,
    /// It waits for its peer, also after a connection was lost.
    Connecting,
    /// Writes are replicated, and a resynchronization may be running.
    Connected,
}

/// A configured device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether it can be mounted.
    pub is_primary: bool,
    /// Whether I/O is suspended, because a primary has lost its peer.
    pub is_suspended: bool,
    /// Its connection.
    pub connection: Connection,
    /// Its disk.
    pub disk: DiskState,
    /// The peer's disk; `None` if that is unknown.
    pub peer_disk: Option<DiskState>,
    /// Whether it has a bitmap UUID: it has begun a data generation that the peer lacks.
    pub has_new_generation: bool,
}

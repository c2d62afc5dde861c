//! The timers of masters in tests and campaigns.

use serde_json::{Value, json};

/// The timers of a master, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// Heartbeat.
    pub heartbeat: u64,
    /// Shortest election timeout.
    pub election_min: u64,
    /// Longest election timeout.
    pub election_max: u64,
    /// Silence after which a node is NotReady.
    pub node_grace: u64,
}

impl Timers {
    /// Those of `config/master.yaml`: for measurements, and for tests of failover, lost nodes and restarts of several masters.
    pub const PRODUCTION: Self = Self { heartbeat: 60, election_min: 150, election_max: 350, node_grace: 4_000 };

    /// For all other tests: on loaded cores the leader stays, and nodes stay Ready. An only master elects itself at once
    /// whatever its timers are, so a cluster starts no later.
    pub const CALM: Self = Self { election_min: 2_500, election_max: 3_000, node_grace: 12_000, ..Self::PRODUCTION };

    /// The value of `timers` in a master's configuration.
    pub fn configuration(self) -> Value {
        json!({
            "heartbeatMs": self.heartbeat, "electionMsMin": self.election_min, "electionMsMax": self.election_max,
            "nodeGraceMs": self.node_grace,
        })
    }
}

//! Who gets memory, and who loses it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

/// The largest reservation that is small. Ordinary gets, writes and watch events are.
pub const SMALL_BYTES: usize = 64 << 10;
/// A caller that holds no more than this gets small reservations even from a budget that is used up.
const LIGHT_CALLER_BYTES: usize = 256 << 10;
/// How long a connection is observed before it counts as stalled.
pub const OBSERVATION: Duration = Duration::from_secs(2);
/// A connection is stalled if it needs more observations than this to transfer as much as it holds: a minute, which is
/// the longest that a request may take.
const OBSERVATIONS_MAX: u64 = 30;

/// The state of the budget as one caller sees it.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    /// The bytes that the caller holds.
    pub held: usize,
    /// The bytes that nobody holds.
    pub free: usize,
    /// The size of the whole budget.
    pub budget: usize,
}

impl Share {
    /// Whether the caller may reserve `bytes` more. Small reservations have a higher limit: a caller's large lists do
    /// not block the renewal of its Lease.
    pub fn allows(self, bytes: usize) -> bool {
        if bytes <= SMALL_BYTES {
            return self.held <= LIGHT_CALLER_BYTES.max(2 * self.free);
        }
        self.left_for_others() + bytes <= self.free
    }

    /// The bytes that a large reservation has to leave free: as many as the caller holds, so a single one gets half of the
    /// budget. In the last quarter it is eight times as many, so dozens of heavy callers leave room for a large write.
    pub fn left_for_others(self) -> usize {
        self.held.max((8 * self.held).min(self.budget / 4))
    }

    /// Whether the caller may reserve `bytes` that its request can do without.
    pub fn allows_optional(self, bytes: usize) -> bool {
        self.held + bytes <= self.free / 4
    }
}

/// The most that one reservation counts as. A larger request can therefore run, but a caller runs only one at a time.
pub fn reservation_max(budget: usize) -> usize {
    budget / 8 * 3
}

/// Whether a connection is stalled that held `held` bytes during an observation, and sent or received `transferred`.
pub fn is_stalled(held: usize, transferred: u64) -> bool {
    transferred * OBSERVATIONS_MAX < held as u64
}

/// Bytes that a caller waits for, or that a stalled connection of the caller holds.
#[derive(Debug, Clone)]
pub struct Claim {
    pub caller: Arc<str>,
    /// All bytes that the caller holds.
    pub caller_held: usize,
    pub bytes: usize,
}

/// The stalled connections to close: those of the heaviest callers first, and only as many as the `waiting` callers
/// need. Nobody loses a connection for the sake of a heavier caller.
pub fn victims<T>(mut stalled: Vec<(Claim, T)>, waiting: &[Claim]) -> Vec<T> {
    stalled.sort_by_key(|(claim, _)| Reverse((claim.caller_held, claim.bytes)));
    let mut victims = Vec::new();
    let mut freed = 0;
    for (claim, connection) in stalled {
        let is_entitled = |waiter: &&Claim| waiter.caller == claim.caller || waiter.caller_held <= claim.caller_held;
        let needed: usize = waiting.iter().filter(is_entitled).map(|waiter| waiter.bytes).sum();
        if freed < needed {
            freed += claim.bytes;
            victims.push(connection);
        }
    }
    victims
}

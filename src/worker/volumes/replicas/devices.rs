//! Reads `/proc/drbd` for all replicas of the node, and keeps what should wake their workers.

use std::collections::BTreeMap;
use std::time::Duration;

use replica_model::drbd::{Connection, Status};

use crate::drbd::Listed;

/// How often `/proc/drbd` is read while the node has replicas.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After this many readings without traffic, a device that waits for its peer is silent.
const SILENT_POLLS: u32 = 10;

/// A device without the counters that change with every write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeviceState {
    pub status: Status,
    /// See [`Listed::percent`].
    pub percent: Option<u8>,
    /// See [`Listed::is_comparing`].
    pub is_comparing: bool,
    /// Whether it has waited five seconds for answers of its connected peer, and exchanged no data meanwhile.
    pub is_silent: bool,
}

/// The devices by minor number.
pub(super) type Devices = BTreeMap<u32, DeviceState>;

/// For each device that waits for its peer: its traffic so far, and in how many readings that has not changed.
#[derive(Default)]
pub(super) struct Silences(BTreeMap<u32, (u64, u32)>);

impl Silences {
    /// Takes the next reading.
    pub fn update(&mut self, listing: &BTreeMap<u32, Listed>) -> Devices {
        let before = std::mem::take(&mut self.0);
        let mut devices = Devices::new();
        for (minor, listed) in listing {
            let mut polls = 0;
            if listed.status.connection == Connection::Connected && listed.unanswered > 0 {
                if let Some((traffic_kib, earlier)) = before.get(minor)
                    && *traffic_kib == listed.traffic_kib
                {
                    polls = earlier.saturating_add(1);
                }
                self.0.insert(*minor, (listed.traffic_kib, polls));
            }
            let Listed { status, percent, is_comparing, .. } = *listed;
            devices.insert(*minor, DeviceState { status, percent, is_comparing, is_silent: polls >= SILENT_POLLS });
        }
        devices
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_is_silent_only_while_it_waits_without_traffic() {
        let is_silent = |unanswered: u64, kib_per_poll: u64| {
            let status = Status { connection: Connection::Connected, ..Status::default() };
            let mut silences = Silences::default();
            (0..=u64::from(SILENT_POLLS)).any(|poll| {
                let listed = Listed { status, unanswered, traffic_kib: poll * kib_per_poll, ..Listed::default() };
                silences.update(&BTreeMap::from([(7800, listed)]))[&7800].is_silent
            })
        };
        assert_eq!([is_silent(1, 0), is_silent(1, 4), is_silent(0, 0)], [true, false, false]);
    }
}

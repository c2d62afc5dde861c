//! Mass failures: when too many nodes become unreachable at once, the network or the masters are more likely at fault
//! than the nodes, and no pod is evicted. Pure.
//!
//! Upstream (`controller/nodelifecycle`) slows evictions down per zone at 55 % and stops them when all zones are down.

use std::time::Duration;

/// A mass failure is one of more than this percentage of all nodes.
const SHARE_MAX: usize = 55;
/// In a smaller cluster there are no mass failures: one of two nodes may well be down.
const NODES_MIN: usize = 3;

/// Whether there is a mass failure.
#[derive(Debug, Default)]
pub(super) struct MassFailure {
    active: bool,
}

impl MassFailure {
    /// Updates it by the time since the last heartbeat of each node; returns whether there is a mass failure.
    ///
    /// It begins with the first unreachable node, and counts those that will soon be unreachable as well, so that no
    /// pod is evicted before its extent is known. Nodes that became unreachable much earlier do not count. It ends when
    /// half of the nodes are back.
    pub fn update(&mut self, silences: &[Duration], grace: Duration) -> bool {
        let suspect = grace / 2;
        let missing = silences.iter().filter(|silence| **silence >= suspect).count();
        if self.active {
            self.active = missing * 2 > silences.len();
        } else {
            let together = silences.iter().filter(|silence| **silence >= suspect && **silence <= grace * 2).count();
            let unreachable = silences.iter().any(|silence| *silence >= grace);
            self.active = unreachable && silences.len() >= NODES_MIN && together * 100 > silences.len() * SHARE_MAX;
        }
        self.active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mass_failure_lasts_until_half_of_the_nodes_are_back() {
        let grace = Duration::from_secs(4);
        // Tenths of seconds since the last heartbeats, and whether there is a mass failure before and after.
        let rows: [(&[u64], bool, bool); 15] = [
            (&[0, 0, 45], false, false),
            (&[0, 45], false, false),
            (&[45, 45], false, false),
            (&[0, 35, 41], false, true),
            (&[35, 35, 41], false, true),
            (&[0, 10, 41], false, false),
            (&[35, 35, 35], false, false),
            (&[0, 900, 45], false, false),
            (&[0, 0, 45, 45], false, false),
            (&[0, 45, 45, 45], false, true),
            (&[45, 45, 900], true, true),
            (&[0, 900, 900], true, true),
            (&[0, 0, 900], true, false),
            (&[0, 0, 900, 900], true, false),
            (&[], true, false),
        ];
        for (silences, before, after) in rows {
            let silences: Vec<Duration> = silences.iter().map(|tenths| Duration::from_millis(tenths * 100)).collect();
            let mut failure = MassFailure { active: before };
            assert_eq!(failure.update(&silences, grace), after, "{silences:?} {before}");
        }
    }
}

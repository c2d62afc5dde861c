//! The compact watches of agents under seeded faults: a scope of its own, without the log.
//!
//! Services, EndpointSlices and Nodes change at random. A node follows each kind with a model of a reflector, through
//! masters that lag, compact their history, and are of this release or of one without compact watches. Watches break
//! after any event and resume on any master. Events are encoded and decoded by the real code, and travel as JSON text.
//!
//! `view-differs`: after each list and event, the node has what plain objects give at the revision that it has reached.
//! A drain relies on this.
//!
//! `revision-lags`: a node that has all events of a master has reached the revision of every EndpointSlice there.
//!
//! `needless-list`: only a compacted history or a rollback makes the node list again.
//!
//! `wrong-slice`: after a rollback that the node has not noticed, an event never gives it a slice that never existed.

mod objects;
mod world;

use world::World;

/// A bug that a run can have on purpose, to show that an invariant can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Bug {
    /// A batch has only the last event of each object
    BatchIsMerged,
    /// A change of a slice that only raises its revision has no event
    UnchangedSliceIsOmitted,
    /// A node applies a change to whichever revision of the slice it has
    BaseIsIgnored,
    /// A watch resumes before the last event that the node has applied
    EventIsRepeated,
}

/// The name of a broken invariant, with the details.
type Checked = Result<(), String>;

/// Runs seeds, and returns whether all invariants held. A single seed prints its trace.
pub fn search(from: u64, seeds: u64, bug: Option<Bug>) -> bool {
    for seed in from..from.saturating_add(seeds) {
        if let Err(violation) = World::new(seed, bug, seeds == 1).run() {
            println!("seed {seed}: {violation}");
            return false;
        }
    }
    println!("{seeds} seeds from {from}: no violation");
    true
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    const SEEDS: u64 = 400;

    #[test]
    fn seeds_violate_no_invariant() {
        assert!(search(0, SEEDS, None));
    }

    #[test]
    fn seeds_find_every_planted_bug() {
        for bug in Bug::value_variants() {
            let expected = match bug {
                Bug::BatchIsMerged => "view-differs",
                Bug::UnchangedSliceIsOmitted => "revision-lags",
                Bug::BaseIsIgnored => "wrong-slice",
                Bug::EventIsRepeated => "needless-list",
            };
            let mut violations = (0..SEEDS).filter_map(|seed| World::new(seed, Some(*bug), false).run().err());
            assert!(violations.any(|violation| violation.starts_with(expected)), "{bug:?}");
        }
    }
}

//! Finds damaged masters, and decides when the others may refill one.
//!
//! A master finds its own damage in three ways:
//!
//! - At its start its files do not open, or its rows do not have the digest that was stored with them.
//! - `comparison`: every second it asks the others for their digests at entries that it has applied.
//! - `scrub`: it reads its database slowly, and compares the rows with the state in memory.
//!
//! A master whose state differs from that of a quorum halts at once, unless a release may be the cause (`releases`). One
//! whose disk alone is damaged has a good state in memory, perhaps the only one, so it halts only if the others can go on
//! without it.
//!
//! A halted master asks the others (`applicant`) until they prove that they need nothing of its data (`clearance`). Its
//! owner then replaces the data by a storage that [`Clearance::prepare`] has written, and starts it again. From there on
//! it is a master that was rolled back (see `rollback`): the leader refills it, and until it has caught up it votes
//! only if all voters answer. It keeps its id, so no membership change is needed.
//!
//! A master that loses files while it runs needs no other master: it writes them again from memory (`salvage`).
//!
//! The checks have three gaps. Damage to the index of a table file, or to the last 32 KiB of the write-ahead log, may
//! stay hidden in a cache until the next start. A leader whose state differs withholds snapshots only for a minute
//! after a comparison has contradicted it, and forgets that when it restarts. After a crash, an unreadable database
//! hides the master's last 30 seconds: if the others have lost exactly those writes, the master is repaired, and the
//! writes remain only in the damaged files that were set aside.

mod applicant;
mod checkpoints;
mod clearance;
pub mod comparison;
mod findings;
pub mod message;
mod releases;
pub mod salvage;
pub mod scrub;

pub use applicant::{Applicant, Denial};
pub use checkpoints::Checkpoints;
pub use clearance::{Clearance, LastKnown};
pub use findings::Findings;
pub use releases::RepairOptions;
pub use salvage::Salvage;

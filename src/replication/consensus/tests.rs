//! Clusters of masters in one process, over real sockets and disks. Each master has a runtime of its own, so that it
//! can be killed like a process. Tests of timing and of faults that need no real files are in `chaos/simulator/plans`.

pub(crate) mod cluster;
mod disk_failure;
mod pipelining;
mod reads_and_writes;
mod released;
mod rollbacks;
mod snapshots;
mod suite;

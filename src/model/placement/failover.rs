//! The annotations of failover leases, by which the leader and an agent agree on when a pod has stopped.

/// On a StatefulSet, its pod template or a StorageClass: with the value [`LEASE`], opts in.
pub const OPT_IN: &str = "barque.io/failover";
/// The parameter of a StorageClass with the same meaning.
pub const CLASS_PARAMETER: &str = "failover";
/// The value that opts in.
pub const LEASE: &str = "lease";
/// On a pod: the leader asks its agent to run it under a lease.
pub const REQUESTED: &str = "barque.io/failover-requested";
/// On a node's Lease: the uids of the pods that its agent stops unless it renews the Lease, separated by commas.
pub const PODS: &str = "barque.io/failover-pods";
/// On a node's Lease: the milliseconds after this renewal by which those pods have stopped.
pub const STOPPED_AFTER_MS: &str = "barque.io/failover-stopped-after-ms";
/// On a node's Lease: the `renewTime` that the other two belong to. An older agent renews the Lease and leaves them.
pub const RENEW_TIME: &str = "barque.io/failover-renew-time";

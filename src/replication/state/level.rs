//! The level of a cluster: which commands, formats and rules of [`State::apply`](crate::State::apply) all of its masters
//! know.
//!
//! Masters of two releases run side by side during an upgrade, and replay the same log. So what a release adds begins
//! only once the level is raised, which an administrator does when every master knows it (`barque upgrade finish`).
//! Until then masters of the older release can come back. A new cluster starts at the newest level of its founder.
//! The level is a record in the state ([`objects::records::level`]).

/// The newest level that this release knows. Each one is described here, with the first release that has it.
///
/// A level that has been released never changes: a new command, format or rule needs the next one. A release
/// that adds none keeps the level of the one before it.
///
/// 1. Release 0.1.0; without a record a cluster is at this level.
/// 2. Release 0.3.0: [`NETWORK_POLICIES`], [`FLOATING_ADDRESSES`], [`POD_ENCRYPTION`] and [`JOURNAL`].
/// 3. Release 0.4.0: [`PROTECTION_FINALIZERS`], [`DIGESTS`], [`RUNTIME_HANDLERS`], [`BACKUP_STORE`],
///    [`REPLICATED_VOLUMES`] and [`ACCESS_RECORDS`].
/// 4. Release 0.5.0: [`BACKUP_RUNS`], [`CHECKED_RESTORES`], [`UNSUPPORTED_COLUMNS`], [`JOURNAL_BUDGET`], [`SITE_SUCCESSION`],
///    [`TOKEN_ISSUERS`], [`MOVES`], [`ROLLBACKS`], [`NOTIFICATIONS`], [`IMAGES`] and [`MAINTENANCE`].
pub const LEVEL: u32 = 4;

/// The level from which NetworkPolicies are enforced. Older masters cannot serve them to agents.
pub const NETWORK_POLICIES: u32 = 2;

/// The level from which floating addresses are allocated and announced. Older leaders would not maintain them.
pub const FLOATING_ADDRESSES: u32 = 2;

/// The level from which pod traffic can be encrypted. Older masters would not tell agents of the switch.
pub const POD_ENCRYPTION: u32 = 2;

/// The level from which the journal is kept. Older masters can read neither its rows nor the origin of an edit.
pub const JOURNAL: u32 = 2;

/// The level from which storage objects get their protection finalizers at creation. Older leaders would never remove
/// that of a VolumeAttributesClass.
pub const PROTECTION_FINALIZERS: u32 = 3;

/// The level from which masters store and compare the digests of their states, and repair themselves. Older masters have
/// no digest.
pub const DIGESTS: u32 = 3;

/// The level from which a node refuses a pod whose runtime handler it lacks. Older releases ran such pods.
pub const RUNTIME_HANDLERS: u32 = 3;

/// The level from which backups to a store can be enabled. Older masters would neither run them nor serve the nodes.
pub const BACKUP_STORE: u32 = 3;

/// The level from which volumes are replicated. Older masters would not answer their nodes.
pub const REPLICATED_VOLUMES: u32 = 3;

/// The level from which credentials are recorded and can be revoked. Older masters would ignore those records.
pub const ACCESS_RECORDS: u32 = 3;

/// The level from which a backup run can be cancelled, and a pod's claims are backed up together. Older leaders know neither.
pub const BACKUP_RUNS: u32 = 4;

/// The level from which a restore is checked before it stops a pod, and can skip damaged files. Older leaders know neither.
pub const CHECKED_RESTORES: u32 = 4;

/// The level from which a cluster withdraws in favor of its successor, or only reads another cluster's store. Older leaders
/// would announce its addresses again, and write to that store.
pub const SITE_SUCCESSION: u32 = 4;

/// The level from which a CRD may have a printed column with an unsupported path. Older masters would not serve its kind.
pub const UNSUPPORTED_COLUMNS: u32 = 4;

/// The level from which the journal's size follows the smallest master's memory. Older masters would keep more entries.
pub const JOURNAL_BUDGET: u32 = 4;

/// The level from which the tokens that a user issues name that user, and can be revoked. Older masters would accept them.
pub const TOKEN_ISSUERS: u32 = 4;

/// The level from which pods are moved and rebalanced. An older leader would delete a replacement as a surplus pod.
pub const MOVES: u32 = 4;

/// The level from which Deployments roll back. An older leader would scale the failed revision up again.
pub const ROLLBACKS: u32 = 4;

/// The level from which notifications can be enabled. An older leader would send none.
pub const NOTIFICATIONS: u32 = 4;

/// The level from which images are imported, and exchanged between nodes. Older masters would not resolve an imported name.
pub const IMAGES: u32 = 4;

/// The level from which the leader reboots and upgrades machines. An older leader would abandon an operation halfway.
pub const MAINTENANCE: u32 = 4;

/// The newest level that this process knows.
pub fn known() -> u32 {
    #[cfg(feature = "testing")]
    if let Some(level) = testing::level() {
        return level;
    }
    LEVEL
}

/// A later release, played by this one.
#[cfg(feature = "testing")]
mod testing {
    use std::sync::OnceLock;

    /// The environment variable that names its level.
    const VARIABLE: &str = "BARQUE_TEST_LEVEL";

    pub fn level() -> Option<u32> {
        static LEVEL: OnceLock<Option<u32>> = OnceLock::new();
        *LEVEL.get_or_init(|| std::env::var(VARIABLE).ok()?.parse().ok())
    }
}

//! The versions that `barque version` prints. A client reports them too, although it has neither an API server nor a data
//! folder.

#[cfg(feature = "testing")]
mod testing;

/// The Kubernetes version whose API is served.
pub const KUBERNETES: &str = "v1.37.0";

/// The format of a master's data folder. Raised when an older release could not read the new one.
pub const DATA_FORMAT: u32 = 1;

/// The release of this program, such as `0.5.0`.
pub fn release() -> &'static str {
    #[cfg(feature = "testing")]
    if let Some(release) = testing::release() {
        return release;
    }
    env!("CARGO_PKG_VERSION")
}

/// A defect that a development build can be told to have, so that tests get a bad release to upgrade to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Master and agent exit soon after their start.
    Exit,
    /// Master and agent never become ready.
    Hang,
    /// A master exits when it leads.
    ExitAsLeader,
    /// Only the agent exits, and only on a machine without a master.
    ExitAsNode,
    /// A master computes another state from the log.
    Diverge,
}

/// Whether this program has a planted defect. Always false in a released program.
pub fn has_fault(fault: Fault) -> bool {
    #[cfg(feature = "testing")]
    let planted = testing::fault();
    #[cfg(not(feature = "testing"))]
    let planted = None;
    planted == Some(fault)
}

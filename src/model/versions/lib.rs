//! The versions that `barque version` prints beside the release. A client reports them too, although it has neither an
//! API server nor a data folder.

/// The Kubernetes version whose API is served.
pub const KUBERNETES: &str = "v1.37.0";

/// The format of a master's data folder. Raised when an older release could not read the new one.
pub const DATA_FORMAT: u32 = 1;

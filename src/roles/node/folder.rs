//! The places in a node's data folder.

use std::path::{Path, PathBuf};

/// Where the agent of a node with this data folder keeps its own.
pub fn agent_folder(dir: &Path) -> PathBuf {
    dir.join("agent")
}

/// The file of a node's record.
pub(crate) fn record_path(dir: &Path) -> PathBuf {
    dir.join("node.json")
}

/// Where simulated containers of the node in `dir` are kept.
pub fn sim_folder(dir: &Path) -> PathBuf {
    dir.join("sim")
}

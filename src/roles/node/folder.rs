//! The places in a node's data folder.

use std::path::{Path, PathBuf};

use base::files::{DiskError, replace_file};

/// An empty file that exists if the agent has last run with simulated containers.
const SIMULATED: &str = "simulated";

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

/// Whether the agent in `dir` has last run with simulated containers. A flag or a missing Docker may have caused that, so
/// its configuration file does not tell.
pub fn was_simulated(dir: &Path) -> bool {
    dir.join(SIMULATED).exists()
}

/// Records the answer of [`was_simulated`].
pub(crate) fn record_runtime(dir: &Path, is_simulated: bool) -> Result<(), DiskError> {
    let path = dir.join(SIMULATED);
    match (was_simulated(dir), is_simulated) {
        (false, true) => replace_file(&path, b""),
        (true, false) => std::fs::remove_file(&path).map_err(DiskError::of("remove", &path)),
        _ => Ok(()),
    }
}

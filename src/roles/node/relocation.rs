//! Makes the copy of a node's data folder a node of another cluster.

use std::path::Path;

use base::files::DiskError;

use crate::Error;
use crate::folder::{agent_folder, record_path, sim_folder};
use crate::join::{Record, known};

/// Moves the node in this folder, which is a copy, to another cluster of the same authorities, and removes what the
/// folder holds of the original's containers and masters.
pub fn relocate(dir: &Path, cluster: &str, masters: &[String]) -> Result<(), Error> {
    let Some(known) = known(dir)? else { return Ok(()) };
    for file in ["seen.json", "masters.json", "epoch.json", "unknown-pods.json"] {
        let path = agent_folder(dir).join(file);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(DiskError::of("remove", &path)(error).into());
            }
            _ => {}
        }
    }
    let containers = sim_folder(dir);
    if containers.exists() {
        std::fs::remove_dir_all(&containers).map_err(DiskError::of("remove", &containers))?;
    }
    Ok(configuration::write(
        &record_path(dir),
        &Record { cluster: cluster.to_owned(), masters: masters.to_vec(), ..known },
    )?)
}

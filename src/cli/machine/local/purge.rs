//! Which files in the folder of a local cluster are the cluster's. The folder may hold the user's files too
//! (`barque up --dir .`): `barque up` takes none of them over, and `barque down --delete-data` deletes none.

use std::io::ErrorKind;
use std::path::Path;

use commands::files::remove_if_present;
use commands::kubeconfig;

use crate::Error;
use crate::local::layout::{self, GATEWAY, Layout};

/// What may be prepared in the folder of a process before its first start: its configuration, and mounts for volumes.
const PREPARED: [&str; 3] = ["config.json", "agent", "lost+found"];

fn process_names(layout: &Layout) -> impl Iterator<Item = &str> {
    layout.masters.iter().map(|it| &*it.name).chain(layout.nodes.iter().map(|it| &*it.name)).chain([GATEWAY])
}

/// Checks that the folders of a new cluster's processes are not in use.
pub fn check_vacant(dir: &Path, layout: &Layout) -> Result<(), Error> {
    for folder in process_names(layout).map(|name| layout::process_dir(dir, name)) {
        let mut entries = match std::fs::read_dir(&folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries.map_err(Error::file("read", &folder))?,
        };
        if entries.any(|entry| !entry.is_ok_and(|entry| PREPARED.iter().any(|name| entry.file_name() == *name))) {
            return Err(Error::Occupied(folder));
        }
    }
    Ok(())
}

/// Deletes the cluster's files, and the folder if nothing else is in it. Returns whether other files were kept.
pub fn delete(dir: &Path, layout: &Layout) -> Result<bool, Error> {
    for folder in process_names(layout).map(|name| layout::process_dir(dir, name)) {
        match std::fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::file("remove", &folder)(error)),
            _ => {}
        }
    }
    kubeconfig::remove(&layout::kubeconfig_path(dir))?;
    // The layout is last: an interrupted purge can be repeated.
    for file in ["kubeconfig.epoch", "place.json", "cluster.json"] {
        remove_if_present(&dir.join(file))?;
    }
    // An empty folder that stays is a mount point or a link.
    Ok(std::fs::remove_dir(dir).is_err_and(|error| error.kind() == ErrorKind::DirectoryNotEmpty))
}

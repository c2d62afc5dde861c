//! Where Docker stores images and writable layers.
//!
//! The classic store is in Docker's `data-root`. The containerd store is in containerd's root, which the API does not name.
//! The mount of a running sandbox shows it. A node without pods needs it too, and finds it among containerd's open files.

use std::path::{Path, PathBuf};

use tokio::fs;
use tokio::net::UnixStream;

use crate::limits::QUERY_DEADLINE;

/// The `driver-type` of the containerd store, and the prefix of each snapshotter's directory in containerd's root.
const SNAPSHOTTER: &str = "io.containerd.snapshotter.v1";
/// A file in that root which containerd always has open.
const DATABASE: &str = "io.containerd.metadata.v1.bolt/meta.db";

/// Whether an engine with this `DriverStatus` stores images in containerd.
pub(super) fn is_containerd(driver_status: &[Vec<String>]) -> bool {
    driver_status.iter().any(|entry| *entry == ["driver-type", SNAPSHOTTER])
}

/// The directory of the containerd store, from `Driver`, `DriverStatus` and `Containerd.Address` in the engine's info.
/// `None` for the classic store, and if this process may not inspect containerd.
pub async fn image_dir(driver: &str, driver_status: &[Vec<String>], containerd_socket: &str) -> Option<PathBuf> {
    if !is_containerd(driver_status) {
        return None;
    }
    let root = tokio::time::timeout(QUERY_DEADLINE, containerd_root(containerd_socket)).await.ok()??;
    let snapshotter = root.join(format!("{SNAPSHOTTER}.{driver}"));
    Some(if fs::metadata(&snapshotter).await.is_ok() { snapshotter } else { root })
}

async fn containerd_root(socket: &str) -> Option<PathBuf> {
    let pid = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?;
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).await.ok()?;
    while let Some(descriptor) = descriptors.next_entry().await.ok()? {
        if let Ok(file) = fs::read_link(descriptor.path()).await
            && file.ends_with(DATABASE)
        {
            return file.ancestors().nth(2).map(Path::to_owned);
        }
    }
    None
}

/// The snapshotter's directory, from the directory in `/proc` of a sandbox's process.
pub(super) async fn dir_of_process(process: &Path) -> Option<PathBuf> {
    snapshotter_dir(&fs::read(process.join("mountinfo")).await.ok()?)
}

fn snapshotter_dir(mountinfo: &[u8]) -> Option<PathBuf> {
    let root = base::mountinfo::parse(mountinfo).find(|mount| mount.point() == Path::new("/"))?;
    let layer = root.path_option("upperdir")?;
    layer.ancestors().find(|dir| dir.ends_with("snapshots"))?.parent().map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshotter_directory_is_found_above_the_writable_layer() {
        for (options, expected) in [
            ("rw,upperdir=/snapshots/overlayfs/snapshots/7/fs", Some("/snapshots/overlayfs")),
            ("rw,upperdir=/var/lib/docker/overlay2/a/diff", None),
            ("rw", None),
        ] {
            let mountinfo = format!("1 0 0:1 / / ro - overlay overlay {options}\n");
            assert_eq!(snapshotter_dir(mountinfo.as_bytes()), expected.map(PathBuf::from), "{options}");
        }
    }

    #[tokio::test]
    async fn containerd_store_is_found_by_the_open_database_of_the_sockets_process() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let (socket, database) = (root.join("socket"), root.join(DATABASE));
        std::fs::create_dir(database.parent().unwrap()).unwrap();
        let _open = (std::fs::File::create(database).unwrap(), tokio::net::UnixListener::bind(&socket).unwrap());
        let (status, socket) = ([vec!["driver-type".to_owned(), SNAPSHOTTER.to_owned()]], socket.to_str().unwrap());
        assert_eq!(image_dir("overlayfs", &status, socket).await, Some(root));
        assert_eq!(image_dir("overlay2", &[], socket).await, None);
    }
}

//! Files that the agent mounts into containers beside their volumes: `/etc/hosts`, `/etc/resolv.conf`, and termination
//! messages.

use crate::atomic_writer::create_public_folder;
use crate::pod_folders::PodFolders;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::PathBuf;

/// The longest termination message of a container, as upstream.
const TERMINATION_MESSAGE_BYTES_MAX: u64 = 4096;

/// The folder of termination messages in a pod's folder.
const TERMINATION_MESSAGES: &str = "words";

/// Writes a pod's file for the path `inside` its containers, and returns its path on the node. Running containers have
/// it mounted, so it is written in place, and only when it changes: a full disk then takes nothing away.
pub fn managed_file(folder: &PodFolders, uid: &str, inside: &str, content: &str) -> io::Result<PathBuf> {
    let path = managed_file_path(folder, uid, inside);
    if let Some(parent) = path.parent() {
        create_public_folder(parent)?;
    }
    if !fs::read(&path).is_ok_and(|bytes| bytes == content.as_bytes()) {
        fs::write(&path, content)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644))?;
    }
    Ok(path)
}

/// Where [`managed_file`] writes.
pub fn managed_file_path(folder: &PodFolders, uid: &str, inside: &str) -> PathBuf {
    folder.pod_dir(uid).join(inside.trim_start_matches('/'))
}

/// Creates the file for a container's termination message, and returns its path.
pub fn termination_message_file(folder: &PodFolders, uid: &str, container: &str, attempt: u32) -> io::Result<PathBuf> {
    let messages = folder.pod_dir(uid).join(TERMINATION_MESSAGES);
    create_public_folder(&messages)?;
    let path = messages.join(format!("{container}-{attempt}"));
    let file = fs::OpenOptions::new().write(true).create(true).truncate(false).mode(0o666).open(&path)?;
    file.set_permissions(fs::Permissions::from_mode(0o666))?;
    Ok(path)
}

/// The termination message of a container; empty without one.
pub fn read_termination_message(folder: &PodFolders, uid: &str, container: &str, attempt: u32) -> io::Result<String> {
    let path = folder.pod_dir(uid).join(TERMINATION_MESSAGES).join(format!("{container}-{attempt}"));
    let mut bytes = Vec::new();
    match fs::File::open(&path) {
        Ok(file) => file.take(TERMINATION_MESSAGE_BYTES_MAX).read_to_end(&mut bytes)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error),
    };
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

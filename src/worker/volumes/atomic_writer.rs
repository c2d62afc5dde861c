//! Atomic updates of a volume's files: a reader sees all of the old ones or all of the new ones (upstream's
//! `AtomicWriter`).
//!
//! The files lie in a folder of their own, to which the link `..data` points, and each visible name is a link through
//! `..data`. An update makes a new folder and renames a new `..data` over the old one. Programs that watch for changes
//! rely on this layout.
//!
//! Mount points of other volumes are real files and folders beside the links: the kernel would detach a mount in the
//! folder that an update deletes.

use crate::payload::{Payload, is_inside};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink};
use std::path::Path;

/// The link to the folder with the current files.
pub(crate) const CURRENT: &str = "..data";
const NEXT: &str = "..data_tmp";

/// Makes the folder `root` show exactly these files, and returns whether anything changed. `group` may read them, if
/// given.
pub(crate) fn write(root: &Path, payload: &Payload, group: Option<u32>, stamp: &str) -> io::Result<bool> {
    create_public_folder(root)?;
    if is_current(root, payload) {
        // An agent may have ended between the files and their links.
        show(root)?;
        return Ok(false);
    }
    let folder_name = format!("..{stamp}");
    let folder = root.join(&folder_name);
    if let Err(error) = fill(&folder, payload, group) {
        // Incomplete files are of no use, and take room on a disk that may be full.
        let _ = fs::remove_dir_all(&folder);
        return Err(error);
    }
    let previous = fs::read_link(root.join(CURRENT)).ok();
    let next = root.join(NEXT);
    let _ = fs::remove_file(&next);
    symlink(&folder_name, &next)?;
    fs::rename(&next, root.join(CURRENT))?;
    show(root)?;
    if let Some(previous) = previous.filter(|previous| previous.to_str() != Some(&folder_name)) {
        let _ = fs::remove_dir_all(root.join(previous));
    }
    Ok(true)
}

/// Creates a mount point, and its parents, in the place of any links of those names.
pub(crate) fn add_mount_point(root: &Path, relative: &Path, is_folder: bool) -> io::Result<()> {
    if !relative.to_str().is_some_and(is_inside) {
        return Ok(());
    }
    let (mut path, mut parts) = (root.to_owned(), relative.iter().peekable());
    while let Some(part) = parts.next() {
        path.push(part);
        let is_folder = is_folder || parts.peek().is_some();
        match fs::symlink_metadata(&path) {
            Ok(found) if !found.is_symlink() && found.is_dir() == is_folder => continue,
            Ok(found) if found.is_dir() => fs::remove_dir(&path)?,
            Ok(_) => fs::remove_file(&path)?,
            Err(_) => {}
        }
        if is_folder {
            create_public_folder(&path)?;
        } else {
            fs::File::create_new(&path)?;
        }
    }
    show(root)
}

/// Makes the current files visible in `root`, and removes the links to those that are gone. Containers without the inner
/// mounts see the files too: a folder with a mount point gets links of its own, and a file that is one gets a copy.
fn show(root: &Path) -> io::Result<()> {
    // A visible folder, and the path from it to its files.
    let mut folders = vec![(root.to_owned(), Path::new(CURRENT).to_owned())];
    while let Some((folder, to_files)) = folders.pop() {
        let files = folder.join(&to_files);
        for entry in fs::read_dir(&folder)?.flatten() {
            let (name, kind) = (entry.file_name(), entry.file_type()?);
            if folder == root && name.as_encoded_bytes().starts_with(b"..") {
                continue;
            }
            if kind.is_dir() {
                folders.push((entry.path(), Path::new("..").join(&to_files).join(name)));
            } else if kind.is_file() {
                copy_in_place(&files.join(name), &entry.path())?;
            } else if !files.join(name).exists() {
                fs::remove_file(entry.path())?;
            }
        }
        for name in fs::read_dir(&files).into_iter().flatten().flatten().map(|entry| entry.file_name()) {
            if fs::symlink_metadata(folder.join(&name)).is_err() {
                symlink(to_files.join(&name), folder.join(&name))?;
            }
        }
    }
    Ok(())
}

/// Gives a mount point the content and permissions of `source`, or empties it if there is no such file.
fn copy_in_place(source: &Path, mount_point: &Path) -> io::Result<()> {
    let bytes = if source.is_file() { fs::read(source)? } else { Vec::new() };
    if fs::read(mount_point).is_ok_and(|known| known == bytes) {
        return Ok(());
    }
    fs::set_permissions(mount_point, fs::Permissions::from_mode(0o600))?;
    fs::write(mount_point, bytes)?;
    let Ok(found) = fs::metadata(source) else { return Ok(()) };
    chown(mount_point, Some(found.uid()), Some(found.gid()))?;
    fs::set_permissions(mount_point, found.permissions())
}

/// Gives a folder to the pod's `fsGroup`, if it has one.
fn give_folder(folder: &Path, group: Option<u32>) -> io::Result<()> {
    if group.is_none() {
        return Ok(());
    }
    chown(folder, None, group)?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o2755))
}

/// Writes the files into a new folder.
fn fill(folder: &Path, payload: &Payload, group: Option<u32>) -> io::Result<()> {
    create_public_folder(folder)?;
    give_folder(folder, group)?;
    for (path, file) in payload {
        if !is_inside(path) {
            return Err(io::Error::other(format!("path {path:?} is outside the volume")));
        }
        let target = folder.join(path);
        if let Some(parent) = target.parent() {
            create_public_folder(parent)?;
            parent.ancestors().take_while(|above| *above != folder).try_for_each(|above| give_folder(above, group))?;
        }
        let mut options = fs::OpenOptions::new();
        let mut written = options.write(true).create_new(true).mode(0o600).open(&target)?;
        written.write_all(&file.bytes)?;
        let mode = if group.is_some() { file.mode | 0o440 } else { file.mode };
        if group.is_some() || file.owner.is_some() {
            chown(&target, file.owner, group)?;
        }
        fs::set_permissions(&target, fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Creates a folder that all users may enter, and its missing parents, whatever this process's umask is. Existing
/// parents may still keep users out.
pub(crate) fn create_public_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    if let Some(above) = folder.parent() {
        create_public_folder(above)?;
    }
    match fs::create_dir(folder) {
        Err(error) if !folder.is_dir() => Err(error),
        _ => fs::set_permissions(folder, fs::Permissions::from_mode(0o755)),
    }
}

/// Whether the files in `root` are already those of `payload`.
fn is_current(root: &Path, payload: &Payload) -> bool {
    let current = root.join(CURRENT);
    if !current.is_dir() {
        return false;
    }
    let mut seen = 0;
    let mut folders = vec![current.clone()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(&folder) else { return false };
        for entry in entries.flatten() {
            let path = entry.path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let Some(relative) = path.strip_prefix(&current).ok().and_then(Path::to_str) else { return false };
            let same = payload.get(relative).is_some_and(|file| fs::read(&path).is_ok_and(|bytes| bytes == file.bytes));
            if !same {
                return false;
            }
            seen += 1;
        }
    }
    seen == payload.len()
}

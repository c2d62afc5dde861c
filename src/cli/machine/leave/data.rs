//! Archives or deletes the data and configuration of a machine that has left.
//!
//! Barque's files are moved into a subdirectory `left-TIME` of the directory that they are in, which may be a mount point and
//! may hold other files. The machine then looks new to `init` and `join`. Deletion never crosses a mount point or a link.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use commands::files::remove_if_present;
use commands::paths;
use jiff::Timestamp;
use volumes::ARCHIVE_PREFIX;

use crate::Error;
use crate::member::{self, Member, Node};

/// In the archive of the configuration: the paths of the data's archives.
const INDEX: &str = "archives.json";

/// The entries that Barque makes in each kind of directory. A final `*` matches anything.
const OF_MASTER: &[&str] = &[
    "master.json",
    "master.pending.json",
    "joining.json",
    "init-token",
    "former-masters.json",
    "keys-saved",
    "outage-report.json",
    "backup-scratch",
    "restored-from",
    "repair.json",
    "pki",
    "data",
    "data.new",
    "data.before*",
    "backups",
    "audit.log*",
];
const OF_NODE: &[&str] = &[
    "node.json",
    "client.json",
    "serving.json",
    "joining-client.pem",
    "joining-serving.pem",
    "join-secret",
    "boot",
    "last-start.json",
    "refused.json",
    "client.previous",
    "serving.previous",
    "agent",
    "sim",
    "simulated",
];
/// A directory with none of these was never used by Barque, and its `data` or `backups` are somebody else's.
const MARKERS: &[&str] = &[
    "master.json",
    "master.pending.json",
    "joining.json",
    "init-token",
    "pki/authority.json",
    "node.json",
    "client.json",
    "joining-client.pem",
    "joining-serving.pem",
    "join-secret",
];
const OF_CONFIG: &[&str] = &["master.yaml", "node.yaml"];

/// The name of the archives of a `leave` at this time.
pub fn archive_name(now: Timestamp) -> String {
    format!("{ARCHIVE_PREFIX}{}", now.strftime("%Y%m%dT%H%M%SZ"))
}

/// The node's own directory below `volumesDir`.
pub fn volumes_dir(node: &Node) -> Option<PathBuf> {
    let record = node.record.as_ref()?;
    Some(node.volumes_dir.as_ref()?.join(&record.cluster).join(&record.name))
}

/// The directories that have files of this member.
pub fn directories(member: &Member) -> Vec<PathBuf> {
    let data = member.master.iter().map(|own| own.dir.clone()).chain(member.node.iter().map(|node| node.dir.clone()));
    data.chain(member.node.as_ref().and_then(volumes_dir)).chain([paths::CONFIG_DIR.into()]).collect()
}

/// Archives the member's files, deletes all archives if asked, and removes the journal last. Returns sentences for the user.
pub fn retire(member: &Member, name: &str, journal: &Path, should_delete: bool) -> Result<Vec<String>, Error> {
    let config_dir = Path::new(paths::CONFIG_DIR);
    let (mut archives, mut notes) = (Vec::new(), Vec::new());
    if let Some(own) = member.master.as_ref().filter(|own| is_own(&own.dir, name)) {
        archives.extend(archive(&own.dir, OF_MASTER, name, &mut notes)?);
    }
    if let Some(node) = member.node.as_ref().filter(|node| is_own(&node.dir, name)) {
        archives.extend(archive(&node.dir, OF_NODE, name, &mut notes)?);
        let volumes = volumes_dir(node);
        if let Some((dir, own)) = volumes.as_deref().and_then(|dir| Some((dir.parent()?, dir.file_name()?.to_str()?))) {
            archives.extend(archive(dir, &[own], name, &mut notes)?);
        }
    }
    // Master and node may share a directory.
    archives.dedup();
    // A token elsewhere is managed by whoever put it there.
    let tokens = member.master.iter().map(|own| &own.token_file).chain(member.node.iter().map(|node| &node.token_file));
    tokens.flatten().filter(|file| file.parent() == Some(config_dir)).try_for_each(|file| remove_if_present(file))?;
    archive(config_dir, OF_CONFIG, name, &mut notes)?;
    configuration::write(&config_dir.join(name).join(INDEX), &archives)?;
    archives.push(config_dir.join(name));
    if should_delete {
        for dir in self::archives()? {
            notes.extend(delete(&dir)?);
            if !archives.contains(&dir) {
                notes.push(format!("Deleted {}, which an earlier `barque leave` had kept.", dir.display()));
            }
        }
        notes.push("Its data and configuration were deleted.".into());
    } else {
        let paths: String = archives.iter().map(|dir| format!("\n  {}", dir.display())).collect();
        let keys = if member.master.as_ref().is_some_and(|own| own.id.is_some()) {
            ", including the cluster's keys,"
        } else {
            ""
        };
        notes.push(format!("Its data{keys} are kept until you run `barque leave --delete-data`:{paths}"));
    }
    remove_if_present(journal)?;
    Ok(notes)
}

/// Whether Barque has used this data directory. An interrupted run may have moved the markers into the archive `name`.
fn is_own(dir: &Path, name: &str) -> bool {
    [paths::MASTER_DIR, paths::NODE_DIR].iter().any(|standard| dir == Path::new(standard))
        || MARKERS.iter().chain([&name]).any(|entry| dir.join(entry).exists())
}

/// The archives on this machine. Those of configurations come last, because they list the others.
pub fn archives() -> Result<Vec<PathBuf>, Error> {
    archives_in(Path::new(paths::CONFIG_DIR), &[paths::MASTER_DIR, paths::NODE_DIR].map(Path::new))
}

/// Archives in Barque's own directories are found even if their index was removed.
fn archives_in(config_dir: &Path, own_dirs: &[&Path]) -> Result<Vec<PathBuf>, Error> {
    let is_archive = |path: &PathBuf| matches(path, &[&format!("{ARCHIVE_PREFIX}*")]) && path.is_dir();
    let (mut data, mut configurations) = (BTreeSet::new(), Vec::new());
    for dir in own_dirs {
        data.extend(entries(dir)?.into_iter().filter(|path| MARKERS.iter().any(|marker| path.join(marker).exists())));
    }
    for dir in entries(config_dir)?.into_iter().filter(is_archive) {
        if let Some(listed) = member::read_if_present::<Vec<PathBuf>>(&dir.join(INDEX))? {
            data.extend(listed);
            configurations.push(dir);
        }
    }
    Ok(data.into_iter().filter(is_archive).chain(configurations).collect())
}

/// Moves the matching entries of `dir` into `dir/name`, and returns that path if it exists.
fn archive(dir: &Path, patterns: &[&str], name: &str, notes: &mut Vec<String>) -> Result<Option<PathBuf>, Error> {
    let target = dir.join(name);
    for path in entries(dir)?.into_iter().filter(|path| matches(path, patterns)) {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&target).map_err(Error::file("create", &target))?;
        match fs::rename(&path, target.join(path.file_name().unwrap_or_default())) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                notes.push(format!(
                    "{} is a mount point and was left as it is: empty it before joining again.",
                    path.display()
                ));
            }
            outcome => outcome.map_err(Error::file("move", &path))?,
        }
    }
    Ok(target.exists().then_some(target))
}

/// Deletes an archive. Returns a sentence for each mount point in it, which is kept.
pub fn delete(dir: &Path) -> Result<Vec<String>, Error> {
    let (Some(parent), Some(name)) = (dir.parent(), dir.file_name()) else { return Ok(Vec::new()) };
    let dir = parent.canonicalize().map_err(Error::file("find", parent))?.join(name);
    let mounts = volumes::mount_points(&dir)?;
    delete_around(&dir, &mounts)?;
    Ok(mounts.iter().map(|point| format!("{} is a mount point and was not deleted.", point.display())).collect())
}

fn delete_around(path: &Path, mounts: &[PathBuf]) -> Result<(), Error> {
    if mounts.iter().any(|point| point == path) {
        return Ok(());
    }
    if mounts.iter().any(|point| point.starts_with(path)) {
        return entries(path)?.iter().try_for_each(|entry| delete_around(entry, mounts));
    }
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path).map_err(Error::file("remove", path)),
        _ => Ok(remove_if_present(path)?),
    }
}

fn matches(path: &Path, patterns: &[&str]) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    patterns.iter().any(|pattern| pattern.strip_suffix('*').map_or(name == *pattern, |prefix| name.starts_with(prefix)))
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        found => found.and_then(|all| all.map(|entry| Ok(entry?.path())).collect()).map_err(Error::file("read", dir)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            entries(dir).unwrap().iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn archiving_moves_only_barque_files_and_is_idempotent() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["master.json", "data.before-1", "audit.log.2", "database", "notes.txt"] {
            fs::write(dir.path().join(file), "").unwrap();
        }
        for _ in 0..2 {
            let archived = archive(dir.path(), OF_MASTER, "left-1", &mut Vec::new()).unwrap().unwrap();
            assert_eq!(names(&archived), ["audit.log.2", "data.before-1", "master.json"]);
            assert_eq!(names(dir.path()), ["database", "left-1", "notes.txt"]);
        }
        assert_eq!(archive(&dir.path().join("missing"), OF_NODE, "left-1", &mut Vec::new()).unwrap(), None);
    }

    #[test]
    fn directory_that_barque_never_used_is_not_treated_as_its_data() {
        for (entry, expected) in [("backups", false), ("pki", false), ("master.json", true), ("left-1", true)] {
            let dir = tempfile::tempdir().unwrap();
            for entry in ["data", entry] {
                fs::write(dir.path().join(entry), "").unwrap();
            }
            assert_eq!(is_own(dir.path(), "left-1"), expected, "{entry}");
        }
    }

    #[test]
    fn archives_of_all_runs_are_found_with_or_without_their_index() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for name in ["etc/left-2", "disk/left-2", "disk/other", "own/left-1", "own/left-2", "own/left-over", "own/copy"]
        {
            fs::create_dir_all(path(name)).unwrap();
        }
        for name in ["own/left-1", "own/left-2", "own/copy"] {
            fs::write(path(name).join("master.json"), "").unwrap();
        }
        let listed = ["own/left-2", "disk/left-2", "disk/other", "gone/left-2"].map(path).to_vec();
        configuration::write(&path("etc/left-2").join(INDEX), &listed).unwrap();
        let found = archives_in(&path("etc"), &[path("own").as_path()]).unwrap();
        assert_eq!(found, ["disk/left-2", "own/left-1", "own/left-2", "etc/left-2"].map(path));
    }

    #[test]
    fn deletion_crosses_neither_mount_points_nor_links() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for name in ["left/agent/nfs", "left/agent/own", "left/data", "foreign"] {
            fs::create_dir_all(path(name)).unwrap();
            fs::write(path(name).join("file"), "").unwrap();
        }
        std::os::unix::fs::symlink(path("foreign"), path("left/link")).unwrap();
        delete_around(&path("left"), &[path("left/agent/nfs")]).unwrap();
        assert_eq!([names(&path("left")), names(&path("left/agent"))], [["agent"], ["nfs"]]);
        assert!(path("left/agent/nfs/file").exists() && path("foreign/file").exists());
    }
}

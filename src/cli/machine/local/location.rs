//! The location of a local cluster's folder: whether it was moved or copied. Its files hold absolute paths and ports,
//! so they are updated before any process is started from them: see [`crate::local::relocation`].

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use master::config::MasterFile;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::local::layout::{self, Layout, is_same_folder};
use crate::local::process;

/// The file with the folder's last known location.
const FILE: &str = "place.json";

/// A folder: its path, and its inode, which stays when it is renamed and differs in a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Location {
    path: PathBuf,
    device: u64,
    inode: u64,
}

/// How a folder came to its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// It was made here.
    Here,
    /// It was moved, from this path: it is still the same cluster.
    Moved(PathBuf),
    /// It was copied, from this path: the original may be running.
    Copied(PathBuf),
}

impl Location {
    fn of(dir: &Path) -> Option<Self> {
        let found = std::fs::metadata(dir).ok()?;
        Some(Self { path: dir.to_owned(), device: found.dev(), inode: found.ino() })
    }

    fn is_same_folder(&self, other: &Self) -> bool {
        (self.device, self.inode) == (other.device, other.inode)
    }
}

/// How the cluster in `dir` came to its location.
///
/// # Errors
/// [`commands::Error::File`] and [`commands::Error::Parse`] when its files cannot be read.
pub fn origin(dir: &Path, layout: &Layout) -> Result<Origin, Error> {
    let file = dir.join(FILE);
    if file.exists() {
        let known: Location = configuration::read(&file)?;
        return Ok(match Location::of(dir) {
            _ if is_same_folder(&known.path, dir) => Origin::Here,
            Some(now) if now.is_same_folder(&known) => Origin::Moved(known.path),
            _ => Origin::Copied(known.path),
        });
    }
    // Older releases wrote no such file, but where the founder has its data.
    let founder = layout.masters.first().map(|founder| layout::process_dir(dir, &founder.name).join("config.json"));
    let Some(founder) = founder.filter(|founder| founder.exists()) else { return Ok(Origin::Here) };
    let known = configuration::read::<MasterFile>(&founder)?.dir;
    let Some(known) = known.parent().map(Path::to_owned) else { return Ok(Origin::Here) };
    // They did not write its inode either; only processes that still run in the folder show that it was moved.
    let mut names = layout.masters.iter().map(|it| &*it.name).chain(layout.nodes.iter().map(|it| &*it.name));
    Ok(if is_same_folder(&known, dir) {
        Origin::Here
    } else if names.any(|name| process::running(dir, name).is_some()) {
        Origin::Moved(known)
    } else {
        Origin::Copied(known)
    })
}

/// Records where a folder came from. Older releases wrote no such file; their configuration shows it, and is changed
/// next.
///
/// # Errors
/// [`commands::Error::File`] when it cannot be written.
pub fn record_origin(dir: &Path, origin: &Origin) -> Result<(), Error> {
    let file = dir.join(FILE);
    let known = match origin {
        Origin::Here => None,
        Origin::Moved(from) => Location::of(dir).map(|now| Location { path: from.clone(), ..now }),
        // No folder has this device and inode.
        Origin::Copied(from) => Some(Location { path: from.clone(), device: 0, inode: 0 }),
    };
    match known {
        Some(known) if !file.exists() => Ok(configuration::write(&file, &known)?),
        _ => Ok(()),
    }
}

/// Records the folder's present location.
///
/// # Errors
/// [`commands::Error::File`] when it cannot be written.
pub fn record_location(dir: &Path) -> Result<(), Error> {
    let here = Location::of(dir).ok_or_else(|| Error::file("find", dir)(std::io::ErrorKind::NotFound.into()))?;
    let file = dir.join(FILE);
    if configuration::read::<Location>(&file).is_ok_and(|known| known == here) {
        return Ok(());
    }
    Ok(configuration::write(&file, &here)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use config_model::RuntimeChoice;

    fn layout() -> Layout {
        let (runtime, ranges) = (RuntimeChoice::Sim, layout::Ranges::default());
        Layout {
            version: 1,
            runtime,
            masters: Vec::new(),
            nodes: Vec::new(),
            gateway: 1,
            ranges,
            seccomp_default: None,
        }
    }

    #[test]
    fn copied_directory_is_distinguished_from_a_moved_one() {
        let outer = tempfile::tempdir().unwrap();
        let place = |name: &str| outer.path().join(name);
        std::fs::create_dir(place("a")).unwrap();
        assert_eq!(origin(&place("a"), &layout()).unwrap(), Origin::Here, "a new one");
        record_location(&place("a")).unwrap();
        assert_eq!(origin(&place("a"), &layout()).unwrap(), Origin::Here);
        std::os::unix::fs::symlink(place("a"), place("link")).unwrap();
        assert_eq!(origin(&place("link"), &layout()).unwrap(), Origin::Here, "by another name");

        std::fs::create_dir(place("b")).unwrap();
        std::fs::copy(place("a").join(FILE), place("b").join(FILE)).unwrap();
        assert_eq!(origin(&place("b"), &layout()).unwrap(), Origin::Copied(place("a")));
        // Also when the original is elsewhere by now.
        std::fs::rename(place("a"), place("c")).unwrap();
        assert_eq!(origin(&place("b"), &layout()).unwrap(), Origin::Copied(place("a")));
        assert_eq!(origin(&place("c"), &layout()).unwrap(), Origin::Moved(place("a")));
        record_location(&place("c")).unwrap();
        assert_eq!(origin(&place("c"), &layout()).unwrap(), Origin::Here);
    }

    #[test]
    fn first_recorded_origin_is_kept_until_the_location_is_recorded() {
        let outer = tempfile::tempdir().unwrap();
        for (name, known) in [("moved", Origin::Moved("/old".into())), ("copied", Origin::Copied("/old".into()))] {
            let dir = outer.path().join(name);
            std::fs::create_dir(&dir).unwrap();
            record_origin(&dir, &known).unwrap();
            assert_eq!(origin(&dir, &layout()).unwrap(), known);
            record_origin(&dir, &Origin::Moved("/elsewhere".into())).unwrap();
            assert_eq!(origin(&dir, &layout()).unwrap(), known, "the first word counts");
            record_location(&dir).unwrap();
            assert_eq!(origin(&dir, &layout()).unwrap(), Origin::Here);
        }
    }
}

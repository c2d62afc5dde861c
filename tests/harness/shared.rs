//! Clusters that several tests share, whether these are threads or processes.
//!
//! Each user holds a lock, which the kernel releases when its process ends, however it ends. A guard, a process beside
//! the tests, removes the cluster when no user is left.

use std::collections::hash_map::DefaultHasher;
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::Error;

/// `$0` is the folder, `$1` the program, which is kept open: a build may put another one in its place. The cluster goes while the lock
/// is held, and the lock's file last: a later user finds nothing of it.
const GUARD: &str = r#"exec 3<"$1"
while sleep 2; do
  flock --nonblock --exclusive "$0/users" sh -c '
    /proc/self/fd/3 down --purge --dir "$0/cluster"
    rm -rf "$0/cluster" "$0/started" "$0/starting"
    rm -rf "$0"' "$0" && exit
  [ -e "$0/users" ] || exit
done"#;

/// A user's hold on a shared cluster.
#[derive(Debug)]
pub(crate) struct Shared {
    folder: PathBuf,
    _using: File,
}

impl Shared {
    /// Joins the users of the cluster of this name and program. The first one starts it, in the folder that `start` is given.
    pub(crate) fn join(
        name: &str,
        program: &Path,
        start: impl FnOnce(&Path) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let folder = folder_of(name, program).map_err(Error::system(format!("find {}", program.display())))?;
        let using = enter(&folder).map_err(Error::system(format!("use {}", folder.display())))?;
        let shared = Self { folder, _using: using };
        let started = shared.folder.join("started");
        let starting = File::create(shared.folder.join("starting")).and_then(|file| file.lock().map(|()| file));
        let _starting = starting.map_err(Error::system("wait for the start of a shared cluster"))?;
        if !started.exists() {
            shared.guard(program)?;
            start(&shared.dir())?;
            File::create(started).map_err(Error::system("note the start of a shared cluster"))?;
        }
        Ok(shared)
    }

    /// The cluster's folder.
    pub(crate) fn dir(&self) -> PathBuf {
        self.folder.join("cluster")
    }

    /// Starts the guard, in a group of its own: who ends a test with all its processes does not end it.
    fn guard(&self, program: &Path) -> Result<(), Error> {
        let mut command = Command::new("sh");
        command.args(["-c", GUARD]).arg(&self.folder).arg(program).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map(drop).map_err(Error::system("start the guard of a shared cluster"))
    }
}

/// Another build of the program has clusters of its own.
fn folder_of(name: &str, program: &Path) -> std::io::Result<PathBuf> {
    let built = std::fs::metadata(program)?;
    let mut hasher = DefaultHasher::new();
    (program, built.ino(), built.mtime(), built.mtime_nsec()).hash(&mut hasher);
    Ok(std::env::temp_dir().join(format!("barque-shared-{name}-{:x}", hasher.finish())))
}

/// Takes the users' lock, in a folder that the guard may be removing.
fn enter(folder: &Path) -> std::io::Result<File> {
    let path = folder.join("users");
    loop {
        std::fs::create_dir_all(folder)?;
        let file = match File::create(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            file => file?,
        };
        file.lock_shared()?;
        if std::fs::metadata(&path).is_ok_and(|there| file.metadata().is_ok_and(|own| own.ino() == there.ino())) {
            return Ok(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_shared_cluster_is_started_once_and_removed_after_its_last_user() {
        let program = tempfile::NamedTempFile::new().unwrap();
        let join = |start: fn(&Path) -> Result<(), Error>| Shared::join("test", program.path(), start).unwrap();
        let first = join(|dir| std::fs::create_dir(dir).map_err(Error::system("make a folder")));
        let second = join(|_| Err(Error::Answer("it runs already".into())));
        let dir = first.dir();
        assert_eq!(dir, second.dir());
        drop(first);
        // Longer than the guard waits between two looks.
        std::thread::sleep(Duration::from_secs(3));
        assert!(dir.exists(), "somebody uses it");
        let folder = second.folder.clone();
        drop(second);
        testkit::until("the cluster is removed", || !folder.exists());
    }
}

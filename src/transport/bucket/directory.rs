//! A store in a directory, usually on a network file system.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::files::DEADLINE;
use crate::{Bucket, Checksum, Error, Files, OWNERS, Page, Pending};

/// The start of the name of a file that is being written.
const DRAFT: &str = ".barque-tmp-";
/// The threads that a hung file server can block. A master needs the others.
static THREADS: Semaphore = Semaphore::const_new(16);

pub(crate) struct Directory(pub PathBuf);

impl Directory {
    /// Runs `work` with the store's root and the full path.
    fn run<'a, T: Send + 'static>(
        &'a self,
        action: &'static str,
        path: &'a str,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> Pending<'a, T> {
        let (root, path) = (self.0.clone(), path.to_owned());
        let checked = move || {
            // A new store is inspected and claimed before it has an owner.
            let needs_no_owner = path.starts_with(OWNERS) || !path.trim_end_matches('/').contains('/');
            if !root.join(if needs_no_owner { "" } else { OWNERS }).is_dir() {
                let remedy = "the same shared directory must be mounted there on every master";
                return Err(Error::Unavailable(format!("the store {} is missing: {remedy}", root.display())));
            }
            let full = root.join(&path);
            work(&root, &full).map_err(|error| {
                let failed = format!("failed to {action} {}: {error}", full.display());
                match error.kind() {
                    ErrorKind::NotFound if action == "read" => Error::NotFound(path),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                        Error::Refused(format!("{failed}; the store is full: enlarge it; a prune needs free space too"))
                    }
                    _ => Error::Unavailable(format!("{failed}; check its file system and permissions")),
                }
            })
        };
        Box::pin(async move {
            let running = async {
                let permit = THREADS.acquire().await;
                base::spawn_blocking(move || (checked(), permit).0).await.ok()
            };
            let hung = || Error::Unavailable(format!("{} does not respond: check its file server", self.0.display()));
            tokio::time::timeout(DEADLINE, running).await.ok().flatten().ok_or_else(hung)?
        })
    }
}

impl Files for Directory {
    fn read<'a>(&'a self, path: &'a str, range: Option<Range<u64>>) -> Pending<'a, Bytes> {
        self.run("read", path, move |_, path| {
            let Some(range) = range else { return Ok(fs::read(path)?.into()) };
            let (mut file, mut content) = (File::open(path)?, Vec::new());
            file.seek(SeekFrom::Start(range.start))?;
            file.take(range.end - range.start).read_to_end(&mut content)?;
            Ok(content.into())
        })
    }

    fn create<'a>(&'a self, path: &'a str, content: Bytes) -> Pending<'a, bool> {
        self.run("write", path, move |root, path| {
            if path.try_exists()? {
                return Ok(false);
            }
            write(root, path, &content, |draft| link_unless_present(draft, path))
        })
    }

    fn page<'a>(&'a self, prefix: &'a str, _: Option<&'a str>) -> Pending<'a, Page> {
        self.run("list", prefix, |root, start| {
            let (mut page, mut directories) = (Page::default(), vec![start.to_owned()]);
            while let Some(directory) = directories.pop() {
                for entry in unless_missing(fs::read_dir(directory))?.into_iter().flatten() {
                    let path = entry?.path();
                    match (unless_missing(fs::symlink_metadata(&path))?, path.strip_prefix(root)) {
                        (Some(found), _) if found.is_dir() => directories.push(path),
                        (Some(found), Ok(name)) => page.files.push((name.display().to_string(), found.len())),
                        _ => {}
                    }
                }
            }
            Ok(page)
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> Pending<'a, ()> {
        self.run("delete", path, |root, path| {
            unless_missing(fs::remove_file(path))?;
            // Stops at the first directory that is not empty.
            let _ = path.ancestors().skip(1).take_while(|above| *above != root).try_for_each(fs::remove_dir);
            Ok(())
        })
    }
}

impl Bucket for Directory {
    fn replace<'a>(&'a self, path: &'a str, content: Bytes) -> Pending<'a, ()> {
        self.run("write", path, move |root, path| write(root, path, &content, |draft| fs::rename(draft, path)))
    }

    fn presign_read(&self, _: &str) -> Option<String> {
        None
    }

    fn presign_create(&self, _: &str, _: Option<&Checksum>) -> Option<String> {
        None
    }

    fn probe(&self) -> Pending<'_, bool> {
        Box::pin(async {
            let path = crate::files::probe_path();
            self.create(&path, Bytes::from_static(b"probe")).await?;
            self.delete(&path).await.map(|()| false)
        })
    }

    fn shares_disk_with<'a>(&'a self, path: &'a Path) -> Pending<'a, bool> {
        let other = path.to_owned();
        self.run("inspect", "", move |root, _| Ok(fs::metadata(root)?.dev() == fs::metadata(other)?.dev()))
    }
}

/// Writes a file durably, as a draft to which `publish` gives the name `path`.
fn write<T>(root: &Path, path: &Path, content: &[u8], publish: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let directory = path.parent().unwrap_or(root);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    remove_abandoned_drafts(directory);
    let draft = directory.join(format!("{DRAFT}{}", base::random::suffix(12)));
    let published = write_draft(&draft, content).and_then(|()| publish(&draft));
    // The draft is absent after a rename, and after some failures.
    let _ = fs::remove_file(&draft);
    let published = published?;
    sync_directories(root, path)?;
    Ok(published)
}

fn write_draft(draft: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(draft)?;
    file.write_all(content)?;
    file.sync_all()
}

fn link_unless_present(draft: &Path, path: &Path) -> io::Result<bool> {
    match fs::hard_link(draft, path) {
        Ok(()) => {}
        Err(_) if path.try_exists()? => return Ok(false),
        // SMB and many FUSE file systems have no hard links.
        Err(_) => fs::rename(draft, path)?,
    }
    Ok(true)
}

fn sync_directories(root: &Path, path: &Path) -> io::Result<()> {
    for directory in path.ancestors().skip(1).take_while(|above| above.starts_with(root)) {
        match File::open(directory)?.sync_all() {
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Removes the files that a process has left when it was killed more than a day ago. Only a writer does that: a cluster
/// that reads the store of another must not change it.
fn remove_abandoned_drafts(directory: &Path) {
    let is_old = |found: fs::Metadata| base::clock::now().as_second() - found.mtime() > 86_400;
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().as_encoded_bytes().starts_with(DRAFT.as_bytes()) && entry.metadata().is_ok_and(is_old) {
            // The next write tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn abandoned_draft_is_removed_by_a_write_and_not_by_a_listing() {
        let root = tempfile::tempdir().unwrap();
        let store = Directory(root.path().to_owned());
        store.create("owners/1", Bytes::new()).await.unwrap();
        let draft = root.path().join(format!("owners/{DRAFT}old"));
        File::create(&draft).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        store.list(OWNERS).await.unwrap();
        assert!(draft.exists());
        store.create("owners/2", Bytes::new()).await.unwrap();
        assert!(!draft.exists());
    }

    #[tokio::test]
    async fn store_knows_whether_it_is_on_the_disk_of_another_path() {
        let root = tempfile::tempdir().unwrap();
        let store = Directory(root.path().to_owned());
        assert_eq!(store.shares_disk_with(root.path()).await, Ok(true));
        assert_eq!(store.shares_disk_with(Path::new("/proc")).await, Ok(false));
    }
}

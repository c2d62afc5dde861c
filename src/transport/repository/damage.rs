//! Collects the files of a snapshot that cannot be read from the store.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};

use backup_model::Damage;
use rustix::fs::AtFlags;

use crate::target::write_failed;

/// The files that a job could not read. Paths are relative to the volume's root; that of an image or a dump is empty.
#[derive(Default)]
pub(crate) struct Losses {
    /// The first defect of the store.
    cause: Option<String>,
    files: BTreeSet<PathBuf>,
    /// The directories whose listings are lost, and with them all their files.
    directories: BTreeSet<PathBuf>,
    /// The lost parts of an image or a dump: the end of each by its start.
    ranges: BTreeMap<u64, u64>,
}

impl Losses {
    /// Adds a part of a file.
    pub fn add_bytes(&mut self, path: &Path, range: Range<u64>, cause: String) {
        self.cause.get_or_insert(cause);
        if path.as_os_str().is_empty() {
            self.ranges.insert(range.start, range.end);
        } else {
            self.files.insert(path.to_owned());
        }
    }

    pub fn add_directory(&mut self, path: &Path, cause: String) {
        self.cause.get_or_insert(cause);
        self.directories.insert(path.to_owned());
    }

    /// Adds a hard link to the file `first`, if that is damaged.
    pub fn add_link(&mut self, first: &Path, link: PathBuf) {
        if self.files.contains(first) {
            self.files.insert(link);
        }
    }

    /// Removes the incomplete files below the root of a restore. The restore has created all directories on their paths.
    pub fn remove_files(&self, root: &File) -> Result<(), String> {
        for path in &self.files {
            rustix::fs::unlinkat(root, path, AtFlags::empty()).map_err(|errno| write_failed(path, &errno.into()))?;
        }
        Ok(())
    }

    pub fn damage(&self) -> Option<Damage> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for (&start, &end) in &self.ranges {
            match ranges.last_mut() {
                Some(last) if last.end >= start => last.end = last.end.max(end),
                _ => ranges.push(start..end),
            }
        }
        let ranges = ranges.into_iter().map(|range| match range.is_empty() {
            // The length of a dump is not stored.
            true => format!("the bytes from {}", range.start),
            false => format!("the bytes {} to {}", range.start, range.end - 1),
        });
        let directories = self.directories.iter().map(|path| format!("{}/*", path.display()));
        let files = self.files.iter().map(|path| path.display().to_string());
        Damage::new(self.cause.as_ref()?, directories.chain(files).chain(ranges))
    }
}

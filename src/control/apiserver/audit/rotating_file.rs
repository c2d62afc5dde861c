//! A log file that is renamed when it is full, and replaced by a new one.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The open file, and how many older ones are kept: `audit.log.1` is the newest of them.
pub struct RotatingFile {
    path: PathBuf,
    bytes_max: u64,
    files_max: u32,
    file: fs::File,
    bytes: u64,
}

impl RotatingFile {
    /// Opens a file for appending, and creates its folder.
    ///
    /// # Errors
    /// Errors of the system.
    pub fn open(path: PathBuf, bytes_max: u64, files_max: u32) -> io::Result<Self> {
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        let file = append_to(&path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path, bytes_max, files_max, file, bytes })
    }

    /// Appends whole lines, or nothing.
    ///
    /// # Errors
    /// Errors of the system; the next write tries again.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        self.follow_path()?;
        let length = lines.len() as u64;
        if self.bytes > 0 && self.bytes + length > self.bytes_max {
            self.rotate()?;
        }
        if let Err(error) = self.file.write_all(lines) {
            // Half a line would damage the next one.
            let _ = self.file.set_len(self.bytes);
            return Err(error);
        }
        self.bytes += length;
        Ok(())
    }

    /// Opens the path again if another program has deleted, renamed or replaced the file, and notices a truncation.
    fn follow_path(&mut self) -> io::Result<()> {
        let open = self.file.metadata()?;
        if !open.is_file() {
            return Ok(());
        }
        if fs::metadata(&self.path).is_ok_and(|found| found.dev() == open.dev() && found.ino() == open.ino()) {
            self.bytes = open.len();
            return Ok(());
        }
        let nearest = self.path.ancestors().find_map(|path| fs::metadata(path).ok());
        if open.nlink() > 0 && nearest.is_some_and(|found| found.dev() != open.dev()) {
            // The disk was unmounted, and still takes the lines. The file system below it must stay unchanged.
            return Ok(());
        }
        *self = Self::open(self.path.clone(), self.bytes_max, self.files_max)?;
        tracing::warn!(path = %self.path.display(), "the audit log was deleted, renamed or replaced; opened it again");
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let kept = |number: u32| {
            let mut name = self.path.clone().into_os_string();
            name.push(format!(".{number}"));
            PathBuf::from(name)
        };
        let gone = |outcome: io::Result<()>| match outcome {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        };
        for number in (1..self.files_max).rev() {
            gone(fs::rename(kept(number), kept(number + 1)))?;
        }
        let aside = if self.files_max == 0 { fs::remove_file(&self.path) } else { fs::rename(&self.path, kept(1)) };
        gone(aside)?;
        self.file = append_to(&self.path)?;
        self.bytes = self.file.metadata()?.len();
        Ok(())
    }
}

fn append_to(path: &Path) -> io::Result<fs::File> {
    // Only administrators may read the log.
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_reach_the_path_after_another_program_has_removed_or_truncated_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("logs/audit.log");
        let mut file = RotatingFile::open(path.clone(), 12, 2).unwrap();
        let changes: [fn(&Path) -> io::Result<()>; 4] = [
            |path| fs::remove_dir_all(path.parent().unwrap()),
            |path| fs::remove_file(path),
            |path| fs::rename(path, path.with_extension("old")).and_then(|()| fs::write(path, "")),
            |path| fs::write(path, ""),
        ];
        for change in changes {
            change(&path).unwrap();
            file.write(b"a line\n").unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), "a line\n");
            assert!(!path.with_extension("log.1").exists());
        }
    }

    #[test]
    fn full_file_is_rotated_and_old_files_are_limited() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/audit.log");
        let read = |end: &str| fs::read_to_string(format!("{}{end}", path.display())).ok();
        let mut file = RotatingFile::open(path.clone(), 10, 2).unwrap();
        for line in ["one\n", "two\n", "three\n", "a line longer than a file\n", "five\n"] {
            file.write(line.as_bytes()).unwrap();
        }
        assert_eq!(read("").unwrap(), "five\n");
        assert_eq!(read(".1").unwrap(), "a line longer than a file\n");
        assert_eq!(read(".2").unwrap(), "three\n");
        assert_eq!(read(".3"), None);
        // The file of an earlier process is continued.
        drop(file);
        let mut file = RotatingFile::open(path.clone(), 10, 0).unwrap();
        file.write(b"six\n").unwrap();
        assert_eq!(read("").unwrap(), "five\nsix\n");
        file.write(b"seven\n").unwrap();
        assert_eq!(
            (read("").unwrap().as_str(), read(".1").unwrap().as_str()),
            ("seven\n", "a line longer than a file\n")
        );
        // The file was deleted.
        fs::remove_file(&path).unwrap();
        file.write(b"eight\n").unwrap();
        assert_eq!(read("").unwrap(), "eight\n");
    }
}

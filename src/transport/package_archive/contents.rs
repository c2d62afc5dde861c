//! The three files of a package that a trial needs. They are checked, and written into a directory if there is one.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use image_archive::members::{self, Kind, Member};

use crate::error::{Error, excerpt};
use crate::input::{read_bytes, skip};

/// The names of the files that an extraction writes.
pub const PROGRAM: &str = "barque";
pub const MASTER_UNIT: &str = "barque-master.service";
pub const NODE_UNIT: &str = "barque-node.service";

/// A unit has about 1 KiB, and its reader keeps it in memory.
const UNIT_BYTES_MAX: u64 = 64 << 10;
const CHUNK_BYTES: u64 = 256 << 10;

#[derive(PartialEq, Eq)]
struct Wanted {
    /// The path in a package, below its prefix.
    path: &'static str,
    name: &'static str,
}

const WANTED: [Wanted; 3] = [
    Wanted { path: "bin/barque", name: PROGRAM },
    Wanted { path: "lib/systemd/system/barque-master.service", name: MASTER_UNIT },
    Wanted { path: "lib/systemd/system/barque-node.service", name: NODE_UNIT },
];

/// The files that were found. Unless it is [kept](Self::keep), it removes the files that it has written.
pub(crate) struct Contents<'a> {
    directory: Option<&'a Path>,
    found: Vec<&'static Wanted>,
    written: Vec<(&'static str, File)>,
    /// The architecture in the program's ELF header; `None` if that is neither of ours.
    architecture: Option<&'static str>,
}

impl<'a> Contents<'a> {
    pub fn new(directory: Option<&'a Path>) -> Self {
        Self { directory, found: Vec::new(), written: Vec::new(), architecture: None }
    }

    /// Reads the content of a member of a tar file, and its padding. `prefix` is the directory that has `bin`.
    pub fn read_tar_member(&mut self, input: &mut dyn Read, prefix: &str, member: &Member) -> Result<(), Error> {
        self.read_member(input, prefix, member)?;
        skip(input, members::padding(member.size))
    }

    /// Reads the content of a member of any archive.
    pub fn read_member(&mut self, input: &mut dyn Read, prefix: &str, member: &Member) -> Result<(), Error> {
        let path = relative_path(&member.path)?;
        let below_prefix = path.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/'));
        let Some(wanted) = WANTED.iter().find(|wanted| below_prefix == Some(wanted.path)) else {
            return skip(input, member.size);
        };
        if self.found.contains(&wanted) {
            return Err(Error::RepeatedFile(wanted.path));
        }
        if member.kind != Kind::File {
            return Err(Error::MissingFile(wanted.path));
        }
        if wanted.name != PROGRAM && member.size > UNIT_BYTES_MAX {
            return Err(Error::damaged("a unit is too large"));
        }
        self.found.push(wanted);
        self.copy(input, wanted.name, member.size)
    }

    fn copy(&mut self, input: &mut dyn Read, name: &'static str, size: u64) -> Result<(), Error> {
        let mut output = None;
        if let Some(directory) = self.directory {
            // This neither replaces a file nor follows a link.
            self.written.push((name, File::create_new(directory.join(name)).map_err(Error::Write)?));
            output = self.written.last_mut().map(|(_, file)| file);
        }
        let mut copied = 0;
        while copied < size {
            let chunk = read_bytes(input, CHUNK_BYTES.min(size - copied))?;
            if copied == 0 && name == PROGRAM {
                self.architecture = elf_architecture(&chunk);
            }
            if let Some(file) = &mut output {
                file.write_all(&chunk).map_err(Error::Write)?;
            }
            copied += chunk.len() as u64;
        }
        Ok(())
    }

    /// Checks that all files were there, and that the program is for the package's architecture.
    pub fn check(&self, declared: &'static str) -> Result<(), Error> {
        if let Some(missing) = WANTED.iter().find(|wanted| !self.found.contains(wanted)) {
            return Err(Error::MissingFile(missing.path));
        }
        if self.architecture != Some(declared) {
            let found = self.architecture.unwrap_or("another system");
            return Err(Error::WrongProgram { declared, found });
        }
        Ok(())
    }

    /// Makes the program executable, and the files durable.
    pub fn keep(mut self) -> io::Result<()> {
        for (name, file) in &self.written {
            set_mode(file, if *name == PROGRAM { 0o755 } else { 0o644 })?;
            file.sync_all()?;
        }
        // Windows cannot open a directory as a file.
        if cfg!(unix)
            && let Some(directory) = self.directory
        {
            File::open(directory)?.sync_all()?;
        }
        self.written.clear();
        Ok(())
    }
}

impl Drop for Contents<'_> {
    fn drop(&mut self) {
        let Some(directory) = self.directory else { return };
        for (name, file) in self.written.drain(..) {
            drop(file);
            // The caller gets the error that has caused the removal.
            let _ = fs::remove_file(directory.join(name));
        }
    }
}

#[cfg(unix)]
fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    file.set_permissions(fs::Permissions::from_mode(mode))
}

#[cfg(not(unix))]
fn set_mode(_: &File, _: u32) -> io::Result<()> {
    Ok(())
}

/// The path of a member without `.` and repeated slashes. An absolute path and one with `..` are refused.
pub(crate) fn relative_path(path: &str) -> Result<String, Error> {
    match members::normalize(path) {
        Some(relative) if !path.split('/').any(|part| part == "..") => Ok(relative),
        _ => Err(Error::ForeignPath(excerpt(path))),
    }
}

/// The header of the next member of a tar file; `None` at its end.
pub(crate) fn next_tar_member(mut input: &mut dyn Read) -> Result<Option<Member>, Error> {
    members::read_header(&mut input).map_err(Error::of_tar)
}

fn elf_architecture(program: &[u8]) -> Option<&'static str> {
    // The magic number, 64 bits and little-endian; the field `e_machine` is at offset 18.
    if !program.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    match program.get(18..20)? {
        [62, 0] => Some("amd64"),
        [183, 0] => Some("arm64"),
        _ => None,
    }
}

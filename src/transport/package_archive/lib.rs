//! Reads the packages of Barque, as `config/package/build.sh` makes them: Debian packages, RPMs and tarballs.
//!
//! A file is recognized by its content, and is read once from start to end, so its digest is that of the bytes that were
//! checked. All I/O is synchronous, and memory does not grow with the size of a package. No path from a package is ever
//! opened: [`extract`] writes three files with fixed names.

mod contents;
mod deb;
mod declared;
mod dependency;
mod error;
mod input;
mod rpm;
mod tarball;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use image_archive::Compression;
use maintenance_model::package::{self, Package};

use crate::contents::Contents;
pub use crate::contents::{MASTER_UNIT, NODE_UNIT, PROGRAM};
use crate::declared::Declared;
pub use crate::dependency::{Dependency, Requirement};
pub use crate::error::Error;
use crate::error::excerpt;
pub use crate::input::Limits;
use crate::input::{Source, peek};

/// Enough for the magic number of each format, and for the first name in a zip file.
const START_BYTES: usize = 64;
/// Where a zip file has the name of its first member.
const ZIP_NAME_OFFSET: usize = 30;

/// A package's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    pub package: Package,
    /// The packages that must be installed first. A tarball declares nothing.
    pub dependencies: Vec<Dependency>,
    /// The size of its archive of files without compression, which is about the space that its installation takes.
    pub unpacked_bytes: u64,
}

/// Checks a whole package, and describes it.
///
/// # Errors
/// [`Error::Read`] if the file cannot be read; any other says what is wrong with it.
pub fn inspect(file: &Path) -> Result<Inspected, Error> {
    inspect_stream(open(file)?, Limits::default())
}

/// As [`inspect`], for any input and limits.
///
/// # Errors
/// As [`inspect`].
pub fn inspect_stream(mut input: impl Read, limits: Limits) -> Result<Inspected, Error> {
    read(&mut input, limits, &mut Contents::new(None))
}

/// As [`inspect`], and writes [`PROGRAM`], [`MASTER_UNIT`] and [`NODE_UNIT`] into a directory that has none of them.
///
/// The files are on disk when this returns. After an error the directory is as it was.
///
/// # Errors
/// As [`inspect`], and [`Error::Write`].
pub fn extract(file: &Path, directory: &Path) -> Result<Inspected, Error> {
    let mut contents = Contents::new(Some(directory));
    let inspected = read(&mut open(file)?, Limits::default(), &mut contents)?;
    contents.keep().map_err(Error::Write)?;
    Ok(inspected)
}

/// Opens a file, and refuses one that is too large before it is read.
fn open(path: &Path) -> Result<File, Error> {
    let file = File::open(path).map_err(Error::Read)?;
    if file.metadata().map_err(Error::Read)?.len() > package::BYTES_MAX {
        return Err(Error::TooLarge { bytes_max: package::BYTES_MAX });
    }
    Ok(file)
}

fn read(input: &mut dyn Read, limits: Limits, contents: &mut Contents<'_>) -> Result<Inspected, Error> {
    let mut source = Source::new(input, limits.file_bytes);
    let declared = read_any_format(&mut source, limits, contents).map_err(|error| source.explain(error))?;
    if !package::is_version(&declared.version) {
        return Err(Error::InvalidVersion(excerpt(&declared.version)));
    }
    contents.check(declared.architecture)?;

    let package = Package {
        version: declared.version,
        architecture: declared.architecture.to_owned(),
        format: declared.format,
        bytes: source.size(),
        sha256: source.into_sha256(),
    };
    Ok(Inspected { package, dependencies: declared.dependencies, unpacked_bytes: declared.unpacked_bytes })
}

/// Reads `input` to its end.
fn read_any_format(input: &mut dyn Read, limits: Limits, contents: &mut Contents<'_>) -> Result<Declared, Error> {
    let (start, mut input) = peek(input, START_BYTES)?;
    let declared = if start.starts_with(deb::MAGIC) {
        deb::read(&mut input, limits, contents)?
    } else if start.starts_with(rpm::MAGIC) {
        rpm::read(&mut input, limits, contents)?
    } else if Compression::detect(&start) == Some(Compression::Gzip) {
        tarball::read(&mut input, limits, contents)?
    } else if is_client_zip(&start) {
        return Err(Error::ClientArchive);
    } else {
        return Err(Error::NotPackage);
    };
    io::copy(&mut input, &mut io::sink()).map_err(Error::Read)?;
    Ok(declared)
}

fn is_client_zip(start: &[u8]) -> bool {
    let first_name = start.get(ZIP_NAME_OFFSET..).unwrap_or_default();
    start.starts_with(b"PK\x03\x04") && first_name.starts_with(tarball::CLIENT_PREFIX.as_bytes())
}

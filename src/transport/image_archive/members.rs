//! The framing of tar files: headers, long names and padding.
//!
//! The reader of the crate `tar` keeps a long name of any size in memory, and takes a truncated file for a complete one. So
//! only its [`Header`] is used.

use std::io::{self, Read, Write};

use tar::{EntryType, Header, PaxExtensions};

use crate::Error;

pub(crate) const BLOCK_BYTES: usize = 512;
/// The limit for a long name, and for the PAX records of one member.
const EXTENSION_BYTES_MAX: u64 = 64 * 1024;
/// A member can have a long name, a long link target, and global and local PAX records.
const EXTENSIONS_MAX: usize = 4;
const PATH_BYTES_MAX: usize = 4096;

#[derive(Debug)]
pub struct Member {
    pub path: String,
    pub kind: Kind,
    /// The size of the content that follows the header, without padding.
    pub size: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    /// The target is relative to the link's directory.
    SymbolicLink(String),
    /// The target is relative to the archive's root.
    HardLink(String),
    Other,
}

/// What the extension headers before a member say about it.
#[derive(Default)]
struct Overrides {
    path: Option<Vec<u8>>,
    target: Option<Vec<u8>>,
    size: Option<u64>,
}

/// Reads up to the content of the next member. Returns `None` at the archive's end marker.
///
/// # Errors
/// [`Error::Read`], [`Error::Truncated`] and [`Error::NotTar`].
pub fn read_header(input: &mut impl Read) -> Result<Option<Member>, Error> {
    let mut overrides = Overrides::default();
    for _ in 0..=EXTENSIONS_MAX {
        let mut header = Header::new_old();
        read_exact(input, header.as_mut_bytes())?;
        if header.as_bytes().iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if !has_valid_checksum(&header) {
            return Err(Error::NotTar("a header has a wrong checksum"));
        }
        let size = header.entry_size().map_err(|_| Error::NotTar("a header has an invalid size"))?;
        match header.entry_type() {
            EntryType::GNULongName => overrides.path = Some(read_extension(input, size)?),
            EntryType::GNULongLink => overrides.target = Some(read_extension(input, size)?),
            EntryType::XHeader => overrides.apply_pax(&read_extension(input, size)?)?,
            EntryType::XGlobalHeader => drop(read_extension(input, size)?),
            _ => return overrides.into_member(&header, size).map(Some),
        }
    }
    Err(Error::NotTar("an entry has too many extension headers"))
}

fn has_valid_checksum(header: &Header) -> bool {
    let mut expected = header.clone();
    expected.set_cksum();
    header.cksum().is_ok_and(|sum| expected.cksum().is_ok_and(|expected| expected == sum))
}

fn read_extension(input: &mut impl Read, size: u64) -> Result<Vec<u8>, Error> {
    if size > EXTENSION_BYTES_MAX {
        return Err(Error::NotTar("an extension header is too large"));
    }
    read_content(input, size)
}

impl Overrides {
    fn apply_pax(&mut self, records: &[u8]) -> Result<(), Error> {
        // Records with binary values, such as extended attributes, fail to parse, and do not matter here.
        for record in PaxExtensions::new(records).flatten() {
            match record.key_bytes() {
                b"path" => self.path = Some(record.value_bytes().to_vec()),
                b"linkpath" => self.target = Some(record.value_bytes().to_vec()),
                b"size" => {
                    let size = record.value().ok().and_then(|text| text.parse().ok());
                    self.size = Some(size.ok_or(Error::NotTar("an extension header has an invalid size"))?);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn into_member(self, header: &Header, size: u64) -> Result<Member, Error> {
        let path = path_text(&self.path.unwrap_or_else(|| header.path_bytes().into_owned()))?;
        let target = self.target.or_else(|| Some(header.link_name_bytes()?.into_owned()));
        let target = path_text(&target.unwrap_or_default())?;
        let size = self.size.unwrap_or(size);
        if size > i64::MAX as u64 / 2 {
            return Err(Error::NotTar("a header has an invalid size"));
        }
        Ok(match header.entry_type() {
            EntryType::Regular | EntryType::Continuous => Member { path, kind: Kind::File, size },
            // These have no content, whatever their headers say.
            EntryType::Symlink => Member { path, kind: Kind::SymbolicLink(target), size: 0 },
            EntryType::Link => Member { path, kind: Kind::HardLink(target), size: 0 },
            EntryType::Directory => Member { path, kind: Kind::Other, size: 0 },
            _ => Member { path, kind: Kind::Other, size },
        })
    }
}

fn path_text(bytes: &[u8]) -> Result<String, Error> {
    let path = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    if path.len() > PATH_BYTES_MAX {
        return Err(Error::NotTar("a path is too long"));
    }
    Ok(String::from_utf8_lossy(path).into_owned())
}

/// Reads a member's content and its padding. The caller has limited `size`.
pub(crate) fn read_content(input: &mut impl Read, size: u64) -> Result<Vec<u8>, Error> {
    let mut content = vec![0; size as usize];
    read_exact(input, &mut content)?;
    skip(input, padding(size))?;
    Ok(content)
}

pub(crate) fn read_exact(input: &mut impl Read, buffer: &mut [u8]) -> Result<(), Error> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => return Err(Error::Truncated),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(Error::Read(error)),
        }
    }
    Ok(())
}

pub(crate) fn skip(input: &mut impl Read, bytes: u64) -> Result<(), Error> {
    let skipped = io::copy(&mut input.take(bytes), &mut io::sink()).map_err(Error::Read)?;
    if skipped < bytes { Err(Error::Truncated) } else { Ok(()) }
}

/// How many bytes follow content of this size, up to the next header.
pub fn padding(size: u64) -> u64 {
    size.next_multiple_of(BLOCK_BYTES as u64) - size
}

/// Writes the header of a regular file.
pub(crate) fn write_header(output: &mut impl Write, name: &str, size: u64) -> Result<(), Error> {
    let mut header = Header::new_gnu();
    header.set_path(name).map_err(Error::Write)?;
    header.set_entry_type(EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_cksum();
    output.write_all(header.as_bytes()).map_err(Error::Write)
}

pub(crate) fn write_padding(output: &mut impl Write, size: u64) -> Result<(), Error> {
    output.write_all(&[0; BLOCK_BYTES][..padding(size) as usize]).map_err(Error::Write)
}

pub(crate) fn write_file(output: &mut impl Write, name: &str, content: &[u8]) -> Result<(), Error> {
    let size = content.len() as u64;
    write_header(output, name, size)?;
    output.write_all(content).map_err(Error::Write)?;
    write_padding(output, size)
}

/// Writes the end marker, and flushes.
pub(crate) fn write_end(output: &mut impl Write) -> Result<(), Error> {
    output.write_all(&[0; 2 * BLOCK_BYTES]).and_then(|()| output.flush()).map_err(Error::Write)
}

/// `path` relative to the archive's root, without `.` and `..`. Returns `None` if it leaves the archive.
pub fn normalize(path: &str) -> Option<String> {
    if path.starts_with('/') {
        return None;
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

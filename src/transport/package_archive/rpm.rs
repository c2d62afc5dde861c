//! RPMs: a lead, a header with digests, the main header, and a compressed cpio archive.

use std::io::Read;

use image_archive::members::{Kind, Member};
use maintenance_model::package::Format;
use ring::digest::{SHA256, digest};

use crate::contents::Contents;
use crate::declared::{Declared, architecture, check_name};
use crate::dependency::{DEPENDENCIES_MAX, Dependency, Requirement};
use crate::error::Error;
use crate::input::{Limits, Source, hexadecimal, read_array, read_bytes, skip, unpack};

pub(crate) const MAGIC: &[u8] = b"\xed\xab\xee\xdb";
pub(crate) const LEAD_BYTES: usize = 96;
pub(crate) const HEADER_MAGIC: &[u8] = b"\x8e\xad\xe8\x01";
/// The size of a header's introduction, and of each entry of its index.
const ENTRY_BYTES: usize = 16;
/// The main header lists every file, with about 200 bytes each.
const HEADER_BYTES_MAX: u64 = 8 << 20;

/// The tags of `rpmtag.h`. The first one is in the header with digests.
pub(crate) mod tag {
    pub const HEADER_SHA256: u32 = 273;
    pub const NAME: u32 = 1000;
    pub const VERSION: u32 = 1001;
    pub const ARCH: u32 = 1022;
    pub const REQUIRE_FLAGS: u32 = 1048;
    pub const REQUIRE_NAME: u32 = 1049;
    pub const REQUIRE_VERSION: u32 = 1050;
    pub const PAYLOAD_SHA256: u32 = 5092;
}

/// The bits of a requirement's flags that compare versions.
const LESS: u32 = 2;
const GREATER: u32 = 4;
const EQUAL: u32 = 8;

pub(crate) const CPIO_MAGIC: &str = "070701";
pub(crate) const CPIO_TRAILER: &str = "TRAILER!!!";
const CPIO_HEADER_BYTES: usize = 110;
const PATH_BYTES_MAX: u64 = 4096;
const FILE_TYPE_MASK: u64 = 0o170_000;
const REGULAR_FILE: u64 = 0o100_000;

/// Reads a whole package.
pub(crate) fn read(input: &mut dyn Read, limits: Limits, contents: &mut Contents<'_>) -> Result<Declared, Error> {
    skip(input, LEAD_BYTES as u64)?;
    let digests = Header::read(input)?;
    skip(input, padding(digests.bytes.len() as u64, 8))?;
    let header = Header::read(input)?;
    let header_sha256 = hexadecimal(digest(&SHA256, &header.bytes).as_ref());
    if digests.text(tag::HEADER_SHA256).is_some_and(|expected| expected != header_sha256) {
        return Err(Error::damaged("its header has a wrong digest"));
    }

    let required = |tag| header.text(tag).ok_or_else(|| Error::damaged("its header is incomplete"));
    check_name(required(tag::NAME)?)?;
    let version = required(tag::VERSION)?.to_owned();
    let architecture = architecture(required(tag::ARCH)?)?;
    let dependencies = dependencies(&header)?;

    let mut payload = Source::new(input, u64::MAX);
    let ((), unpacked_bytes) = unpack(&mut payload, limits, |cpio| read_cpio(cpio, contents))?;
    let payload_sha256 = payload.into_sha256();
    if header.text(tag::PAYLOAD_SHA256).is_some_and(|expected| expected != payload_sha256) {
        return Err(Error::damaged("its files have a wrong digest"));
    }
    Ok(Declared { format: Format::Rpm, version, architecture, dependencies, unpacked_bytes })
}

/// An introduction, an index of tags, and the data that the index points into.
struct Header {
    bytes: Vec<u8>,
    data_start: usize,
}

impl Header {
    fn read(input: &mut dyn Read) -> Result<Self, Error> {
        let introduction = read_array::<ENTRY_BYTES>(input)?;
        let [_, _, entries, data_bytes] = words(&introduction);
        let index_bytes = u64::from(entries) * ENTRY_BYTES as u64;
        let rest_bytes = index_bytes + u64::from(data_bytes);
        if !introduction.starts_with(HEADER_MAGIC) || rest_bytes > HEADER_BYTES_MAX {
            return Err(Error::damaged("a header is invalid"));
        }
        let bytes = [&introduction[..], &read_bytes(input, rest_bytes)?].concat();
        Ok(Self { bytes, data_start: ENTRY_BYTES + index_bytes as usize })
    }

    /// The number of a tag's values, and the data from the first one on.
    fn entry(&self, tag: u32) -> Option<(usize, &[u8])> {
        let (entries, _) = self.bytes[ENTRY_BYTES..self.data_start].as_chunks::<ENTRY_BYTES>();
        let [_, _, offset, count] = entries.iter().map(words).find(|entry| entry[0] == tag)?;
        Some((count as usize, self.bytes[self.data_start..].get(offset as usize..)?))
    }

    /// The values of a tag with strings; one more than [`DEPENDENCIES_MAX`] at most. One that is not UTF-8 is empty.
    fn texts(&self, tag: u32) -> Vec<&str> {
        let (count, data) = self.entry(tag).unwrap_or_default();
        let values = data.split(|byte| *byte == 0).take(count.min(DEPENDENCIES_MAX + 1));
        values.map(|bytes| std::str::from_utf8(bytes).unwrap_or_default()).collect()
    }

    fn text(&self, tag: u32) -> Option<&str> {
        self.texts(tag).first().copied()
    }

    /// The values of a tag with numbers of 32 bits, with the same limit.
    fn numbers(&self, tag: u32) -> Vec<u32> {
        let (count, data) = self.entry(tag).unwrap_or_default();
        let (values, _) = data.as_chunks::<4>();
        values.iter().take(count.min(DEPENDENCIES_MAX + 1)).map(|bytes| u32::from_be_bytes(*bytes)).collect()
    }
}

fn words(entry: &[u8; ENTRY_BYTES]) -> [u32; 4] {
    let (words, _) = entry.as_chunks::<4>();
    std::array::from_fn(|index| u32::from_be_bytes(words[index]))
}

/// How many bytes follow `size` bytes, up to a multiple of `alignment`.
pub(crate) fn padding(size: u64, alignment: u64) -> u64 {
    size.next_multiple_of(alignment) - size
}

fn dependencies(header: &Header) -> Result<Vec<Dependency>, Error> {
    let names = header.texts(tag::REQUIRE_NAME);
    let versions = header.texts(tag::REQUIRE_VERSION);
    let flags = header.numbers(tag::REQUIRE_FLAGS);
    if names.len() > DEPENDENCIES_MAX || versions.len() != names.len() || flags.len() != names.len() {
        return Err(Error::damaged("its list of dependencies is invalid"));
    }

    let mut dependencies = Vec::new();
    for ((name, version), flags) in names.into_iter().zip(versions).zip(flags) {
        // RPM itself provides the first kind, and the package the second.
        if name.starts_with("rpmlib(") || name.starts_with("config(") {
            continue;
        }
        let mut operator = String::new();
        for (bit, sign) in [(LESS, '<'), (GREATER, '>'), (EQUAL, '=')] {
            if flags & bit != 0 {
                operator.push(sign);
            }
        }
        let version = if operator.is_empty() { None } else { Some((operator.as_str(), version)) };
        let dependency = Dependency { alternatives: vec![Requirement::new(name, version)?] };
        // Each script requires its interpreter again.
        if !dependencies.contains(&dependency) {
            dependencies.push(dependency);
        }
    }
    Ok(dependencies)
}

/// Reads an archive in cpio's "new ASCII" format, up to its trailer.
fn read_cpio(input: &mut dyn Read, contents: &mut Contents<'_>) -> Result<(), Error> {
    loop {
        let header = read_array::<CPIO_HEADER_BYTES>(input)?;
        let invalid = || Error::damaged("the header of a file is invalid");
        // Thirteen fields of eight hexadecimal digits follow the magic number.
        let field = |index: usize| {
            let digits = String::from_utf8_lossy(&header[CPIO_MAGIC.len() + 8 * index..][..8]);
            u64::from_str_radix(&digits, 16).map_err(|_| invalid())
        };
        let mode = field(1)?;
        let size = field(6)?;
        let name_bytes = field(11)?;
        if !header.starts_with(CPIO_MAGIC.as_bytes()) || name_bytes > PATH_BYTES_MAX {
            return Err(invalid());
        }
        let name = read_bytes(input, name_bytes)?;
        skip(input, padding(CPIO_HEADER_BYTES as u64 + name_bytes, 4))?;

        let path = String::from_utf8_lossy(&name).trim_end_matches('\0').to_owned();
        if path == CPIO_TRAILER {
            return Ok(());
        }
        let kind = if mode & FILE_TYPE_MASK == REGULAR_FILE { Kind::File } else { Kind::Other };
        contents.read_member(input, "usr", &Member { path, kind, size })?;
        skip(input, padding(size, 4))?;
    }
}

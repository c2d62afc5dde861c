//! Verifies an archive on its way to a container engine, in one pass.
//!
//! The receiver knows only the digest of the configuration, and trusts nothing else: names, links and manifests of the sender
//! are ignored, and files are recognized by their content. An engine loads nothing from an archive without a `manifest.json`,
//! and [`relay`] writes that file last, once it has seen the configuration and every layer.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, BufReader, BufWriter, Read, Write};

use image_model::Digest;
use ring::rand::{SecureRandom, SystemRandom};

use crate::documents::{self, Configuration, DOCKER_MANIFEST, DOCUMENT_BYTES_MAX, DockerEntry};
use crate::examine::examine;
use crate::members::{self, Kind};
use crate::{BUFFER_BYTES, Error};

/// An image has about a hundred layers at most, and an engine writes up to four members for each, for each platform.
const MEMBERS_MAX: usize = 10_000;
/// How much padding after the end marker is read, so that the sender can finish.
const TRAILER_BYTES_MAX: u64 = 1024 * 1024;

/// An image whose configuration and layers have all been passed on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    pub architecture: String,
    pub os: String,
    /// The size of the distinct layers, without compression.
    pub size_bytes: u64,
}

/// A file that has been passed on.
struct Forwarded {
    /// Its name in the output.
    name: String,
    /// Its size without compression.
    size: u64,
}

/// Copies the uncompressed archive `input` to `output`, as an archive that `docker load` takes for the image `expected` with the
/// only tag `tag`. Both sides are buffered here.
///
/// `bytes_max` limits the total size of the files, in which a compressed layer counts with its size after decompression.
///
/// # Errors
/// If the image is not complete and intact in `input`, or I/O fails. The output then has no manifest, and cannot be loaded.
pub fn relay(
    input: impl Read,
    output: impl Write,
    expected: &Digest,
    tag: &str,
    bytes_max: u64,
) -> Result<Verified, Error> {
    let mut relay = Relay {
        input: BufReader::with_capacity(BUFFER_BYTES, input),
        output: BufWriter::with_capacity(BUFFER_BYTES, output),
        bytes_max,
        bytes_left: bytes_max,
        files: HashMap::new(),
        configuration: None,
    };
    relay.forward_members(expected)?;
    relay.finish(expected, tag)
}

struct Relay<R, W: Write> {
    input: BufReader<R>,
    output: BufWriter<W>,
    bytes_max: u64,
    bytes_left: u64,
    /// The files so far, by the digest of their content without compression.
    files: HashMap<Digest, Forwarded>,
    /// The name in the output and the content of the expected configuration.
    configuration: Option<(String, Vec<u8>)>,
}

impl<R: Read, W: Write> Relay<R, W> {
    fn forward_members(&mut self, expected: &Digest) -> Result<(), Error> {
        let prefix = unique_prefix()?;
        for number in 0..=MEMBERS_MAX {
            let Some(member) = members::read_header(&mut self.input)? else {
                let mut trailer = self.input.by_ref().take(TRAILER_BYTES_MAX);
                return io::copy(&mut trailer, &mut io::sink()).map(drop).map_err(Error::Read);
            };
            if member.size > self.bytes_left {
                return Err(Error::TooLarge { bytes_max: self.bytes_max });
            }
            if member.kind == Kind::File {
                self.forward_file(format!("{prefix}-{number}"), member.size, expected)?;
            } else {
                self.bytes_left -= member.size;
                members::skip(&mut self.input, member.size)?;
            }
            members::skip(&mut self.input, members::padding(member.size))?;
        }
        Err(Error::TooManyMembers(MEMBERS_MAX))
    }

    fn forward_file(&mut self, name: String, size: u64, expected: &Digest) -> Result<(), Error> {
        members::write_header(&mut self.output, &name, size)?;
        let tee = Tee { input: &mut self.input, output: &mut self.output, bytes_left: size, failure: None };
        let mut content = BufReader::with_capacity(size.clamp(1, BUFFER_BYTES as u64) as usize, tee);
        let examined = examine(&mut content, size, self.bytes_left);
        if examined.size > self.bytes_left {
            return Err(Error::TooLarge { bytes_max: self.bytes_max });
        }
        content.into_inner().finish()?;
        members::write_padding(&mut self.output, size)?;
        self.bytes_left -= size.max(examined.size);

        // A file that fails to decompress is no error unless the image needs it.
        let Some(digest) = examined.digest else { return Ok(()) };
        if let Some(document) = examined.document
            && digest == *expected
        {
            self.configuration = Some((name.clone(), document));
        }
        self.files.entry(digest).or_insert(Forwarded { name, size: examined.size });
        Ok(())
    }

    fn finish(mut self, expected: &Digest, tag: &str) -> Result<Verified, Error> {
        let (config, document) = self.configuration.ok_or_else(|| Error::MissingConfiguration(expected.clone()))?;
        let configuration: Configuration = documents::parse(expected.as_str(), &document)?;
        let diff_ids = configuration.diff_ids(expected.as_str())?;
        let mut layers = Vec::new();
        let mut counted = BTreeSet::new();
        let mut size_bytes = 0;
        for (index, diff_id) in diff_ids.iter().enumerate() {
            let Some(file) = self.files.get(diff_id) else {
                return Err(Error::MissingLayer { number: index + 1, count: diff_ids.len(), diff_id: diff_id.clone() });
            };
            layers.push(file.name.clone());
            if counted.insert(diff_id) {
                size_bytes += file.size;
            }
        }
        let entry = DockerEntry { config, repo_tags: Some(vec![tag.to_owned()]), layers: Some(layers) };
        let manifest = serde_json::to_vec(&[entry]).map_err(|error| Error::Write(error.into()))?;
        members::write_file(&mut self.output, DOCKER_MANIFEST, &manifest)?;
        members::write_end(&mut self.output)?;
        Ok(Verified { architecture: configuration.architecture, os: configuration.os, size_bytes })
    }
}

/// The beginning of the names in one output. containerd locks a file's name while it reads the file, so two loads with the same
/// names would wait for each other, also for different images.
fn unique_prefix() -> Result<String, Error> {
    let mut random = [0; 8];
    SystemRandom::new()
        .fill(&mut random)
        .map_err(|_| Error::Write(io::Error::other("the system has no random numbers")))?;
    Ok(format!("file-{:016x}", u64::from_le_bytes(random)))
}

/// Reads the content of one member, and writes all that it reads. A decompressor reads from it, so it keeps its own failure
/// apart from the decompressor's.
struct Tee<'a, R, W> {
    input: &'a mut R,
    output: &'a mut W,
    bytes_left: u64,
    failure: Option<Error>,
}

impl<R: Read, W: Write> Tee<'_, R, W> {
    /// Passes on what has not been read.
    fn finish(mut self) -> Result<(), Error> {
        let copied = io::copy(&mut self, &mut io::sink());
        match self.failure {
            Some(failure) => Err(failure),
            None => copied.map(drop).map_err(Error::Read),
        }
    }

    fn pass_on(&mut self, buffer: &mut [u8]) -> Result<(), Error> {
        members::read_exact(self.input, buffer)?;
        self.output.write_all(buffer).map_err(Error::Write)
    }
}

impl<R: Read, W: Write> Read for Tee<'_, R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes_left.min(buffer.len() as u64) as usize;
        if self.failure.is_none() {
            self.failure = self.pass_on(&mut buffer[..count]).err();
        }
        if self.failure.is_some() {
            return Err(io::ErrorKind::Other.into());
        }
        self.bytes_left -= count as u64;
        Ok(count)
    }
}

/// The identity of an image that an engine has saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The digest of the image's configuration.
    pub digest: Digest,
    /// Whether the archive has the image's files. If Docker's containerd store lacks a layer's blob, it omits them all.
    pub can_be_saved: bool,
}

/// The digest that the path of a blob states, such as `blobs/sha256/HEX`.
fn digest_in_path(path: &str) -> Option<Digest> {
    Digest::from_hex(path.strip_prefix("blobs/sha256/")?)
}

/// Identifies the image in `input`, which is what `docker save` writes for one image. Of an image for
/// several platforms, it is the one that the engine runs. The layers are read, but not verified.
///
/// # Errors
/// If `input` fails, or is not an archive of one image.
pub fn identify(input: impl Read) -> Result<Identity, Error> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let mut entries: Vec<DockerEntry> = Vec::new();
    // The digests of the small files, by the digests of their paths, which have a fixed size.
    let mut digests = HashMap::new();
    let key_of = |path: &str| Digest::of(members::normalize(path).unwrap_or_default().as_bytes());
    for _ in 0..=MEMBERS_MAX {
        let Some(member) = members::read_header(&mut input)? else {
            let [entry] = entries.as_slice() else { return Err(Error::NotOneImage) };
            let missing = || documents::invalid(DOCKER_MANIFEST, "the configuration that it names is missing");
            if let Some(digest) = digests.remove(&key_of(&entry.config)) {
                return Ok(Identity { digest, can_be_saved: true });
            }
            let digest = digest_in_path(&entry.config).ok_or_else(missing)?;
            return Ok(Identity { digest, can_be_saved: false });
        };
        if member.kind != Kind::File || member.size > DOCUMENT_BYTES_MAX {
            members::skip(&mut input, member.size + members::padding(member.size))?;
            continue;
        }
        let content = members::read_content(&mut input, member.size)?;
        if members::normalize(&member.path).as_deref() == Some(DOCKER_MANIFEST) {
            entries = documents::parse(DOCKER_MANIFEST, &content)?;
        } else if content.trim_ascii_start().starts_with(b"{") {
            digests.insert(key_of(&member.path), Digest::of(&content));
        }
    }
    Err(Error::TooManyMembers(MEMBERS_MAX))
}

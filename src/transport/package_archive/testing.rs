//! Makes small packages for tests, with the layout of the real ones.

use std::io::Write;

pub use image_archive::Compression;
use ring::digest::{SHA256, digest};
use tar::{EntryType, Header};

use crate::input::hexadecimal;
use crate::rpm::{self, padding, tag};

/// The types of values in the header of an RPM.
const RPM_NUMBERS: u32 = 4;
const RPM_TEXT: u32 = 6;
const RPM_TEXTS: u32 = 8;

/// The description of a package.
#[derive(Debug, Clone)]
pub struct Sample {
    pub name: String,
    pub version: String,
    /// As Debian names it.
    pub architecture: String,
    pub program: Vec<u8>,
    pub master_unit: String,
    pub node_unit: String,
    /// The field `Depends` of the Debian package.
    pub depends: String,
    /// More files, with paths below the prefix.
    pub other_files: Vec<(String, Vec<u8>)>,
    /// Gzip, zstd or none, for the Debian package and the RPM.
    pub compression: Option<Compression>,
    /// Whether the RPM has digests.
    pub has_digests: bool,
}

/// The SHA-256 of a file, as a `Package` has it.
pub fn sha256(file: &[u8]) -> String {
    hexadecimal(digest(&SHA256, file).as_ref())
}

impl Sample {
    /// A valid package, whose program is only an ELF header.
    pub fn new(version: &str, architecture: &str) -> Self {
        let mut program = b"\x7fELF\x02\x01\x01".to_vec();
        program.resize(64, 0);
        program[18] = if architecture == "arm64" { 183 } else { 62 };
        Self {
            name: "barque".to_owned(),
            version: version.to_owned(),
            architecture: architecture.to_owned(),
            program,
            master_unit: "[Service]\nExecStart=/usr/bin/barque master\n".to_owned(),
            node_unit: "[Service]\nExecStart=/usr/bin/barque node\n".to_owned(),
            depends: "libc6 (>= 2.28), nftables".to_owned(),
            other_files: Vec::new(),
            compression: Some(Compression::Gzip),
            has_digests: true,
        }
    }

    /// The paths and contents of all files, below `prefix`.
    pub fn files(&self, prefix: &str) -> Vec<(String, Vec<u8>)> {
        let mut files = vec![
            ("bin/barque".to_owned(), self.program.clone()),
            ("lib/systemd/system/barque-master.service".to_owned(), self.master_unit.clone().into_bytes()),
            ("lib/systemd/system/barque-node.service".to_owned(), self.node_unit.clone().into_bytes()),
        ];
        files.extend(self.other_files.iter().cloned());
        files.into_iter().map(|(path, content)| (format!("{prefix}/{path}"), content)).collect()
    }

    /// The control file of the Debian package.
    pub fn control(&self) -> String {
        let Self { name, version, architecture, depends, .. } = self;
        format!(
            "Package: {name}\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: Nobody\n\
             Depends: {depends}\nDescription: a sample\n"
        )
    }

    pub fn deb(&self) -> Vec<u8> {
        let suffix = match self.compression {
            None => "",
            Some(Compression::Zstd) => ".zst",
            Some(_) => ".gz",
        };
        let control = tar_of(&[("./control".to_owned(), self.control().into_bytes())]);
        let members = [
            ("debian-binary".to_owned(), b"2.0\n".to_vec()),
            (format!("control.tar{suffix}"), compress(self.compression, &control)),
            (format!("data.tar{suffix}"), compress(self.compression, &tar_of(&self.files("./usr")))),
        ];
        let mut file = crate::deb::MAGIC.to_vec();
        for (name, content) in members {
            file.extend(format!("{name:<16}{:<12}{:<6}{:<6}{:<8}{:<10}`\n", 0, 0, 0, 100_644, content.len()).bytes());
            file.extend(content);
            file.resize(file.len().next_multiple_of(2), b'\n');
        }
        file
    }

    /// An RPM that requires `iproute` and `nftables >= 1.0`.
    pub fn rpm(&self) -> Vec<u8> {
        let payload = compress(self.compression, &cpio_of(&self.files("./usr")));
        let architecture = match self.architecture.as_str() {
            "amd64" => "x86_64",
            "arm64" => "aarch64",
            other => other,
        };
        let text = |value: &str| format!("{value}\0").into_bytes();
        let mut entries = vec![
            (tag::REQUIRE_FLAGS, RPM_NUMBERS, 3, [0u32, 12, 10].map(u32::to_be_bytes).concat()),
            (tag::REQUIRE_NAME, RPM_TEXTS, 3, text("iproute\0nftables\0rpmlib(FileDigests)")),
            (tag::REQUIRE_VERSION, RPM_TEXTS, 3, ["", "1.0", "4.6.0-1"].map(text).concat()),
            (tag::NAME, RPM_TEXT, 1, text(&self.name)),
            (tag::VERSION, RPM_TEXT, 1, text(&self.version)),
            (tag::ARCH, RPM_TEXT, 1, text(architecture)),
        ];
        let mut digests = Vec::new();
        if self.has_digests {
            entries.push((tag::PAYLOAD_SHA256, RPM_TEXTS, 1, text(&sha256(&payload))));
            digests.push((tag::HEADER_SHA256, RPM_TEXT, 1, text(&sha256(&rpm_header(&entries)))));
        }

        let mut file = rpm::MAGIC.to_vec();
        file.resize(rpm::LEAD_BYTES, 0);
        file.extend(rpm_header(&digests));
        file.resize(file.len().next_multiple_of(8), 0);
        file.extend(rpm_header(&entries));
        file.extend(payload);
        file
    }

    pub fn tarball(&self) -> Vec<u8> {
        let top = format!("{}-{}-linux-{}-glibc2.28", self.name, self.version, self.architecture);
        tarball_of(&self.files(&top))
    }
}

/// A tar file of regular files, compressed with gzip.
pub fn tarball_of(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    compress(Some(Compression::Gzip), &tar_of(files))
}

/// A tar file with the paths as they are, even if no tool would write them.
pub(crate) fn tar_of(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (path, content) in files {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        header.set_cksum();
        archive.extend(header.as_bytes());
        archive.extend(content);
        archive.resize(archive.len().next_multiple_of(512), 0);
    }
    archive.extend([0; 1024]);
    archive
}

pub(crate) fn compress(compression: Option<Compression>, plain: &[u8]) -> Vec<u8> {
    match compression {
        None => plain.to_vec(),
        Some(Compression::Gzip) => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(plain).and_then(|()| encoder.finish()).expect("writes to memory succeed")
        }
        Some(Compression::Zstd) => zstd::encode_all(plain, 1).expect("writes to memory succeed"),
        Some(other) => panic!("samples cannot be compressed with {other}"),
    }
}

fn cpio_of(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let trailer = (rpm::CPIO_TRAILER.to_owned(), Vec::new());
    let mut archive = Vec::new();
    for (path, content) in files.iter().chain([&trailer]) {
        archive.extend(rpm::CPIO_MAGIC.bytes());
        for field in [0, 0o100_755, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, path.len() + 1, 0] {
            archive.extend(format!("{field:08x}").bytes());
        }
        for part in [format!("{path}\0").as_bytes(), content] {
            archive.extend(part);
            archive.resize(archive.len() + padding(archive.len() as u64, 4) as usize, 0);
        }
    }
    archive
}

/// A header of entries, each with its tag, its type, the number of its values, and their bytes.
fn rpm_header(entries: &[(u32, u32, u32, Vec<u8>)]) -> Vec<u8> {
    let mut index = Vec::new();
    let mut data: Vec<u8> = Vec::new();
    for (tag, kind, count, values) in entries {
        index.extend([*tag, *kind, data.len() as u32, *count].map(u32::to_be_bytes).concat());
        data.extend(values);
    }
    let sizes = [0, entries.len() as u32, data.len() as u32].map(u32::to_be_bytes).concat();
    [rpm::HEADER_MAGIC, &sizes, &index, &data].concat()
}

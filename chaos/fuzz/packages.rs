//! The fuzz target for packages of Barque, which administrators upload and machines download.

use maintenance_model::package::is_version;
use package_archive::testing::{Sample, sha256};
use package_archive::{Inspected, Limits, inspect_stream};

/// The limits keep the search from spending its time on files that decompress to gigabytes.
const LIMITS: Limits = Limits { file_bytes: 1 << 20, unpacked_bytes: 1 << 20 };

/// A letter for the format, followed by edits of a valid package. Each edit is an offset of two bytes, and the new byte.
pub const EDITS: &[&[u8]] = &[
    b"d",
    b"r",
    b"t",
    b"d\x00\x78\x39\x02\xc4\x0a\x02\xe0\x28",
    b"r\x00\x7b\x07\x00\x8f\xff\x01\x60\x66",
    b"t\x00\x20\x00",
];

/// The bytes as a package, and as edits of one, because a search rarely finds the nested headers of a format.
pub fn package(data: &[u8]) {
    check(data);
    check(&edited(data));
}

fn edited(description: &[u8]) -> Vec<u8> {
    // Without compression and digests, edits reach the inner formats.
    let sample = Sample { compression: None, has_digests: false, ..Sample::new("0.6.0", "amd64") };
    let Some((format, edits)) = description.split_first() else { return Vec::new() };
    let mut file = match format {
        b'd' => sample.deb(),
        b'r' => sample.rpm(),
        _ => sample.tarball(),
    };
    for [high, low, byte] in edits.as_chunks::<3>().0 {
        let offset = usize::from(u16::from_be_bytes([*high, *low])) % file.len();
        file[offset] = *byte;
    }
    file
}

/// An accepted package is described by its whole file, and no message or dependency has control characters.
fn check(file: &[u8]) -> bool {
    let Inspected { package, dependencies, unpacked_bytes } = match inspect_stream(file, LIMITS) {
        Ok(inspected) => inspected,
        Err(error) => {
            assert!(!error.to_string().contains(char::is_control), "{error:?}");
            return false;
        }
    };
    assert_eq!(package.sha256, sha256(file));
    assert_eq!(package.bytes, file.len() as u64);
    assert!(is_version(&package.version));
    assert!(unpacked_bytes <= LIMITS.unpacked_bytes);
    assert!(dependencies.iter().all(|dependency| !dependency.to_string().contains(char::is_control)));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_without_edits_are_valid_packages() {
        for sample in &EDITS[..3] {
            assert!(check(&edited(sample)));
        }
    }
}

//! The description of an uploaded package. The state has only this, never the file.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The largest package that masters accept.
pub const BYTES_MAX: u64 = 512 << 20;

/// A package of Barque.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Package {
    /// The release in it, such as `0.6.0`.
    pub version: String,
    /// `amd64` or `arm64`, whatever the format calls it.
    pub architecture: String,
    /// The kind of file.
    pub format: Format,
    /// The SHA-256 of the file, as 64 lowercase hexadecimal digits.
    pub sha256: String,
    /// The size of the file.
    pub bytes: u64,
}

/// The kind of a package, and the way in which a machine's release was installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Format {
    /// A Debian package.
    Deb,
    /// An RPM.
    Rpm,
    /// A tarball for `/usr/local`.
    Tarball,
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Deb => "Debian package",
            Self::Rpm => "RPM",
            Self::Tarball => "tarball",
        })
    }
}

/// Whether a text is a SHA-256 as [`Package::sha256`] has it. Digests become file names, so each receiver checks them.
pub fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether a text can be a release's version. Versions become directory names and parts of systemd units.
pub fn is_version(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'+' | b'~');
    text.len() <= 64 && text.starts_with(|first: char| first.is_ascii_digit()) && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_64_lowercase_hexadecimal_digits() {
        assert!(is_sha256(&"0f".repeat(32)));
        for text in [String::new(), "0f".repeat(31), "0F".repeat(32), format!("../{}", "a".repeat(61))] {
            assert!(!is_sha256(&text), "{text}");
        }
    }

    #[test]
    fn a_version_cannot_name_a_path_or_add_a_line_to_a_unit() {
        for text in ["0.6.0", "1.0.0-rc.1+build", "1.0.0~rc1"] {
            assert!(is_version(text), "{text}");
        }
        for text in ["", "..", "0/../1", "0.6.0\nUser=nobody", "0.6 0", "0%n", "-1"] {
            assert!(!is_version(text), "{text}");
        }
    }
}

//! Warnings of decoding: fields that a kind does not have, and duplicate keys.

use std::fmt;

/// Most warnings about one body; upstream's limit.
pub(crate) const WARNINGS_MAX: usize = 100;

/// An ignored part of a body. Strict field validation refuses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// A field that the kind does not have, by its path.
    Unknown(String),
    /// A key that occurs twice in one object, by its path; the last one counts.
    Duplicate(String),
    /// The same in YAML, where upstream names the line and the key instead of the path.
    DuplicateInYaml {
        /// The line at which the second value begins.
        line: usize,
        /// The key, in quotes if it is a string.
        key: String,
    },
}

impl Warning {
    pub(super) fn path(&self) -> &str {
        match self {
            Self::Unknown(path) | Self::Duplicate(path) => path,
            Self::DuplicateInYaml { key, .. } => key,
        }
    }
}

impl fmt::Display for Warning {
    /// Upstream's words, as `Warning` headers carry them.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(path) => write!(out, "unknown field \"{path}\""),
            Self::Duplicate(path) => write!(out, "duplicate field \"{path}\""),
            Self::DuplicateInYaml { line, key } => write!(out, "line {line}: key {key} already set in map"),
        }
    }
}

//! What a package declares about itself, in terms that all formats share.

use maintenance_model::package::Format;

use crate::dependency::Dependency;
use crate::error::{Error, excerpt};

/// The name of the package, in every format.
const NAME: &str = "barque";

/// The declarations that the reader of one format has found, before they are checked against the program.
pub(crate) struct Declared {
    pub format: Format,
    pub version: String,
    pub architecture: &'static str,
    pub dependencies: Vec<Dependency>,
    pub unpacked_bytes: u64,
}

/// Refuses the package of another program.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    if name == NAME { Ok(()) } else { Err(Error::OtherProgram(excerpt(name))) }
}

/// Debian's name for an architecture that a package names in the words of its format.
pub(crate) fn architecture(name: &str) -> Result<&'static str, Error> {
    match name {
        "amd64" | "x86_64" => Ok("amd64"),
        "arm64" | "aarch64" => Ok("arm64"),
        other => Err(Error::UnknownArchitecture(excerpt(other))),
    }
}

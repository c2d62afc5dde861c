//! What a package needs on its machine, in the names of the machine's package manager.

use std::fmt;

use crate::error::Error;

/// Most dependencies of a package. An RPM has about 40, because it lists versions of symbols.
pub(crate) const DEPENDENCIES_MAX: usize = 512;
const TEXT_BYTES_MAX: usize = 256;
/// The operators of Debian and of RPM.
const OPERATORS: [&str; 7] = ["<<", "<=", "=", ">=", ">>", "<", ">"];

/// A dependency, which any one of its alternatives satisfies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    pub alternatives: Vec<Requirement>,
}

/// One package, or in an RPM also a file or a capability. Its texts are printable ASCII, and cannot be taken for options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    pub name: String,
    /// An operator of the package's format, such as `>=`, and a version.
    pub version: Option<(String, String)>,
}

impl Requirement {
    pub(crate) fn new(name: &str, version: Option<(&str, &str)>) -> Result<Self, Error> {
        let has_valid_version =
            version.is_none_or(|(operator, number)| OPERATORS.contains(&operator) && is_plain(number));
        if !is_plain(name) || !has_valid_version {
            return Err(Error::damaged("a dependency is invalid"));
        }
        let version = version.map(|(operator, number)| (operator.to_owned(), number.to_owned()));
        Ok(Self { name: name.to_owned(), version })
    }
}

fn is_plain(text: &str) -> bool {
    let is_printable = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    is_printable && (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.starts_with('-')
}

impl fmt::Display for Requirement {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.version {
            Some((operator, version)) => write!(formatter, "{} ({operator} {version})", self.name),
            None => formatter.write_str(&self.name),
        }
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let alternatives: Vec<String> = self.alternatives.iter().map(Requirement::to_string).collect();
        formatter.write_str(&alternatives.join(" | "))
    }
}

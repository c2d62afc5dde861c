//! `barque version`: the release and its commit, the Kubernetes version whose API it serves, and the format of its
//! data.

use std::sync::{LazyLock, OnceLock};

use serde::Serialize;

use crate::Error;
use crate::args::{Output, VersionArgs};
use crate::output::print_out;

/// The commit that the program was built from.
static COMMIT: OnceLock<Option<&str>> = OnceLock::new();

/// What `--version` prints after the program's name.
static LINE: LazyLock<String> = LazyLock::new(|| Version::own().line());

/// The stable form of `-o json`.
#[derive(Debug, Serialize)]
struct Version {
    release: &'static str,
    /// None in a program that was built outside a git repository.
    commit: Option<&'static str>,
    kubernetes: &'static str,
    /// A master refuses a data folder of another format.
    data_format: u32,
}

impl Version {
    fn own() -> Self {
        Self {
            release: versions::release(),
            commit: COMMIT.get().copied().flatten(),
            kubernetes: versions::KUBERNETES,
            data_format: versions::DATA_FORMAT,
        }
    }

    fn line(&self) -> String {
        let commit = self.commit.unwrap_or("unknown");
        format!("{} (commit {commit}, Kubernetes {}, data format {})", self.release, self.kubernetes, self.data_format)
    }
}

/// Records the commit. Call it before the arguments are parsed.
pub fn set_commit(commit: Option<&'static str>) {
    COMMIT.get_or_init(|| commit);
}

/// The line of `--version`.
pub fn line() -> &'static str {
    &LINE
}

/// Prints the version.
pub fn run(args: &VersionArgs) -> Result<(), Error> {
    let text = match args.output {
        Output::Text => format!("barque {}\n", line()),
        Output::Json => {
            let text = serde_json::to_string_pretty(&Version::own())
                .map_err(|error| Error::Parse { path: "the version".into(), reason: error.to_string() })?;
            text + "\n"
        }
    };
    print_out(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_line_shows_release_commit_kubernetes_version_and_data_format() {
        let version = Version { release: "1.2.3", commit: None, kubernetes: "v1.37.0", data_format: 4 };
        assert_eq!(version.line(), "1.2.3 (commit unknown, Kubernetes v1.37.0, data format 4)");
        let own = serde_json::to_value(Version::own()).unwrap();
        assert!(
            own["kubernetes"].as_str().is_some_and(|level| level.starts_with("v1.") && !level.contains('+')),
            "{own}"
        );
        assert!(own["data_format"].is_u64() && line().starts_with(versions::release()), "{own}");
    }
}

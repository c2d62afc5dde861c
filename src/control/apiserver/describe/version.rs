//! `/version`: the Kubernetes version of the API, in a form that clients parse as a semantic version.

use serde_json::{Value, json};

/// The API level, with Barque's own version behind the plus sign.
pub fn git_version() -> String {
    format!("{}+barque.{}", versions::KUBERNETES, versions::release())
}

/// The body of `/version`. Major and minor are plain integers in text, as Helm and the conformance suite want them.
pub fn body() -> Value {
    json!({
        "major": "1", "minor": "37", "gitVersion": git_version(), "gitCommit": "", "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z", "goVersion": "none", "compiler": "rustc",
        "platform": format!("linux/{}", if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }),
    })
}

//! The requests about reboots and upgrades, against a local cluster. No test here starts an operation.

mod access;
mod local_cluster;
mod uploads;

use client::Call;
use http::Method;
use maintenance_model::api::PACKAGES;
use package_archive::testing::{Sample, sha256};

/// A release that is newer than the program under test.
const RELEASE: &str = "99.0.0";

fn sample() -> Sample {
    Sample::new(RELEASE, if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" })
}

fn package_path(file: &[u8]) -> String {
    format!("{PACKAGES}{}", sha256(file))
}

fn upload(path: &str, file: &[u8]) -> Call {
    Call::new(Method::PUT, path).body("application/octet-stream", file.to_vec())
}

//! The scripts of `make package` and `make release`, without building Barque. The cases are in `tests/package/`.

use std::path::Path;
use std::process::Command;

fn python_tests_pass(name: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../package");
    let output = Command::new("python3").args(["-B", "-m", "unittest", name]).current_dir(folder).output();
    let output = output.expect("python3 starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn package_of_a_program_that_is_not_portable_is_refused() {
    python_tests_pass("test_checks.Portability");
}

#[test]
fn unguarded_arm64_extensions_are_refused() {
    python_tests_pass("test_checks.Instructions");
}

#[test]
fn rpm_scripts_stop_services_only_at_removal() {
    python_tests_pass("test_checks.RpmScripts");
}

#[test]
fn release_resumes_and_publishes_only_checked_files_of_one_commit() {
    python_tests_pass("test_release.Release");
}

#[test]
fn linked_crates_are_listed_with_their_license_texts() {
    python_tests_pass("test_release.Components");
}

//! Compiles the library that replaces `getrandom` in the process of a run, and generates a test for each plan.

use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = "seeded_random.c";
const PLANS: &str = "plans";

fn main() {
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    compile_library(&out.join("seeded_random.so"));
    generate_tests(&out.join("plans.rs"));
    // Each run is a process, and a position-independent program relocates its pointers at every start.
    println!("cargo::rustc-link-arg-bins=-no-pie");
}

fn compile_library(library: &Path) {
    println!("cargo::rerun-if-changed={SOURCE}");
    let status = Command::new("cc").args(["-shared", "-fPIC", "-O2", "-Wall", SOURCE, "-o"]).arg(library).status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "failed to compile {SOURCE} with cc: {status:?}");
    println!("cargo::rustc-env=SEEDED_RANDOM={}", library.display());
}

/// `tests.rs` includes the result. The plan `a-b.plan` becomes the test `a_b`.
fn generate_tests(target: &Path) {
    println!("cargo::rerun-if-changed={PLANS}");
    let entries = std::fs::read_dir(PLANS).expect("the directory of plans is readable");
    let files = entries.map(|entry| entry.expect("its entries are readable").file_name());
    let names = files.filter_map(|file| Some(file.to_str()?.strip_suffix(".plan")?.to_owned()));
    let test = |name: String| {
        let is_valid = name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        assert!(is_valid, "rename {PLANS}/{name}.plan: use a-z, 0-9 and hyphens, and begin with a letter");
        format!("#[test]\nfn {}() {{\n    super::assert_plan_passes({name:?}, OPTIONS);\n}}\n", name.replace('-', "_"))
    };
    let mut tests: Vec<String> = names.map(test).collect();
    assert!(!tests.is_empty(), "{PLANS} has no plan");
    tests.sort();
    std::fs::write(target, tests.concat()).expect("OUT_DIR is writable");
}

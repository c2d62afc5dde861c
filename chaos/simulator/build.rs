//! Compiles the library that replaces `getrandom` in the process of a run.

use std::path::PathBuf;
use std::process::Command;

const SOURCE: &str = "seeded_random.c";

fn main() {
    println!("cargo::rerun-if-changed={SOURCE}");
    let library = PathBuf::from(std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR")).join("seeded_random.so");
    let status = Command::new("cc").args(["-shared", "-fPIC", "-O2", "-Wall", SOURCE, "-o"]).arg(&library).status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "failed to compile {SOURCE} with cc: {status:?}");
    println!("cargo::rustc-env=SEEDED_RANDOM={}", library.display());
}

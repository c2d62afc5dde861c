//! The build script of both programs: passes on the commit that the program is built from, for `barque version`, and a flag for the linker.
//!
//! `make` passes the commit in itself. With plain `cargo`, checkouts that share a target directory can get each other's
//! commit.

use std::path::Path;
use std::process::Command;

fn main() {
    let package = std::env::current_dir().unwrap_or_default();
    let checkout = package.ancestors().find(|dir| dir.join("src/build.rs").exists()).unwrap_or(&package);
    println!("cargo:rerun-if-changed={}", checkout.join("src/build.rs").display());
    // Tests start the program thousands of times, and half of a start is the relocation of its 250,000 pointers.
    let is_linux = std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    if is_linux && std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo:rustc-link-arg-bins=-no-pie");
    }
    // A tarball has no commit. It may lie in another repository, whose commit is not this program's.
    let own = git(checkout, &["rev-parse", "--show-cdup"]).is_some_and(|above| above.is_empty());
    let commit = if own { git(checkout, &["rev-parse", "--short=12", "HEAD"]) } else { None };
    let Some(commit) = commit else { return };
    println!("cargo:rustc-env=BARQUE_COMMIT={commit}");
    // Both change with the commit, the second with every one. Cargo takes a file that is not there for one that has
    // changed.
    for name in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(checkout, &["rev-parse", "--git-path", name])
            && checkout.join(&path).exists()
        {
            println!("cargo:rerun-if-changed={}", checkout.join(path).display());
        }
    }
}

/// What git answers in the checkout; nothing where there is no git, or no repository.
fn git(checkout: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .current_dir(checkout)
        .args(arguments)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

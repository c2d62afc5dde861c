//! The scripts that `make` runs: `install.sh` on machines that lack something, and those of `make fields` and `make stress`.
//!
//! What such a machine has is replaced by programs of the same names that come first on the PATH.

mod build_tree;
mod packages;
mod running;
mod selection;
mod tiers;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// The scripts that install tools, relative to this crate.
const FOR_USERS: &str = "../../config/build/install.sh";
const FOR_TESTS: &str = "install.sh";

/// Runs `SCRIPT MODE` where these programs do what the given shell lines say; returns whether it succeeded, what it
/// said, and whether any of the programs left the file `$MARK`.
fn tools(script: &str, mode: &str, ci: bool, programs: &[(&str, &str)]) -> (bool, String, bool) {
    let folder = tempfile::tempdir().expect("a folder");
    let mark = folder.path().join("mark");
    for (name, line) in programs {
        let path = folder.path().join(name);
        std::fs::write(&path, format!("#!/bin/sh\n{line}\n")).expect("a program");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("a program");
    }
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").expect("a PATH"));
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(script));
    command.arg(mode).env("PATH", path).env("MARK", &mark).env("HOME", folder.path()).env_remove("CI");
    if ci {
        command.env("CI", "true");
    }
    let output = command.output().expect("install.sh");
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned(), mark.exists())
}

#[test]
fn inaccessible_running_engine_is_not_started_again() {
    let programs = [
        ("docker", "echo 'permission denied while trying to connect to the Docker daemon socket' >&2; exit 1"),
        ("dockerd", "touch $MARK"),
        ("systemctl", "touch $MARK"),
        ("sudo", "touch $MARK"),
    ];
    for ci in [false, true] {
        let (fine, said, started) = tools(FOR_USERS, "engine", ci, &programs);
        assert_eq!((fine, started), (!ci, false), "{said}");
        assert!(said.contains("usermod -aG docker") && said.lines().count() == 1, "{said}");
    }
    let (fine, said, started) = tools(FOR_USERS, "engine", true, &[("docker", "exit 0"), ("dockerd", "touch $MARK")]);
    assert_eq!((fine, said.as_str(), started), (true, "", false), "an engine that answers needs nothing");
}

#[test]
fn missing_old_or_incomplete_rust_toolchain_is_reported_with_a_fix() {
    let (fine, said, _) = tools(FOR_USERS, "build", false, &[("cargo", "exit 127")]);
    assert!(!fine && said.contains("cargo is missing") && said.contains("rustup"), "{said}");
    let (fine, said, _) = tools(FOR_USERS, "build", false, &[("cargo", "echo 'cargo 1.85.1 (abc 2025-01-01)'")]);
    assert!(!fine && said.contains("cargo is 1.85.1") && said.contains("rustup update"), "{said}");
    // A minimal profile: cargo alone, and no network to add the rest from.
    let programs = [("cargo", "[ $1 != clippy ]"), ("rustup", "touch $MARK; exit 1")];
    let (fine, said, asked) = tools(FOR_TESTS, "test", false, &programs);
    assert!(!fine && asked && said.contains("rustup component add rustfmt clippy"), "{said}");
}

#[test]
fn install_script_prints_usage_for_an_unknown_mode() {
    let (fine, said, _) = tools(FOR_USERS, "upp", false, &[]);
    assert!(!fine && said.contains("usage: install.sh build|up|"), "{said}");
    let (fine, said, _) = tools(FOR_TESTS, "tset", false, &[]);
    assert!(!fine && said.contains("usage: install.sh lint|"), "{said}");
}

#[test]
fn field_table_generator_passes_its_python_tests() {
    let test = Path::new(env!("CARGO_MANIFEST_DIR")).join("fields/test.py");
    let output = Command::new("python3").arg("-B").arg(test).output().expect("python3");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn stress_selects_the_tests_that_a_change_added_or_touched() {
    let folder = tempfile::tempdir().unwrap();
    let run = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("stress.py"));
        // Nothing of the user's git configuration, nor of a hook that runs this test.
        shell.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        let output = shell.current_dir(folder.path()).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let selected = |names: &str| format!("(package(sample) & test(/(^|::)({names})$/))");
    let source = "fn product() {\n    one();\n}\n#[cfg(test)]\nmod tests {\n    fn helper() {\n        two();\n    }\n    \
        #[test]\n    fn caller() {\n        helper();\n    }\n    #[test]\n    fn other() {\n        three();\n        product();\n    }\n}\n";
    std::fs::write(folder.path().join("lib.rs"), source).unwrap();
    std::fs::write(folder.path().join("Cargo.toml"), "[package]\nname = \"sample\"\n").unwrap();
    run(
        "git init -qb main; git config user.name a; git config user.email a@example.com; git add .; git commit -qm first",
    );

    assert_eq!(run("sed -i s/one/four/ lib.rs; $0 --print"), "");
    assert_eq!(run("sed -i s/two/five/ lib.rs; $0 --print"), selected("caller|helper"));
    assert_eq!(run("git commit -qam second; $0 --print"), selected("caller|helper"), "the last commit of main");
    run("git checkout -qb topic; sed -i /three/d lib.rs; git commit -qam third; mkdir tests");
    assert_eq!(run(r"printf '#[test]\nfn new() {}\n' >tests/new.rs; $0 --print"), selected("new|other"));
    assert_eq!(run("$0 --print --base HEAD"), selected("new"));
    assert_eq!(run("git mv lib.rs moved.rs; $0 --print --base HEAD"), selected("new"), "a move touches no test");
}

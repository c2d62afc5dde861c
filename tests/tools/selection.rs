//! `check.py`: which test programs `make check` builds and runs. Cargo, nextest and `install.sh` only record their arguments.

use std::process::Command;

/// A workspace with two libraries, a program and an integration test. The command that `$FAILING` matches exits with 7.
const WORKSPACE: &str = r#"
mkdir -p bin tests/tools objects controllers chaos/plans cluster
cat >bin/cargo <<'END'
#!/bin/sh
if [ "$1" = metadata ]; then exec cat metadata.json; fi
echo "${0##*/} $*" >>calls
[ "${0##*/}" != "$FAILING" ] || exit 7
END
chmod +x bin/cargo; cp bin/cargo bin/nextest; cp bin/cargo tests/tools/install.sh; touch calls
cat >metadata.json <<'END'
{"packages": [
  {"name": "objects", "targets": [{"name": "objects", "kind": ["lib"], "test": true, "src_path": "objects/lib.rs"}]},
  {"name": "controllers", "targets": [
    {"name": "controllers", "kind": ["lib"], "test": true, "src_path": "controllers/lib.rs"},
    {"name": "sample", "kind": ["example"], "test": false, "src_path": "controllers/sample.rs"}]},
  {"name": "chaos", "targets": [{"name": "flawed", "kind": ["bin"], "test": true, "src_path": "chaos/main.rs"}]},
  {"name": "barque", "targets": [{"name": "cluster", "kind": ["test"], "test": true, "src_path": "cluster/main.rs"}]}]}
END
echo 'fn decides() {} // evicts' >objects/lib.rs
echo 'mod job;' >controllers/lib.rs
echo 'fn decides() {} fn evicts() {}' >controllers/job.rs
echo 'fn loses_writes() {}' >chaos/main.rs
touch chaos/plans/leader-is-replaced.plan
echo 'fn drains() {}' >cluster/main.rs
PATH="$PWD/bin:$PATH" exec "$TOOLS/check.py" "$@" -- nextest run
"#;

struct Run {
    code: Option<i32>,
    /// The recorded commands, one per line.
    calls: String,
    errors: String,
}

fn check(package: &str, filter: &str, failing: &str) -> Run {
    let dir = tempfile::tempdir().expect("a directory");
    let mut shell = Command::new("sh");
    shell.args(["-ec", WORKSPACE, "sh", "--crate", package, "--filter", filter]).current_dir(dir.path());
    let output = shell.env("TOOLS", env!("CARGO_MANIFEST_DIR")).env("FAILING", failing).output().expect("a shell");
    let calls = std::fs::read_to_string(dir.path().join("calls")).expect("the recorded commands");
    Run { code: output.status.code(), calls, errors: String::from_utf8_lossy(&output.stderr).into_owned() }
}

#[test]
fn check_runs_only_the_test_binaries_that_define_the_filtered_name() {
    for (package, filter, selection) in [
        ("", "decides", "--package objects --package controllers --lib decides"),
        // `objects` has this name only in a comment.
        ("", "evicts", "--package controllers --lib evicts"),
        ("", "job::decide", "--package controllers --lib job::decide"),
        ("", "loses", "--package chaos --bin flawed loses"),
        ("", "leader_is", "--package chaos --bin flawed leader_is"),
        ("objects", "decides", "--package objects --lib decides"),
        ("controllers", "", "--package controllers --lib"),
    ] {
        let run = check(package, filter, "");
        let expected = format!("nextest run --package barque {selection}\n");
        assert_eq!((run.code, run.calls), (Some(0), expected), "{}", run.errors);
    }
}

#[test]
fn check_installs_tools_and_builds_binaries_before_an_integration_test() {
    let run = check("cluster", "drains", "");
    let expected = [
        "install.sh test-full",
        "cargo build --locked --workspace --bins --test=cluster",
        "nextest run --package barque --package barque --test cluster drains",
    ];
    assert_eq!(run.code, Some(0), "{}", run.errors);
    assert_eq!(run.calls.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn check_without_a_matching_test_fails_and_runs_nothing() {
    for (package, filter, message) in [
        ("", "", "name tests or a crate"),
        ("", "missing", "no test with 'missing' in its name in the workspace"),
        ("objects", "drains", "no test with 'drains' in its name in objects"),
    ] {
        let run = check(package, filter, "");
        assert_eq!((run.code, run.calls.as_str()), (Some(1), ""), "{}", run.errors);
        assert!(run.errors.contains(message), "{}", run.errors);
    }
}

#[test]
fn check_fails_when_the_build_or_a_test_fails() {
    assert_eq!(check("", "drains", "nextest").code, Some(7));
    let run = check("", "drains", "cargo");
    assert!(run.code == Some(1) && !run.calls.contains("nextest"), "{}", run.calls);
    assert!(run.errors.contains("--test=cluster` failed with exit code 7"), "{}", run.errors);
}

//! `tiers.py` with real Cargo and nextest: which tests each tier runs, and which mistakes in `tiers.toml` fail the run.

use std::process::Command;

use tempfile::TempDir;

/// A workspace with a library and an end-to-end test program. Each test appends its name to `ran`.
/// The stand-in for the private engine appends its image store, and runs the command.
const WORKSPACE: &str = r##"
mkdir -p tests/tools objects
cp "$TOOLS/isolated.sh" tests/tools/
printf '#!/bin/sh\necho "$1" >>ran; shift; exec "$@"\n' >tests/tools/private_docker.sh
chmod +x tests/tools/private_docker.sh
echo 'profile.default = { fail-fast = false, junit.path = "junit.xml" }' >tests/nextest.toml
cat >Cargo.toml <<'END'
workspace.members = ["objects"]
package = { name = "barque", edition = "2024" }
test = [{ name = "cluster", path = "cluster.rs" }, { name = "docker", path = "docker.rs" }]
END
printf 'package = { name = "objects", edition = "2024" }\nlib.path = "lib.rs"\n' >objects/Cargo.toml
tests() {
    for name; do
        echo "#[test] fn $name() { std::process::Command::new(\"sh\").args([\"-c\", \"echo $name >>$PWD/ran\"]).status().unwrap();"
        echo "    assert_ne!(std::env::var(\"FAILING\").unwrap(), \"$name\"); }"
    done
}
tests decodes decodes_slowly >objects/lib.rs
{ tests backs_up restores elects; echo 'mod releases { mod mixed {'; tests upgrades; echo '}}'; } >cluster.rs
{ echo 'mod containers { mod private_engine {'; tests pulls; echo '}}'; } >docker.rs
cargo generate-lockfile --offline
"##;

const TIERS: &str = r#"
[backups]
tests = ["cluster::backs_up", "cluster::restores"]
default = ["cluster::backs_up"]

[rest]
tests = ["objects::", "cluster::", "docker::"]
default = ["cluster::elects", "cluster::releases::"]
full = ["objects::decodes_slowly"]
"#;

struct Workspace(TempDir);

struct Run {
    passed: bool,
    /// The sorted lines of `ran`, on one line.
    ran: String,
    output: String,
}

impl Workspace {
    fn new() -> Self {
        let workspace = Self(tempfile::tempdir().expect("a directory"));
        let created = workspace.shell(WORKSPACE).output().expect("a shell");
        assert!(created.status.success(), "{created:?}");
        workspace
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(self.0.path());
        // Nothing of the nextest that runs this test.
        shell.env_clear().envs(std::env::vars().filter(|(name, _)| {
            ["PATH", "HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"].contains(&name.as_str())
        }));
        shell.env("TOOLS", env!("CARGO_MANIFEST_DIR")).env("BARQUE_RELEASED", "/released").env("FAILING", "");
        shell
    }

    /// `variables` are assignments for the shell.
    fn run(&self, tiers: &str, variables: &str, options: &str) -> Run {
        std::fs::write(self.0.path().join("tests/tiers.toml"), tiers).expect("a file");
        let script = format!(r#": >ran; {variables} "$TOOLS/tiers.py" {options} -- --workspace 2>&1"#);
        let output = self.shell(&script).output().expect("a shell");
        let ran = std::fs::read_to_string(self.0.path().join("ran")).expect("the names");
        let mut names: Vec<&str> = ran.lines().collect();
        names.sort_unstable();
        Run {
            passed: output.status.success(),
            ran: names.join(" "),
            output: String::from_utf8_lossy(&output.stdout).into_owned(),
        }
    }
}

#[test]
fn each_tier_and_feature_runs_exactly_its_tests() {
    let workspace = Workspace::new();
    let everything = "backs_up classic containerd decodes decodes_slowly elects pulls pulls restores upgrades";
    for (variables, options, expected, passes) in [
        ("", "", "backs_up decodes elects upgrades", true),
        ("BARQUE_RELEASED=", "", "backs_up decodes elects", true),
        ("", "--full", everything, true),
        ("", "--full --feature backups", "backs_up restores", true),
        ("FAILING=restores", "--full", everything, false),
        ("FAILING=pulls", "--full", everything, false),
    ] {
        let run = workspace.run(TIERS, variables, options);
        assert_eq!((run.ran.as_str(), run.passed), (expected, passes), "{variables} {options}: {}", run.output);
    }
    assert_eq!(workspace.0.path().join("reports").read_dir().unwrap().count(), 3);
}

#[test]
fn mistake_in_the_tiers_fails_the_run_before_any_test() {
    let workspace = Workspace::new();
    for (from, to, message) in [
        (r#", "docker::""#, "", "docker::containers::private_engine::pulls is in neither tier"),
        (r#"default = ["cluster::backs_up"]"#, "", "no end-to-end test of the feature backups"),
        ("cluster::elects", "cluster::votes", "cluster::votes names no test of the feature rest"),
        ("cluster::elects", "cluster::restores", "cluster::restores names no test of the feature rest"),
        ("objects::decodes_slowly", "cluster::elects", "cluster::elects is in the wrong list"),
        ("full =", "slow =", "failed to read tests/tiers.toml"),
    ] {
        let run = workspace.run(&TIERS.replace(from, to), "", "");
        assert!(!run.passed && run.ran.is_empty() && run.output.contains(message), "{message}: {}", run.output);
    }
    let run = workspace.run(TIERS, "", "--full --feature backup --dry-run");
    assert!(!run.passed && run.output.contains("choose one of: backups, rest"), "{}", run.output);
}

//! `in_build_tree.sh` with real Cargo and Git: checkouts that share the build never run each other's code.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// A repository `first` with a program that prints the word in `src/word.rs`. All its files are dated 2001.
const REPOSITORY: &str = r#"
mkdir -p first/src first/config/build; cd first
cp "$TOOLS"/../../config/build/in_build_tree.sh "$TOOLS"/../../config/build/rustc_wrapper.sh config/build/
printf '[package]\nname = "sample"\nedition = "2024"\n[workspace]\n' >Cargo.toml
echo 'mod word; fn main() { print!("{}", word::WORD); }' >src/main.rs
say one
git init -qb main; git add .; git commit -qm one
"#;

/// `say` changes the word but not the file's time, which is older than any build. Its length stays too.
const FUNCTIONS: &str = r#"
say() { echo "pub const WORD: &str = \"$1\";" >src/word.rs; age; }
age() { find . -type f -exec touch -d 2001-01-01 {} +; }
git() { command git -c user.name=a -c user.email=a@example.com "$@"; }
run() { config/build/in_build_tree.sh cargo run --offline; }
"#;

struct Machine(TempDir);

struct Run {
    word: String,
    log: String,
}

impl Machine {
    /// One that has built `first`.
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().expect("a directory"));
        assert_eq!(machine.shell(&format!("{REPOSITORY}run")).word, "one");
        machine
    }

    fn shell(&self, script: &str) -> Run {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{FUNCTIONS}{script}")]).current_dir(self.0.path());
        shell.env("TOOLS", env!("CARGO_MANIFEST_DIR")).env("BARQUE_BUILD", self.0.path().join("build"));
        let output = shell.env("CARGO_TERM_COLOR", "never").env_remove("BARQUE_COMMIT").output().expect("a shell");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        Run { word: text(output.stdout), log: text(output.stderr) }
    }

    fn has_in_tree(&self, path: impl AsRef<Path>) -> bool {
        self.0.path().join("build/tree").join(path).exists()
    }
}

#[test]
fn fresh_clone_compiles_nothing() {
    let run = Machine::new().shell("git clone -q first second; cd second; run");
    assert!(run.word == "one" && !run.log.contains("Compiling"), "{}", run.log);
}

#[test]
fn changed_and_reverted_files_are_compiled_despite_old_timestamps() {
    let machine = Machine::new();
    assert_eq!(machine.shell("cd first; say two; run").word, "two");
    assert_eq!(machine.shell("cd first; git checkout -q .; age; run").word, "one");
}

#[test]
fn deleted_file_fails_the_build() {
    let run = Machine::new().shell("cd first; rm src/word.rs; run");
    assert!(run.word.is_empty() && run.log.contains("file not found for module `word`"), "{}", run.log);
}

#[test]
fn checkouts_of_different_branches_each_run_their_own_code() {
    let machine = Machine::new();
    machine.shell("git clone -q first second; cd second; git checkout -qb topic; say two; git commit -qam two; age");
    for (checkout, word) in [("second", "two"), ("first", "one"), ("second", "two")] {
        assert_eq!(machine.shell(&format!("cd {checkout}; run")).word, word);
    }
    assert_eq!(machine.shell("cd second; git checkout -q main; age; run").word, "one");
}

#[test]
fn changed_file_is_compiled_after_the_clock_was_set_back() {
    let machine = Machine::new();
    let run = machine.shell("find build -exec touch -d '+1 hour' {} +; cd first; say two; run");
    assert_eq!(run.word, "two", "{}", run.log);
}

#[test]
fn build_tree_gets_the_commit_id_but_no_untracked_directories() {
    let machine = Machine::new();
    let script = "cd first; mkdir .barque mine; touch .barque/key mine/key
        config/build/in_build_tree.sh printenv BARQUE_COMMIT; git rev-parse --short=12 HEAD";
    let run = machine.shell(script);
    assert!(matches!(run.word.lines().collect::<Vec<_>>()[..], [passed, head] if passed == head), "{}", run.word);
    assert!(machine.has_in_tree("src/word.rs") && !machine.has_in_tree(".barque") && !machine.has_in_tree("mine"));
}

#[test]
fn only_the_test_program_of_a_crate_is_compiled_without_optimization() {
    // `compiler` records the flags that Cargo and the wrapper give it.
    let script = r#"cd first
        printf '[profile.dev]\nopt-level = 1\n' >>Cargo.toml
        printf '#!/bin/sh\necho "$*" >>%s/calls\nexec rustc "$@"\n' "$PWD/.." >../compiler; chmod +x ../compiler
        RUSTC=$PWD/../compiler config/build/in_build_tree.sh cargo build --offline --all-targets
        grep 'crate-name sample' ../calls"#;
    let run = Machine::new().shell(script);
    let mut levels = Vec::new();
    for call in run.word.lines() {
        let last_level = call.rsplit(' ').find_map(|word| word.strip_prefix("opt-level="));
        levels.push((call.contains(" --test "), last_level));
    }
    levels.sort();
    assert_eq!(levels, [(false, Some("1")), (true, Some("0"))], "{}", run.log);
}

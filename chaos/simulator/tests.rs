//! The simulator's tests: fixed seeds, the committed plans, and the simulator's own promises.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// How many seeds run, from 0 on: about two minutes of CPU time.
const SEEDS: &str = "240";
/// The same for the control plane: about 25 seconds.
const CONTROL_SEEDS: &str = "16";
/// How many of a plan's 20 schedules `make test` runs.
const FIRST_SCHEDULES: &str = "3";

fn simulator(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_simulator")).args(arguments).output().expect("the simulator starts")
}

/// Runs the simulator at a low priority: its time is virtual, so it can use what other tests leave. With autogrouping
/// only the priority of its session counts (sched(7)); the kernel takes one such change in a tenth of a second.
/// `--pdeathsig` ends it with the test, because nextest's signals do not reach another session.
fn simulator_in_background(arguments: &[&str]) -> Output {
    let script =
        r#"for _ in 1 2 3; do echo 10 >/proc/self/autogroup && break; sleep 0.2; done; exec nice -n 10 "$0" "$@""#;
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "setsid", "sh", "-c", script, env!("CARGO_BIN_EXE_simulator")]);
    command.args(arguments).output().expect("setpriv starts")
}

#[track_caller]
fn assert_passes(output: &Output) {
    let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{printed}{errors}");
}

fn files_in(folder: &str) -> Vec<PathBuf> {
    let entries = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).read_dir().expect("a folder");
    let files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    assert!(!files.is_empty(), "{folder} is empty");
    files
}

#[test]
fn fixed_seeds_break_no_invariant_and_reach_every_rare_path() {
    assert_passes(&simulator_in_background(&[
        "search",
        "--from",
        "0",
        "--seeds",
        SEEDS,
        "--minutes",
        "60",
        "--no-shrink",
    ]));
}

#[test]
fn fixed_seeds_of_the_control_plane_break_no_invariant_and_reach_every_rare_path() {
    let seeds = ["--from", "1", "--seeds", CONTROL_SEEDS, "--minutes", "60", "--no-shrink"];
    assert_passes(&simulator_in_background(&[&["search", "--scope", "control"][..], &seeds].concat()));
}

#[test]
fn probes_between_nodes_break_no_invariant() {
    assert_passes(&simulator(&["probes", "--from", "0", "--seeds", "300"]));
}

#[test]
fn seeds_of_cloned_nodes_violate_no_invariant() {
    assert_passes(&simulator(&["clones", "--seeds", "3000"]));
}

#[test]
fn seeds_of_backup_runs_violate_no_invariant() {
    assert_passes(&simulator(&["backups", "--seeds", "200"]));
}

#[test]
fn same_seed_of_the_control_plane_prints_the_same_trace() {
    let [first, second] = ["c1", "c1"].map(|seed| simulator(&["replay", seed, "--trace", "writes"]));
    assert!(String::from_utf8_lossy(&first.stderr).contains("Created pods"));
    assert!(first == second);
}

fn assert_plan_passes(name: &str, options: &[&str]) {
    let file = format!("{}/plans/{name}.plan", env!("CARGO_MANIFEST_DIR"));
    assert_passes(&simulator(&[&["plans", &file], options].concat()));
}

/// One test for each file in `plans`, from `build.rs`. It runs the plan under its first schedules.
mod plans {
    pub const OPTIONS: &[&str] = &["--schedules", super::FIRST_SCHEDULES];
    include!(concat!(env!("OUT_DIR"), "/plans.rs"));
}

/// The same tests with the remaining schedules, for `make test-full`.
mod remaining_schedules {
    pub const OPTIONS: &[&str] = &["--skip", super::FIRST_SCHEDULES];
    include!(concat!(env!("OUT_DIR"), "/plans.rs"));
}

#[test]
fn first_and_remaining_schedules_together_are_all_twenty() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "masters 1\nduration 50\nat 10 expect voters of m1 is none").unwrap();
    let failed_schedules = |options: &[&str]| -> Vec<u64> {
        let output = simulator(&[&["plans", file.path().to_str().unwrap()], options].concat());
        let printed = String::from_utf8(output.stdout).unwrap();
        let numbers = printed.lines().filter_map(|line| line.trim().strip_prefix("schedule ")?.split_once(':'));
        numbers.map(|(number, _)| number.parse().unwrap()).collect()
    };
    let mut schedules = failed_schedules(plans::OPTIONS);
    schedules.extend(failed_schedules(remaining_schedules::OPTIONS));
    schedules.sort();
    assert_eq!(schedules, Vec::from_iter(0..20));
}

#[test]
fn unmet_probe_fails_the_plan() {
    for (lines, finding) in [
        ("at 10 expect voters of m1 is none", "at 10, found m1 on m1"),
        ("at 10 expect term of m2 is 1", "no such master"),
        ("at 0..40 expect term of m1 is 1\nat 20 kill m1 for 9", "at 20, found no value on m1"),
        ("at 10 call remove m1 on m1 within 20 expect ok", "found Refused("),
        ("at 10 call write on m1 within 20 expect ok\nat 5 kill m1 for 40", "m1 has not answered"),
        ("at 60 expect term of m1 is 1", "the plan has ended"),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("masters 1\nduration 50\n{lines}")).unwrap();
        let output = simulator(&["replay", file.path().to_str().unwrap()]);
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.code() == Some(1) && printed.contains(finding), "{printed}");
    }
}

#[test]
fn same_seed_prints_the_same_trace_and_another_seed_does_not() {
    let [first, second, other] = ["7", "7", "8"].map(|seed| simulator(&["replay", seed, "--trace", "writes"]));
    assert!(first.stderr.len() > 10_000, "a trace of {} bytes", first.stderr.len());
    assert!(first == second && first.stderr != other.stderr);
    assert_eq!(simulator(&["replay", "7", "--trace", "off"]).stdout, first.stdout, "printing changes nothing");
}

#[test]
fn failing_plan_is_reported_and_shrunk_to_the_step_that_causes_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let plan = "duration 1500\nat 50 compact\nat 100 kill leader for 900\nat 200 burst m2 3x\nexpect elections 0\n";
    std::fs::write(&file, plan).unwrap();
    let path = file.path().to_str().unwrap();
    let replayed = simulator(&["replay", path]);
    assert_eq!(replayed.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&replayed.stdout).contains("VIOLATION expectation"));
    let shrunk = String::from_utf8(simulator(&["shrink", path]).stdout).unwrap();
    let steps: Vec<&str> = shrunk.lines().filter(|line| line.starts_with("at ")).collect();
    assert!(matches!(steps[..], [step] if step.contains("kill leader")), "{shrunk}");
}

/// `make simulate PLANTED=1` takes too long for every change, but its patches must not go stale.
#[test]
fn planted_bugs_apply_to_the_present_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    for patch in files_in("planted") {
        assert_passes(&Command::new("git").args(["apply", "--check"]).arg(patch).current_dir(root).output().unwrap());
    }
}

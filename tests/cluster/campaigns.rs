//! Two minutes of faults on real masters, and campaigns against masters with a planted fault, which must be found.
//! `make chaos` runs the same for longer. Also a smoke test of the benchmarks.

use std::process::Command;

/// Campaigns against a planted bug draw the same faults in every run.
const SEED: &str = "1";

fn chaos(arguments: &[&str]) {
    run("chaos", arguments);
}

fn planted(flaw: &str) {
    chaos(&["planted", flaw, "--seed", SEED]);
}

/// Runs a campaign, and returns its HTML report.
fn report_of(arguments: &[&str]) -> String {
    let file = tempfile::NamedTempFile::new().expect("a file");
    chaos(&[arguments, &["--report", &file.path().display().to_string()]].concat());
    std::fs::read_to_string(file.path()).expect("a report")
}

/// Runs a program of the chaos package, and shows its output if it fails.
fn run(name: &str, arguments: &[&str]) {
    let program = harness::program_beside(name).unwrap_or_else(|error| panic!("{error}"));
    let output = Command::new(program).args(arguments).output().expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{name} {}: {}\n{}{}",
        arguments.join(" "),
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
}

#[test]
fn two_minutes_of_faults_break_nothing() {
    let page = report_of(&["campaign", "--minutes", "2", "--no-snapshots"]);
    for part in
        ["Every rule held", r#"<rect class="fault""#, r#"<rect class="tenure""#, r#"<path class="answered" d="M"#]
    {
        assert!(page.contains(part), "the report lacks {part}");
    }
}

#[test]
fn informers_see_every_change_once_while_leaders_die() {
    chaos(&["informers", "--minutes", "0.5"]);
}

#[test]
fn kubectl_writes_through_the_api_address_when_its_holder_is_killed() {
    chaos(&["api-address", "--rounds", "1", "--only", "killed", "--untimed"]);
}

#[test]
fn injected_stale_read_is_detected() {
    let page = report_of(&["planted", "stale-read", "--seed", SEED]);
    assert!(page.contains("A rule was violated") && page.contains("<pre>"), "the report shows no excerpt");
}

#[test]
fn injected_early_acknowledgement_is_detected() {
    planted("early-acknowledgement");
}

#[test]
fn injected_reliance_on_clocks_is_detected() {
    planted("trusted-clock");
}

#[test]
fn resumed_leader_without_the_tenure_check_is_detected() {
    planted("unfenced-duty");
}

#[test]
fn resumed_leader_within_the_tenure_check_does_no_harm() {
    planted("slow-duty");
}

#[test]
fn injected_hidden_quorum_loss_is_detected() {
    planted("hidden-quorum-loss");
}

#[test]
fn injected_early_level_is_detected() {
    planted("early-level");
}

#[test]
fn injected_kept_member_is_detected() {
    planted("kept-member");
}

#[test]
fn injected_kept_keys_are_detected() {
    planted("kept-keys");
}

#[test]
fn injected_ignored_hints_are_detected() {
    planted("ignored-hints");
}

#[test]
fn injected_short_log_is_detected() {
    planted("short-log");
}

#[test]
fn injected_older_backup_is_detected() {
    planted("older-backup");
}

#[test]
fn injected_same_epoch_is_detected() {
    planted("same-epoch");
}

#[test]
fn injected_forgotten_epoch_is_detected() {
    planted("forgotten-epoch");
}

#[test]
fn injected_stale_backup_is_detected() {
    planted("stale-backup");
}

#[test]
fn injected_changed_secret_is_detected() {
    planted("changed-secret");
}

#[test]
fn injected_lost_agent_is_detected() {
    planted("lost-agent");
}

#[test]
fn injected_stopped_pod_is_detected() {
    planted("stopped-pod");
}

#[test]
fn injected_accepted_clone_is_detected() {
    planted("accepted-clone");
}

/// Every benchmark of the control plane at a tiny size, without the systems that it is compared with.
#[test]
fn benchmarks_run_and_report_at_a_tiny_size() {
    let out = tempfile::tempdir().unwrap();
    let invocations = [
        "requests --seconds 1 --clients 2 --watchers 3 --listed 5",
        "requests --seconds 1 --clients 2 --delay 5",
        "scheduling --nodes 12 --pods 6,12 --singles 1",
        "decision --nodes 12 --deployments 2 --replicas 6",
        "preemption --nodes 2 --pods-per-node 8 --preemptors 2",
        "operations --idle-seconds 1 --replicas 8",
        "scale --nodes 5 --pods-per-node 3 --minutes 0.02",
        "rollout --replicas 3",
    ];
    for arguments in invocations {
        let mut arguments: Vec<&str> = arguments.split(' ').collect();
        arguments.extend(["--alone", "--runs", "1", "--out", out.path().to_str().unwrap()]);
        run("bench", &arguments);
    }
    let tables = std::fs::read_to_string(out.path().join("tables.md")).unwrap();
    let rows =
        ["| watch ", "| create, 5 ms apart ", "| anti-affinity ", "## Leader failure", "nodes die", "| simulated "];
    for expected in rows {
        assert!(tables.contains(expected), "{expected:?} is missing:\n{tables}");
    }
    for plot in ["scheduling-rate.svg", "latency-create.svg", "scale-recovery.svg"] {
        assert!(out.path().join(plot).is_file(), "{plot} is missing");
    }
}

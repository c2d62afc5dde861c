//! Two minutes of faults on real masters, and campaigns against masters with a planted fault, which must be found.
//! `make chaos` runs the same for longer. Also a smoke test of the benchmarks.

use std::process::Command;

use harness::fixture::{Process, processes_of};
use nix::sys::signal::Signal;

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
fn two_minutes_of_faults_violate_no_invariant() {
    let page = report_of(&["campaign", "--minutes", "2", "--quick"]);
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
fn masters_with_one_gib_survive_a_runaway_large_lists_and_stalled_watches() {
    chaos(&["overload", "--minutes", "1", "--only", "together", "--untimed"]);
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
fn injected_bug_that_trusts_the_clock_of_a_master_is_detected() {
    planted("trusted-clock");
}

#[test]
fn unfenced_write_of_a_deposed_leader_is_detected() {
    planted("unfenced-duty");
}

#[test]
fn delayed_leader_write_with_its_fencing_token_violates_no_invariant() {
    planted("slow-duty");
}

#[test]
fn injected_read_without_a_quorum_is_detected() {
    planted("hidden-quorum-loss");
}

#[test]
fn injected_log_format_of_the_next_cluster_level_is_detected() {
    planted("early-level");
}

#[test]
fn injected_skipped_member_removal_is_detected() {
    planted("kept-member");
}

#[test]
fn injected_acceptance_of_replaced_keys_is_detected() {
    planted("kept-keys");
}

#[test]
fn injected_omission_of_moved_masters_addresses_is_detected() {
    planted("ignored-hints");
}

#[test]
fn injected_loss_of_the_log_tail_in_a_rebuild_is_detected() {
    planted("short-log");
}

#[test]
fn injected_restore_of_a_state_older_than_its_backup_is_detected() {
    planted("older-backup");
}

#[test]
fn injected_recovery_without_a_new_epoch_is_detected() {
    planted("same-epoch");
}

#[test]
fn injected_loss_of_the_epoch_in_a_gateway_restart_is_detected() {
    planted("forgotten-epoch");
}

#[test]
fn injected_backup_without_acknowledged_writes_is_detected() {
    planted("stale-backup");
}

#[test]
fn injected_secret_corruption_in_a_restore_is_detected() {
    planted("changed-secret");
}

#[test]
fn injected_agent_loss_after_a_restore_is_detected() {
    planted("lost-agent");
}

#[test]
fn injected_stop_of_a_pod_newer_than_the_restored_backup_is_detected() {
    planted("stopped-pod");
}

#[test]
fn injected_takeover_by_a_cloned_master_is_detected() {
    planted("accepted-clone");
}

#[test]
fn injected_repair_without_a_cause_is_detected() {
    planted("needless-repair");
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
        "rebalancing --nodes 3 --first-nodes 1 --pods 6 --singles 1",
        "operations --idle-seconds 1 --replicas 8",
        "scale --nodes 5 --pods-per-node 3 --minutes 0.02 --failovers 2",
        "cluster --nodes 4 --services 3 --replicas 2 --rolled 4 --steady-seconds 1 --no-agent",
        "rollout --replicas 3",
    ];
    for arguments in invocations {
        let mut arguments: Vec<&str> = arguments.split(' ').collect();
        arguments.extend(["--alone", "--runs", "1", "--out", out.path().to_str().unwrap()]);
        run("bench", &arguments);
    }
    let program = harness::program_beside("barque").unwrap();
    run("bench", &["writes", "--beside", program.to_str().unwrap(), "--writes", "20", "--runs", "1"]);
    let tables = std::fs::read_to_string(out.path().join("tables.md")).unwrap();
    let rows = [
        "| watch ",
        "| create, 5 ms apart ",
        "| anti-affinity ",
        "## Leader failure",
        "nodes die",
        "| steady ",
        "| rollout ",
        "| simulated ",
    ];
    for expected in rows {
        assert!(tables.contains(expected), "{expected:?} is missing:\n{tables}");
    }
    for plot in ["scheduling-rate.svg", "latency-create.svg", "scale-recovery.svg"] {
        assert!(out.path().join(plot).is_file(), "{plot} is missing");
    }
}

#[test]
fn interrupted_benchmark_removes_its_clusters() {
    let program = harness::program_beside("barque").unwrap();
    let arguments = ["writes", "--beside", program.to_str().unwrap(), "--writes", "1000000"];
    assert_interruption_removes_clusters("bench", &arguments);
}

#[test]
fn interrupted_scenario_removes_its_cluster() {
    assert_interruption_removes_clusters("chaos", &["leader", "--runtime", "sim", "--runs", "1000"]);
}

/// Sends SIGINT to a program of the chaos package as soon as it has a cluster.
fn assert_interruption_removes_clusters(name: &str, arguments: &[&str]) {
    let scratch = tempfile::tempdir().unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(harness::program_beside(name).unwrap());
    command.args(arguments).env("TMPDIR", scratch.path());
    let mut program = Process::start(&mut command, log.path()).unwrap();
    let has_cluster = || {
        let mut folders = std::fs::read_dir(scratch.path()).unwrap().flatten();
        folders.any(|folder| folder.path().join("kubeconfig").exists())
    };
    testkit::until("a cluster", has_cluster);

    program.signal(Signal::SIGINT).unwrap();
    let status = testkit::until("the end of the program", || program.ended().unwrap());

    assert_eq!(status.code(), Some(1), "{}", program.log());
    assert!(program.log().contains("interrupted"), "{}", program.log());
    assert!(!has_cluster(), "{}", program.log());
    assert_eq!(processes_of(scratch.path()).unwrap(), Vec::<String>::new());
}

//! Two minutes of faults on real masters, and campaigns against masters with a planted fault, which must be found.
//! `make chaos` runs the same for longer.

use std::process::Command;

/// Runs the chaos program; what it prints is shown when it does not end with 0.
fn chaos(arguments: &[&str]) {
    let program = chaos::program_beside("chaos").unwrap_or_else(|error| panic!("{error}"));
    let output = Command::new(program).args(arguments).output().expect("the chaos program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "chaos {}: {}\n{}{}",
        arguments.join(" "),
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
}

#[test]
fn two_minutes_of_faults_break_nothing() {
    chaos(&["campaign", "--minutes", "2", "--no-snapshots"]);
}

#[test]
fn informers_see_every_change_once_while_leaders_die() {
    chaos(&["informers", "--minutes", "0.5"]);
}

#[test]
fn a_planted_stale_read_is_found() {
    chaos(&["planted", "stale-read"]);
}

#[test]
fn a_planted_early_acknowledgement_is_found() {
    chaos(&["planted", "early-acknowledgement"]);
}

#[test]
fn a_planted_trust_in_clocks_is_found() {
    chaos(&["planted", "trusted-clock"]);
}

#[test]
fn a_thawed_leader_without_the_tenure_check_is_found() {
    chaos(&["planted", "unfenced-duty"]);
}

#[test]
fn a_thawed_leader_within_the_tenure_check_does_no_harm() {
    chaos(&["planted", "slow-duty"]);
}

#[test]
fn the_planted_hidden_quorum_loss_is_found() {
    chaos(&["planted", "hidden-quorum-loss"]);
}

#[test]
fn the_planted_early_level_is_found() {
    chaos(&["planted", "early-level"]);
}

#[test]
fn the_planted_kept_member_is_found() {
    chaos(&["planted", "kept-member"]);
}

#[test]
fn the_planted_kept_keys_is_found() {
    chaos(&["planted", "kept-keys"]);
}

#[test]
fn the_planted_ignored_hints_is_found() {
    chaos(&["planted", "ignored-hints"]);
}

#[test]
fn the_planted_short_log_is_found() {
    chaos(&["planted", "short-log"]);
}

#[test]
fn the_planted_older_backup_is_found() {
    chaos(&["planted", "older-backup"]);
}

#[test]
fn the_planted_same_epoch_is_found() {
    chaos(&["planted", "same-epoch"]);
}

#[test]
fn the_planted_forgotten_epoch_is_found() {
    chaos(&["planted", "forgotten-epoch"]);
}

#[test]
fn the_planted_stale_backup_is_found() {
    chaos(&["planted", "stale-backup"]);
}

#[test]
fn the_planted_changed_secret_is_found() {
    chaos(&["planted", "changed-secret"]);
}

#[test]
fn the_planted_lost_agent_is_found() {
    chaos(&["planted", "lost-agent"]);
}

#[test]
fn the_planted_stopped_pod_is_found() {
    chaos(&["planted", "stopped-pod"]);
}

#[test]
fn the_planted_accepted_clone_is_found() {
    chaos(&["planted", "accepted-clone"]);
}

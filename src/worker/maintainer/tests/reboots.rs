//! Reboots and restarts, and the processes that must do neither.

use super::*;

const REBOOT: &str = "systemctl reboot";

#[tokio::test(start_paused = true)]
async fn reboot_happens_once_although_the_process_changes() {
    let mut machine = Machine::master_and_node();
    machine.fake.write("/run/reboot-required", "");
    let before = machine.begin(Task::Reboot).await;
    assert!(before.is_reboot_required);
    machine.fake.crash(MASTER);
    let report = machine.ask(Some(machine.id())).await;
    assert_eq!(report.progress.unwrap().state, OrderState::Running { waits_for: None });
    machine.fake.boot();
    let after = machine.outcome().await.unwrap();
    assert_ne!(after.boot_id, before.boot_id);
    assert!(!after.is_reboot_required);
    assert_eq!(machine.count(REBOOT), 1);
}

#[tokio::test(start_paused = true)]
async fn order_begins_only_if_ask_and_record_agree() {
    let mut machine = Machine::master_and_node();
    assert_eq!(machine.ask(Some(machine.id())).await.progress, None, "withdrawn");
    machine.fake.state().order = Some(Order { id: machine.id(), task: Task::Reboot });
    assert_eq!(machine.ask(None).await.progress, None, "not named");
    machine.sequence += 1;
    assert_eq!(machine.ask(Some(machine.id())).await.progress, None, "another one is named");
    assert_eq!(machine.count(REBOOT), 0);
}

#[tokio::test(start_paused = true)]
async fn reboot_fails_if_it_cannot_be_recorded_or_systemd_refuses() {
    let mut machine = Machine::master_and_node();
    machine.set_result(REBOOT, 1, "Operation inhibited");
    assert!(machine.run(Task::Reboot).await.unwrap_err().contains("inhibited"));
    machine.fill_disk();
    assert!(machine.run(Task::Reboot).await.unwrap_err().contains("failed to record"));
    assert_eq!(machine.count(REBOOT), 1);
}

#[tokio::test(start_paused = true)]
async fn refused_reboot_names_the_lock_that_blocks_the_shutdown() {
    let mut machine = Machine::master_and_node();
    machine.set_result(REBOOT, 1, "Call to Reboot failed: Access denied");
    let locks = "upgrades 0 root 7 unattended-upgr shutdown      updates  delay\n\
                 player   0 root 8 player          idle          video    block\n\
                 flash    0 root 9 systemd-inhibit shutdown:idle firmware block\n";
    machine.set_result("systemd-inhibit --list", 0, locks);
    let error = machine.run(Task::Reboot).await.unwrap_err();
    assert!(error.contains("blocks the shutdown: flash 0 root 9 systemd-inhibit shutdown:idle firmware"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn process_outside_its_unit_runs_no_command() {
    let mut machine = Machine::master_and_node();
    machine.fake.write("/proc/self/cgroup", "0::/user.slice/user-0.slice/session-1.scope\n");
    assert!(machine.begin(Task::Reboot).await.unmanaged.unwrap().contains("local cluster"));
    assert!(crate::job::run(machine.fake.system()).await.is_err());
    assert_eq!(machine.count(""), 0);
}

#[tokio::test(start_paused = true)]
async fn child_of_the_service_and_agent_beside_a_master_carry_out_nothing() {
    let child = Machine::master_and_node();
    child.fake.state().process_id = Some(999);
    for mut machine in [child, Machine::new(Role::Node, &[MASTER, NODE], "/usr")] {
        let report = machine.begin(Task::Reboot).await;
        assert!(report.unmanaged.is_some() && report.progress.is_none(), "{report:?}");
        assert_eq!(machine.count(REBOOT), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn restart_runs_the_release_that_apt_has_installed() {
    let mut machine = Machine::master_and_node();
    machine.fake.state().installed = fake::NEW.into();
    let before = machine.ask(None).await;
    assert_eq!(before.release, fake::OLD);
    assert_eq!(before.installed_release.as_deref(), Some(fake::NEW));
    assert_eq!(machine.run(Task::Restart).await.unwrap().release, fake::NEW);
    assert_eq!(machine.count("restart barque-"), 2);
}

#[tokio::test(start_paused = true)]
async fn needs_restarting_asks_for_a_reboot_but_its_errors_do_not() {
    for (text, expected) in [("Reboot is required to fully utilize these updates.", true), ("Error: rpmdb", false)] {
        let mut machine = Machine::master_and_node();
        machine.fake.write("/usr/bin/needs-restarting", "");
        machine.set_result("needs-restarting -r", 1, text);
        machine.ask(None).await;
        assert_eq!(machine.ask(None).await.is_reboot_required, expected);
        assert_eq!(machine.count("needs-restarting"), 1);
    }
}

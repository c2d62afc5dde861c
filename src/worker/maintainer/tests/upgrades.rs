//! Staging, trials, returns and installations.

use maintenance_model::Standing;
use maintenance_model::orders::Trial;
use maintenance_model::package::{Format, Package};
use package_archive::testing::{Sample, sha256};
use tokio::time::{Instant, sleep};

use super::fake::{NEW, OLD};
use super::*;
use crate::files::STAGED;
use crate::stage::ARCHITECTURE;
use crate::{crash_loop, trial_units};

const RESTART: &str = "restart barque-";
const INSTALL: &str = "dpkg --force-confold --install";

impl Machine {
    /// Uploads a package, and returns the order to stage it.
    fn upload(&self, format: Format) -> Task {
        let sample = Sample::new(NEW, ARCHITECTURE);
        let file = if format == Format::Deb { sample.deb() } else { sample.tarball() };
        let architecture = ARCHITECTURE.into();
        let package =
            Package { version: NEW.into(), architecture, format, sha256: sha256(&file), bytes: file.len() as u64 };
        self.fake.state().package_file = file;
        Task::Stage { package, level: 4 }
    }

    async fn staged() -> Self {
        let mut machine = Self::master_and_node();
        machine.run(machine.upload(Format::Deb)).await.unwrap();
        machine
    }

    async fn confirmed() -> Self {
        let mut machine = Self::staged().await;
        assert_eq!(machine.run(Task::Try).await.unwrap().trial, Some(Trial::Guarded));
        assert_eq!(machine.run(Task::Confirm).await.unwrap().trial, Some(Trial::Confirmed));
        machine
    }

    /// Whether a condition becomes true within some time, in which nobody asks the machine.
    async fn within(&self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let start = Instant::now();
        while !condition(self) && start.elapsed() < limit {
            sleep(Duration::from_secs(1)).await;
        }
        condition(self)
    }

    async fn master_returns_within(&self, minutes: u64) -> bool {
        self.within(Duration::from_mins(minutes), |machine| machine.fake.state().services[MASTER].release == OLD).await
    }

    fn assert_runs(&self, release: &str, is_on_trial: bool) {
        assert_eq!(trial_units::exist(self.fake.system()), is_on_trial);
        for (unit, service) in &self.fake.state().services {
            assert_eq!(service.release, release, "{unit}");
        }
    }

    fn has_staged_files(&self) -> bool {
        self.fake.system().path(STAGED).exists()
    }
}

#[tokio::test(start_paused = true)]
async fn upgrade_restarts_each_service_once_and_keeps_the_running_program() {
    let mut machine = Machine::confirmed().await;
    machine.assert_runs(NEW, true);
    assert_eq!(machine.count("/usr/bin/barque maintenance-job"), 1, "the guard is the old program");
    let report = machine.run(Task::Install).await.unwrap();
    assert_eq!(report.installed_release.as_deref(), Some(NEW));
    assert_eq!(report.trial, None);
    machine.run(Task::Finish).await.unwrap();
    machine.assert_runs(NEW, false);
    assert_eq!(machine.count(RESTART), 2);
    assert!(machine.has_staged_files());
    machine.fake.boot();
    machine.ask(None).await;
    assert!(!machine.has_staged_files());
}

#[tokio::test(start_paused = true)]
async fn tarball_replaces_the_files_in_usr_local() {
    let mut machine = Machine::new(Role::Node, &[NODE], "/usr/local");
    for task in [machine.upload(Format::Tarball), Task::Try, Task::Confirm, Task::Install] {
        machine.run(task).await.unwrap();
    }
    let program = std::fs::read(machine.fake.system().path("/usr/local/bin/barque")).unwrap();
    assert_eq!(program, Sample::new(NEW, ARCHITECTURE).program);
    assert!(machine.fake.system().text("/usr/local/lib/systemd/system/barque-node.service").contains("barque node"));
    machine.assert_runs(NEW, false);
}

#[tokio::test(start_paused = true)]
async fn staging_refuses_what_would_fail_later_and_leaves_nothing() {
    type Defect = fn(&Machine);
    let cases: [(Defect, &str); 9] = [
        (|machine| machine.fake.state().free_bytes = 1 << 20, "not enough disk space"),
        (|machine| machine.fake.state().package_file.truncate(100), "failed to unpack"),
        (|machine| machine.fake.state().package_file = Sample::new("0.7.0", ARCHITECTURE).deb(), "is not the one"),
        (|machine| machine.fake.state().installed = "0.5.1".into(), "could not return"),
        (|machine| machine.set_result("Status-Want", 0, "hold"), "apt-mark unhold"),
        (|machine| machine.set_result("--compare-versions", 1, ""), "depends on libc6"),
        (|machine| machine.set_result("maintenance-check 4 master=", 1, "unknown key"), "unknown key"),
        (|machine| machine.fake.write("/etc/systemd/system/barque-node.service", ""), "systemctl edit"),
        (
            |machine| machine.fake.write("/etc/systemd/system/barque-node.service.d/a.conf", "ExecStart="),
            "sets ExecStart",
        ),
    ];
    for (plant, expected) in cases {
        let mut machine = Machine::master_and_node();
        let stage = machine.upload(Format::Deb);
        plant(&machine);
        let message = machine.run(stage).await.unwrap_err();
        assert!(message.contains(expected), "{message}");
        assert!(!machine.has_staged_files(), "{expected}");
        assert!(machine.run(Task::Try).await.unwrap_err().contains("no package is staged"));
        assert_eq!(machine.count(RESTART), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn exit_under_the_guard_reverts_with_the_log_of_that_unit() {
    let mut machine = Machine::staged().await;
    machine.run(Task::Try).await.unwrap();
    machine.fake.crash(NODE);
    let report = machine.until(|report| report.trial != Some(Trial::Guarded)).await;
    let Some(Trial::Reverted(failure)) = report.trial else { panic!("{report:?}") };
    assert_eq!(failure.message, "barque-node.service exited");
    assert_eq!(failure.log, ["a line of --unit=barque-node.service"]);
    machine.assert_runs(OLD, false);
    assert_eq!(machine.run(Task::Return).await.unwrap().trial, None);
    assert_eq!(machine.count(RESTART), 4);
}

#[tokio::test(start_paused = true)]
async fn master_that_hangs_is_killed_and_its_agent_is_never_stopped() {
    let mut machine = Machine::staged().await;
    machine.fake.state().hanging = Some(MASTER);
    let start = Instant::now();
    machine.begin(Task::Try).await;
    // Nobody answers, and the guard needs nobody.
    machine.process.take().unwrap().2.abort();
    let guard = machine.fake.state().job.take().unwrap();
    guard.await.unwrap().unwrap();
    assert!(start.elapsed() < Duration::from_secs(300), "{:?}", start.elapsed());
    machine.assert_runs(OLD, false);
    assert_eq!(machine.count("restart barque-node"), 0);
    assert!(machine.outcome().await.unwrap_err().contains("barque-master.service did not become ready"));
}

#[tokio::test(start_paused = true)]
async fn interrupted_guard_reverts() {
    let mut machine = Machine::staged().await;
    machine.run(Task::Try).await.unwrap();
    machine.fake.state().job.take().unwrap().abort();
    let fake = machine.fake.clone();
    machine.fake.state().job = Some(tokio::spawn(async move { crate::job::run(&*fake).await }));
    machine.until(|report| matches!(report.trial, Some(Trial::Reverted(_)))).await;
    machine.assert_runs(OLD, false);
}

#[tokio::test(start_paused = true)]
async fn return_ends_a_guarded_trial_at_once() {
    let mut machine = Machine::staged().await;
    machine.fake.state().hanging = Some(NODE);
    machine.begin(Task::Try).await;
    machine.until(|report| report.release == NEW).await;
    let start = Instant::now();
    machine.run(Task::Return).await.unwrap();
    assert!(start.elapsed() < Duration::from_secs(60), "{:?}", start.elapsed());
    machine.assert_runs(OLD, false);
}

#[tokio::test(start_paused = true)]
async fn crash_after_the_guard_is_reported_and_the_return_needs_no_disk() {
    let mut machine = Machine::confirmed().await;
    machine.fake.crash(MASTER);
    assert!(matches!(machine.ask(None).await.trial, Some(Trial::Crashed(_))));
    machine.assert_runs(NEW, true);
    machine.fill_disk();
    machine.run(Task::Return).await.unwrap();
    machine.assert_runs(OLD, false);
    machine.run(Task::Finish).await.unwrap();
    assert!(!machine.has_staged_files());
}

#[tokio::test(start_paused = true)]
async fn power_cut_ends_the_trial_and_the_next_one_needs_no_staging() {
    let mut machine = Machine::staged().await;
    machine.run(Task::Try).await.unwrap();
    machine.fake.boot();
    assert_eq!(machine.ask(None).await.trial, Some(Trial::Lost));
    machine.assert_runs(OLD, false);
    machine.run(Task::Try).await.unwrap();
    machine.assert_runs(NEW, true);
}

#[tokio::test(start_paused = true)]
async fn installation_waits_for_the_lock_and_continues_after_a_power_cut() {
    let mut machine = Machine::confirmed().await;
    machine.set_result(INSTALL, 2, "dpkg: error: dpkg frontend lock was locked by /usr/bin/apt process with pid 7");
    machine.begin(Task::Install).await;
    let waiting = OrderState::Running { waits_for: Some("the lock of dpkg".into()) };
    machine.until(|report| report.progress.as_ref().unwrap().state == waiting).await;
    machine.fake.boot();
    machine.fake.state().results.clear();
    let report = machine.outcome().await.unwrap();
    assert_eq!(report.release, OLD);
    assert_eq!(report.installed_release.as_deref(), Some(NEW));
}

#[tokio::test(start_paused = true)]
async fn failed_installation_keeps_the_trial_and_can_be_ordered_again() {
    let mut machine = Machine::confirmed().await;
    machine.set_result(INSTALL, 1, "failed to write (No space left on device)");
    assert!(machine.run(Task::Install).await.unwrap_err().contains("No space left"));
    machine.assert_runs(NEW, true);
    machine.fake.state().results.clear();
    machine.run(Task::Install).await.unwrap();
    machine.assert_runs(NEW, false);
}

#[tokio::test(start_paused = true)]
async fn opt_out_drops_a_running_staging_and_its_files() {
    let mut machine = Machine::master_and_node();
    machine.fake.state().is_download_stalled = true;
    machine.begin(machine.upload(Format::Deb)).await;
    assert!(machine.within(Duration::from_secs(60), Machine::has_staged_files).await);
    machine.fake.state().has_opted_out = true;
    assert!(machine.outcome().await.unwrap_err().contains("allows no uploaded programs"));
    assert!(!machine.has_staged_files());

    machine.fake.state().has_opted_out = false;
    machine.fake.state().is_download_stalled = false;
    machine.run(machine.upload(Format::Deb)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn master_whose_agent_is_neither_active_nor_enabled_has_its_own_setting() {
    let mut machine = Machine::new(Role::Master, &[MASTER], "/usr");
    assert_eq!(machine.ask(None).await.allowed, Allowed::Restart);
    assert!(machine.run(machine.upload(Format::Deb)).await.unwrap_err().contains("allows no uploaded programs"));
}

#[tokio::test(start_paused = true)]
async fn crash_loop_after_the_guard_starts_the_installed_release_which_reports_it() {
    let mut machine = Machine::confirmed().await;
    let unit = machine.fake.system().text(&format!("/run/systemd/system/{MASTER}"));
    assert!(unit.contains(" /usr/bin/barque maintenance-exit\n"), "{unit}");
    assert!(unit.contains("\nWatchdogSec=60\n"), "{unit}");
    machine.process.take().unwrap().2.abort();
    for expected in [NEW, NEW, OLD] {
        crash_loop::run(machine.fake.system()).await.unwrap();
        machine.fake.crash(MASTER);
        assert_eq!(machine.fake.state().services[MASTER].release, expected);
    }
    assert!(trial_units::has(machine.fake.system(), NODE));
    assert_eq!(machine.count(RESTART), 2, "only the guard has restarted services");

    let report = machine.ask(None).await;
    let Some(Trial::Crashed(failure)) = report.trial else { panic!("{report:?}") };
    assert_eq!(failure.log, ["a line of --unit=barque-master.service"]);
    machine.run(Task::Return).await.unwrap();
    machine.assert_runs(OLD, false);

    machine.run(Task::Try).await.unwrap();
    assert_eq!(machine.run(Task::Confirm).await.unwrap().trial, Some(Trial::Confirmed), "the crash is forgotten");
}

#[tokio::test(start_paused = true)]
async fn service_on_trial_that_cannot_read_its_orders_returns_by_itself() {
    let mut machine = Machine::confirmed().await;
    for is_stalled in [true, false, true, false] {
        machine.fake.state().is_cluster_stalled = is_stalled;
        assert!(!machine.master_returns_within(2).await, "shorter stalls do not add up");
    }
    machine.fake.state().is_cluster_stalled = true;
    assert!(machine.master_returns_within(4).await);

    machine.fake.state().is_cluster_stalled = false;
    let Some(Trial::Crashed(failure)) = machine.ask(None).await.trial else { panic!("no failure is reported") };
    assert_eq!(failure.message, "barque-master.service had no contact with the leader for 3 minutes");
    machine.run(Task::Return).await.unwrap();
    machine.assert_runs(OLD, false);
}

#[tokio::test(start_paused = true)]
async fn master_on_trial_returns_if_the_asks_of_the_leader_stop_even_after_a_failed_reload() {
    let mut machine = Machine::confirmed().await;
    machine.fake.state().standing = Some(Standing::Watched);
    for _ in 0..3 {
        assert!(!machine.master_returns_within(2).await);
        machine.ask(None).await;
    }
    machine.set_result("daemon-reload", 1, "timed out");
    assert!(!machine.master_returns_within(5).await);
    machine.fake.state().results.clear();
    assert!(machine.master_returns_within(1).await);
}

#[tokio::test(start_paused = true)]
async fn installed_release_and_abandoned_trial_outlast_a_lost_quorum() {
    for is_installed in [true, false] {
        let mut machine = Machine::confirmed().await;
        if is_installed {
            machine.run(Task::Install).await.unwrap();
        } else {
            machine.fake.state().standing = Some(Standing::Abandoned);
        }
        assert!(!machine.master_returns_within(1).await);
        machine.fake.state().is_cluster_stalled = true;
        assert!(!machine.master_returns_within(10).await);
        assert_eq!(machine.count(RESTART), 2, "only the guard has restarted services");
    }
}

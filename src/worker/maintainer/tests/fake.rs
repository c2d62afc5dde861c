//! A machine in a temporary directory, with a systemd, a dpkg and a cluster that only keep state.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::{fs, io};

use futures::future::BoxFuture;
use maintenance_model::Standing;
use maintenance_model::orders::Order;
use maintenance_model::package::Package;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::crash_loop::EXIT_UNIT;
use crate::system::{Output, System};
use crate::{CHECK_COMMAND, Cluster, JOB_COMMAND, JOB_UNIT, Role, trial_units};

pub const MASTER: &str = "barque-master.service";
pub const NODE: &str = "barque-node.service";
pub const OLD: &str = "0.5.0";
pub const NEW: &str = "0.6.0";

#[derive(Debug, Clone, Default)]
pub struct Service {
    /// The program of the unit that systemd has loaded.
    loaded: String,
    pub release: String,
    pub pid: u32,
    /// A hanging process never becomes ready, and ignores SIGTERM.
    hangs: bool,
    is_restart_queued: bool,
    pub restarts: u32,
}

#[derive(Default)]
pub struct State {
    pub services: BTreeMap<&'static str, Service>,
    pub installed: String,
    /// The unit that hangs with the staged program.
    pub hanging: Option<&'static str>,
    pub commands: Vec<String>,
    /// The results of the commands that contain these texts.
    pub results: BTreeMap<&'static str, Output>,
    pub free_bytes: u64,
    /// Replaces the id of the asking process.
    pub process_id: Option<u32>,
    pub order: Option<Order>,
    /// Whether a read of the order never ends.
    pub is_cluster_stalled: bool,
    /// The standing of the machine's trial; by default it is unwatched.
    pub standing: Option<Standing>,
    pub package_file: Vec<u8>,
    /// Whether a download never ends.
    pub is_download_stalled: bool,
    /// Whether the configuration forbids uploaded programs.
    pub has_opted_out: bool,
    pub job: Option<JoinHandle<Result<(), String>>>,
    last_pid: u32,
}

pub struct Fake {
    root: TempDir,
    /// The role of the maintainer's process.
    pub role: Role,
    state: Mutex<State>,
    this: Weak<Self>,
}

impl Fake {
    /// A booted machine with these services, which a package has installed below `prefix`.
    pub fn new(role: Role, units: &[&'static str], prefix: &str) -> Arc<Self> {
        let services = units.iter().map(|unit| (*unit, Service::default())).collect();
        let state = Mutex::new(State { services, installed: OLD.into(), free_bytes: 1 << 40, ..State::default() });
        let root = tempfile::tempdir().unwrap();
        let fake = Arc::new_cyclic(|this| Self { root, role, state, this: this.clone() });
        for unit in units {
            fake.write(&format!("{prefix}/lib/systemd/system/{unit}"), &format!("ExecStart={prefix}/bin/barque x\n"));
        }
        fake.write(&format!("{prefix}/bin/barque"), OLD);
        fake.write("/var/lib/dpkg/info/barque.list", "");
        fake.boot();
        fake
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn system(&self) -> &dyn System {
        self
    }

    pub fn write(&self, path: &str, text: &str) {
        let path = self.system().path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Boots, as after a power cut.
    pub fn boot(&self) {
        let mut state = self.state();
        if let Some(job) = state.job.take() {
            job.abort();
        }
        for directory in ["/run", "/proc"] {
            let _ = fs::remove_dir_all(self.system().path(directory));
        }
        self.write("/run/systemd/system/other.service", "");
        self.write("/proc/uptime", "5.00 1.00\n");
        self.write("/proc/sys/kernel/random/boot_id", &format!("boot-{}\n", state.last_pid));
        // All processes share this file.
        self.write(
            "/proc/self/cgroup",
            &format!("1::/system.slice/{}\n2::/{EXIT_UNIT}\n0::/system.slice/{JOB_UNIT}\n", self.role.unit()),
        );
        self.reload(&mut state);
        for unit in state.services.keys().copied().collect::<Vec<_>>() {
            self.start(&mut state, unit, 0);
        }
    }

    /// The process of a service exits, and systemd starts another.
    pub fn crash(&self, unit: &str) {
        let mut state = self.state();
        let restarts = state.services[unit].restarts + 1;
        self.start(&mut state, unit, restarts);
    }

    fn reload(&self, state: &mut State) {
        for (unit, service) in &mut state.services {
            let trial = self.system().text(&format!("/run/systemd/system/{unit}"));
            let installed = crate::installed::program(self, self.role).unwrap();
            service.loaded = trial_units::program_of(&trial).map_or(installed, str::to_owned);
        }
    }

    fn start(&self, state: &mut State, unit: &str, restarts: u32) {
        state.last_pid += 1;
        let old = &state.services[unit];
        let is_staged = old.loaded.starts_with(crate::files::STAGED);
        let new = Service {
            loaded: old.loaded.clone(),
            release: if is_staged { NEW.into() } else { state.installed.clone() },
            pid: state.last_pid,
            hangs: is_staged && state.hanging == Some(unit),
            is_restart_queued: false,
            restarts,
        };
        let _ = fs::remove_dir_all(self.system().path(&format!("/proc/{}", old.pid)));
        let process = self.system().path(&format!("/proc/{}", new.pid));
        fs::create_dir_all(&process).unwrap();
        std::os::unix::fs::symlink(self.system().path(&new.loaded).canonicalize().unwrap(), process.join("exe"))
            .unwrap();
        *state.services.get_mut(unit).unwrap() = new;
    }

    fn show(state: &State, unit: &str) -> String {
        let Some(service) = state.services.get(unit) else {
            let is_active = unit == JOB_UNIT && state.job.as_ref().is_some_and(|job| !job.is_finished());
            return format!("MainPID=0\nId={unit}\nActiveState={}\n", if is_active { "active" } else { "inactive" });
        };
        let Service { pid, restarts, .. } = service;
        let active_state = if service.hangs { "activating" } else { "active" };
        format!(
            "MainPID={pid}\nNRestarts={restarts}\nId={unit}\nActiveState={active_state}\nUnitFileState=enabled\n\
             DropInPaths=/etc/systemd/system/{unit}.d/a.conf\nInvocationID=i{pid}\n"
        )
    }

    fn answer(&self, command: &[&str]) -> Output {
        let mut state = self.state();
        let line = command.join(" ");
        state.commands.push(line.clone());
        if let Some((_, result)) = state.results.iter().find(|(text, _)| line.contains(**text)) {
            return result.clone();
        }
        let mut stdout = String::new();
        match command {
            ["systemctl", "show", _, units @ ..] => {
                stdout = units.iter().map(|unit| Self::show(&state, unit)).collect::<Vec<_>>().join("\n");
            }
            ["systemctl", "daemon-reload"] => self.reload(&mut state),
            ["systemctl", "--no-block", "restart", unit] if state.services[*unit].hangs => {
                state.services.get_mut(*unit).unwrap().is_restart_queued = true;
            }
            ["systemctl", "--no-block", "restart", unit] => self.start(&mut state, unit, 0),
            ["systemctl", "is-system-running"] => stdout = "running\n".into(),
            ["systemd-run", .., JOB_COMMAND] => {
                assert!(state.job.as_ref().is_none_or(JoinHandle::is_finished), "a job runs already");
                let this = self.this.upgrade().unwrap();
                state.job = Some(tokio::spawn(async move { crate::job::run(&*this).await }));
            }
            ["journalctl", .., unit] => stdout = format!("a line of {unit}\n"),
            [_, "--version"] => stdout = format!("barque {} (commit unknown)\n", state.installed),
            [_, CHECK_COMMAND, ..] => stdout = format!("{NEW}\n"),
            ["dpkg-query", .., "barque"] => stdout = "install".into(),
            ["dpkg-query", ..] => stdout = "installed\tlibc6\t2.41\t\ninstalled\tnftables\t1.1\t\n".into(),
            ["dpkg", "--force-confold", "--install", _] => {
                state.installed = NEW.into();
                self.write("/usr/bin/barque.dpkg-new", NEW);
                fs::rename(self.system().path("/usr/bin/barque.dpkg-new"), self.system().path("/usr/bin/barque"))
                    .unwrap();
            }
            ["tar", ..] => {
                let inside = |arg: &&str| if arg.starts_with('/') { self.system().path(arg) } else { arg.into() };
                assert!(
                    std::process::Command::new("tar").args(command[1..].iter().map(inside)).status().unwrap().success()
                );
            }
            ["systemctl", "reboot"] | ["systemd-inhibit", "--list", ..] | ["dpkg", "--compare-versions", ..] => {}
            _ => panic!("unexpected command: {line}"),
        }
        Output { code: Some(0), stdout, stderr: String::new() }
    }
}

impl System for Fake {
    fn root(&self) -> &Path {
        self.root.path()
    }

    fn execute<'a>(&'a self, command: &'a [&'a str]) -> BoxFuture<'a, io::Result<Output>> {
        Box::pin(async move { Ok(self.answer(command)) })
    }

    fn kill(&self, pid: u32) {
        let mut state = self.state();
        let (unit, service) = state.services.iter().find(|(_, service)| service.pid == pid).unwrap();
        assert!(service.is_restart_queued, "{unit} was killed before it was asked to stop");
        let unit = *unit;
        self.start(&mut state, unit, 0);
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.state().free_bytes)
    }

    fn process_id(&self) -> u32 {
        let state = self.state();
        state.process_id.unwrap_or(state.services[self.role.unit()].pid)
    }

    fn release(&self) -> String {
        self.state().services[self.role.unit()].release.clone()
    }
}

impl Cluster for Fake {
    fn order(&self) -> BoxFuture<'_, Result<Option<Order>, String>> {
        Box::pin(async {
            let is_stalled = self.state().is_cluster_stalled;
            if is_stalled {
                std::future::pending::<()>().await;
            }
            Ok(self.state().order.clone())
        })
    }

    fn standing(&self) -> BoxFuture<'_, Result<Standing, String>> {
        Box::pin(async { self.order().await.map(|_| self.state().standing.unwrap_or(Standing::Unwatched)) })
    }

    fn download<'a>(&'a self, _: &'a Package, to: &'a Path) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let is_stalled = self.state().is_download_stalled;
            if is_stalled {
                std::future::pending::<()>().await;
            }
            fs::write(to, &self.state().package_file).map_err(|error| error.to_string())
        })
    }
}

//! Masters whose clocks `libfaketime` sets years wrong, and right again.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use testkit::precondition::libfaketime;
use testkit::{require, until};

use crate::deployed::{BARQUE, Place, Running, barque, kubectl, settle};

const AHEAD: &str = "+1100d";
const BEHIND: &str = "-1100d";
const RIGHT: &str = "+0";

/// A master with a clock of its own.
struct Master {
    place: Place,
    running: Running,
}

impl Master {
    fn start(place: Place) -> Self {
        write_clock(&place, RIGHT);
        let mut running = run(&place);
        place.ready(&mut running);
        Self { place, running }
    }

    fn logged(&self, text: &str) -> usize {
        self.running.log().matches(text).count()
    }

    fn restart(&mut self, offset: &str) {
        self.running.stop();
        write_clock(&self.place, offset);
        self.running = run(&self.place);
    }

    /// Waits until the controllers run. By the test's own clock, the master's certificate is not valid.
    fn await_controllers(&self, name: &str) {
        let kubeconfig = self.place.dir.with_extension("faked");
        let mut print = faked(&self.place);
        print.args(["kubeconfig", "--servers", &self.place.api, "--dir"]).arg(&self.place.dir);
        fs::write(&kubeconfig, harness::fixture::run(&mut print).unwrap()).unwrap();
        let call = |line: String| kubectl(&kubeconfig, &format!("--insecure-skip-tls-verify {line}"));
        until("a write", || call(format!("create namespace {name}")));
        until("its controller", || call(format!("get serviceaccount default -n {name}")));
    }
}

fn write_clock(place: &Place, offset: &str) {
    let draft = place.dir.with_extension("draft");
    fs::write(&draft, offset).unwrap();
    fs::rename(draft, place.dir.with_extension("clock")).unwrap();
}

fn faked(place: &Place) -> Command {
    let mut command = Command::new(BARQUE);
    command.env("LD_PRELOAD", libfaketime().unwrap()).env("FAKETIME_TIMESTAMP_FILE", place.dir.with_extension("clock"));
    command.envs([("FAKETIME_CACHE_DURATION", "1"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1"), ("NO_FAKE_STAT", "1")]);
    command.env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    command
}

fn run(place: &Place) -> Running {
    Running::start(faked(place).args(place.arguments()), place.log())
}

/// A revocation, a join token, two Jobs and a CronJob, all of which depend on the time.
struct Content {
    admin: PathBuf,
    revoked: PathBuf,
    secrets: String,
}

impl Content {
    fn create(folder: &Path, place: &Place) -> Self {
        let [admin, revoked, manifest] = ["admin", "revoked", "jobs.json"].map(|name| folder.join(name));
        place.kubeconfig(&admin, &[&place.api]);
        let command =
            |line: &str| barque(&line.split(' ').chain(["--kubeconfig", admin.to_str().unwrap()]).collect::<Vec<_>>());
        settle(&[place]);
        fs::write(&revoked, command("kubeconfig --user alice --role edit --expires 30d")).unwrap();
        until("alice's access", || kubectl(&revoked, "get secrets"));
        command(&format!("revoke --certificate {}", revoked.display()));
        command("token create --role node");
        let job = |completions: u32| {
            json!({"completions": completions, "activeDeadlineSeconds": 3600, "ttlSecondsAfterFinished": 3600,
                "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}})
        };
        let cron_job =
            json!({"schedule": "@every 2s", "successfulJobsHistoryLimit": 0, "jobTemplate": {"spec": job(0)}});
        let items = [("Job", "finished", job(0)), ("Job", "running", job(1)), ("CronJob", "often", cron_job)].map(
            |(kind, name, spec)| json!({"apiVersion": "batch/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}),
        );
        fs::write(&manifest, json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()).unwrap();
        kubectl(&admin, &format!("create --validate=false -f {}", manifest.display())).unwrap();
        kubectl(&admin, "wait --for=condition=Complete job/finished").unwrap();
        Self { secrets: secrets(&admin).unwrap(), admin, revoked }
    }

    fn assert_unharmed(&self) {
        let corrected = base::clock::now();
        until("a run of the CronJob at the right time", || {
            let text = kubectl(&self.admin, "get cronjob often -o jsonpath={.status.lastScheduleTime}")?;
            let is_new = objects::time::parse(&text).is_ok_and(|last| (corrected..=base::clock::now()).contains(&last));
            if is_new { Ok(()) } else { Err(text) }
        });
        // This kubeconfig may name another master, which renews its certificate within ten seconds.
        until("the refusal of the revoked certificate", || {
            let refusal = kubectl(&self.revoked, "get --raw /api/v1/namespaces/default/secrets").unwrap_err();
            if refusal.contains("was revoked") { Ok(()) } else { Err(refusal) }
        });
        assert_eq!(secrets(&self.admin).unwrap(), self.secrets, "join tokens and signing keys");
        let field =
            |job: &str, path: &str| kubectl(&self.admin, &format!("get job {job} -o jsonpath={{{path}}}")).unwrap();
        assert_eq!(field("finished", ".metadata.deletionTimestamp"), "");
        assert_eq!(field("running", ".status.conditions"), "");
    }
}

fn secrets(kubeconfig: &Path) -> Result<String, String> {
    kubectl(kubeconfig, "get secrets -A -o custom-columns=NAME:.metadata.name,VERSION:.metadata.resourceVersion")
}

#[test]
fn restarts_under_wrong_clocks_leave_nothing_missing_or_stuck() {
    require!(libfaketime().is_some(), "libfaketime");
    let folder = tempfile::tempdir().unwrap();
    let mut master = Master::start(Place::make(folder.path(), "m", "127.0.0.1", None));
    let content = Content::create(folder.path(), &master.place);
    for (name, offset) in [("ahead", AHEAD), ("behind", BEHIND)] {
        master.restart(offset);
        master.await_controllers(name);
        master.restart(RIGHT);
        content.assert_unharmed();
    }
    // libfaketime removes its shared memory only at a normal exit.
    master.running.stop();
}

#[test]
fn jumps_on_one_or_all_running_masters_leave_nothing_missing_or_stuck() {
    require!(libfaketime().is_some(), "libfaketime");
    let folder = tempfile::tempdir().unwrap();
    let mut masters = vec![Master::start(Place::make(folder.path(), "m0", "127.0.0.1", None))];
    let [kubeconfig, token] = ["founder", "token"].map(|name| folder.path().join(name));
    let api = masters[0].place.api.clone();
    masters[0].place.kubeconfig(&kubeconfig, &[&api]);
    let create = ["token", "create", "--role", "master", "--uses", "2", "--kubeconfig", kubeconfig.to_str().unwrap()];
    identity::files::write_private(&token, barque(&create).as_bytes()).unwrap();
    for name in ["m1", "m2"] {
        masters.push(Master::start(Place::make(folder.path(), name, "127.0.0.1", Some((&api, &token)))));
    }
    let content = Content::create(folder.path(), &masters[0].place);
    let jumps = || masters.iter().map(|master| master.logged("the wall clock has jumped")).sum::<usize>();
    // The founder leads. A jump backwards makes its controllers decide again, here with a clock that is still ahead.
    for affected in [&masters[..1], &masters[..]] {
        for offset in ["+2000d", AHEAD, BEHIND, RIGHT] {
            let before = jumps();
            affected.iter().for_each(|master| write_clock(&master.place, offset));
            until("the leader to notice the jump", || jumps() > before);
        }
    }
    content.assert_unharmed();
    masters.iter_mut().for_each(|master| master.running.stop());
}

//! Masters that fail, are replaced by other clusters, or have a wrong clock. Their election timers are several seconds long.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use testkit::{require, until};

use crate::deployed::{BARQUE, Place, Running, barque};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn run(kubeconfig: &Path, line: &str) -> Output {
    Command::new(BARQUE).args(line.split(' ')).arg("--kubeconfig").arg(kubeconfig).output().unwrap()
}

/// Waits for a status that fulfils a condition.
fn status(kubeconfig: &Path, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until(what, || {
        let output = run(kubeconfig, "status -o json");
        let status = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        if holds(&status) { Ok(status) } else { Err(format!("{status:#}")) }
    })
}

/// The findings with this code, as text.
fn findings(status: &Value, code: &str) -> Vec<String> {
    let all = status["findings"].as_array().into_iter().flatten();
    all.filter(|finding| finding["code"] == code).map(Value::to_string).collect()
}

fn has(status: &Value, code: &str, words: &str) -> bool {
    findings(status, code).iter().any(|finding| finding.contains(words))
}

/// Three masters, named by their positions.
struct Site {
    masters: Vec<Running>,
    places: Vec<Place>,
    kubeconfig: PathBuf,
    folder: tempfile::TempDir,
}

impl Site {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (kubeconfig, token) = (folder.path().join("kubeconfig"), folder.path().join("token"));
        let first = Place::make(folder.path(), "m0", "127.0.0.1", None);
        let joining =
            ["m1", "m2"].map(|name| Place::make(folder.path(), name, "127.0.0.1", Some((&first.api, &token))));
        let mut masters = vec![first.start_ready()];
        first.kubeconfig(&kubeconfig, &[&first.api, &joining[0].api, &joining[1].api]);
        let create = ["token", "create", "--role", "master", "--uses", "2", "--kubeconfig", text(&kubeconfig)];
        identity::files::write_private(&token, barque(&create).as_bytes()).unwrap();
        masters.extend(joining.iter().map(Place::start));
        status(&kubeconfig, "three voters", |status| status["tolerates"] == 1);
        Self { masters, places: [first].into_iter().chain(joining).collect(), kubeconfig, folder }
    }

    fn leader(&self) -> usize {
        let status = status(&self.kubeconfig, "a leader", |status| status["leader"].is_string());
        status["leader"].as_str().unwrap()[1..].parse().unwrap()
    }

    /// Runs the commands at the same time.
    fn run_all<const N: usize>(&self, lines: [&str; N]) -> [Output; N] {
        let kubeconfig = self.kubeconfig.as_path();
        std::thread::scope(|scope| {
            lines.map(|line| scope.spawn(move || run(kubeconfig, line))).map(|thread| thread.join().unwrap())
        })
    }
}

#[test]
fn status_reports_unsaved_keys_dead_masters_quorum_loss_and_split_restores() {
    let mut site = Site::start();
    let (kubeconfig, folder) = (site.kubeconfig.clone(), site.folder.path().to_owned());
    let (backup, keys) = (folder.join("backup"), folder.join("keys"));

    let check = run(&kubeconfig, "status --check");
    assert!(
        check.status.code() == Some(1) && String::from_utf8_lossy(&check.stderr).contains("keys-not-saved"),
        "{check:?}"
    );

    // The record of the saved keys outlives the master on which they were saved.
    let first = site.leader();
    barque(&["backup", "file", "keys", "--dir", text(&site.places[first].dir), "--to", text(&keys)]);
    for caller in site.places.iter().map(Place::caller) {
        until("the record of the saved keys", || {
            caller.get("/metrics").is_some_and(|(_, metrics)| metrics.contains("\nbarque_keys_saved 1\n"))
        });
    }

    // Commands wait for an election.
    site.masters[first].kill();
    let create = format!("backup file create --to {}", text(&backup));
    for output in site.run_all([create.as_str(), "token create --role node", "keys show", "upgrade finish"]) {
        assert!(output.status.success(), "{output:?}");
    }
    status(&kubeconfig, "the reason why a master is unreachable, and a backup with its keys", |status| {
        has(status, "master-unreachable", "Connection refused")
            && findings(status, "no-backup").is_empty()
            && findings(status, "keys-not-saved").is_empty()
    });

    // With an empty folder and without `join`, the dead master founds another cluster.
    let place = &site.places[first];
    std::fs::remove_dir_all(&place.dir).unwrap();
    if first > 0 {
        place.edit("join: {masters: ['", "# join: {masters: ['");
    }
    site.masters[first] = place.start_ready();
    status(&kubeconfig, "the other cluster", |status| has(status, "other-cluster", &place.api));

    // The master that is left may still take itself for a leader with a quorum.
    let last = site.leader();
    site.masters[3 - first - last].kill();
    let remove = format!("master remove m{first}");
    let lines = [
        "backup file create",
        "token create --role node",
        "keys show",
        "keys rotate",
        "keys replace",
        "keys replace --finish",
        "upgrade finish",
        "net check",
        "net why pod service",
        remove.as_str(),
    ];
    let says_so = |output: Output| {
        let is_named = String::from_utf8_lossy(&output.stderr).contains("no quorum: 1 of 3 masters is reachable");
        if output.status.code() == Some(1) && is_named { Ok(()) } else { Err(format!("{output:?}")) }
    };
    for output in site.run_all(lines) {
        says_so(output).unwrap();
    }
    // It asks only once, and a busy master can miss that.
    until("the lost quorum in `upgrade check`", || says_so(run(&kubeconfig, "upgrade check")));

    // The backup is restored on every machine, which makes three clusters. The first one has the oldest epoch.
    site.masters.clear();
    for place in &site.places {
        let second = base::clock::now().as_second();
        until("the next second", || base::clock::now().as_second() > second);
        std::fs::remove_dir_all(&place.dir).unwrap();
        barque(&[
            "master",
            "restore",
            "--config",
            place.arguments()[2],
            "--backup",
            text(&backup),
            "--keys",
            text(&keys),
        ]);
    }
    site.masters.extend(site.places.iter().map(Place::start));
    let one_server = folder.join("one-server");
    site.places[0].kubeconfig(&one_server, &[&site.places[0].api]);
    for kubeconfig in [&kubeconfig, &one_server] {
        status(kubeconfig, "the two other restores", |status| {
            findings(status, "split-cluster").len() == 2 && findings(status, "keys-not-saved").is_empty()
        });
    }
    until("the other restores in `barque why`", || {
        let why = run(&one_server, "why");
        let is_reported = why.status.code() == Some(3) && String::from_utf8_lossy(&why.stdout).contains("Split brain");
        if is_reported { Ok(()) } else { Err(format!("{why:?}")) }
    });
}

#[test]
fn status_reports_a_wrong_clock_and_the_invalid_ca_it_created() {
    require!(let Some(library) = testkit::precondition::libfaketime(), "libfaketime, which `make test` installs");
    let folder = tempfile::tempdir().unwrap();
    let (place, kubeconfig) = (Place::make(folder.path(), "m", "127.0.0.1", None), folder.path().join("kubeconfig"));
    let start_ahead = |offset: &str| {
        let mut command = Command::new(BARQUE);
        command.args(place.arguments()).env("LD_PRELOAD", &library);
        Running::start(command.env("FAKETIME", offset).env("FAKETIME_DONT_FAKE_MONOTONIC", "1"), place.log())
    };
    let mut founder = start_ahead("+30d");
    until("the founded cluster", || founder.log().contains("master is ready"));
    founder.stop();

    let mut master = start_ahead("+1h");
    place.kubeconfig(&kubeconfig, &[&place.api]);
    status(&kubeconfig, "both findings", |status| {
        has(status, "clock-offset", "ahead") && has(status, "authority-invalid", "barque keys replace")
    });
    let replaced = run(&kubeconfig, "keys replace");
    assert!(replaced.status.success(), "{replaced:?}");
    status(&kubeconfig, "a valid authority", |status| {
        has(status, "keys-being-replaced", "--finish") && findings(status, "authority-invalid").is_empty()
    });
    // libfaketime removes its shared memory only at a normal exit.
    master.stop();
}

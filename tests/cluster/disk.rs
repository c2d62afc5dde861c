//! Disks that fill up: a cluster refuses writes that take space while its log still has room. A master whose disk is
//! full all the same reports it and ends; the others go on, and no acknowledged write is lost.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use testkit::require;

use crate::deployed::{BARQUE, Caller, PATIENCE, Place, Running, barque, free_ports, kubectl, until};

/// Size of a small disk, and what lies on it from the start, which is removed to make space: enough for the recovery, and for what was
/// missed meanwhile.
const SMALL: [usize; 2] = [256, 220];
/// One that is smaller than it should be, but a log and some state have room on it.
const MODEST: [usize; 2] = [640, 320];
/// What each write carries; a disk is full after some forty.
const WRITE_BYTES: usize = 400_000;

/// A small disk that only programs started with [`SmallDisk::command`] see. It vanishes with this test, however that ends.
struct SmallDisk {
    holder: Child,
    dir: PathBuf,
}

impl SmallDisk {
    /// Mounts it over `dir`. `None` where mounting is not allowed.
    fn mount(dir: &Path, [mib, ballast_mib]: [usize; 2]) -> Option<Self> {
        std::fs::create_dir_all(dir).expect("a folder");
        // `cat` lives as long as the pipe to it, and the mount as long as `cat`.
        let script = format!("mount -t tmpfs -o size={mib}m barque-test \"$0\" && echo mounted && exec cat");
        let mut command = testkit::unshare_mounts(&[]);
        command.args(["sh", "-c", &script]).arg(dir);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("unshare (util-linux)");
        let mut line = String::new();
        BufReader::new(holder.stdout.take().expect("a pipe")).read_line(&mut line).expect("a pipe");
        let disk = Self { holder, dir: dir.to_owned() };
        if line.trim() == "mounted" {
            std::fs::write(disk.inside("ballast"), vec![0; ballast_mib << 20]).expect("a file");
            return Some(disk);
        }
        None
    }

    /// A file on it, as this process sees it.
    fn inside(&self, name: &str) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        root.join(self.dir.join(name).strip_prefix("/").expect("a name"))
    }

    /// A command that sees it.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--mount=/proc/{}/ns/mnt", self.holder.id())).arg("--").arg(program);
        command
    }

    fn start(&self, place: &Place) -> Running {
        Running::start(self.command(BARQUE).args(place.arguments()), place.log())
    }

    fn make_space(&self) {
        self.remove("ballast");
    }

    fn remove(&self, name: &str) {
        std::fs::remove_file(self.inside(name)).expect("a file");
    }

    /// Takes it to the last byte.
    fn fill(&self, name: &str) {
        let mut filler = std::fs::File::create(self.inside(name)).expect("a file");
        while std::io::Write::write_all(&mut filler, &[0; 4096]).is_ok() {}
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// The one line about the full disk, which ended the process.
fn assert_told(running: &mut Running) {
    let status = running.wait();
    let log = running.log();
    assert_eq!(status.code(), Some(1), "{log}");
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("No space left on device")).collect();
    assert!(lines.len() == 1 && lines[0].starts_with("barque: "), "one line says it: {log}");
    assert!(lines[0].contains("data/db") && lines[0].contains("check free space"), "{log}");
}

/// Those of `names` that are not there, by a linearizable read.
fn missing(caller: &Caller, names: &[String]) -> Vec<String> {
    let there = |name: &String| {
        let path = format!("/api/v1/namespaces/default/configmaps/{name}");
        let (code, _) = until("a definite answer", || caller.get(&path).filter(|(code, _)| *code < 500));
        code == 200
    };
    names.iter().filter(|name| !there(name)).cloned().collect()
}

#[test]
fn cluster_with_full_disks_rejects_growth_and_keeps_running() {
    let folder = tempfile::tempdir().unwrap();
    let place = Place::make(folder.path(), "m", "127.0.0.1", None);
    require!(let Some(disk) = SmallDisk::mount(&place.dir.join("data"), MODEST), "root");
    let mut running = disk.start(&place);
    place.ready(&mut running);
    let caller = place.caller();
    let mut written = Vec::new();
    let replace = |name: &String, bytes: usize| caller.replace(name, &"y".repeat(bytes)).expect("an answer").0;
    let mut rewritten = 0;
    loop {
        let name = format!("filler-{}", written.len());
        let (code, text) = caller.try_create(&name, WRITE_BYTES).unwrap_or_else(|| panic!("{}", running.log()));
        if code == 201 {
            written.push(name);
            continue;
        }
        assert!(code == 500 && text.contains("the cluster is full: the masters' disks"), "{code} {text}");
        assert!(written.len() > 20, "{} writes: {}", written.len(), running.log());
        // What is there cannot be rewritten: that takes as much of the log.
        let (code, text) = caller.replace(&written[rewritten], &"y".repeat(WRITE_BYTES)).expect("an answer");
        if code == 500 && text.contains("the cluster is full: the masters' disks") {
            break;
        }
        // Unless a flush or a compaction has just ended and freed space.
        assert_eq!(code, 200, "{text}");
        rewritten += 1;
        until("room that explains the rewrite", || {
            (running.log().matches("disk space recovered").count() >= rewritten).then_some(())
        });
    }
    let log = running.log();
    let warning =
        log.lines().find(|line| line.contains("disk is nearly full; free up space")).unwrap_or_else(|| panic!("{log}"));
    let reserve_mib: u64 = warning.rsplit("reserve_mib=").next().unwrap().trim().parse().expect(warning);
    assert!(reserve_mib > 128, "no space is kept for a compaction or a snapshot: {warning}");
    until("a reserve for both a compaction and a snapshot", || {
        let status: serde_json::Value = serde_json::from_str(&caller.get("/barque/v1/status")?.1).ok()?;
        let bytes = |part: &str| status["disk"][part].as_u64();
        (bytes("compaction")? > 0 && bytes("snapshot")? >= (written.len() * WRITE_BYTES) as u64).then_some(())
    });
    // It can be made smaller, and deleted.
    assert_eq!((replace(&written[0], WRITE_BYTES / 2), replace(&written[0], 10)), (200, 200));
    for name in written.drain(..5) {
        assert_eq!(caller.delete(&name).expect("an answer").0, 200);
    }
    disk.make_space();
    until("a state that may grow", || {
        caller.get("/barque/v1/status")?.1.contains("\"holds_state\":false").then_some(())
    });
    let answer = caller.try_create("afterwards", WRITE_BYTES);
    assert!(matches!(answer, Some((201, _))), "{answer:?}: {}", running.log());
    written.push("afterwards".into());

    // A snapshot may become due, and must not be the write that finds the disk full.
    running.stop();
    let elsewhere = folder.path().join("snapshots");
    std::fs::create_dir(&elsewhere).unwrap();
    std::fs::remove_dir_all(disk.inside("snapshots")).unwrap();
    std::os::unix::fs::symlink(elsewhere, disk.inside("snapshots")).unwrap();
    let mut running = disk.start(&place);
    place.ready(&mut running);

    // Something else takes the rest, what the log needs too.
    disk.fill("filler");
    let mut bytes = WRITE_BYTES;
    for name in written.iter().cycle() {
        bytes -= 500;
        if caller.replace(name, &"z".repeat(bytes)).is_none_or(|(code, _)| code != 200) {
            break;
        }
        assert!(bytes > 1_000, "the disk is not full: {}", running.log());
    }
    assert_told(&mut running);
    disk.remove("filler");
    let mut running = disk.start(&place);
    place.ready(&mut running);
    assert_eq!(missing(&caller, &written), Vec::<String>::new());
    until("room again", || caller.create("at-last", 10).then_some(()));
    running.stop();
}

#[test]
fn agent_with_a_full_disk_reports_disk_pressure_and_keeps_its_pods_running() {
    let folder = tempfile::tempdir().unwrap();
    let here = folder.path();
    let place = Place::make(here, "m", "127.0.0.1", None);
    let mut master = place.start_ready();
    let kubeconfig = here.join("kubeconfig");
    place.kubeconfig(&kubeconfig, &[&place.api]);
    let token = barque(&["token", "create", "--role", "node", "--kubeconfig", kubeconfig.to_str().unwrap()]);
    let dir = here.join("node");
    require!(let Some(disk) = SmallDisk::mount(&dir, SMALL), "root");
    let (log, config) = (here.join("node.log"), here.join("node.json"));
    let [port] = free_ports();
    std::fs::write(&config, format!(r#"{{"port": {port}, "eviction": {{"transitionSeconds": 0}}}}"#)).unwrap();
    let start = || {
        let mut command = disk.command(BARQUE);
        command.args(["node", "--masters", &place.api, "--token", token.trim(), "--name", "n1", "--dir"]).arg(&dir);
        command.args(["--address", "127.0.0.60", "--runtime", "sim", "--config"]).arg(&config);
        Running::start(&mut command, &log)
    };
    let phase = |name: &str| kubectl(&kubeconfig, &format!("get pod {name} -o jsonpath={{.status.phase}}"));
    let run = |name: &str| kubectl(&kubeconfig, &format!("run {name} --image=a:1")).unwrap();
    let mut agent = start();
    until("a node that is Ready", || {
        assert!(agent.ended().is_none(), "{}", agent.log());
        kubectl(&kubeconfig, "wait --for=condition=Ready node/n1 --timeout=1s").ok()
    });
    run("before");
    until("a pod that runs", || (phase("before").ok()? == "Running").then_some(()));

    disk.fill("filler");
    let pressure = |wanted: &str| {
        until(&format!("the condition DiskPressure is {wanted}"), || {
            let status = "get node n1 -o jsonpath={.status.conditions[?(@.type==\"DiskPressure\")].status}";
            (kubectl(&kubeconfig, status).ok()? == wanted).then_some(())
        });
    };
    pressure("True");
    harness::fixture::wait_for_cause(Path::new(BARQUE), &kubeconfig, "node/n1", "is short of disk space").unwrap();
    run("during");
    // It starts there, too.
    agent.stop();
    let mut agent = start();
    until("the node is Ready again", || kubectl(&kubeconfig, "wait --for=condition=Ready node/n1 --timeout=1s").ok());
    assert_eq!((phase("before").unwrap().as_str(), phase("during").unwrap().as_str()), ("Running", "Pending"));

    disk.make_space();
    pressure("False");
    until("the second pod runs, too", || (phase("during").ok()? == "Running").then_some(()));
    assert_eq!(phase("before").unwrap(), "Running");
    for running in [&mut agent, &mut master] {
        running.stop();
    }
}

#[test]
fn full_disk_stops_only_its_master_and_loses_no_acknowledged_write() {
    let folder = tempfile::tempdir().unwrap();
    let here = folder.path();
    let first = Place::for_failover(here, "first", "127.0.0.1", None);
    let mut first_running = first.start_ready();
    let kubeconfig = here.join("kubeconfig");
    first.kubeconfig(&kubeconfig, &[&first.api]);
    let token = |name: &str| {
        let path = here.join(format!("{name}-token"));
        let made = barque(&["token", "create", "--role", "master", "--kubeconfig", kubeconfig.to_str().unwrap()]);
        std::fs::write(&path, made).unwrap();
        path
    };
    let second = Place::for_failover(here, "second", "127.0.0.1", Some((&first.api, &token("second"))));
    let mut second_running = second.start_ready();
    let small = Place::for_failover(here, "small", "127.0.0.1", Some((&first.api, &token("small"))));
    require!(let Some(disk) = SmallDisk::mount(&small.dir.join("data"), SMALL), "root");
    let mut running = disk.start(&small);
    small.ready(&mut running);
    let caller = first.caller();
    until("three voters", || {
        let (_, status) = caller.get("/barque/v1/status")?;
        (status.matches("\"voter\":true").count() == 3).then_some(())
    });

    let mut written = Vec::new();
    let mut full = false;
    let end = std::time::Instant::now() + PATIENCE;
    for number in 0.. {
        let name = format!("filler-{number}");
        // Small writes once the disk is full: the others need not fill theirs.
        if caller.create(&name, if full { 10 } else { WRITE_BYTES }) {
            written.push((name, full));
        }
        full = full || running.ended().is_some();
        let after = written.iter().filter(|(_, full)| *full).count();
        if after >= 20 {
            break;
        }
        assert!(std::time::Instant::now() < end, "{} writes, {after} of them afterwards", written.len());
    }
    assert_told(&mut running);
    let names: Vec<String> = written.into_iter().map(|(name, _)| name).collect();
    assert_eq!(missing(&second.caller(), &names), Vec::<String>::new());

    disk.make_space();
    let mut running = disk.start(&small);
    small.ready(&mut running);
    assert_eq!(missing(&small.caller(), &names), Vec::<String>::new());
    for running in [&mut running, &mut second_running, &mut first_running] {
        running.stop();
    }
}

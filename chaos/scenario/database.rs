//! A database on a claim: every row that PostgreSQL has acknowledged must be there once, whatever died meanwhile.

pub mod backups;
mod engine;
mod faults;
mod large_image;
mod moves;
mod writer;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::figures::{Samples, table};
use harness::{Cluster, Error, Node, POSTGRES_IMAGE, Shape};
use nix::sys::signal::Signal;
use serde_json::json;

use super::check;
use engine::Engine;
use faults::Fault;
use writer::Writer;

/// The node of the database.
const NODE: &str = "node-1";
/// The pod of the database.
const POD: &str = "db-0";
/// Rows that are to be acknowledged before a fault, and after it.
const ROWS: usize = 50;
/// How long the database may be away after a fault. A restarted PostgreSQL first goes through its own log.
const PATIENCE: Duration = Duration::from_secs(90);
/// The size of the disk for the node's volumes. Three agents share this machine, and volumes take half of a disk.
const DISK: &str = "3G";

/// Runs the faults whose name contains `only`, as often as said.
pub async fn run(runs: usize, only: &str) -> Result<bool, Error> {
    let faults: Vec<Fault> = Fault::ALL.into_iter().filter(|fault| fault.name().contains(only)).collect();
    with_cluster(DISK, |cluster, engine| under_faults(cluster, engine, runs, &faults))
}

/// Runs a scenario on a cluster with an engine of its own.
fn with_cluster(
    disk_size: &str,
    scenario: impl FnOnce(&Cluster, &mut Engine) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let mut engine = Engine::start()?;
    harness::ensure_postgres_image()?;
    let shape = Shape { masters: 3, nodes: 3, runtime: "docker" };
    let mut disk = None;
    let cluster = Cluster::start_in(&Cluster::binary_beside()?, shape, |dir| {
        disk = Some(Disk::mount(dir, disk_size, &dir.join(NODE).join("agent/volumes"))?);
        (1..=shape.nodes).try_for_each(|number| shorten_pressure(&dir.join(format!("node-{number}"))))
    })?;
    let outcome = scenario(&cluster, &mut engine);
    if !matches!(outcome, Ok(true)) {
        for question in [&["describe", "pods,pvc"][..], &["logs", POD, "--tail=20"]] {
            eprintln!("{}", cluster.kubectl(question).unwrap_or_else(|error| error.to_string()));
        }
        match cluster.keep_logs() {
            Ok(folder) => eprintln!("The logs are kept in {}.", folder.display()),
            Err(error) => eprintln!("The logs are lost: {error}"),
        }
    }
    // Its volumes first, then the disk, so that the folder can be removed. Whatever fails here, the outcome is known already.
    for node in cluster.nodes().unwrap_or_default() {
        let _ = cluster.kill_node(&node);
    }
    if let Err(error) = unmount_volumes(&cluster) {
        eprintln!("{error}");
    }
    drop(disk);
    outcome
}

/// Lets the node in `folder` take pods again as soon as a disk has room, and not five minutes later.
fn shorten_pressure(folder: &Path) -> Result<(), Error> {
    std::fs::create_dir_all(folder).map_err(Error::system("make a node's folder"))?;
    let config = json!({"eviction": {"transitionSeconds": 0}});
    std::fs::write(folder.join("config.json"), config.to_string()).map_err(Error::system("configure a node"))
}

fn under_faults(cluster: &Cluster, engine: &mut Engine, runs: usize, faults: &[Fault]) -> Result<bool, Error> {
    install(cluster)?;
    let writer = Writer::start(cluster.id()?);
    let mut away: HashMap<&str, Samples> = HashMap::new();
    let mut held = true;
    for run in 1..=runs {
        for fault in faults {
            writer.wait(cluster, ROWS, PATIENCE)?;
            let containers = cluster.containers()?;
            let pause = fault.strike(cluster, engine, &writer)?;
            writer.wait(cluster, ROWS, PATIENCE)?;
            if fault.spares_containers() {
                held &= check(cluster.containers()? == containers, &format!("{} restarts no container", fault.name()));
            }
            away.entry(fault.name()).or_default().add(pause);
            let (rows, wrong) = compare(cluster, &writer)?;
            eprintln!("  run {run}, {}: {rows} rows, {:.1} s without one", fault.name(), pause.as_secs_f64());
            held &= check(wrong.is_empty(), &format!("after {}: {}", fault.name(), wrong.join(", ")));
        }
    }
    let row = |fault: &Fault| {
        let samples = &away[fault.name()];
        vec![
            fault.name().to_owned(),
            runs.to_string(),
            format!("{:.0} / {:.0}", samples.quantile(0.5), samples.worst()),
        ]
    };
    let rows: Vec<_> = faults.iter().map(row).collect();
    println!("{}", table(&["fault", "runs", "ms without an acknowledged row (median / worst)"], &rows));
    println!("{} rows were acknowledged.", writer.acknowledged().len());
    Ok(held)
}

/// Installs the database and waits until it accepts rows.
fn install(cluster: &Cluster) -> Result<(), Error> {
    let script = "set -e; data=/data/rows
        [ -s $data/PG_VERSION ] || { rm -rf $data; initdb --pgdata $data --auth trust --no-locale --encoding UTF8 > /dev/null; }
        exec postgres -D $data -c jit=off -c unix_socket_directories=/tmp";
    let probe = json!({"exec": {"command": ["pg_isready", "-h", "/tmp"]}, "periodSeconds": 1});
    // At SIGTERM it waits for its clients, and one of them never goes.
    let stop = json!({"preStop": {"exec": {"command": ["pg_ctl", "stop", "-D", "/data/rows", "-m", "fast"]}}});
    let main = json!({"name": "main", "image": POSTGRES_IMAGE, "lifecycle": stop, "command": ["sh", "-c", script], "readinessProbe": probe,
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "256Mi"}}}});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "volumeClaimTemplates": [claim],
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {
            "containers": [main]}}}});
    let path = cluster.dir().join("database.json");
    std::fs::write(&path, set.to_string()).map_err(Error::system("write the manifest"))?;
    // From then on its volume keeps it on the node.
    let others = format!("--selector=kubernetes.io/hostname!={NODE}");
    cluster.kubectl(&["cordon", &others])?;
    cluster.kubectl(&["apply", "-f", &path.display().to_string()])?;
    cluster.kubectl(&["rollout", "status", "statefulset/db", "--timeout=60s"])?;
    cluster.kubectl(&["uncordon", &others])?;
    query(cluster, "CREATE TABLE rows (number bigint)").map(drop)
}

/// Asks the database something, and returns the lines of its answer.
fn query(cluster: &Cluster, statement: &str) -> Result<Vec<String>, Error> {
    let words = ["exec", POD, "--", "psql", "-h", "/tmp", "-U", "postgres", "-XAtq", "-c", statement];
    Ok(cluster.kubectl(&words)?.lines().map(str::to_owned).collect())
}

/// The number of rows, and what is wrong with them: acknowledged ones that are lost, and rows that are there twice.
fn compare(cluster: &Cluster, writer: &Writer) -> Result<(usize, Vec<String>), Error> {
    // What is acknowledged before the question is in the answer.
    let acknowledged = writer.acknowledged();
    let mut found: HashMap<u64, usize> = HashMap::new();
    // The API may not know yet that its pod runs.
    let rows = cluster.wait("the rows", PATIENCE, || query(cluster, "SELECT number FROM rows").map(Some))?;
    rows.iter().filter_map(|row| row.parse().ok()).for_each(|row| *found.entry(row).or_default() += 1);
    let lost = acknowledged.iter().filter(|row| !found.contains_key(row)).map(|row| format!("row {row} is lost"));
    let twice =
        found.iter().filter(|(_, count)| **count > 1).map(|(row, count)| format!("row {row} is there {count} times"));
    Ok((rows.len(), lost.chain(twice).take(10).collect()))
}

/// Unmounts the volumes of the database's node, as a reboot does.
fn unmount_volumes(cluster: &Cluster) -> Result<(), Error> {
    let mounts = std::fs::read_to_string("/proc/self/mounts").map_err(Error::system("list the mounts"))?;
    let inside = format!("{}/", volumes(cluster).display());
    let mut points =
        mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|point| point.starts_with(&inside));
    points.try_for_each(|point| system(Command::new("umount").arg(point)))
}

/// Kills a process of the cluster, and starts it again.
fn crash(cluster: &Cluster, pid: i32) -> Result<(), Error> {
    cluster.signal(pid, Signal::SIGKILL)?;
    cluster.ended(pid)?;
    cluster.up()
}

fn node(cluster: &Cluster, name: &str) -> Result<Node, Error> {
    let node = cluster.nodes()?.into_iter().find(|node| node.name == name);
    node.ok_or_else(|| Error::Answer(format!("the status has no {name}")))
}

fn volume_name(cluster: &Cluster) -> Result<String, Error> {
    cluster.kubectl(&["get", "pvc", &format!("data-{POD}"), "-o", "jsonpath={.spec.volumeName}"])
}

fn volumes(cluster: &Cluster) -> PathBuf {
    cluster.dir().join(NODE).join("agent/volumes")
}

/// A disk of its own for the volumes of a node, whose file system can clone a file at one instant. Dropping it unmounts it.
struct Disk {
    mount_point: PathBuf,
}

impl Disk {
    fn mount(dir: &Path, size: &str, mount_point: &Path) -> Result<Self, Error> {
        let file = dir.join("disk");
        std::fs::create_dir_all(mount_point).map_err(Error::system("make a mount point"))?;
        for command in [
            Command::new("truncate").args(["-s", size]).arg(&file),
            Command::new("mkfs.xfs").arg("-q").arg(&file),
            Command::new("mount").args(["-o", "loop"]).arg(&file).arg(mount_point),
        ] {
            system(command)?;
        }
        Ok(Self { mount_point: mount_point.to_owned() })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = system(Command::new("umount").arg("--lazy").arg(&self.mount_point)) {
            eprintln!("{error}");
        }
    }
}

/// Runs a program to its end.
fn system(command: &mut Command) -> Result<(), Error> {
    let shown = format!("{command:?}");
    let output = command.output().map_err(Error::system(format!("run {shown}")))?;
    if output.status.success() {
        return Ok(());
    }
    let output_text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Error::Command { command: shown, status: output.status.to_string(), output: output_text })
}

//! Tasks of Docker Swarm on the local engine, for comparison with real pods. The engine is a swarm only during one run.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use harness::fixture::run;
use harness::{Error, IMAGE, wait_blocking};
use jiff::Timestamp;
use serde_json::Value;
use testkit::{PATIENCE, Wait};

use crate::api::failed;

const SERVICE: &str = "barque-bench";
/// The network that a swarm creates and leaves behind.
const BRIDGE: &str = "docker_gwbridge";
/// The swarm's own endpoint on that network, which can outlast the swarm.
const INGRESS_ENDPOINT: &str = "gateway_ingress-sbox";
/// Interval between polls, which take CPU time from the engine. The result comes from the tasks' timestamps.
const POLL: Duration = Duration::from_secs(3);

/// Fails if the engine is part of a swarm, which a benchmark must not change.
pub fn check_engine() -> Result<(), Error> {
    match docker(&["info", "--format", "{{.Swarm.LocalNodeState}}"])?.trim() {
        "inactive" => Ok(()),
        state => Err(Error::Aborted(format!("the Docker engine is in a swarm ({state}); use another engine"))),
    }
}

/// The time from the creation of a service until all its tasks are running.
pub async fn start_tasks(replicas: u16, deadline: Duration) -> Result<Duration, Error> {
    // Swarm tries to pull an image before every task, unless it is named by its id.
    let image = docker(&["image", "inspect", "--format", "{{.Id}}", IMAGE])?;
    let _swarm = Swarm::init()?;
    wait_blocking("a ready Swarm node", PATIENCE, || {
        Ok((docker(&["node", "inspect", "--format", "{{.Status.State}}", "self"])?.trim() == "ready").then_some(()))
    })?;
    let mut arguments = vec!["service", "create", "--detach", "--no-resolve-image", "--stop-grace-period=0s"];
    let count = replicas.to_string();
    arguments.extend(["--name", SERVICE, "--replicas", &count, image.trim(), "sleep", "1000000"]);
    docker(&arguments)?;
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + POLL, POLL);
    let running = async || {
        ticks.tick().await;
        let tasks = docker(&["service", "ps", "--format", "{{.ID}} {{.CurrentState}}", SERVICE])?;
        let ids = tasks.lines().filter_map(|line| Some(line.split_once(" Running")?.0.to_owned()));
        let ids: Vec<String> = ids.collect();
        if ids.len() >= usize::from(replicas) { Ok(ids) } else { Err(Error::Answer(format!("{} run", ids.len()))) }
    };
    let ids = Wait::new("running tasks").within(deadline).poll_async(running).await?;
    let inspect = |kind: &str, names: &[&str]| {
        let text = docker(&[&["inspect", "--type", kind], names].concat())?;
        serde_json::from_str::<Vec<Value>>(&text).map_err(failed("parse the output of docker inspect"))
    };
    let created = latest(&inspect("service", &[SERVICE])?, "/CreatedAt")?;
    let started = latest(&inspect("task", &ids.iter().map(String::as_str).collect::<Vec<_>>())?, "/Status/Timestamp")?;
    Ok(started.duration_since(created).unsigned_abs())
}

/// The latest of the timestamps that the objects have at `pointer`.
fn latest(objects: &[Value], pointer: &str) -> Result<Timestamp, Error> {
    let times = objects.iter().map(|object| object.pointer(pointer)?.as_str()?.parse::<Timestamp>().ok());
    let latest = times.collect::<Option<Vec<_>>>().and_then(|times| times.into_iter().max());
    latest.ok_or_else(|| Error::Answer(format!("docker inspect shows no timestamp at {pointer}")))
}

/// A swarm of this engine alone, which it leaves when this is dropped.
struct Swarm {
    had_bridge: bool,
}

impl Swarm {
    fn init() -> Result<Self, Error> {
        check_engine()?;
        let had_bridge = docker(&["network", "inspect", BRIDGE]).is_ok();
        let [port] = base::ports::for_process().map_err(Error::system("find a free port"))?;
        let address = format!("127.0.0.1:{port}");
        docker(&["swarm", "init", "--advertise-addr", &address, "--listen-addr", &address])?;
        Ok(Self { had_bridge })
    }

    fn leave(&self) -> Result<(), Error> {
        // The service does not exist if its creation failed.
        let _ = docker(&["service", "rm", SERVICE]);
        let filter = format!("label=com.docker.swarm.service.name={SERVICE}");
        let removed = Wait::new("the removal of the tasks").poll(|| {
            docker(&["ps", "--all", "--quiet", "--filter", &filter]).is_ok_and(|tasks| tasks.trim().is_empty())
        });
        docker(&["swarm", "leave", "--force"])?;
        if !self.had_bridge && docker(&["network", "inspect", BRIDGE]).is_ok() {
            Wait::new("the removal of the swarm's bridge").poll(|| {
                // Fails if the engine has removed the endpoint itself.
                let _ = docker(&["network", "disconnect", "--force", BRIDGE, INGRESS_ENDPOINT]);
                docker(&["network", "rm", BRIDGE])
            })?;
        }
        Ok(removed?)
    }
}

impl Drop for Swarm {
    fn drop(&mut self) {
        if let Err(error) = self.leave() {
            eprintln!(
                "bench: failed to remove the swarm: {error}; check `docker info` and run `docker swarm leave --force`"
            );
        }
    }
}

/// Runs the Docker client in a process group of its own, so that Ctrl-C does not leave a command half done.
fn docker(arguments: &[&str]) -> Result<String, Error> {
    run(Command::new("docker").args(arguments).process_group(0))
}

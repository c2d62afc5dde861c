//! A control plane of three members on loopback, Barque's or Kubernetes', behind one interface.

mod barque;
mod kubernetes;

use std::path::Path;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use harness::fixture::{Process, log_tail, signal};
use harness::{Error, wait};
use nix::sys::signal::Signal;
use tokio::time::Instant;

pub use self::barque::Masters;
use self::kubernetes::Components;
use crate::api::Api;
use crate::options::{Options, System};
use crate::{manifests, usage};

/// Members of a control plane.
pub const MEMBERS: usize = 3;
/// Deadline for each step of a start.
const START: Duration = Duration::from_secs(180);
/// How long a control plane may stay busy after its load has ended.
const SETTLE: Duration = Duration::from_secs(60);
/// Concurrent requests that create the objects of a benchmark.
const SETUP_CLIENTS: usize = 8;

/// How a control plane differs from its defaults.
#[derive(Debug, Clone, Copy, Default)]
pub struct Settings {
    /// Round-trip time between members.
    pub round_trip: Duration,
    /// Nodes send heartbeats. Otherwise the grace period is so long that Nodes without an agent stay Ready.
    pub heartbeats: bool,
    /// Kubernetes keeps its default leader election. Otherwise its leases outlast being stopped or starved.
    pub failover: bool,
    /// Barque's address ranges.
    pub ranges: Ranges,
}

/// The address ranges of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Ranges {
    pub pods: &'static str,
    pub services: &'static str,
}

impl Default for Ranges {
    /// Enough for 16,384 nodes.
    fn default() -> Self {
        Self { pods: "10.128.0.0/10", services: "10.96.0.0/16" }
    }
}

/// A running control plane. Dropping it kills its processes and removes its data.
pub struct Plane {
    pub system: System,
    /// A client of each member.
    pub apis: Vec<Api>,
    processes: Processes,
    folder: tempfile::TempDir,
}

enum Processes {
    Barque(Masters),
    Kubernetes(Components),
}

impl Plane {
    /// Starts a system and waits until all its members accept writes.
    pub async fn start(system: System, options: &Options, settings: Settings) -> Result<Self, Error> {
        let began = Instant::now();
        let folder = tempfile::Builder::new().prefix("bench-").tempdir().map_err(Error::system("make a folder"))?;
        let (processes, apis) = if system == System::Kubernetes {
            println!("starting Kubernetes");
            let (components, apis) =
                Box::pin(Components::start(&options.kubernetes(), folder.path(), settings)).await?;
            (Processes::Kubernetes(components), apis)
        } else {
            let (masters, apis) = Box::pin(Masters::start(options.program(system)?, folder.path(), settings)).await?;
            (Processes::Barque(masters), apis)
        };
        let plane = Self { system, apis, processes, folder };
        // Pods are rejected until a controller has created it.
        let account = "/api/v1/namespaces/default/serviceaccounts/default";
        wait("the default ServiceAccount", START, async || plane.apis[0].get(account).await.map(Some)).await?;
        plane.writable().await?;
        let leader = plane.leader().await?;
        let pids = |pids: Vec<i32>| pids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        println!(
            "{} started in {:.1} s in {}; pids {}; leader {}",
            system.name(),
            began.elapsed().as_secs_f64(),
            plane.folder().display(),
            pids(plane.pids()),
            pids(plane.member_pids(leader)),
        );
        Ok(plane)
    }

    /// Where its data and logs are.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Barque's masters.
    pub fn masters(&mut self) -> Result<&mut Masters, Error> {
        match &mut self.processes {
            Processes::Barque(masters) => Ok(masters),
            Processes::Kubernetes(_) => Err(Error::Aborted("this benchmark only runs on Barque".into())),
        }
    }

    /// The client for request `number`; requests are spread over the members.
    pub fn api(&self, number: usize) -> &Api {
        &self.apis[number % self.apis.len()]
    }

    /// All its processes.
    pub fn pids(&self) -> Vec<i32> {
        (0..MEMBERS).flat_map(|member| self.member_pids(member)).collect()
    }

    /// The memory of the largest member, in MB.
    pub fn member_memory_mb(&self) -> f64 {
        (0..MEMBERS).map(|member| usage::memory_mb(&self.member_pids(member))).fold(0.0, f64::max)
    }

    /// Waits until every member accepts a write.
    pub async fn writable(&self) -> Result<(), Error> {
        for api in &self.apis {
            api.create(manifests::CONFIG_MAPS, &manifests::config_map(&manifests::unique("writable"), "")).await?;
        }
        Ok(())
    }

    /// Waits until the work that earlier requests caused is done.
    pub async fn settle(&self) {
        if !usage::wait_until_idle(&self.pids(), Duration::from_secs(1), SETTLE).await {
            println!("{} is still busy after {SETTLE:?}; continuing", self.system.name());
        }
    }

    /// Runs `request` for each number below `count`, a few at a time and spread over the members.
    pub async fn for_each(
        &self,
        count: usize,
        request: impl AsyncFn(&Api, usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let requests = futures::stream::iter(0..count).map(|number| request(self.api(number), number));
        requests.buffer_unordered(SETUP_CLIENTS).try_collect().await
    }

    /// Creates Ready Nodes that have no agent.
    pub async fn add_nodes(&self, count: usize) -> Result<(), Error> {
        self.for_each(count, async |api, number| {
            let name = format!("node-{number}");
            let path = format!("{}/{name}", manifests::NODES);
            api.create(manifests::NODES, &manifests::node(&name, number)).await?;
            api.patch(&format!("{path}/status"), &manifests::ready_node_status()).await?;
            // Admission has tainted it as not ready.
            api.patch(&path, &serde_json::json!({"spec": {"taints": null}})).await
        })
        .await
    }

    /// The member that runs the scheduler and the controllers.
    pub async fn leader(&self) -> Result<usize, Error> {
        match &self.processes {
            Processes::Barque(_) => barque::leader(&self.apis).await.map(|(member, _)| member),
            Processes::Kubernetes(_) => self.check().map(|()| kubernetes::LEADER),
        }
    }

    /// The term of Barque's leader.
    pub async fn term(&self) -> Result<u64, Error> {
        barque::leader(&self.apis).await.map(|(_, term)| term)
    }

    /// Kills all processes of a member, as the failure of its machine would.
    pub fn kill(&self, member: usize) -> Result<(), Error> {
        self.member_pids(member).into_iter().try_for_each(|pid| signal(pid, Signal::SIGKILL))
    }

    /// Fails if one of its processes has exited.
    pub fn check(&self) -> Result<(), Error> {
        (0..MEMBERS).flat_map(|member| self.member(member)).try_for_each(check_running)
    }

    fn member(&self, member: usize) -> Vec<&Process> {
        match &self.processes {
            Processes::Barque(masters) => vec![masters.process(member)],
            Processes::Kubernetes(components) => components.member(member),
        }
    }

    fn member_pids(&self, member: usize) -> Vec<i32> {
        self.member(member).into_iter().map(Process::pid).collect()
    }
}

/// Fails with the end of its log if a process has exited.
pub fn check_running(process: &Process) -> Result<(), Error> {
    if usage::is_running(process.pid()) {
        return Ok(());
    }
    let log = process.log_path();
    Err(Error::Aborted(format!(
        "process {} has exited; the last lines of {} are:\n{}",
        process.pid(),
        log.display(),
        log_tail(log)
    )))
}

/// Waits until the API server that `process` runs is ready.
async fn ready(api: &Api, process: &Process) -> Result<(), Error> {
    let what = format!("readiness of process {}", process.pid());
    let poll = async || match check_running(process) {
        Ok(()) => api.send(http::Method::GET, "/readyz", bytes::Bytes::new()).await.map(|_| Some(Ok(()))),
        Err(exited) => Ok(Some(Err(exited))),
    };
    wait(&what, START, poll).await?
}

fn free_ports() -> Result<[u16; MEMBERS], Error> {
    base::ports::for_process().map_err(Error::system("find free ports"))
}

/// Writes a file.
pub fn write(path: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(path, text).map_err(Error::system(format!("write {}", path.display())))
}

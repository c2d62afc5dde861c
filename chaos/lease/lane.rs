//! One StatefulSet on a pair of nodes, and the faults of the node that runs its pod.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use harness::{Error, IMAGE};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::site::{Site, wait};
use super::writers::{SCRIPT, lines_of, overlap};

/// The lines that a pod writes after a fault before the check: half a second, in which a rival would write too.
const LINES_AFTER: usize = 10;

/// What happens to the node of the pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It is cut off from the masters.
    Cut,
    /// It is cut off, and its agent is killed before the pod has stopped.
    CutAndKilled,
    /// It is cut off, and its agent is frozen before the pod has stopped.
    CutAndFrozen,
    /// It is cut off, and its agent is told to stop and not restarted.
    CutAndStopped,
    /// It is cut off, and the leader is killed.
    CutAndNewLeader,
    /// It is cut off until about the moment of the handover.
    CutBriefly,
    /// Its agent is killed.
    Killed,
    /// Its agent is frozen.
    Frozen,
    /// It is cut off, and its agent and containers are killed.
    PowerCut,
    /// A planted bug: it is cut off, its agent is killed, and its supervisor breaks the promise to restart that.
    BrokenSupervisor,
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Cut => "cut off",
            Self::CutAndKilled => "cut off, agent killed",
            Self::CutAndFrozen => "cut off, agent frozen",
            Self::CutAndStopped => "cut off, agent stopped",
            Self::CutAndNewLeader => "cut off, leader killed",
            Self::CutBriefly => "cut off until the handover",
            Self::Killed => "agent killed",
            Self::Frozen => "agent frozen",
            Self::PowerCut => "power cut",
            Self::BrokenSupervisor => "planted: the supervisor does not restart",
        })
    }
}

/// What a fault has led to.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The fault.
    pub fault: Fault,
    /// The time from the fault until the pod ran on the other node; `None` if it stayed.
    pub moved_after: Option<Duration>,
    /// The containers that ran at once.
    pub overlap: Option<String>,
}

/// A pod of the set.
struct Replica {
    uid: String,
    /// The number of its node.
    node: usize,
}

pub(super) struct Lane<'a> {
    site: &'a Site,
    number: usize,
    folder: PathBuf,
}

impl<'a> Lane<'a> {
    /// Creates the lane's StatefulSet.
    pub async fn start(site: &'a Site, number: usize) -> Result<Self, Error> {
        let (name, folder) = (format!("lane-{number}"), site.folder.path().join(format!("shared-{number}")));
        std::fs::create_dir(&folder).map_err(Error::system("make a shared folder"))?;
        let main = json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", SCRIPT],
            "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
            "volumeMounts": [{"name": "shared", "mountPath": "/shared"}]});
        // The pod opens no socket, and starts faster without a network of its own.
        let spec = json!({"containers": [main], "hostNetwork": true, "terminationGracePeriodSeconds": 3600,
            "nodeSelector": {"lane": name}, "automountServiceAccountToken": false,
            "volumes": [{"name": "shared", "hostPath": {"path": folder}}]});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"name": name, "annotations": {"barque.io/failover": "lease"}},
            "spec": {"selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {"labels": {"app": name}}, "spec": spec}}});
        let path = "/apis/apps/v1/namespaces/default/statefulsets";
        wait("a StatefulSet", async || match site.client.create(path, &set).await {
            Err(error) if !error.is_already_exists() => Err(error.into()),
            _ => Ok(Some(())),
        })
        .await?;
        Ok(Self { site, number, folder })
    }

    /// Injects a fault, repairs it, and checks the writers.
    pub async fn suffer(&self, fault: Fault) -> Result<Outcome, Error> {
        let (site, times) = (self.site, self.site.times);
        let old = self.leased().await?;
        let agent = &site.agents[old.node];
        pause_within(Duration::ZERO, times.lease / 5).await;
        let (began, pid) = (Instant::now(), agent.ready_pid());
        let is_cut = !matches!(fault, Fault::Killed | Fault::Frozen);
        site.connect(old.node, !is_cut)?;
        if matches!(fault, Fault::CutAndKilled | Fault::CutAndFrozen | Fault::CutAndStopped | Fault::CutAndNewLeader) {
            pause_within(Duration::ZERO, times.lease + times.grace).await;
        }
        agent.set_restarts(!matches!(fault, Fault::CutAndStopped | Fault::PowerCut | Fault::BrokenSupervisor));
        match fault {
            Fault::Cut => {}
            Fault::CutAndKilled | Fault::Killed | Fault::BrokenSupervisor => agent.signal(Signal::SIGKILL)?,
            Fault::CutAndFrozen | Fault::Frozen => agent.signal(Signal::SIGSTOP)?,
            Fault::CutAndStopped => agent.signal(Signal::SIGTERM)?,
            Fault::CutAndNewLeader => site.restart_leader().await?,
            Fault::CutBriefly => pause_within(times.handover() - times.lease, times.handover() + times.grace).await,
            Fault::PowerCut => agent.signal(Signal::SIGKILL).and_then(|()| site.kill_containers(old.node))?,
        }
        let mut moved_after = None;
        if !is_cut {
            let restarted = async || Ok(agent.ready_pid().filter(|new| Some(*new) != pid));
            wait("the agent's restart", restarted).await?;
        } else if fault != Fault::CutBriefly {
            let has_moved = async || {
                let new = self.replica().await?.filter(|new| new.uid != old.uid);
                Ok(new.filter(|new| lines_of(&self.log(), &new.uid) > 0))
            };
            let moved = wait(&format!("the pod's move after \"{fault}\""), has_moved).await;
            moved.map_err(Error::breaks("failover"))?;
            moved_after = Some(began.elapsed());
            self.writes().await?;
        }
        site.connect(old.node, true)?;
        agent.set_restarts(true);
        site.returned(old.node).await?;
        let now = self.writes().await?;
        if now.uid != old.uid {
            wait("the removal of the old pod", async || Ok((!site.has_pod(old.node, &old.uid)).then_some(()))).await?;
            moved_after = moved_after.or(Some(began.elapsed()));
            self.writes().await?;
        }
        let overlap = overlap(&self.log());
        // The next fault is judged by itself.
        std::fs::write(self.folder.join("writers"), "").map_err(Error::system("empty the list of writers"))?;
        Ok(Outcome { fault, moved_after, overlap })
    }

    /// Waits until the pod runs, its node's Lease names it, and both nodes are ready.
    async fn leased(&self) -> Result<Replica, Error> {
        for node in [2 * self.number, 2 * self.number + 1] {
            self.site.ready(node).await?;
        }
        wait("a pod with a lease", async || {
            let Some(pod) = self.replica().await?.filter(|pod| lines_of(&self.log(), &pod.uid) > 0) else {
                return Ok(None);
            };
            let lease = self.site.lease(pod.node).await?;
            let named = lease["metadata"]["annotations"]["barque.io/failover-pods"].as_str().unwrap_or_default();
            Ok((named.contains(&pod.uid) && self.site.agents[pod.node].ready_pid().is_some()).then_some(pod))
        })
        .await
    }

    /// Waits until the present pod has written some more lines.
    async fn writes(&self) -> Result<Replica, Error> {
        let before = self.log();
        let writing = wait("a pod that runs", async || {
            let has_written =
                |pod: &Replica| lines_of(&self.log(), &pod.uid) >= lines_of(&before, &pod.uid) + LINES_AFTER;
            Ok(self.replica().await?.filter(has_written))
        });
        writing.await.map_err(Error::breaks("failover"))
    }

    /// The pod, if it has a node.
    async fn replica(&self) -> Result<Option<Replica>, Error> {
        let pod: Value = self.site.get(&format!("/api/v1/namespaces/default/pods/lane-{}-0", self.number)).await?;
        let node = pod["spec"]["nodeName"].as_str().and_then(|name| name.strip_prefix("node-")?.parse().ok());
        Ok(node.zip(pod["metadata"]["uid"].as_str()).map(|(node, uid)| Replica { uid: uid.to_owned(), node }))
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.join("writers")).unwrap_or_default()
    }
}

/// Chooses the moment of a fault.
async fn pause_within(least: Duration, most: Duration) {
    tokio::time::sleep(base::random::jitter(least..most)).await;
}

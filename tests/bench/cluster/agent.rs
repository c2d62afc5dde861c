//! The one real agent of the cluster, with its router and with pods on Docker that a NetworkPolicy isolates.

use std::process::Command;
use std::time::Duration;

use client::Kubeconfig;
use harness::fixture::{Admin, Process, cluster_id, remove_containers, write_config};
use harness::{Error, IMAGE, block_on, wait_paced};
use serde_json::{Value, json};

use super::workload;
use crate::api::failed;
use crate::manifests::{self, Constraint, NODES};
use crate::plane::{Plane, check_running};
use crate::usage;

/// The name of the node, and of its application.
const NAME: &str = "real";
/// Apart from the addresses of local clusters' nodes.
const ADDRESS: &str = "127.0.86.1";
/// How long the agent may take to join and to create its router.
const START: Duration = Duration::from_secs(180);

/// The running agent. Dropping it removes its containers, its volumes in memory and its router.
pub struct RealAgent {
    process: Process,
    cluster: String,
}

impl RealAgent {
    /// Starts the program of the masters as an agent, waits for its router, and creates its pods.
    pub async fn start(plane: &Plane, admin: &Admin, pods: usize) -> Result<Self, Error> {
        harness::ensure_image()?;
        let dir = plane.folder().join(NAME);
        let [port, gateway] = base::ports::for_process().map_err(Error::system("find free ports"))?;
        let masters = Kubeconfig::load(&admin.kubeconfig)?.servers;
        let config = json!({
            "name": NAME, "dir": dir, "runtime": "docker", "kubeletDir": dir.join("kubelet"),
            "masters": Vec::from_iter(masters.iter().map(|master| master.address.to_string())),
            "tokenFile": admin.save_token(NAME, &admin.token("node", 1)?)?,
            "address": ADDRESS, "port": port, "hostPortAddress": ADDRESS, "gateway": format!("127.0.0.1:{gateway}"),
        });
        let path = dir.with_extension("json");
        write_config(&path, &config)?;
        let cluster = cluster_id(&plane.folder().join("master-1"))?;
        let mut command = Command::new(&admin.barque);
        let process = Process::start(command.args(["node", "--config"]).arg(path), &dir.with_extension("log"))?;
        let agent = Self { process, cluster };
        println!("  real agent: pid {}", agent.process.pid());

        let api = plane.api(0);
        let bridge_condition = async || {
            agent.check()?;
            let node = api.get(&format!("{NODES}/{NAME}")).await?;
            let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
            Ok(conditions.find(|condition| condition["type"] == "PodsOnBridge").cloned())
        };
        let on_bridge = wait_paced("the router of the real agent", START, bridge_condition).await?;
        if on_bridge["status"] != "False" {
            let reason = &on_bridge["message"];
            return Err(Error::Aborted(format!("the real agent has no router: {reason}; or use --no-agent")));
        }
        api.create(&workload::policies_path(0), &workload::policy(NAME, &json!({}))).await?;
        api.create(&workload::deployments_path(0), &deployment(pods)).await?;
        Ok(agent)
    }

    /// Fails if the agent has exited.
    pub fn check(&self) -> Result<(), Error> {
        check_running(&self.process)
    }

    /// The CPU time of the agent so far, with that of the programs that it has run, such as `nft`.
    pub fn cpu_seconds(&self) -> f64 {
        usage::cpu_seconds_with_children(self.process.pid())
    }

    pub fn memory_mb(&self) -> f64 {
        usage::memory_mb(&[self.process.pid()])
    }
}

impl Drop for RealAgent {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.process.kill();
        remove_containers(&self.cluster);
        if let Err(error) = volumes::delete_memory_volumes(&self.cluster) {
            eprintln!("bench: {error}");
        }
        let removing = async || agent::remove_router(&self.cluster, NAME).await.map_err(failed("remove the router"));
        if let Err(error) = block_on(removing) {
            eprintln!("bench: {error}");
        }
    }
}

fn deployment(pods: usize) -> Value {
    let mut deployment = manifests::deployment(NAME, pods, Constraint::Plain);
    let container = json!({"name": "main", "image": IMAGE, "command": ["sleep", "1000000"]});
    deployment["spec"]["template"]["spec"] = json!({"nodeName": NAME, "containers": [container]});
    deployment
}

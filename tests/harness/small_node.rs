//! A cluster whose only node has little memory, few process ids and a small disk, so that pods can exhaust all of them
//! without harm to the machine. The masters' data is on the same disk. Needs root, Docker and a loop device.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use testkit::{LoopDisk, PATIENCE};

use crate::fixture::{run, write_config};
use crate::{Cluster, Error, IMAGE, Shape, Timers};

/// The name of the node.
pub const NODE: &str = "node-1";

/// What the node has.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    /// The memory of all pods together, in MiB.
    pub memory_mib: u64,
    /// Their process ids.
    pub pids: u64,
    /// The disk of the node and the masters, in MiB.
    pub disk_mib: u64,
}

/// A running cluster on its disk.
#[derive(Debug)]
pub struct SmallNode {
    /// Dropped before the disk.
    pub cluster: Cluster,
    size: Size,
    _disk: LoopDisk,
}

impl SmallNode {
    /// Starts it. `config` has further keys of the node's configuration.
    ///
    /// # Errors
    /// [`Error::System`] when the disk cannot be mounted; [`Error::Command`] when the cluster does not start.
    pub fn start(binary: &Path, masters: u8, timers: Timers, size: Size, mut config: Value) -> Result<Self, Error> {
        crate::ensure_image()?;
        let number = |text: String| text.trim().parse::<u64>().map_err(|_| Error::Answer(text));
        let kernel = |name: &str| {
            number(
                std::fs::read_to_string(format!("/proc/sys/kernel/{name}"))
                    .map_err(Error::system(format!("read {name}")))?,
            )
        };
        let memory = number(run(Command::new("docker").args(["info", "--format", "{{.MemTotal}}"]))?)?;
        let pids = kernel("pid_max")?.min(kernel("threads-max")?);
        config["reserved"] = json!({
            "memory": memory.saturating_sub(size.memory_mib << 20).to_string(),
            "pids": pids.saturating_sub(size.pids),
        });
        let disk = LoopDisk::mount(size.disk_mib).map_err(Error::system("mount a disk image"))?;
        let shape = Shape { masters, nodes: 1, runtime: "docker" };
        let cluster = Cluster::create_below(&disk.point(), binary, shape, timers, |dir| {
            for name in [NODE, "signals"] {
                std::fs::create_dir(dir.join(name)).map_err(Error::system("make a folder"))?;
            }
            write_config(&dir.join(NODE).join("config.json"), &config)
        })?;
        Ok(Self { cluster, size, _disk: disk })
    }

    /// The directory that pods have at `/signals`.
    pub fn signals(&self) -> PathBuf {
        self.cluster.dir().join("signals")
    }

    /// A pod that runs `script` once it is [released](Self::release), with an emptyDir at `/data`. Its memory limit is
    /// above the node's memory, and protects the machine if the node fails to.
    pub fn pod(&self, name: &str, script: &str) -> Value {
        let script = format!("until [ -e /signals/{name} ]; do sleep 0.2; done; {script}; exec sleep 1000000");
        let resources =
            json!({"requests": {"memory": "1Mi"}, "limits": {"memory": format!("{}Mi", 2 * self.size.memory_mib)}});
        let mounts = ["signals", "data"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "nodeName": NODE, "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": IMAGE, "command": ["sh", "-c", script], "resources": resources,
                "volumeMounts": mounts}],
            "volumes": [{"name": "signals", "hostPath": {"path": self.signals()}}, {"name": "data", "emptyDir": {}}],
        }})
    }

    /// A pod that does nothing, and has no requests that would protect it.
    pub fn neighbor(&self, name: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "nodeName": NODE, "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": IMAGE, "command": ["sleep", "1000000"]}],
        }})
    }

    /// Creates pods, and waits until they run.
    ///
    /// # Errors
    /// [`Error::Command`]; [`Error::Late`] with the status of one that does not run.
    pub fn run(&self, pods: &[Value]) -> Result<(), Error> {
        let path = self.cluster.dir().join("pods.json");
        write_config(&path, &json!({"apiVersion": "v1", "kind": "List", "items": pods}))?;
        self.cluster.kubectl(&["create", "-f", &path.display().to_string()])?;
        let mut names = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str());
        names.try_for_each(|name| self.wait_for_phase(name, "Running").map(drop))
    }

    /// Lets a pod begin with its script.
    ///
    /// # Errors
    /// [`Error::System`] when the disk is full.
    pub fn release(&self, name: &str) -> Result<(), Error> {
        std::fs::write(self.signals().join(name), "").map_err(Error::system("release a pod"))
    }

    /// The status of an object such as `pod/web`.
    ///
    /// # Errors
    /// [`Error::Command`] when there is none.
    pub fn status(&self, object: &str) -> Result<Value, Error> {
        let text = self.cluster.kubectl(&["get", object, "-o", "jsonpath={.status}"])?;
        serde_json::from_str(&text).map_err(|_| Error::Answer(text))
    }

    /// Waits until a pod has a phase, and returns its status.
    ///
    /// # Errors
    /// [`Error::Late`] with its last status.
    pub fn wait_for_phase(&self, pod: &str, phase: &str) -> Result<Value, Error> {
        self.cluster.wait(&format!("pod {pod} to be {phase}"), PATIENCE, || {
            let status = self.status(&format!("pod/{pod}"))?;
            if status["phase"] == phase { Ok(Some(status)) } else { Err(Error::Answer(status.to_string())) }
        })
    }

    /// Waits until the node has exactly these taints, given as their keys with spaces between them.
    ///
    /// # Errors
    /// [`Error::Late`] with those that it has.
    pub fn wait_for_taints(&self, keys: &str) -> Result<(), Error> {
        self.cluster.wait(&format!("the taints {keys:?}"), PATIENCE, || {
            let found = self.cluster.kubectl(&["get", "node", NODE, "-o", "jsonpath={.spec.taints[*].key}"])?;
            if found == keys { Ok(Some(())) } else { Err(Error::Answer(found)) }
        })
    }
}

//! Pods whose containers do nothing. Scenarios and benchmarks open their own sockets in the pods' network namespaces.

use std::net::IpAddr;
use std::path::PathBuf;

use client::Client;
use serde_json::{Value, json};

use super::machines::{Machines, OUTSIDE, wait};
use super::place::inside;
use super::pod::Pod;
use crate::wait::block_on;
use crate::{Error, IMAGE, ensure_image};

/// Such a pod, running.
#[derive(Debug, Clone)]
pub struct IdlePod {
    /// Its network namespace.
    pub place: PathBuf,
    /// Its addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
}

impl IdlePod {
    /// The manifest of one on a machine.
    pub fn manifest(namespace: &str, name: &str, machine: u8) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": namespace, "name": name},
            "spec": {"nodeName": format!("node-{machine}"), "terminationGracePeriodSeconds": 0,
                "automountServiceAccountToken": false,
                "containers": [{"name": "main", "image": IMAGE, "command": ["busybox", "sleep", "86400"]}]}})
    }

    /// Creates pods in existing namespaces, and waits until they run.
    ///
    /// # Errors
    /// [`Error::Late`] when one does not start.
    pub fn start_all(machines: &Machines, manifests: &[Value]) -> Result<Vec<Self>, Error> {
        ensure_image()?;
        machines.settle()?;
        let text = |pod: &Value, key: &str| pod["metadata"][key].as_str().unwrap_or_default().to_owned();
        let collection = |pod: &Value| format!("/api/v1/namespaces/{}/pods", text(pod, "namespace"));
        for pod in manifests {
            with_client(machines, async |client| Ok(client.create(&collection(pod), pod).await?))?;
        }
        let running = |pod: &Value| {
            let path = format!("{}/{}", collection(pod), text(pod, "name"));
            wait(&format!("{path} to run"), || {
                let pod = with_client(machines, async |client| Ok(client.get(&path).await?))?;
                if !objects::conditions::is_true(&pod["status"], "Ready") {
                    return Err(Error::Answer(pod["status"].to_string()));
                }
                let addresses = pod["status"]["podIPs"].as_array().into_iter().flatten();
                let addresses = addresses.filter_map(|one| one["ip"].as_str()?.parse().ok()).collect();
                Ok(Some(Self { place: Pod::read(&pod)?.place, addresses }))
            })
        };
        manifests.iter().map(running).collect()
    }
}

/// Runs `work` outside the machines, with an administrator's client.
///
/// # Errors
/// What `work` returns.
pub fn with_client<T: Send>(
    machines: &Machines,
    work: impl AsyncFnOnce(&Client) -> Result<T, Error> + Send,
) -> Result<T, Error> {
    inside(&Machines::place(OUTSIDE), || block_on(async || work(&machines.client()?).await))
}

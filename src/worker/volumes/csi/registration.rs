//! The registration of drivers: found by their sockets in `plugins_registry`, asked who they are, and listed in the CSINode.

use super::call::call;
use super::drivers::Driver;
use super::messages::{Capabilities, Empty, NodeInfo, PluginInfo, RegistrationStatus};
use crate::context::Context;
use base::{Backoff, Stopping};
use client::PatchKind;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;

const NODES: &str = "/apis/storage.k8s.io/v1/csinodes";
/// The pause before a driver that failed to register is asked again.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// How often the CSINode is written when others change it.
const WRITES_MAX: usize = 5;

/// A socket, and what tells it from a later one at the same path.
type Sockets = BTreeMap<PathBuf, (u64, i64, i64)>;

/// Registers drivers until `stopping`.
pub(crate) async fn keep_drivers(context: Arc<Context>, stopping: Stopping) {
    let folder = context.drivers.folder.join("plugins_registry");
    let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
    let events = loop {
        match open(&context.drivers.folder, &folder) {
            Ok(events) => break events,
            Err(error) => {
                let path = folder.display();
                tracing::warn!(folder = %path, %error, "failed to watch CSI plugin registration directory");
                if stopping.unless(pause.wait()).await.is_none() {
                    return;
                }
            }
        }
    };
    // The name of the driver behind each socket.
    let mut registered: BTreeMap<PathBuf, ((u64, i64, i64), String)> = BTreeMap::new();
    loop {
        let found = sockets(&folder).unwrap_or_default();
        let mut failed = false;
        let gone: Vec<PathBuf> = registered
            .iter()
            .filter(|(path, known)| found.get(*path) != Some(&known.0))
            .map(|(path, _)| path.clone())
            .collect();
        for path in gone {
            let Some((_, name)) = registered.remove(&path) else { continue };
            // A driver that restarts has another socket at the same path already.
            if !found.contains_key(&path) {
                tracing::info!(driver = name, "CSI driver deregistered");
                context.drivers.set(&name, None);
                failed |= write_node(&context, &name, None).await.is_err();
            }
        }
        for (path, mark) in found {
            if registered.contains_key(&path) {
                continue;
            }
            match stopping.unless(register(&context, &path)).await {
                None => return,
                Some(Ok(Some(name))) => {
                    tracing::info!(driver = name, "CSI driver registered");
                    registered.insert(path, (mark, name));
                }
                // Another kind of plugin, which has been told so.
                Some(Ok(None)) => drop(registered.insert(path, (mark, String::new()))),
                Some(Err(reason)) => {
                    tracing::warn!(socket = %path.display(), reason, "failed to register CSI driver, retrying");
                    failed = true;
                }
            }
        }
        let retry = async { if failed { pause.wait().await } else { std::future::pending().await } };
        tokio::select! {
            () = stopping.stopped() => return,
            () = changed(&events) => {}
            () = retry => continue,
        }
        pause.reset();
    }
}

/// Makes the folders that drivers' manifests expect, and watches the one for sockets.
fn open(kubelet: &Path, folder: &Path) -> io::Result<Receiver> {
    for name in ["plugins", "plugins_registry", "pods"] {
        fs::create_dir_all(kubelet.join(name))?;
    }
    let events = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
    events.add_watch(folder, AddWatchFlags::IN_CREATE | AddWatchFlags::IN_DELETE | AddWatchFlags::IN_MOVE)?;
    // It is read like a pipe.
    Receiver::from_owned_fd_unchecked(events.into())
}

/// Waits for a change in the folder.
async fn changed(events: &Receiver) {
    if events.readable().await.is_ok() {
        // What has changed shows in the folder.
        while events.try_read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0) {}
    }
}

fn sockets(folder: &Path) -> io::Result<Sockets> {
    let mut found = Sockets::new();
    for entry in fs::read_dir(folder)?.flatten() {
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        if let Ok(metadata) = entry.metadata()
            && metadata.file_type().is_socket()
            && !is_hidden
        {
            found.insert(entry.path(), (metadata.ino(), metadata.ctime(), metadata.ctime_nsec()));
        }
    }
    Ok(found)
}

/// Asks a plugin who it is, and tells it the outcome; returns the name of a driver.
async fn register(context: &Context, socket: &Path) -> Result<Option<String>, String> {
    let info: PluginInfo = call(socket, "/pluginregistration.Registration/GetInfo", Empty {}).await?;
    let outcome = accept(context, &info).await;
    let error = match (&outcome, info.kind == "CSIPlugin") {
        (_, false) => format!("plugin type {} is not supported by this node", info.kind),
        (Err(reason), _) => reason.clone(),
        (Ok(()), _) => String::new(),
    };
    let status = RegistrationStatus { registered: error.is_empty(), error };
    let _: Empty = call(socket, "/pluginregistration.Registration/NotifyRegistrationStatus", status).await?;
    outcome.map(|()| (info.kind == "CSIPlugin").then_some(info.name))
}

async fn accept(context: &Context, info: &PluginInfo) -> Result<(), String> {
    if info.kind != "CSIPlugin" {
        return Ok(());
    }
    if !info.versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
        return Err(format!("CSI version 1 is required, but the driver supports {}", info.versions.join(", ")));
    }
    let endpoint = PathBuf::from(&info.endpoint);
    let node: NodeInfo = call(&endpoint, "/csi.v1.Node/NodeGetInfo", Empty {}).await?;
    let known: Capabilities = call(&endpoint, "/csi.v1.Node/NodeGetCapabilities", Empty {}).await?;
    let capabilities = known.all.iter().filter_map(|one| Some(one.rpc.as_ref()?.kind)).collect();
    write_node(context, &info.name, Some(&node)).await?;
    context.drivers.set(&info.name, Some(Driver { endpoint, capabilities }));
    Ok(())
}

/// Lists a driver in the CSINode and gives the Node the labels by which volumes know where they can be used; without `info` it is
/// taken off the list.
async fn write_node(context: &Context, driver: &str, info: Option<&NodeInfo>) -> Result<(), String> {
    let (name, text) = (&context.node, |error: client::Error| error.to_string());
    let node = context.client.get(&format!("/api/v1/nodes/{name}")).await.map_err(text)?;
    let segments = info.and_then(|info| info.topology.as_ref()).map(|topology| &topology.segments);
    let labels: BTreeMap<&String, &String> = segments.into_iter().flatten().collect();
    if labels.iter().any(|(key, value)| node["metadata"]["labels"][key.as_str()] != value.as_str()) {
        let patch = json!({"metadata": {"labels": labels}});
        context.client.patch(&format!("/api/v1/nodes/{name}"), PatchKind::Merge, &patch).await.map_err(text)?;
    }
    for _ in 0..WRITES_MAX {
        let path = format!("{NODES}/{name}");
        let known = match context.client.get(&path).await {
            Ok(known) => known,
            Err(error) if error.is_not_found() => Value::Null,
            Err(error) => return Err(text(error)),
        };
        let listed = known["spec"]["drivers"].as_array().into_iter().flatten();
        let mut drivers: Vec<Value> = listed.filter(|one| one["name"] != driver).cloned().collect();
        if let Some(info) = info {
            let mut own =
                json!({"name": driver, "nodeID": info.node_id, "topologyKeys": labels.keys().collect::<Vec<_>>()});
            if info.volumes_max > 0 {
                own["allocatable"] = json!({"count": info.volumes_max});
            }
            drivers.push(own);
        }
        let written = if known.is_null() {
            let owner = json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["metadata"]["uid"]});
            let object = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode",
                "metadata": {"name": name, "ownerReferences": [owner]}, "spec": {"drivers": drivers}});
            context.client.create(NODES, &object).await
        } else {
            let version = &known["metadata"]["resourceVersion"];
            let patch = json!({"metadata": {"resourceVersion": version}, "spec": {"drivers": drivers}});
            context.client.patch(&path, PatchKind::Merge, &patch).await
        };
        match written {
            Ok(_) => return Ok(()),
            Err(error) if error.is_conflict() || error.is_already_exists() => {}
            Err(error) => return Err(text(error)),
        }
    }
    Err("failed to update CSINode: too many conflicts".to_owned())
}

//! Stops what Barque runs on this machine: services, containers, the router with its rules, and mounts. Deletes no data.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use commands::progress::Progress;
use node::join::Record;
use node::{agent_folder, sim_folder};
use router::kernel::ApiForwarding;
use tokio::task::JoinSet;

use super::data;
use crate::Error;
use crate::member::Node;
use crate::{program, systemd};

/// How long a container that was not evicted has between SIGTERM and SIGKILL; Docker's default.
const GRACE: Duration = Duration::from_secs(10);
const UMOUNT_DEADLINE: Duration = Duration::from_secs(30);

/// `--stop-only`, for the removal of the package: the machine stays a member, and serves nothing.
pub async fn stop_serving(progress: &mut Progress) -> Result<(), Error> {
    if systemd::is_booted() {
        stop_services(progress).await?;
    }
    let node = Node::discover().or_else(|error| {
        progress.note(&format!("looking only in the default directory: {error}"));
        Node::in_default_dir()
    })?;
    if let Some(node) = node {
        clean(&node, true, progress).await?;
    }
    progress.done();
    Ok(())
}

/// Disables and stops both units, and removes what upgrades have left.
pub async fn stop_services(progress: &mut Progress) -> Result<(), Error> {
    progress.begin("stop the services");
    // The guard of a trial would start the services again.
    for unit in [maintainer::JOB_UNIT, systemd::NODE, systemd::MASTER] {
        let state = systemd::state(unit).await?;
        if state.enabled {
            systemd::systemctl(&["disable", unit]).await?;
        }
        if state.installed || state.main_pid.is_some() {
            systemd::systemctl(&["stop", unit]).await?;
        }
        // A removed master exits with an error.
        if systemd::state(unit).await?.active_state == "failed" {
            systemd::systemctl(&["reset-failed", unit]).await?;
        }
    }
    if let Err(error) = maintainer::remove_all().await {
        progress.note(&format!("failed to remove the files of upgrades: {error}"));
    }
    if let Err(error) = ApiForwarding::remove_all().await {
        progress.note(&format!("failed to remove the inactive nftables table of the API address: {error}"));
    }
    Ok(())
}

/// Removes what a stopped agent has left. With `force`, a Docker engine that does not answer is only a warning.
pub async fn clean(node: &Node, force: bool, progress: &mut Progress) -> Result<(), Error> {
    let Some(record) = &node.record else { return Ok(()) };
    progress.begin("remove containers");
    if let Err(error) = remove_containers(node, record).await {
        let message = format!("failed to remove the containers: {error}");
        if !force {
            return Err(Error::Machine(format!("{message}. Run `barque leave` again, with --force if Docker is gone")));
        }
        progress.note(&message);
    }
    if let Some(Err(error)) = node.container_logs_dir.as_deref().map(agent::remove_stale_log_links) {
        progress.note(&format!("failed to remove the links to container logs: {error}"));
    }
    progress.begin("remove router, rules and mounts");
    agent::remove_router(&record.cluster, &record.name).await?;
    volumes::delete_memory_volumes(&record.cluster)?;
    // The kernel lists mounts by their real paths.
    if let Ok(dir) = agent_folder(&node.dir).canonicalize() {
        volumes::unmount_subpaths(&dir)?;
        volumes::unmount_volumes(&dir)?;
    }
    if let Some(dir) = data::volumes_dir(node).and_then(|dir| dir.canonicalize().ok()) {
        volumes::unmount_local_volumes(&dir)?;
    }
    if let Some(dir) = node.kubelet_dir.as_ref().and_then(|dir| dir.canonicalize().ok()) {
        for point in driver_mounts(&dir, volumes::mount_points(&dir)?) {
            // Lazily: the volume's server may be gone.
            program::run("umount", &["--lazy", "--no-canonicalize", &point.to_string_lossy()], UMOUNT_DEADLINE).await?;
        }
    }
    Ok(())
}

async fn remove_containers(node: &Node, record: &Record) -> Result<(), runtime::Error> {
    let (backend, sim_folder) = (configuration::backend(node.runtime), sim_folder(&node.dir));
    let scope = runtime::Scope::new(&record.cluster, &record.name)?;
    let options = runtime::Options { backend, scope, docker_host: None, sim_folder: sim_folder.clone() };
    let engine = runtime::connect(options).await?;
    let mut stops = JoinSet::new();
    for container in engine.list().await?.containers.into_iter().filter(|container| container.state.is_running()) {
        let engine = Arc::clone(&engine);
        stops.spawn(async move { engine.stop_container(&container.id, GRACE).await });
    }
    // One that failed to stop is killed by its removal.
    stops.join_all().await;
    drop(engine);
    runtime::remove_cluster(backend, None, &sim_folder, &record.cluster).await?;
    runtime::remove_cluster_copies(backend, None, &sim_folder, &record.cluster).await
}

/// The mounts that storage drivers have made for the agent, the newest first.
fn driver_mounts(kubelet_dir: &Path, mut points: Vec<PathBuf>) -> Vec<PathBuf> {
    points.retain(|point| {
        let is_published = point.iter().any(|part| part == "kubernetes.io~csi");
        point.starts_with(kubelet_dir.join("plugins/kubernetes.io/csi"))
            || is_published && point.starts_with(kubelet_dir.join("pods"))
    });
    points.reverse();
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mounts_of_storage_drivers_are_unmounted() {
        let (staged, published) =
            ("/k/plugins/kubernetes.io/csi/d/1/globalmount", "/k/pods/u/volumes/kubernetes.io~csi/v/mount");
        let points = ["/k", "/k/pods", staged, "/k/backup", published].map(PathBuf::from);
        assert_eq!(driver_mounts(Path::new("/k"), points.to_vec()), [published, staged].map(PathBuf::from));
    }
}

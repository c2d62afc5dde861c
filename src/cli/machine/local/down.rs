//! `barque down`: stops a local cluster and removes its containers and their in-memory volumes.

use std::path::Path;
use std::time::Duration;

use commands::args::DownArgs;
use commands::progress::Progress;
use config_model::RuntimeChoice;

use crate::Error;
use crate::local::layout::{self, Layout};
use crate::local::location::{self, Origin};
use crate::local::{process, purge};

/// How long a process may take to end by itself: a master drains its requests first.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Stops everything; a repeat finds nothing to do.
pub async fn run(args: DownArgs) -> Result<(), Error> {
    let dir = layout::absolute(&args.dir)?;
    let layout = Layout::load(&dir)?.ok_or_else(|| Error::NoCluster(args.dir.clone()))?;
    let mut progress = Progress::new();
    // What runs by the files of a copy that was never started is the original's.
    let cluster = match location::origin(&dir, &layout)? {
        Origin::Copied(_) => None,
        Origin::Here | Origin::Moved(_) => stop(&dir, &layout, &mut progress).await?,
    };
    // No container uses them any more. The agents create them again at the next start, as after a reboot.
    match cluster.as_deref().map(volumes::delete_memory_volumes) {
        None | Some(Ok(())) => {}
        Some(Err(error)) if args.delete_data => return Err(error.into()),
        // The cluster is stopped all the same. A user other than root may not delete what containers wrote as root.
        Some(Err(error)) => progress.note(&format!("failed to delete the pods' in-memory volumes: {error}")),
    }
    if args.delete_data {
        progress.begin("data");
        for node in &layout.nodes {
            let node_dir = layout::process_dir(&dir, &node.name);
            if let Some(cluster) = &cluster {
                let sim_folder = node::sim_folder(&node_dir);
                runtime::remove_cluster_copies(configuration::backend(layout.runtime), None, &sim_folder, cluster)
                    .await?;
            }
            let folder = node::agent_folder(&node_dir);
            volumes::unmount_subpaths(&folder)?;
            volumes::unmount_volumes(&folder)?;
        }
        if purge::delete(&dir, &layout)? {
            progress.note(&format!("{} was kept: it contains files that do not belong to the cluster", dir.display()));
        }
    }
    progress.done();
    Ok(())
}

/// Ends the processes of the cluster in `dir` and removes its containers; gives back the cluster's id, once it has one.
pub async fn stop(dir: &Path, layout: &Layout, progress: &mut Progress) -> Result<Option<String>, Error> {
    // Agents first: they would otherwise look for masters that are ending.
    progress.begin("nodes");
    let nodes: Vec<_> = layout.nodes.iter().filter_map(|node| process::running(dir, &node.name)).collect();
    process::stop(&nodes, TIMEOUT).await;
    progress.begin("masters");
    let masters = layout.masters.iter().map(|master| master.name.as_str()).chain([layout::GATEWAY]);
    let masters: Vec<_> = masters.filter_map(|name| process::running(dir, name)).collect();
    process::stop(&masters, TIMEOUT).await;
    let cluster = layout.masters.iter().find_map(|master| master::cluster_id(&layout::process_dir(dir, &master.name)));
    if let Some(cluster) = &cluster {
        progress.begin("containers");
        // Docker's containers are swept once; simulated ones lie with each node.
        let mut folders = layout.nodes.iter().map(|node| node::sim_folder(&layout::process_dir(dir, &node.name)));
        let folders: Vec<_> = match layout.runtime {
            RuntimeChoice::Sim => folders.collect(),
            _ => folders.by_ref().take(1).collect(),
        };
        for folder in folders {
            runtime::remove_cluster(configuration::backend(layout.runtime), None, &folder, cluster).await?;
        }
        if layout.runtime != RuntimeChoice::Sim {
            for node in &layout.nodes {
                agent::remove_router(cluster, &node.name).await?;
            }
        }
    }
    Ok(cluster)
}

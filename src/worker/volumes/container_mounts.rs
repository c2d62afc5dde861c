//! The mounts of one container, and the mount points that the engine cannot create: those inside read-only volumes.

use crate::atomic_writer::add_mount_point;
use crate::mounts::SubpathMounts;
use crate::payload::is_refreshed;
use crate::pod_folders::PodFolders;
use crate::setup::{mount_source, volume_path};
use crate::subpath::{self, Create};
use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use pods::runtime_spec::absolute;
use pods::view;
use runtime::{Mount, MountSource, Propagation};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// A mount before it is given to the engine.
struct Planned<'a> {
    source: PathBuf,
    read_only: bool,
    recursive_read_only: bool,
    propagation: Propagation,
    /// The volume, if all of it is mounted.
    volume: Option<&'a Volume>,
}

/// The mounts of a container, outer ones first. `files` are those that the agent adds, as paths in the container and on
/// the node. Of several mounts at one path the last one counts, and a volume takes precedence over a file.
///
/// # Errors
/// With a message for the container's status.
pub fn container_mounts(
    folder: &PodFolders,
    pod: &Pod,
    container: &Container,
    variables: &BTreeMap<String, String>,
    files: Vec<(&str, PathBuf)>,
    mut subpath_mounts: Option<&mut SubpathMounts>,
) -> Result<Vec<Mount>, String> {
    let mut planned: BTreeMap<PathBuf, Planned<'_>> = BTreeMap::new();
    for (target, source) in files {
        let propagation = Propagation::Private;
        let file = Planned { source, read_only: false, recursive_read_only: false, propagation, volume: None };
        planned.insert(absolute(target).into(), file);
    }
    for mount in container.volume_mounts.iter().flatten() {
        let (source, read_only) = mount_source(folder, pod, mount, variables, subpath_mounts.as_deref_mut())
            .map_err(|error| error.to_string())?;
        let volume = view::spec(pod).volumes.iter().flatten().find(|volume| volume.name == mount.name);
        let volume = volume.filter(|volume| volume_path(folder, pod, volume) == source);
        let propagation = match mount.mount_propagation.as_deref() {
            Some("HostToContainer") => Propagation::HostToContainer,
            Some("Bidirectional") => Propagation::Bidirectional,
            _ => Propagation::Private,
        };
        let recursive_read_only = mount.recursive_read_only.as_deref() == Some("IfPossible");
        planned.insert(
            absolute(&mount.mount_path).into(),
            Planned { source, read_only, recursive_read_only, propagation, volume },
        );
    }
    for (target, inner) in &planned {
        let outer =
            target.ancestors().skip(1).find_map(|above| Some((planned.get(above)?, target.strip_prefix(above).ok()?)));
        if let Some((outer, relative)) = outer {
            create_mount_point(outer, relative, inner)
                .map_err(|error| format!("failed to create the mount point {}: {error}", target.display()))?;
        }
    }
    let mounts = planned.into_iter().map(|(target, mount)| Mount {
        container_path: target.to_string_lossy().into_owned(),
        read_only: mount.read_only,
        recursive_read_only: mount.recursive_read_only,
        source: MountSource::Host { path: mount.source, propagation: mount.propagation },
    });
    Ok(mounts.collect())
}

/// Creates the mount point for `inner` in a read-only volume that belongs to the pod. Other volumes are never written to.
fn create_mount_point(outer: &Planned<'_>, relative: &Path, inner: &Planned<'_>) -> io::Result<()> {
    // With `Bidirectional` the inner mount would appear on the node, where updates of the outer volume would write to it.
    let volume = outer.volume.filter(|_| outer.read_only && outer.propagation != Propagation::Bidirectional);
    match volume {
        Some(volume) if is_refreshed(volume) => add_mount_point(&outer.source, relative, inner.source.is_dir()),
        Some(volume) if volume.empty_dir.is_some() => {
            let create = if inner.source.is_dir() { Create::Folder } else { Create::File };
            subpath::resolve(&outer.source, &relative.to_string_lossy(), create).map(drop)
        }
        _ => Ok(()),
    }
}

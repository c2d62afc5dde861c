//! Links to the logs of containers, with the names that a kubelet gives them, for log collectors:
//!
//! - `pods/NAMESPACE_POD_UID/CONTAINER/RESTARTS.log` points to the engine's file, which keeps its name at a rotation;
//! - `containers/POD_NAMESPACE_CONTAINER-ID.log` points to that link.
//!
//! They are created again after each rotation, for collectors that wait for an inotify event in these directories.
//!
//! They exist as long as their container. Other agents may share the directories, so an unknown link is removed only if it
//! points into the directory of a Docker container that is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use base::files::DiskError;
use runtime::PodRef;

use crate::context::Context;

/// How often the logs are checked for a rotation, and failures are retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The longest file name, in bytes.
const NAME_MAX: usize = 255;
const SUFFIX: &str = ".log";
/// Follows the container's id in the name of Docker's file.
const DOCKER_SUFFIX: &str = "-json.log";

/// The log of one instance of a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Log {
    pod: PodRef,
    container: String,
    attempt: u32,
    id: String,
    file: PathBuf,
}

impl Log {
    /// Its links in `pods` and in `containers`. Long pod names are cut, so that collectors can still parse the rest.
    fn links(&self, dir: &Path) -> (PathBuf, PathBuf) {
        let Self { pod: PodRef { namespace, name, uid }, container, attempt, id, .. } = self;
        let around_name = |before: &str, after: &str| {
            let name = name.get(..NAME_MAX.saturating_sub(before.len() + after.len())).unwrap_or(name);
            format!("{before}{name}{after}").replace('/', "-")
        };
        let pod_dir = dir.join("pods").join(around_name(&format!("{namespace}_"), &format!("_{uid}")));
        (
            pod_dir.join(container).join(format!("{attempt}{SUFFIX}")),
            dir.join("containers").join(around_name("", &format!("_{namespace}_{container}-{id}{SUFFIX}"))),
        )
    }

    /// The log of which this is the link in `pods`.
    fn of_link(link: &Path) -> Option<Self> {
        let file = fs::read_link(link).ok().filter(|file| file.is_absolute())?;
        let id = file.file_name()?.to_str()?.strip_suffix(DOCKER_SUFFIX)?.to_owned();
        let mut parts = link.iter().rev().filter_map(|part| part.to_str());
        let (attempt, container) = (parts.next()?.strip_suffix(SUFFIX)?.parse().ok()?, parts.next()?.to_owned());
        let mut pod = parts.next()?.splitn(3, '_').map(str::to_owned);
        let pod = PodRef { namespace: pod.next()?, name: pod.next()?, uid: pod.next()? };
        Some(Self { pod, container, attempt, id, file })
    }

    /// Whether an earlier agent has linked the current file. A collector may read a new link from its start.
    fn is_linked(&self, dir: &Path) -> bool {
        let (in_pods, in_containers) = self.links(dir);
        let created = fs::metadata(&self.file).and_then(|file| file.created()).ok();
        fs::read_link(in_pods).is_ok_and(|found| found == self.file)
            && fs::symlink_metadata(in_containers).is_ok_and(|link| link.modified().ok() >= created)
    }

    fn link(&self, dir: &Path) -> Result<(), DiskError> {
        let (in_pods, in_containers) = self.links(dir);
        set_link(&in_pods, &self.file).map_err(DiskError::of("create", &in_pods))?;
        set_link(&in_containers, &in_pods).map_err(DiskError::of("create", &in_containers))
    }

    fn unlink(&self, dir: &Path) -> Result<(), DiskError> {
        let (in_pods, in_containers) = self.links(dir);
        if in_containers.is_symlink() {
            fs::remove_file(&in_containers).map_err(DiskError::of("remove", &in_containers))?;
        }
        // Another container may have taken this name.
        if fs::read_link(&in_pods).is_ok_and(|found| found == self.file) {
            fs::remove_file(&in_pods).map_err(DiskError::of("remove", &in_pods))?;
        }
        // The directories of the container and the pod stay while they have other entries.
        let _ = in_pods.ancestors().skip(1).take(2).try_for_each(fs::remove_dir);
        Ok(())
    }
}

fn set_link(link: &Path, target: &Path) -> io::Result<()> {
    if link.is_symlink() {
        fs::remove_file(link)?;
    } else if let Some(dir) = link.parent() {
        fs::create_dir_all(dir)?;
    }
    std::os::unix::fs::symlink(target, link)
}

/// Removes the links in `dir` of containers that were removed while no agent ran. Blocks.
///
/// # Errors
/// If a link cannot be removed.
pub fn remove_stale_log_links(dir: &Path) -> Result<(), DiskError> {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let logs = entries(dir.join("pods")).flat_map(entries).flat_map(entries).filter_map(|link| Log::of_link(&link));
    // The file itself is missing for a moment at each rotation.
    let is_gone = |log: &Log| log.file.parent().is_some_and(|container| matches!(container.try_exists(), Ok(false)));
    logs.filter(is_gone).try_for_each(|log| log.unlink(dir))
}

/// The links that this agent has made.
#[derive(Debug, Default)]
struct Links {
    /// Whether the directories were created, and cleared of stale links.
    is_prepared: bool,
    /// Each log, with the inode that its file had when it was linked.
    logs: BTreeMap<Log, Option<u64>>,
}

impl Links {
    /// Makes all changes that it can, and returns the first error. Blocks.
    fn update(&mut self, dir: &Path, wanted: &BTreeSet<Log>) -> Result<(), DiskError> {
        let dir = std::path::absolute(dir).map_err(DiskError::of("resolve", dir))?;
        let mut outcome = Ok(());
        if !self.is_prepared {
            for path in [dir.join("pods"), dir.join("containers")] {
                fs::create_dir_all(&path).map_err(DiskError::of("create", &path))?;
            }
            outcome = remove_stale_log_links(&dir);
            self.is_prepared = true;
        }
        let removed: Vec<Log> = self.logs.keys().filter(|log| !wanted.contains(log)).cloned().collect();
        for log in removed {
            outcome = outcome.and(log.unlink(&dir).map(|()| drop(self.logs.remove_entry(&log))));
        }
        for log in wanted {
            outcome = outcome.and(self.refresh(&dir, log));
        }
        outcome
    }

    /// Links a log that is new or was rotated.
    fn refresh(&mut self, dir: &Path, log: &Log) -> Result<(), DiskError> {
        let inode = fs::metadata(&log.file).ok().map(|file| file.ino());
        match self.logs.get(log) {
            Some(linked) if inode.is_none() || *linked == inode => return Ok(()),
            None if log.is_linked(dir) => {}
            _ => log.link(dir)?,
        }
        self.logs.insert(log.clone(), inode);
        Ok(())
    }
}

fn current_logs(context: &Context) -> BTreeSet<Log> {
    let snapshot = context.runtime_cache.snapshot();
    let log = |it: &runtime::Container| {
        let file = context.runtime.locate(&it.id)?.log.clone()?;
        Some(Log { pod: it.pod.clone(), container: it.name.clone(), attempt: it.attempt, id: it.id.clone(), file })
    };
    snapshot.pods.values().flat_map(|(_, observed)| &observed.containers).filter_map(log).collect()
}

/// Keeps the links up to date, without end.
pub(crate) async fn maintain(context: Arc<Context>) {
    let (mut snapshots, mut links, mut is_failing) = (context.runtime_cache.subscribe(), Links::default(), false);
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let is_due = tokio::select! {
            _ = checks.tick() => true,
            Ok(()) = snapshots.changed() => false,
        };
        let wanted = current_logs(&context);
        if is_due || links.logs.keys().ne(&wanted) {
            let dir = context.options.container_logs_dir.clone();
            let updating = base::spawn_blocking(move || (links.update(&dir, &wanted).err(), links));
            let (error, updated) = updating.await.unwrap_or_default();
            if let Some(error) = error.as_ref().filter(|_| !is_failing) {
                tracing::warn!(%error, "failed to link container logs for log collectors, retrying: check containerLogsDir");
            }
            (links, is_failing) = (updated, error.is_some());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log in `dir` whose content is its container's id.
    fn log(dir: &Path, pod: &str, attempt: u32, id: &str) -> Log {
        let file = dir.join(id).join(format!("{id}{DOCKER_SUFFIX}"));
        fs::create_dir(dir.join(id)).unwrap();
        fs::write(&file, id).unwrap();
        let pod = PodRef { namespace: "shop".into(), name: pod.into(), uid: "u".into() };
        Log { pod, container: "app".into(), attempt, id: id.into(), file }
    }

    fn counts(dir: &Path) -> [usize; 2] {
        ["pods", "containers"].map(|name| fs::read_dir(dir.join(name)).unwrap().count())
    }

    #[test]
    fn links_have_a_kubelets_names_and_are_removed_with_their_containers() {
        let (dir, mut links) = (tempfile::tempdir().unwrap(), Links::default());
        let dir = dir.path();
        let read = |path: &str| fs::read_to_string(dir.join(path)).unwrap();
        links.update(dir, &[log(dir, "web", 0, "b"), log(dir, "web", 1, "c")].into()).unwrap();
        assert_eq!([read("pods/shop_web_u/app/0.log"), read("containers/web_shop_app-c.log")], ["b", "c"]);
        // Another container has taken the place of one with the same attempt.
        links.update(dir, &[log(dir, "web", 1, "a")].into()).unwrap();
        assert_eq!((read("pods/shop_web_u/app/1.log"), counts(dir)), ("a".to_owned(), [1, 1]));
        links.update(dir, &BTreeSet::new()).unwrap();
        assert_eq!(counts(dir), [0, 0]);
    }

    #[test]
    fn new_agent_removes_only_the_links_of_removed_containers() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (removed, rotating) = (log(dir, &"x".repeat(253), 0, "a"), log(dir, "web", 0, "b"));
        Links::default().update(dir, &[removed, rotating.clone()].into()).unwrap();
        fs::create_dir_all(dir.join("pods/of_a_kubelet/app")).unwrap();
        fs::write(dir.join("pods/of_a_kubelet/app/0.log"), "").unwrap();
        fs::remove_dir_all(dir.join("a")).unwrap();
        fs::remove_file(&rotating.file).unwrap();
        Links::default().update(dir, &BTreeSet::new()).unwrap();
        assert_eq!(counts(dir), [2, 1]);
        assert!(rotating.links(dir).1.is_symlink());
    }

    #[test]
    fn link_is_created_again_after_a_rotation_but_not_by_a_new_agent() {
        let (dir, mut links) = (tempfile::tempdir().unwrap(), Links::default());
        let (dir, log) = (dir.path(), log(dir.path(), "web", 0, "a"));
        let (wanted, link) = (BTreeSet::from([log.clone()]), log.links(dir).1);
        Links::default().update(dir, &wanted).unwrap();
        fs::hard_link(&link, dir.join("second-name")).unwrap();
        let mut is_kept = || {
            links.update(dir, &wanted).unwrap();
            fs::symlink_metadata(&link).unwrap().nlink() == 2
        };
        assert_eq!([is_kept(), is_kept()], [true, true]);
        fs::rename(&log.file, log.file.with_extension("log.1")).unwrap();
        fs::write(&log.file, "").unwrap();
        assert!(!is_kept());
    }
}

//! Sandboxes without Docker's network hook.
//!
//! Up to Docker 27, the engine runs a copy of itself at each start to register the network namespace, even for the network
//! `none`. `NetworkDisabled` avoids that, but leaves the namespace without a path of its own. The engine then also has no
//! statistics of the pod's containers.
//!
//! `/proc/PID/ns/net` would lead to another process's namespace once the PID is reused. So the sandbox gets a working
//! directory that is named after its pod, and the path leads through that directory to the sandbox's own `/proc`.

use bollard::models::{ContainerCreateBody, ContainerInspectResponse};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// The first engine API without the hook (Docker 28).
pub(super) const API_WITHOUT_HOOK: (u32, u32) = (1, 48);
const MARKER_PREFIX: &str = "/pod-";
/// After this many failures in a row, all sandboxes get the hook. One failure may be a sandbox that died at once.
const FAILURES_MAX: u32 = 3;

/// Falls back to the hook where the agent cannot see the engine's processes.
#[derive(Debug, Default)]
pub(super) struct Fallback {
    failures: AtomicU32,
}

impl Fallback {
    pub fn is_on(&self) -> bool {
        self.failures.load(Ordering::Relaxed) >= FAILURES_MAX
    }

    /// Returns whether a sandbox that was started without the hook can be kept.
    pub async fn check(&self, namespace: Option<&Path>) -> bool {
        let Some(namespace) = namespace else { return true };
        let Err(error) = tokio::fs::metadata(namespace).await else {
            self.failures.store(0, Ordering::Relaxed);
            return true;
        };
        tracing::warn!(%error, "failed to open the network namespace of a sandbox, retrying with Docker's network hook");
        self.failures.fetch_add(1, Ordering::Relaxed);
        false
    }
}

/// Makes the sandbox of this pod start without the hook.
pub(super) fn skip(sandbox: &mut ContainerCreateBody, pod_uid: &str) {
    sandbox.network_disabled = Some(true);
    sandbox.working_dir = Some(format!("{MARKER_PREFIX}{pod_uid}"));
}

/// The network namespace of such a sandbox. The path exists only while the sandbox runs.
pub(super) fn namespace(sandbox: &ContainerInspectResponse) -> Option<PathBuf> {
    let marker = sandbox.config.as_ref()?.working_dir.as_ref().filter(|path| path.starts_with(MARKER_PREFIX))?;
    Some(format!("/proc/{}/root{marker}/../proc/1/ns/net", sandbox.state.as_ref()?.pid?).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn only_repeated_failures_turn_the_hook_on() {
        let fallback = Fallback::default();
        for exists in [false, false, true, false, false, false] {
            assert!(!fallback.is_on());
            let path = if exists { "/proc/self/ns/net" } else { "/proc/0/ns/net" };
            assert_eq!(fallback.check(Some(Path::new(path))).await, exists);
        }
        assert!(fallback.is_on());
    }

    #[test]
    fn reused_pid_does_not_lead_to_the_namespace_of_another_process() {
        let mut body = ContainerCreateBody::default();
        skip(&mut body, "7");
        let sandbox = json!({"Config": body, "State": {"Pid": std::process::id()}});
        let path = namespace(&serde_json::from_value(sandbox).unwrap()).unwrap();
        assert_eq!(path.metadata().unwrap_err().kind(), std::io::ErrorKind::NotFound);
    }
}

//! Sandboxes without Docker's network hook.
//!
//! Up to Docker 27, the engine runs a copy of itself at each start to register the network namespace, even for the network
//! `none`. `NetworkDisabled` avoids that, but leaves the namespace without a path of its own. The engine then also has no
//! statistics of the pod's containers.
//!
//! `/proc/PID/ns/net` would lead to another process's namespace once the PID is reused. So the sandbox gets a working
//! directory that is named after its pod, and the path leads through that directory to the sandbox's own `/proc`.

use bollard::models::{ContainerCreateBody, ContainerInspectResponse};
use std::path::PathBuf;

/// The first engine API without the hook (Docker 28).
pub(super) const API_WITHOUT_HOOK: (u32, u32) = (1, 48);
const MARKER_PREFIX: &str = "/pod-";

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

    #[test]
    fn reused_pid_does_not_lead_to_the_namespace_of_another_process() {
        let mut body = ContainerCreateBody::default();
        skip(&mut body, "7");
        let sandbox = json!({"Config": body, "State": {"Pid": std::process::id()}});
        let path = namespace(&serde_json::from_value(sandbox).unwrap()).unwrap();
        assert_eq!(path.metadata().unwrap_err().kind(), std::io::ErrorKind::NotFound);
    }
}

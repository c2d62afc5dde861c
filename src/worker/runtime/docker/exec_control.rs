//! The process of an exec on a Docker engine: its start, its exit code, its terminal, and how it is killed.
//!
//! The engine has no call that waits for an exec or kills one. Its state is polled, and the process is signalled by its
//! PID.

use super::engine::Docker;
use crate::limits::{EXEC_START_POLL, EXIT_CODE_DEADLINE, QUERY_DEADLINE, START_DEADLINE};
use crate::session::Control;
use crate::{Answer, Error, Result, TerminalSize};
use bollard::exec::ResizeExecOptions;
use bollard::models::ExecInspectResponse;
use bollard::query_parameters::InspectContainerOptions;
use futures::future::BoxFuture;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid};
use std::time::Duration;

/// Controls one exec.
pub(super) struct ExecControl {
    pub docker: Docker,
    /// The engine's id of the exec.
    pub exec: String,
}

impl ExecControl {
    async fn inspect(&self) -> Result<ExecInspectResponse> {
        let call = |client: bollard::Docker| async move { client.inspect_exec(&self.exec).await };
        self.docker.call("inspecting a command", EXIT_CODE_DEADLINE, call).await
    }

    /// Whether the engine's PIDs are valid here, as the container's main process shows.
    async fn sees_processes_of(&self, container: &str) -> Result<bool> {
        let call = |client: bollard::Docker| async move {
            client.inspect_container(container, None::<InspectContainerOptions>).await
        };
        let inspected = self.docker.call("inspecting a container", QUERY_DEADLINE, call).await?;
        let Some(main) = pid(inspected.state.and_then(|state| state.pid)) else { return Ok(false) };
        Ok(runs_in(main, container).await)
    }
}

impl Control for ExecControl {
    fn resize(&self, size: TerminalSize) -> Answer<'_, ()> {
        let options = ResizeExecOptions { height: size.height, width: size.width };
        let call = move |client: bollard::Docker| async move { client.resize_exec(&self.exec, options).await };
        Box::pin(self.docker.call("resizing a terminal", QUERY_DEADLINE, call))
    }

    /// While the output is open the caller knows that the process runs; afterwards the code is there within moments, so
    /// that polling at growing intervals is cheap.
    fn exit_code(&self) -> BoxFuture<'_, Result<i32>> {
        Box::pin(async move {
            let mut backoff = base::Backoff::doubling(Duration::from_millis(5), Duration::from_secs(1));
            loop {
                if let Some(code) = exit_code(&self.inspect().await?) {
                    return Ok(code);
                }
                backoff.wait().await;
            }
        })
    }

    fn started(&self) -> Answer<'_, bool> {
        let polling = async move {
            let mut backoff = base::Backoff::doubling(EXEC_START_POLL.0, EXEC_START_POLL.1);
            loop {
                backoff.wait().await;
                let state = self.inspect().await?;
                if pid(state.pid).is_some() || exit_code(&state).is_some() {
                    return Ok::<_, Error>(pid(state.pid).is_some());
                }
            }
        };
        Box::pin(async move { base::within(START_DEADLINE, "starting a command", polling).await? })
    }

    fn kill(&self) -> Answer<'_, bool> {
        Box::pin(async move {
            let state = self.inspect().await?;
            if exit_code(&state).is_some() {
                return Ok(false);
            }
            let pid = pid(state.pid).ok_or_else(|| Error::invalid("the command has not started"))?;
            let container = state.container_id.unwrap_or_default();
            if runs_in(pid, &container).await {
                return kill_with_group(pid);
            }
            // A busy engine records an exit seconds after it has happened.
            if has_exited(pid).await && self.sees_processes_of(&container).await? {
                return Ok(false);
            }
            Err(Error::NotFound { what: format!("process {pid} of container {container}") })
        })
    }
}

fn exit_code(state: &ExecInspectResponse) -> Option<i32> {
    state.exit_code.filter(|_| state.running == Some(false)).map(|code| i32::try_from(code).unwrap_or(-1))
}

/// The PID in the engine's PID namespace; `None` until the process is started, and if that has failed.
fn pid(reported: Option<i64>) -> Option<Pid> {
    reported.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 1).map(Pid::from_raw)
}

/// Whether the process is in the container's cgroup. Outside the engine's PID namespace the PID means another process.
async fn runs_in(pid: Pid, container: &str) -> bool {
    is_in_container(&tokio::fs::read_to_string(format!("/proc/{pid}/cgroup")).await.unwrap_or_default(), container)
}

/// Whether there is no such process, or only a zombie, which has no command line.
async fn has_exited(pid: Pid) -> bool {
    tokio::fs::read(format!("/proc/{pid}/cmdline")).await.unwrap_or_default().is_empty()
}

/// Kills a process and the process group that it leads. `false` if it is gone.
fn kill_with_group(pid: Pid) -> Result<bool> {
    let sent = if getpgid(Some(pid)) == Ok(pid) { killpg(pid, Signal::SIGKILL) } else { kill(pid, Signal::SIGKILL) };
    match sent {
        Ok(()) => Ok(true),
        Err(Errno::ESRCH) => Ok(false),
        Err(errno) => Err(Error::invalid(format!("failed to kill process {pid} ({errno}): run the agent as root"))),
    }
}

/// Whether the content of `/proc/PID/cgroup` names the container with this full id.
fn is_in_container(cgroups: &str, container: &str) -> bool {
    const ID_LENGTH: usize = 64;
    container.len() == ID_LENGTH && cgroups.contains(container)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn zombie_process_counts_as_exited() {
        assert!(!has_exited(Pid::this()).await);
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
        let status = format!("/proc/{pid}/status");
        testkit::until("a zombie", || std::fs::read_to_string(&status).unwrap().contains("State:\tZ"));
        assert!(has_exited(pid).await);
        child.wait().unwrap();
        assert!(has_exited(Pid::from_raw(i32::MAX)).await);
    }

    #[test]
    fn process_belongs_to_a_container_only_if_its_cgroup_has_the_container_id() {
        let id = "ab".repeat(32);
        assert!(is_in_container(&format!("4:memory:/docker/{id}\n"), &id));
        assert!(is_in_container(&format!("0::/system.slice/docker-{id}.scope\n"), &id));
        assert!(!is_in_container(&format!("0::/docker/{}\n", "cd".repeat(32)), &id));
        assert!(!is_in_container("", &id));
        assert!(!is_in_container("0::/user.slice\n", ""));
    }
}

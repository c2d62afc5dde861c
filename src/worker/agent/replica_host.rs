//! The agent's services for replicated volumes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::{fs, io};

use futures::future::BoxFuture;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use volumes::ReplicaHost;

use crate::context::Context;

impl ReplicaHost for Context {
    fn address(&self) -> Option<IpAddr> {
        self.network.private_address(self.options.address)
    }

    fn kill<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let failed = |error: String| format!("failed to kill the containers of pod {uid}: {error}");
            let listing = self.runtime.list_pod(uid).await.map_err(|error| failed(error.to_string()))?;
            let ids: Vec<String> = listing.containers.into_iter().map(|container| container.id).collect();
            base::blocking(move || kill_processes(&ids)).await.map_err(failed)
        })
    }
}

/// Signals every process in the cgroups of containers. The engine would signal only the first, and the others outlive that
/// while it waits for a suspended write.
fn kill_processes(containers: &[String]) -> io::Result<()> {
    let mut killed = BTreeSet::new();
    loop {
        let before = killed.len();
        for entry in fs::read_dir("/proc")? {
            let Ok(pid) = entry?.file_name().to_string_lossy().parse() else { continue };
            let cgroups = match fs::read(format!("/proc/{pid}/cgroup")) {
                Err(error)
                    if matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::ENOENT | Errno::ESRCH)) =>
                {
                    continue;
                }
                bytes => String::from_utf8_lossy(&bytes?).into_owned(),
            };
            if containers.iter().any(|id| cgroups.contains(id)) && killed.insert(pid) {
                match kill(Pid::from_raw(pid), Signal::SIGKILL) {
                    Ok(()) | Err(Errno::ESRCH) => {}
                    Err(errno) => return Err(errno.into()),
                }
            }
        }
        // Otherwise one of them may have forked meanwhile.
        if killed.len() == before {
            return Ok(());
        }
    }
}

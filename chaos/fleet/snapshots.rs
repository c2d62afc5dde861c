//! Snapshots of masters' disks, and clones that are started from them, as with virtual machines.

use std::path::PathBuf;
use std::process::ExitStatus;

use harness::fixture::{Process, write_config};
use harness::{Error, World};
use serde_json::json;
use tokio::task::block_in_place;

use super::recovery::mirror;
use super::{Fleet, name_of};

/// The ports of a clone for clients and for other masters, on the machine of its original.
const CLONE_PORTS: (u16, u16) = (7443, 7444);
/// The name of a clone's log and configuration.
const CLONE: &str = "clone";

/// The process of a cloned master. Dropping it kills it.
pub struct ClonedMaster {
    child: std::sync::Mutex<Process>,
    /// Its address for other masters.
    pub peer: String,
}

impl ClonedMaster {
    /// How it has ended and the last line of its log; `None` while it runs.
    pub fn ended(&self) -> Option<(ExitStatus, String)> {
        let mut child = self.child.lock().ok()?;
        let status = child.ended().ok()??;
        Some((status, child.log().lines().last().unwrap_or_default().to_owned()))
    }
}

impl Fleet {
    /// Takes a snapshot of the disks of these masters at one moment, and waits until they run again.
    ///
    /// # Errors
    /// [`Error::System`] when a disk cannot be copied, [`Error::Late`] when a master does not return.
    pub async fn take_snapshots(&mut self, hosts: &[usize]) -> Result<(), Error> {
        hosts.iter().try_for_each(|host| self.kill(*host))?;
        for host in hosts {
            block_in_place(|| mirror(&self.dir(*host), &self.snapshot(*host))).map_err(Error::system("copy a disk"))?;
        }
        hosts.iter().try_for_each(|host| self.launch(*host))?;
        self.all_ready().await
    }

    /// Kills these masters, and puts their disks back to their last snapshot.
    ///
    /// # Errors
    /// [`Error::System`] when a disk cannot be copied.
    pub fn roll_back(&mut self, hosts: &[usize]) -> Result<(), Error> {
        hosts.iter().try_for_each(|host| self.kill(*host))?;
        let revert = |host: &usize| block_in_place(|| mirror(&self.snapshot(*host), &self.dir(*host)));
        hosts.iter().try_for_each(revert).map_err(Error::system("roll a disk back"))
    }

    /// Starts a second process from the last snapshot of a master, at other addresses.
    ///
    /// # Errors
    /// [`Error::System`] when it cannot be started.
    pub fn start_clone(&self, host: usize) -> Result<ClonedMaster, Error> {
        let address = World::address(host);
        let peer = format!("{address}:{}", CLONE_PORTS.1);
        let mut file = self.configuration(host, None);
        file["dir"] = json!(self.snapshot(host));
        file["api"] = json!({"listen": format!("{address}:{}", CLONE_PORTS.0)});
        file["peers"] = json!({"listen": peer});
        let config = self.aside(&format!("{CLONE}.json"));
        write_config(&config, &file)?;
        let mut command = self.world.command(host, &self.program.path);
        command.args(&self.program.arguments).arg("--config").arg(config);
        Ok(ClonedMaster { child: self.spawn(command, CLONE)?.into(), peer })
    }

    fn snapshot(&self, host: usize) -> PathBuf {
        self.aside(&format!("snapshot-{}", name_of(host)))
    }
}

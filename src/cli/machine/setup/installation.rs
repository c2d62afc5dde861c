//! What this machine has of Barque already, and whether `init` or `join` may continue from there.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use client::Address;
use commands::args::{MachineArgs, Roles};
use commands::paths::{CONFIG_DIR, MASTER_CONFIG, MASTER_DIR, NODE_CONFIG, NODE_DIR};
use configuration::NodeFile;
use identity::JoinToken;
use master::config::MasterFile;
use node::join::Issuer;
use serde::de::DeserializeOwned;

use super::{config_files, name, refused};
use crate::Error;
use crate::doctor::Ports;

/// The origin of a configuration file.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Origin {
    #[default]
    Absent,
    HandWritten,
    /// By `init` or `join`, for this cluster.
    Generated(String),
}

/// The state of the master or the node on this machine.
#[derive(Debug, Default)]
pub struct RoleState {
    config_path: &'static str,
    config: Origin,
    /// Its data directory.
    pub dir: PathBuf,
    /// The cluster that its data belong to.
    pub cluster: Option<String>,
    name: Option<String>,
    address: Option<IpAddr>,
}

impl RoleState {
    /// Whether it has joined and has its configuration file.
    pub fn is_complete(&self) -> bool {
        self.cluster.is_some() && self.config != Origin::Absent
    }

    /// Refuses a configuration file without data, unless it was generated for the cluster that is about to be joined.
    pub fn check_config(&self, cluster: Option<&str>) -> Result<(), String> {
        let (path, dir) = (self.config_path, self.dir.display());
        match &self.config {
            Origin::HandWritten if self.cluster.is_none() => Err(format!(
                "{path} exists and is not overwritten: start the service with it, or move it away and run this command again"
            )),
            Origin::Generated(own) if self.cluster.is_none() && Some(own.as_str()) != cluster => Err(format!(
                "{path} is for cluster {own}, but {dir} has no data: rejoin with `barque join` and a new token of that \
                 cluster, or move the file away to start over"
            )),
            _ => Ok(()),
        }
    }
}

/// The master and the node of this machine.
#[derive(Debug, Default)]
pub struct Installation {
    pub master: RoleState,
    pub node: RoleState,
    pub master_file: Option<MasterFile>,
    node_file: Option<NodeFile>,
}

impl Installation {
    /// Reads the configuration files and data directories. Refuses a machine that has partly left its cluster.
    pub fn read() -> Result<Self, Error> {
        if Path::new(CONFIG_DIR).join("leaving.json").exists() {
            return Err(refused("an earlier `barque leave` did not finish: run `barque leave` again first"));
        }
        let (master_origin, master_file) = read_config::<MasterFile>(MASTER_CONFIG)?;
        let dir = master_file.as_ref().map_or_else(|| MASTER_DIR.into(), |file| file.dir.clone());
        if master::was_removed(&dir) {
            return Err(refused("this machine's master was removed from its cluster: run `barque leave` first"));
        }
        if dir.join("master.json").exists() {
            // Reports a damaged record or missing keys.
            master::administrator(&dir)?;
        } else {
            master::check_unused(&dir)?;
        }
        let master = RoleState {
            config_path: MASTER_CONFIG,
            config: master_origin,
            cluster: master::cluster_id(&dir),
            dir,
            name: master_file.as_ref().map(|file| file.name.clone()),
            address: master_file.as_ref().and_then(|file| api_address(file).ok()?.host().parse().ok()),
        };
        let (node_origin, node_file) = read_config::<NodeFile>(NODE_CONFIG)?;
        let file = node_file.clone().unwrap_or_default();
        let dir = file.dir.unwrap_or_else(|| NODE_DIR.into());
        let (cluster, name) = node::join::known(&dir)?.map(|record| (record.cluster, record.name)).unzip();
        let name = name.or(file.name);
        let node =
            RoleState { config_path: NODE_CONFIG, config: node_origin, dir, cluster, name, address: file.address };
        Ok(Self { master, node, master_file, node_file })
    }

    /// The states of these roles.
    pub fn of(&self, roles: Roles) -> impl Iterator<Item = &RoleState> {
        [roles.has_master().then_some(&self.master), roles.has_node().then_some(&self.node)].into_iter().flatten()
    }

    /// The cluster that this machine is a member of.
    pub fn cluster(&self) -> Option<&str> {
        self.master.cluster.as_deref().or(self.node.cluster.as_deref())
    }

    /// Refuses `init`, unless the machine is unused or its master was created by `init`.
    pub fn check_init(&self, roles: Roles, was_initialized: bool) -> Result<(), String> {
        match self.cluster() {
            Some(cluster) if was_initialized && self.master.cluster.is_some() => {
                self.of(roles).try_for_each(|role| role.check_config(Some(cluster)))
            }
            Some(cluster) => Err(format!(
                "this machine is already a member of cluster {cluster}: `barque status` shows it, and `barque join` adds \
                 or restores a role. To create a new cluster here, run `barque leave` first"
            )),
            None => self.of(Roles::Both).try_for_each(|role| role.check_config(None)),
        }
    }

    /// Refuses the token of another cluster than the one that this machine is a member of.
    pub fn check_token(&self, token: &JoinToken) -> Result<(), Error> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let is_own = match node::join::known(&self.node.dir)? {
            Some(record) if self.master.cluster.is_none() => {
                record.issuer_of(token, &self.node.dir)? != Issuer::Unknown
            }
            _ => master::administrator(&self.master.dir)?.0.bundle().made_token_with(token.authority_hash()),
        };
        if is_own {
            return Ok(());
        }
        Err(refused(format!(
            "this machine is a member of cluster {cluster}, but the token is for another cluster: run `barque leave` first"
        )))
    }

    /// Refuses flags that contradict what these roles have already.
    pub fn check_flags(&self, roles: Roles, flags: &MachineArgs) -> Result<(), String> {
        self.of(roles).try_for_each(|role| {
            let [own, given] = [role.address, flags.address].map(|address| address.map(|address| address.to_string()));
            unchanged("--address", own.as_deref(), given.as_deref())?;
            unchanged("--name", role.name.as_deref(), flags.name.as_deref())
        })
    }

    /// The address that this machine has in its configuration.
    pub fn address(&self, roles: Roles) -> Option<IpAddr> {
        self.of(roles).chain(self.of(Roles::Both)).find_map(|role| role.address)
    }

    /// The name that this machine has already, as a valid node name.
    pub fn name(&self, address: IpAddr) -> Option<String> {
        self.node.name.clone().or_else(|| Some(name::derive(self.master.name.as_ref()?, address)))
    }

    /// The configured ports, and the default ones for the rest.
    pub fn ports(&self) -> Ports {
        let mut ports = Ports::default();
        if let Some(file) = &self.master_file {
            (ports.api, ports.peer) = (file.api.listen.port(), file.peers.listen.port());
        }
        if let Some(file) = &self.node_file {
            ports.agent = file.port.unwrap_or(ports.agent);
            ports.vxlan = file.vxlan_port.unwrap_or(ports.vxlan);
            ports.gateway = file.gateway.map_or(ports.gateway, |gateway| gateway.port());
        }
        ports
    }
}

/// Refuses a flag that differs from what the machine was set up with.
pub fn unchanged(flag: &str, own: Option<&str>, given: Option<&str>) -> Result<(), String> {
    match own.zip(given).filter(|(own, given)| own != given) {
        Some((own, given)) => Err(format!(
            "{flag} is {given}, but this machine was set up with {own}: omit the flag, or run `barque leave` first"
        )),
        None => Ok(()),
    }
}

/// The address at which others reach a master's API.
pub fn api_address(file: &MasterFile) -> Result<Address, Error> {
    Ok(file.api.advertise.as_deref().map_or_else(|| Ok(file.api.listen.into()), str::parse)?)
}

fn read_config<T: DeserializeOwned>(path: &str) -> Result<(Origin, Option<T>), Error> {
    let path = Path::new(path);
    if path.symlink_metadata().is_err() {
        return Ok((Origin::Absent, None));
    }
    let text = std::fs::read_to_string(path).map_err(Error::file("read", path))?;
    let origin = config_files::generated_for(&text).map_or(Origin::HandWritten, Origin::Generated);
    Ok((origin, Some(configuration::read(path)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `h`: hand-written file, `g`: generated file, `d`: data; all of cluster `c`.
    fn role(state: &str) -> RoleState {
        let config = match state.chars().next() {
            Some('h') => Origin::HandWritten,
            Some('g') => Origin::Generated("c".into()),
            _ => Origin::Absent,
        };
        RoleState { config, cluster: state.contains('d').then(|| "c".into()), ..RoleState::default() }
    }

    #[test]
    fn init_resumes_only_an_installation_that_init_started() {
        for (master, node, was_initialized, refusal) in [
            ("", "", false, ""),
            ("", "", true, ""),
            ("d", "", true, ""),
            ("gd", "gd", true, ""),
            ("gd", "g", true, ""),
            ("gd", "h", true, "is not overwritten"),
            ("gd", "gd", false, "already a member"),
            ("hd", "", false, "already a member"),
            ("", "gd", true, "already a member"),
            ("g", "gd", false, "already a member"),
            ("g", "", false, "has no data"),
            ("", "h", false, "is not overwritten"),
        ] {
            let installation = Installation { master: role(master), node: role(node), ..Installation::default() };
            let error = installation.check_init(Roles::Both, was_initialized).err().unwrap_or_default();
            assert!(error.contains(refusal) && error.is_empty() == refusal.is_empty(), "{master}/{node}: {error}");
        }
    }

    #[test]
    fn config_without_data_is_reused_only_for_the_same_cluster() {
        for (state, cluster, accepted) in [("g", "c", true), ("g", "x", false), ("h", "c", false), ("hd", "c", true)] {
            assert_eq!(role(state).check_config(Some(cluster)).is_ok(), accepted, "{state} {cluster}");
        }
    }
}

//! What the machine is checked for: its roles, ports and directories, from `init` or `join` or from its configuration.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use commands::args::Role;
use commands::paths;
use config_model::RuntimeChoice;
use configuration::{NodeFile, PodNetwork};
use master::config::MasterFile;

use super::check::{Check, Status};
use crate::Error;

const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// What `init` or `join` is about to set up.
#[derive(Debug, Clone)]
pub struct Preflight {
    /// Whether the machine becomes a master.
    pub master: bool,
    /// Whether it becomes a node.
    pub node: bool,
    /// Its address, which must be on one of its interfaces.
    pub address: Option<IpAddr>,
    /// Its ports.
    pub ports: Ports,
    /// The master's data directory, which need not exist.
    pub master_dir: PathBuf,
    /// The node's.
    pub node_dir: PathBuf,
}

/// The ports of a machine.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// The master's API.
    pub api: u16,
    /// Replication between masters.
    pub peer: u16,
    /// The node agent.
    pub agent: u16,
    /// The node's API endpoint on the loopback interface.
    pub gateway: u16,
    /// Pod traffic between nodes, over UDP.
    pub vxlan: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Self { api: 6443, peer: 6444, agent: 10250, gateway: 7443, vxlan: 4789 }
    }
}

/// A TCP port on which master or agent listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// `api`, `peer`, `agent` or `gateway`.
    pub name: &'static str,
    pub role: Role,
    pub address: SocketAddr,
}

/// What the checks need to know.
#[derive(Debug, Default)]
pub struct Target {
    pub roles: Vec<Role>,
    /// The roles that have a configuration file, and so should be running.
    pub configured: Vec<Role>,
    /// Whether `init` or `join` asks.
    pub is_preflight: bool,
    /// Addresses that must be on an interface of this machine.
    pub addresses: Vec<IpAddr>,
    pub listeners: Vec<Listener>,
    /// Set for a node that uses the cluster's pod network.
    pub vxlan_port: Option<u16>,
    pub data_dirs: Vec<(Role, PathBuf)>,
    pub master: Option<MasterFile>,
    pub node: Option<NodeFile>,
}

impl Target {
    /// The target of `init` or `join`.
    pub fn planned(plan: &Preflight) -> Self {
        let mut target = Self { is_preflight: true, addresses: Vec::from_iter(plan.address), ..Self::default() };
        if plan.master {
            target.add_planned(Role::Master, plan.ports, plan.master_dir.clone());
        }
        if plan.node {
            target.add_planned(Role::Node, plan.ports, plan.node_dir.clone());
        }
        target
    }

    /// Reads the configuration files in `dir`; without any, the target is that of a plain `barque init`. `enabled` are
    /// the roles whose units start at boot, which is all that tells them if the directory cannot be searched.
    pub fn load(dir: &Path, only: Option<Role>, enabled: &[Role]) -> (Self, Vec<Check>) {
        let wanted = only.map_or_else(|| vec![Role::Master, Role::Node], |role| vec![role]);
        let (mut target, mut checks) = (Self::default(), Vec::new());
        for &role in &wanted {
            let path = dir.join(format!("{}.yaml", role.name()));
            if !path.try_exists().unwrap_or_else(|_| enabled.contains(&role)) {
                continue;
            }
            target.roles.push(role);
            target.configured.push(role);
            let outcome = match role {
                Role::Master => {
                    configuration::read(&path).map_err(Error::from).and_then(|file| target.add_master(file))
                }
                Role::Node => configuration::read(&path).map_err(Error::from).and_then(|file| target.add_node(file)),
            };
            checks.push(judge_config(role, &path, outcome));
        }
        if target.roles.is_empty() {
            let message =
                format!("No configuration in {}: checking for `barque init` or `barque join`.", dir.display());
            checks.push(Check::ok("config", message));
            for role in wanted {
                let dir = if role == Role::Master { paths::MASTER_DIR } else { paths::NODE_DIR };
                target.add_planned(role, Ports::default(), dir.into());
            }
        }
        (target, checks)
    }

    /// Whether the machine has a role, or is to get it.
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Whether the node only simulates its containers.
    pub fn is_simulated(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.runtime == Some(RuntimeChoice::Sim))
    }

    /// The data directory of a role.
    pub fn data_dir(&self, role: Role) -> Option<&Path> {
        self.data_dirs.iter().find(|(owner, _)| *owner == role).map(|(_, dir)| dir.as_path())
    }

    fn add_planned(&mut self, role: Role, ports: Ports, dir: PathBuf) {
        self.roles.push(role);
        self.data_dirs.push((role, dir));
        if role == Role::Master {
            self.listen("api", role, (ANY, ports.api).into());
            self.listen("peer", role, (ANY, ports.peer).into());
        } else {
            self.listen("agent", role, (ANY, ports.agent).into());
            self.listen("gateway", role, (Ipv4Addr::LOCALHOST, ports.gateway).into());
            self.vxlan_port = Some(ports.vxlan);
        }
    }

    fn add_master(&mut self, file: MasterFile) -> Result<(), Error> {
        self.listen("api", Role::Master, file.api.listen);
        self.listen("peer", Role::Master, file.peers.listen);
        self.data_dirs.push((Role::Master, file.dir.clone()));
        // The validation reads the data directory and the token.
        let is_readable = !std::fs::read_dir(&file.dir).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        let outcome = if is_readable { file.options().map(drop) } else { Ok(()) };
        self.master = Some(file);
        Ok(outcome?)
    }

    fn add_node(&mut self, file: NodeFile) -> Result<(), Error> {
        let ports = Ports::default();
        self.listen("agent", Role::Node, (file.address.unwrap_or(ANY), file.port.unwrap_or(ports.agent)).into());
        if let Some(gateway) = file.gateway {
            self.listen("gateway", Role::Node, gateway);
        }
        self.data_dirs.push((Role::Node, file.dir.clone().unwrap_or_else(|| paths::NODE_DIR.into())));
        let has_router = file.pod_network != Some(PodNetwork::Bridge) && file.runtime != Some(RuntimeChoice::Sim);
        self.vxlan_port = has_router.then(|| file.vxlan_port.unwrap_or(ports.vxlan));
        let masters = file.masters.iter().try_for_each(|master| master.parse::<client::Address>().map(drop));
        self.node = Some(file);
        Ok(masters?)
    }

    fn listen(&mut self, name: &'static str, role: Role, address: SocketAddr) {
        let ip = address.ip();
        if !ip.is_unspecified() && !ip.is_loopback() && !self.addresses.contains(&ip) {
            self.addresses.push(ip);
        }
        self.listeners.push(Listener { name, role, address });
    }
}

fn judge_config(role: Role, path: &Path, outcome: Result<(), Error>) -> Check {
    let code = format!("config.{}", role.name());
    match outcome {
        Ok(()) => Check::ok(code, path.display().to_string()),
        Err(Error::Command(commands::Error::File { source, path, .. }))
            if source.kind() == ErrorKind::PermissionDenied =>
        {
            Check::skipped(
                code,
                format!("reading {} needs root; its ports and directories are unknown", path.display()),
            )
        }
        Err(error) => Status::Failure.check(
            code,
            error.to_string(),
            format!("Correct {}, then:\n  systemctl restart {}", path.display(), role.unit()),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(target: &Target) -> Vec<u16> {
        target.listeners.iter().map(|listener| listener.address.port()).chain(target.vxlan_port).collect()
    }

    #[test]
    fn the_preflight_checks_the_directory_of_each_role() {
        let (master_dir, node_dir) = ("/m".into(), "/n".into());
        let plan = Preflight { master: true, node: true, address: None, ports: Ports::default(), master_dir, node_dir };
        assert_eq!(Target::planned(&plan).data_dirs, [(Role::Master, plan.master_dir), (Role::Node, plan.node_dir)]);
    }

    #[test]
    fn roles_and_ports_come_from_the_configuration_or_are_the_defaults() {
        let dir = tempfile::tempdir().unwrap();
        let load = |only| Target::load(dir.path(), only, &[]);
        assert_eq!(ports(&load(None).0), [6443, 6444, 10250, 7443, 4789]);
        assert_eq!(ports(&load(Some(Role::Master)).0), [6443, 6444]);

        std::fs::write(dir.path().join("node.yaml"), "\u{feff}port: 1\r\nvxlanPort: 2\r\naddress: 10.0.0.1\r\n")
            .unwrap();
        let (target, checks) = load(None);
        checks[0].assert(Status::Ok, "node.yaml");
        assert_eq!((ports(&target), &target.configured), (vec![1, 2], &vec![Role::Node]));
        assert_eq!(target.addresses, [IpAddr::from([10, 0, 0, 1])]);

        std::fs::write(dir.path().join("master.yaml"), "nam: m\n").unwrap();
        let (target, checks) = load(None);
        checks[0].assert(Status::Failure, "nam");
        assert!(target.has(Role::Master));
    }
}

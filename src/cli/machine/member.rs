//! The roles that this machine has in a cluster, read from the standard configuration files and their data directories.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use client::Address;
use commands::paths;
use config_model::RuntimeChoice;
use configuration::NodeFile;
use identity::{CaBundle, Credential};
use master::config::MasterFile;
use node::agent_folder;
use serde::{Deserialize, Serialize};

use crate::Error;

/// The API of a master whose configuration is missing.
const DEFAULT_API: &str = "127.0.0.1:6443";

/// The roles of this machine.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Member {
    pub master: Option<Master>,
    pub node: Option<Node>,
}

/// A configured master.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Master {
    pub name: String,
    pub dir: PathBuf,
    /// Its Raft id, once it has founded or joined a cluster. A replacement has the same name, but another id.
    pub id: Option<u64>,
    /// The address at which this machine reaches its API.
    pub api: String,
    /// The masters that it has joined through.
    pub joined_through: Vec<String>,
    pub token_file: Option<PathBuf>,
}

/// A configured node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Node {
    pub dir: PathBuf,
    /// Present once it has joined.
    pub record: Option<node::join::Record>,
    /// The masters that it knows.
    pub masters: Vec<String>,
    /// The address at which this machine reaches its gateway.
    pub gateway: Option<SocketAddr>,
    pub runtime: RuntimeChoice,
    pub volumes_dir: Option<PathBuf>,
    pub kubelet_dir: Option<PathBuf>,
    pub container_logs_dir: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
}

/// Who this machine is to the cluster.
pub struct Identity {
    pub cluster: String,
    pub trust: CaBundle,
    pub credential: Credential,
    /// The file in which the agent renews the credential; `None` for an administrator's.
    pub node_file: Option<PathBuf>,
}

impl Member {
    /// Reads the roles. A machine that is no member has none.
    pub fn discover() -> Result<Self, Error> {
        Ok(Self { master: Master::discover()?, node: Node::discover()? })
    }

    /// An administrator on a master, which holds the cluster's keys anyway; elsewhere the node. `None` before joining.
    pub fn identity(&self) -> Result<Option<Identity>, Error> {
        if let Some(own) = self.master.as_ref().filter(|own| own.id.is_some()) {
            let (authority, credential) = master::administrator(&own.dir)?;
            let cluster = master::cluster_id(&own.dir).unwrap_or_default();
            return Ok(Some(Identity { cluster, trust: authority.serving()?, credential, node_file: None }));
        }
        let Some(Node { dir, record: Some(record), .. }) = &self.node else { return Ok(None) };
        let file = dir.join("client.json");
        let missing = || Error::file("read", &file)(std::io::ErrorKind::NotFound.into());
        let credential = Credential::load(&file)?.ok_or_else(missing)?;
        let newer = agent::read_authorities(&agent_folder(dir)).map(|newer| newer.serving);
        let trust = CaBundle::from_pem(newer.unwrap_or_else(|| record.serving_authority.clone()))?;
        Ok(Some(Identity { cluster: record.cluster.clone(), trust, credential, node_file: Some(file) }))
    }
}

impl Master {
    fn discover() -> Result<Option<Self>, Error> {
        #[derive(Deserialize)]
        struct Record {
            id: u64,
        }
        let file = read_if_present::<MasterFile>(Path::new(paths::MASTER_CONFIG))?;
        let dir = file.as_ref().map_or_else(|| paths::MASTER_DIR.into(), |file| as_service(&file.dir));
        let id = read_if_present::<Record>(&dir.join("master.json"))?.map(|record| record.id);
        let Some(file) = file else {
            // `init` or `join` was interrupted before it wrote the configuration.
            let has_begun = id.is_some() || has_any(&dir, &["master.pending.json", "joining.json", "init-token"]);
            let (name, api) = ("of this machine".to_owned(), DEFAULT_API.to_owned());
            return Ok(has_begun.then_some(Self { name, dir, id, api, joined_through: Vec::new(), token_file: None }));
        };
        // The API's certificate is valid for loopback and for the advertised address.
        let api = match file.api.advertise {
            Some(advertised) if file.api.listen.ip() != Ipv4Addr::UNSPECIFIED => advertised,
            _ => reachable(file.api.listen).to_string(),
        };
        let (joined_through, token_file) = file.join.map(|join| (join.masters, join.token_file)).unzip();
        let joined_through = joined_through.unwrap_or_default();
        Ok(Some(Self { name: file.name, dir, id, api, joined_through, token_file }))
    }
}

impl Node {
    /// The node of the configuration file, or one that has joined in the default directory.
    pub fn discover() -> Result<Option<Self>, Error> {
        match read_if_present(Path::new(paths::NODE_CONFIG))? {
            Some(file) => Self::of(file).map(Some),
            None => Self::in_default_dir(),
        }
    }

    /// The node that has joined in the default directory, whatever the configuration says.
    pub fn in_default_dir() -> Result<Option<Self>, Error> {
        let has_begun = |node: &Self| has_any(&node.dir, &["node.json", "joining-client.pem", "join-secret"]);
        Ok(Some(Self::of(NodeFile::default())?).filter(has_begun))
    }

    fn of(file: NodeFile) -> Result<Self, Error> {
        let dir = file.dir.as_deref().map_or_else(|| paths::NODE_DIR.into(), as_service);
        let record = node::join::known(&dir)?;
        let mut masters: Vec<String> =
            agent::read_masters(&agent_folder(&dir)).iter().map(Address::authority).collect();
        let container_logs_dir = file.effective_container_logs_dir().as_deref().map(as_service);
        let kubelet_dir = file.effective_kubelet_dir(node::was_simulated(&dir));
        if masters.is_empty() {
            masters.extend(record.iter().flat_map(|record| record.masters.clone()).chain(file.masters));
        }
        Ok(Self {
            dir,
            record,
            masters,
            gateway: file.gateway.map(reachable),
            runtime: file.runtime.unwrap_or(RuntimeChoice::Auto),
            volumes_dir: file.volumes_dir.as_deref().map(as_service),
            kubelet_dir,
            container_logs_dir,
            token_file: file.token_file,
        })
    }
}

/// A configured path as the service sees it: systemd starts it in `/`, wherever this command runs.
fn as_service(path: &Path) -> PathBuf {
    Path::new("/").join(path)
}

fn has_any(dir: &Path, files: &[&str]) -> bool {
    files.iter().any(|file| dir.join(file).exists())
}

/// The address at which a listener is reached from its own machine.
fn reachable(listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (std::net::Ipv6Addr::LOCALHOST, listen.port()).into(),
        _ => listen,
    }
}

/// Reads a YAML or JSON file that need not exist.
pub fn read_if_present<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    if path.try_exists().map_err(Error::file("read", path))? { Ok(Some(configuration::read(path)?)) } else { Ok(None) }
}

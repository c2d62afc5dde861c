//! The text of the configuration files that `init` and `join` write.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use client::Address;
use commands::paths::{CONFIG_DIR, MASTER_DIR, NODE_DIR};
use master::Network;
use master::config::MasterFile;
use serde_json::json;

use super::address::wildcard;
use crate::Error;
use crate::doctor::Ports;

/// The start of a generated file; the cluster's id follows.
const HEADER: &str = "# Written by `barque init` or `barque join` for cluster ";

/// The values that differ between machines.
#[derive(Debug)]
pub struct Settings {
    pub name: String,
    pub address: IpAddr,
    /// API addresses of masters.
    pub masters: Vec<Address>,
    /// The cluster's ranges, where they are known.
    pub network: Option<Network>,
}

impl Settings {
    /// The text of `master.yaml`. It always has `join`, so that a master whose data are lost never founds a second cluster.
    pub fn master(&self, cluster: &str) -> String {
        let ports = Ports::default();
        let port = |port| {
            let [listen, advertise] = [wildcard(self.address), self.address].map(|ip| json!(SocketAddr::new(ip, port)));
            format!("  listen: {listen}\n  advertise: {advertise}")
        };
        let ranges = self.network.map(|Network { pods, services, .. }| {
            format!("\n# Fixed when the cluster was created.\npodRange: {pods}\nserviceRange: {services}\n")
        });
        format!(
            "{header}\
             dir: {MASTER_DIR}\n\n\
             # For kubectl and nodes.\n\
             api:\n{api}\n\
             # For other masters only.\n\
             peers:\n{peers}\n\n\
             # Used only if `dir` is empty. Without this key the master would then create a new cluster.\n\
             join:\n  masters: {masters}\n  tokenFile: {CONFIG_DIR}/token\n\
             {ranges}",
            header = self.header(cluster, "master"),
            api = port(ports.api),
            peers = port(ports.peer),
            masters = self.masters(),
            ranges = ranges.unwrap_or_default(),
        )
    }

    /// What [`Self::master`] says.
    pub fn master_file(&self) -> Result<MasterFile, Error> {
        serde_saphyr::from_str(&self.master(""))
            .map_err(|error| Error::Machine(format!("failed to generate the master's configuration: {error}")))
    }

    /// The text of `node.yaml`.
    pub fn node(&self, cluster: &str) -> String {
        format!(
            "{header}\
             dir: {NODE_DIR}\n\
             address: {address}\n\
             runtime: docker\n\n\
             # Where node ports, host ports and load balancers without a pool answer, besides `address`. [] means nowhere else.\n\
             portAddresses: [\"0.0.0.0/0\", \"::/0\"]\n\n\
             # The agent learns of other masters by itself, and remembers them across restarts.\n\
             masters: {masters}\n\
             # Used only if the node has to join again.\n\
             tokenFile: {CONFIG_DIR}/token\n\n\
             # The local API endpoint for kubectl. It forwards to a healthy master.\n\
             gateway: 127.0.0.1:{gateway}\n",
            header = self.header(cluster, "node"),
            address = json!(self.address),
            masters = self.masters(),
            gateway = Ports::default().gateway,
        )
    }

    fn header(&self, cluster: &str, role: &str) -> String {
        format!(
            "{HEADER}{cluster}\n\
             # You may edit this file; then run `systemctl restart barque-{role}`.\n\
             # The sample {role}.yaml in share/doc/barque/examples explains all keys.\n\n\
             name: {}\n",
            json!(self.name)
        )
    }

    fn masters(&self) -> String {
        json!(self.masters.iter().map(Address::authority).collect::<Vec<_>>()).to_string()
    }
}

/// The cluster for which a file was generated; `None` for a hand-written one.
pub fn generated_for(text: &str) -> Option<String> {
    Some(text.trim_start_matches('\u{feff}').lines().next()?.strip_prefix(HEADER)?.trim().to_owned())
}

/// Writes a file atomically, unless it exists.
pub fn create(path: &str, text: &str) -> Result<(), Error> {
    std::fs::create_dir_all(CONFIG_DIR).map_err(Error::file("create", Path::new(CONFIG_DIR)))?;
    if std::fs::symlink_metadata(path).is_err() {
        identity::files::write_private(Path::new(path), text.as_bytes())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use configuration::NodeFile;

    #[test]
    fn generated_config_files_parse_back_to_the_same_settings() {
        for (name, address, api) in [("no", "10.0.0.1", "10.0.0.1:6443"), ("1e3", "fd00::1", "[fd00::1]:6443")] {
            let settings = Settings {
                name: name.to_owned(),
                address: address.parse().unwrap(),
                masters: vec![api.parse().unwrap()],
                network: Some(Network::founding("10.1.0.0/16", "10.2.0.0/16").unwrap()),
            };
            let mut file = settings.master_file().unwrap();
            assert_eq!(file.join.take().unwrap().masters, [api]);
            file.dir = "/nonexistent".into();
            let options = file.options().unwrap();
            assert_eq!((&*options.name, &*options.api.advertise, Some(options.network)), (name, api, settings.network));
            let node: NodeFile = serde_saphyr::from_str(&settings.node("c")).unwrap();
            assert_eq!((node.name.unwrap(), node.address), (settings.name.clone(), Some(settings.address)));
            assert_eq!((node.masters, node.gateway.unwrap().port()), (vec![api.to_owned()], 7443));
            assert_eq!(node.port_addresses.unwrap(), ["0.0.0.0/0", "::/0"]);
            let edited = format!("\u{feff}{}", settings.master("c").replace('\n', "\r\n"));
            assert_eq!(generated_for(&edited).as_deref(), Some("c"));
        }
        assert_eq!(generated_for(include_str!("../../../../config/master.yaml")), None);
    }
}

//! Checks of the configuration values that end up in certificates, in the replicated log or in the Node object. They run
//! before a cluster is founded or a join token is used, and each error names its key.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use client::Address;
use identity::{Authority, names};
use objects::validation::names::{label_key, label_value};

use crate::Error;

/// Longest name of a master, in bytes: that of a host.
const NAME_BYTES_MAX: usize = 253;

fn invalid(key: &str, value: &str, remedy: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("{key}: {value:?} is not valid: {remedy}"))
}

/// Checks the name, addresses and timers of a master.
pub(crate) fn check_master(options: &master::Options) -> Result<(), Error> {
    let name = &options.name;
    if name.trim().is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(invalid("name", name, format!("use 1 to {NAME_BYTES_MAX} bytes without control characters")));
    }
    let api = advertised("api.advertise", &options.api.advertise, false)?;
    let peers = &options.peers.advertise;
    // An IPv6 address with a zone works between masters, but not in a URL.
    let has_zone = peers.contains('%') && peers.parse::<SocketAddr>().is_ok();
    if !has_zone && advertised("peers.advertise", peers, true)? == api {
        return Err(invalid("peers.advertise", peers, "it is already used by the API; use another port"));
    }
    for name in &options.names {
        if name.contains(['[', ']']) || names::host_server_name(name.strip_prefix("*.").unwrap_or(name)).is_err() {
            return Err(invalid("names", name, "use a DNS name in ASCII or an IP address, without a port"));
        }
    }
    let trial = Authority::generate("trial")?;
    let own = names::host_server_name(name).is_ok().then_some(("name", name.as_str()));
    let further = options.names.iter().map(|name| ("names", name.as_str()));
    for (key, name) in further.chain(own).chain([("api.advertise", api.host())]) {
        trial.api_serving(1, &[name.to_owned()]).map_err(|error| Error::Invalid(format!("{key}: {error}")))?;
    }
    if options.timers.heartbeat.is_zero() {
        return Err(invalid("timers.heartbeatMs", "0", "use at least 1"));
    }
    if options.snapshot_every == 0 {
        return Err(invalid("timers.snapshotEvery", "0", "use at least 1"));
    }
    Ok(())
}

fn advertised(key: &str, text: &str, needs_port: bool) -> Result<Address, Error> {
    let is_plain = |address: &Address| address.authority() == text || !(needs_port || text.contains([':', '/', ' ']));
    let address = text.parse::<Address>().ok().filter(is_plain);
    let address = address.filter(|address| !address.host().parse::<IpAddr>().is_ok_and(is_no_machine));
    address.ok_or_else(|| {
        invalid(key, text, "use HOST:PORT as other machines reach it, with a DNS name in ASCII or an IP address")
    })
}

fn is_no_machine(address: IpAddr) -> bool {
    address.is_unspecified() || address.is_multicast()
}

/// Checks the name, address, share and labels of a node.
pub fn check_node(name: &str, address: IpAddr, share: u32, labels: &BTreeMap<String, String>) -> Result<(), Error> {
    names::check_node_name(name).map_err(|error| Error::Invalid(format!("name: {error}")))?;
    if let Some(problem) = label_value(name).first() {
        return Err(invalid(
            "name",
            name,
            format!("it is not a valid value for the label kubernetes.io/hostname ({problem}); use a shorter name"),
        ));
    }
    if is_no_machine(address) {
        return Err(invalid("address", &address.to_string(), "use the address at which masters reach this node"));
    }
    if share == 0 {
        return Err(invalid("share", "0", "use at least 1"));
    }
    for (key, value) in labels {
        if let Some(problem) = label_key(key).into_iter().chain(label_value(value)).next() {
            return Err(invalid("labels", &format!("{key}={value}"), problem));
        }
    }
    Ok(())
}

/// Refuses to replace the certificates of a node whose agent has the pods and volumes of another cluster.
pub fn check_agent_folder(dir: &Path, agent_folder: &Path, joined: &str) -> Result<(), Error> {
    let seen = std::fs::read(agent_folder.join("seen.json")).unwrap_or_default();
    let seen: serde_json::Value = serde_json::from_slice(&seen).unwrap_or_default();
    match seen["cluster"].as_str() {
        Some(cluster) if cluster != joined => {
            Err(Error::OtherCluster { dir: dir.to_owned(), cluster: cluster.to_owned() })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::MasterFile;

    fn master(dir: &Path, pointer: &str, value: Value) -> Result<(), String> {
        let port = |port: u16| json!({"listen": format!("0.0.0.0:{port}"), "advertise": format!("10.0.0.1:{port}")});
        let timers = json!({"heartbeatMs": 60, "snapshotEvery": 100});
        let mut file =
            json!({"name": "m", "dir": dir, "api": port(1), "peers": port(2), "names": [], "timers": timers});
        *file.pointer_mut(pointer).unwrap() = value;
        serde_json::from_value::<MasterFile>(file).unwrap().options().map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_values_of_a_new_master_name_their_key() {
        let folder = tempfile::tempdir().unwrap();
        let addresses =
            ["", "bücher.example:1", "https://a:1", "a:1/", "a b:1", "a:0", "a:70000", "0.0.0.0:1", "fd00::1"];
        let mut rows: Vec<(&str, Value)> = Vec::new();
        rows.extend(addresses.iter().flat_map(|it| [("/api/advertise", json!(it)), ("/peers/advertise", json!(it))]));
        rows.extend(["10.0.0.1", "10.0.0.1:1"].map(|it| ("/peers/advertise", json!(it))));
        rows.extend(["", " ", "a\nb", &"a".repeat(254), "m.node.barque"].map(|it| ("/name", json!(it))));
        rows.extend(["", "bücher.example", "a:6443", "[::1]", "x.peer.barque"].map(|it| ("/names", json!([it]))));
        rows.extend([("/timers/heartbeatMs", json!(0)), ("/timers/snapshotEvery", json!(0))]);
        for (pointer, value) in rows {
            let error = master(folder.path(), pointer, value.clone()).expect_err(&format!("{pointer} {value}"));
            assert!(error.starts_with(&format!("{}: ", pointer[1..].replace('/', "."))), "{error}");
        }
    }

    #[test]
    fn unusual_values_are_accepted_and_existing_masters_keep_starting() {
        let folder = tempfile::tempdir().unwrap();
        for (pointer, value) in [
            ("/name", json!("münchen 1")),
            ("/api/advertise", json!("api.example.org")),
            ("/api/advertise", json!("[fd00::1]:6443")),
            ("/peers/advertise", json!("[fe80::1%2]:6444")),
            ("/names", json!(["*.example.org", "fd00::1", "Host_1"])),
        ] {
            assert_eq!(master(folder.path(), pointer, value), Ok(()));
        }
        std::fs::write(folder.path().join("master.json"), "").unwrap();
        assert_eq!(master(folder.path(), "/peers/advertise", json!("10.0.0.1")), Ok(()));
    }

    #[test]
    fn invalid_values_of_a_node_name_their_key() {
        let check = |name: &str, address: &str, share, (key, value): (&str, &str)| {
            let labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let error = check_node(name, address.parse().unwrap(), share, &labels).err();
            error.map(|error| error.to_string().split(':').next().unwrap().to_owned()).unwrap_or_default()
        };
        assert_eq!(check("n", "10.0.0.1", 1, ("example.org/rack", "")), "");
        for name in ["Node", "münchen", "a_b", &format!("{0}.{0}", "a".repeat(40))] {
            assert_eq!(check(name, "10.0.0.1", 1, ("a", "b")), "name");
        }
        assert_eq!(check("n", "0.0.0.0", 1, ("a", "b")), "address");
        assert_eq!(check("n", "10.0.0.1", 0, ("a", "b")), "share");
        for label in [("a b", "c"), ("city", "münchen")] {
            assert_eq!(check("n", "10.0.0.1", 1, label), "labels");
        }
    }

    #[test]
    fn node_folder_of_another_cluster_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let check = |cluster: &str| check_agent_folder(folder.path(), folder.path(), cluster).is_ok();
        assert!(check("any"));
        std::fs::write(folder.path().join("seen.json"), r#"{"cluster": "own", "revision": 7}"#).unwrap();
        assert!(check("own") && !check("other"));
    }
}

//! Checks of the configuration values that end up in certificates, in the replicated log or in the Node object. They run
//! before a cluster is founded or a join token is used, and each error names its key.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use identity::names;
use objects::validation::names::{label_key, label_value};

use crate::Error;

/// The error for a value of a key, with its remedy.
pub fn invalid(key: &str, value: &str, remedy: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("{key}: {value:?} is not valid: {remedy}"))
}

/// Whether an address is the wildcard or a multicast address, which no single machine has.
pub fn is_no_machine(address: IpAddr) -> bool {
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
    use super::*;

    #[test]
    fn errors_for_invalid_node_settings_name_the_config_key() {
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

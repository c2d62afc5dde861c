//! The key `maintenance` of both configuration files, which limits what the cluster may do to the machine.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use maintainer::{Options, Role, Settings};
use maintenance_model::orders::Allowed;
use serde::{Deserialize, Serialize};

use crate::{Error, NODE_DIR};

/// A value of the key `maintenance`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Maintenance {
    /// Reboots, restarts, and uploaded packages, which run as root.
    All,
    /// Reboots, and restarts with the release that is installed on the machine.
    Restart,
    /// Nothing.
    None,
}

impl From<Maintenance> for Allowed {
    fn from(value: Maintenance) -> Self {
        match value {
            Maintenance::All => Self::All,
            Maintenance::Restart => Self::Restart,
            Maintenance::None => Self::None,
        }
    }
}

/// The keys of either file that matter here. Other keys may be those of another release.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Keys {
    maintenance: Option<Maintenance>,
    dir: Option<PathBuf>,
}

/// The part of a node's record that matters here.
#[derive(Deserialize)]
struct NodeRecord {
    name: String,
}

/// The options for the maintainer of a process with this configuration file. The file of the machine's other role is beside it.
pub fn options(role: Role, config_file: Option<&Path>) -> Options {
    let Some(own) = config_file else { return Options { role, read_settings: None } };
    let master_file = if role == Role::Master { own.to_owned() } else { own.with_file_name("master.yaml") };
    let node_file = if role == Role::Node { own.to_owned() } else { own.with_file_name("node.yaml") };
    Options { role, read_settings: Some(Arc::new(move || settings(&master_file, &node_file))) }
}

/// A file that cannot be read allows nothing, because it may be the one that forbids.
fn settings(master_file: &Path, node_file: &Path) -> Settings {
    let master = read_keys(master_file);
    let node = read_keys(node_file);
    let mut settings = Settings { allowed: Allowed::None, allowed_without_agent: Allowed::None, node: None };
    if let (Ok(master), Ok(node)) = (&master, &node) {
        settings.allowed = allowed(master.as_ref(), node.as_ref());
        settings.allowed_without_agent = settings.allowed.min(allowed(master.as_ref(), None));
    }
    let node_dir = match node {
        Ok(keys) => keys.map(|keys| keys.dir.unwrap_or_else(|| NODE_DIR.into())),
        Err(_) => Some(NODE_DIR.into()),
    };
    Settings { node: node_dir.and_then(|dir| node_name(&dir)), ..settings }
}

fn read_keys(path: &Path) -> Result<Option<Keys>, Error> {
    if path.symlink_metadata().is_err() {
        return Ok(None);
    }
    crate::read(path).map(Some)
}

fn allowed(master: Option<&Keys>, node: Option<&Keys>) -> Allowed {
    let of_master = master.and_then(|keys| keys.maintenance).map(Allowed::from);
    // Administrators can already run privileged pods on a node.
    let of_node = node.map(|keys| keys.maintenance.map_or(Allowed::All, Allowed::from));
    of_master.into_iter().chain(of_node).min().unwrap_or(Allowed::Restart)
}

fn node_name(dir: &Path) -> Option<String> {
    let record: NodeRecord = serde_json::from_slice(&std::fs::read(dir.join("node.json")).ok()?).ok()?;
    Some(record.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings_of(directory: &Path, master: Option<&str>, node: Option<&str>) -> Settings {
        for (name, text) in [("master.yaml", master), ("node.yaml", node)] {
            if let Some(text) = text {
                std::fs::write(directory.join(name), format!("dir: {}\n{text}\n", directory.display())).unwrap();
            }
        }
        options(Role::Master, Some(&directory.join("master.yaml"))).read_settings.unwrap()()
    }

    #[test]
    fn stricter_file_counts_and_a_master_alone_accepts_no_programs() {
        for (master, node, expected) in [
            (Some("laterKey: 1"), None, Allowed::Restart),
            (Some("maintenance: all"), None, Allowed::All),
            (Some(""), Some(""), Allowed::All),
            (None, Some(""), Allowed::All),
            (Some("maintenance: restart"), Some(""), Allowed::Restart),
            (Some("maintenance: all"), Some("maintenance: none"), Allowed::None),
            (Some("maintenance: all"), Some("maintenance: nothing"), Allowed::None),
        ] {
            let directory = tempfile::tempdir().unwrap();
            assert_eq!(settings_of(directory.path(), master, node).allowed, expected, "{master:?} and {node:?}");
        }
    }

    #[test]
    fn file_of_an_agent_that_is_not_in_use_can_only_make_the_setting_stricter() {
        for (master, node, expected) in [
            ("", "", Allowed::Restart),
            ("", "maintenance: all", Allowed::Restart),
            ("", "maintenance: none", Allowed::None),
            ("maintenance: all", "", Allowed::All),
            ("maintenance: all", "maintenance: restart", Allowed::Restart),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let settings = settings_of(directory.path(), Some(master), Some(node));
            assert_eq!(settings.allowed_without_agent, expected, "{master:?} and {node:?}");
        }
    }

    #[test]
    fn node_has_the_name_with_which_it_joined() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(settings_of(directory.path(), Some(""), Some("name: configured")).node, None);
        std::fs::write(directory.path().join("node.json"), r#"{"name": "n1", "cluster": "c"}"#).unwrap();
        assert_eq!(settings_of(directory.path(), None, None).node.as_deref(), Some("n1"));
    }
}

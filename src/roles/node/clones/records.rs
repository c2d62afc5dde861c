//! The files by which a node's data directory knows where it has run, and whether it was refused.

use std::fs::{self, File, TryLockError};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use base::files::DiskError;
use objects::node_claims::{Claims, Location};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;

use crate::{Error, Settings};

const LAST_START: &str = "last-start.json";
/// The ids of a PC or VM, and of a board such as the Raspberry Pi.
const HARDWARE_IDS: [&str; 2] = ["/sys/class/dmi/id/product_uuid", "/sys/firmware/devicetree/base/serial-number"];

/// The circumstances of an agent's start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Start {
    pub location: Location,
    pub boot_id: String,
    /// The `name` of the configuration, which has no effect after the join.
    pub configured_name: Option<String>,
}

impl Start {
    /// The start of this process.
    pub fn current(settings: &Settings) -> Self {
        Self {
            location: location(&settings.dir, settings.address),
            boot_id: read_id("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
            configured_name: settings.is_name_configured.then(|| settings.name.clone()),
        }
    }

    /// The last start in `dir` that was allowed to run pods.
    pub fn last(dir: &Path) -> Option<Self> {
        configuration::read(&dir.join(LAST_START)).ok()
    }

    pub fn save(&self, dir: &Path) {
        if let Err(error) = configuration::write(&dir.join(LAST_START), self) {
            // A pod of this node may have filled its disk, and then the agent is needed all the more.
            warn!(%error, "failed to save the location of this node");
        }
    }

    /// Whether the data directory of `node` was given both another machine and another name since the `last` start.
    pub fn is_renamed_copy_of(&self, last: &Self, node: &str) -> bool {
        self.location.is_other_machine(&last.location)
            && self.configured_name != last.configured_name
            && self.configured_name.as_ref().is_some_and(|name| name != node)
    }
}

/// The file that exists once this machine was refused. It has the location of the machine that runs the node.
pub(super) fn refusal_path(dir: &Path) -> PathBuf {
    dir.join("refused.json")
}

/// Whether the node in `dir` was refused, or has last run on other hardware. Its Node and its certificates may then be in
/// use on another machine.
pub fn is_clone(dir: &Path) -> bool {
    let has_run_elsewhere = |last: Start| location(dir, last.location.address).is_other_machine(&last.location);
    refusal_path(dir).exists() || Start::last(dir).is_some_and(has_run_elsewhere)
}

/// The address of another machine that can still take its `node` back from the agent in `dir`.
pub fn senior_machine(dir: &Path, node: &Value) -> Option<IpAddr> {
    let own = Start::last(dir)?.location;
    Claims::of(node).senior().filter(|senior| senior.is_other_machine(&own)).map(|senior| senior.address)
}

/// Locks a data directory until the file is closed. A second agent there would be refused as a clone, and would stop the
/// containers of the first.
pub(crate) fn lock(dir: &Path) -> Result<File, Error> {
    let file = File::open(dir).map_err(DiskError::of("open", dir))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Error::DirectoryInUse(dir.to_owned())),
        // Some network file systems cannot lock a directory.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

fn location(dir: &Path, address: IpAddr) -> Location {
    let hardware = HARDWARE_IDS.into_iter().find_map(read_id).unwrap_or_default();
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    Location { hardware, dir: dir.display().to_string(), address }
}

fn read_id(path: &str) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim_end_matches(['\n', '\0']).to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_name_marks_a_copy_only_on_another_machine() {
        let start = |hardware: &str, host: u8, name: Option<&str>| Start {
            location: Location { hardware: hardware.into(), dir: "/data".into(), address: [10, 0, 0, host].into() },
            boot_id: String::new(),
            configured_name: name.map(str::to_owned),
        };
        let last = start("a", 1, Some("ignored"));
        for (current, expected) in [
            (start("b", 1, Some("new")), true),
            (start("a", 2, Some("new")), false),
            (start("b", 2, Some("ignored")), false),
            (start("b", 2, Some("node")), false),
            (start("b", 2, None), false),
        ] {
            assert_eq!(current.is_renamed_copy_of(&last, "node"), expected, "{current:?}");
        }
    }
}

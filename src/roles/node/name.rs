//! The check that no other machine uses this node's name. A cloned disk has the node's name and its certificate too,
//! and two agents of one name would both run every pod of that node.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use client::{Call, Client};
use serde_json::Value;
use tokio::time::Instant;
use tracing::warn;

use crate::Error;

/// The file with the boot id of this machine when the name was last checked.
const FILE: &str = "boot";
/// How long the masters may take to answer. Without an answer the agent starts all the same, for the sake of its pods.
const ASKING: Duration = Duration::from_secs(3);
/// How often the other machine's state is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until no other machine is alive under this name, at most for `patience`. Checks once in each boot of the
/// machine.
///
/// # Errors
/// [`Error::NameTaken`].
pub(crate) async fn claim(
    client: &Client,
    name: &str,
    address: IpAddr,
    dir: &Path,
    patience: Duration,
) -> Result<(), Error> {
    // Without a boot id machines cannot be told apart.
    let Ok(boot) = std::fs::read_to_string("/proc/sys/kernel/random/boot_id") else { return Ok(()) };
    let (boot, file, began) = (boot.trim(), dir.join(FILE), Instant::now());
    if std::fs::read_to_string(&file).is_ok_and(|known| known == boot) {
        return Ok(());
    }
    let path = format!("/api/v1/nodes/{name}");
    let mut told = false;
    loop {
        let node = match client.json(Call::get(&path).deadline(ASKING)).await {
            Ok(node) => node,
            // The name is free.
            Err(error) if error.is_not_found() => Value::Null,
            Err(error) => {
                warn!(%error, "failed to check for a duplicate node name, continuing");
                return Ok(());
            }
        };
        let Some(other) = alive_elsewhere(&node, boot, address) else { break };
        if began.elapsed() >= patience {
            return Err(Error::NameTaken { name: name.to_owned(), other, dir: dir.to_owned() });
        }
        if !told {
            warn!(name, other, "a node with this name is running on another machine, waiting for it to stop");
            told = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if let Err(error) = std::fs::write(&file, boot) {
        // A pod of this node may have filled its disk, and then the agent is needed all the more.
        warn!(%error, file = %file.display(), "failed to save the result of the node name check");
    }
    Ok(())
}

/// The address of another machine on which the node is alive: one with another boot id and another address. A node
/// whose condition Ready is Unknown is not alive.
fn alive_elsewhere(node: &Value, boot: &str, address: IpAddr) -> Option<String> {
    let status = &node["status"];
    let ready = status["conditions"].as_array()?.iter().find(|condition| condition["type"] == "Ready")?;
    let addresses = status["addresses"].as_array()?;
    let other = addresses.iter().find(|known| known["type"] == "InternalIP")?["address"].as_str()?;
    // A node of a local cluster lists its own address as external.
    let own = address.to_string();
    let is_own = addresses.iter().any(|known| known["address"].as_str() == Some(own.as_str()));
    let known = status["nodeInfo"]["bootID"].as_str().filter(|id| !id.is_empty())?;
    (ready["status"] != "Unknown" && known != boot && !is_own).then(|| other.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn name_conflict_needs_a_live_node_with_another_boot_id_and_address() {
        let node = |ready: &str, boot: &str| {
            json!({"status": {
                "conditions": [{"type": "DiskPressure", "status": "Unknown"}, {"type": "Ready", "status": ready}],
                "addresses": [{"type": "Hostname", "address": "n"}, {"type": "InternalIP", "address": "10.0.0.1"}],
                "nodeInfo": {"bootID": boot},
            }})
        };
        for (node, address, other) in [
            (node("True", "a"), "10.0.0.2", Some("10.0.0.1")),
            (node("False", "a"), "10.0.0.2", Some("10.0.0.1")),
            (node("Unknown", "a"), "10.0.0.2", None),
            (node("True", "b"), "10.0.0.2", None),
            (node("True", "a"), "10.0.0.1", None),
            (node("True", ""), "10.0.0.2", None),
            (Value::Null, "10.0.0.2", None),
        ] {
            let found = alive_elsewhere(&node, "b", address.parse().unwrap());
            assert_eq!(found.as_deref(), other, "{node} {address}");
        }
    }
}

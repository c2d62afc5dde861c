//! Finds the machine that an administrator names.

use crate::record::Machine;
use crate::text;

/// Returns the index of the machine with a master or a node of this name. `master/` or `node/` may precede the name.
pub fn find(machines: &[Machine], name: &str) -> Result<usize, String> {
    let master = name.strip_prefix("master/").unwrap_or(name);
    let node = name.strip_prefix("node/").unwrap_or(name);
    let by_master = machines.iter().position(|machine| machine.master.as_deref() == Some(master));
    let by_node = machines.iter().position(|machine| machine.node.as_deref() == Some(node));
    match (by_master, by_node) {
        (Some(first), Some(second)) if first != second => {
            Err(format!("Master {name} and node {name} are different machines: write master/{name} or node/{name}."))
        }
        (Some(index), _) | (None, Some(index)) => Ok(index),
        (None, None) => {
            let known: Vec<&str> = machines.iter().map(Machine::name).collect();
            Err(format!("Machine {} was not found. The machines are {}.", text::line(name), text::names(&known)))
        }
    }
}

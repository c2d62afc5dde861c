//! The record of the switch for encryption of pod traffic, and the nodes' part in it.
//!
//! The record is an object of a resource that the API does not serve, so no client can delete it. It exists only from
//! cluster level 2 on, and once an administrator has turned the switch.

use std::sync::{Arc, LazyLock};

use network_model::pod_encryption::{Member, Switch};
use objects::{Key, Kind, Object, lifecycle, time};
use serde::Deserialize;
use serde_json::{Value, json};
use state::{State, Stored};

/// Resource of the record. A group without a dot cannot be a custom resource's.
const RESOURCE: &str = "networkencryptions.barque";
const NAME: &str = "cluster";

static KIND: LazyLock<Kind> =
    LazyLock::new(|| Kind::undeclared("barque", "v1", "NetworkEncryption", "networkencryptions", false));

/// The key of the record.
pub fn record_key() -> Key {
    Key::new(RESOURCE, "", NAME)
}

/// The switch; `None` without a record.
pub fn switch(state: &State) -> Option<Switch> {
    struct Recorded(Option<Switch>);
    let read = |record: &Value| Switch::deserialize(&record["spec"]).ok();
    state.get(&record_key())?.summary(|record| Recorded(record.decode::<Value>().ok().as_ref().and_then(read))).0
}

/// The record of a switch, as the successor of the one in `state`.
///
/// # Errors
/// [`objects::Error`] when it is no valid object, which it always is.
pub fn record(state: &State, switch: Switch) -> Result<Object, objects::Error> {
    let uid = state.get(&record_key()).map_or_else(base::random::uid, |record| record.meta().uid.to_string());
    let mut record =
        json!({"apiVersion": KIND.api_version(), "kind": KIND.kind, "metadata": {"name": NAME}, "spec": switch});
    lifecycle::prepare_create(&KIND, &mut record, &uid, &time::format(base::clock::now()), "")
        .map_err(|status| objects::Error::Malformed(status.message))?;
    Object::new(&KIND, &record)
}

/// A Node, decoded once per revision.
pub fn member(node: &Stored) -> Arc<Member> {
    node.summary(|node| node.decode::<Value>().map(|node| Member::read(&node)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use network_model::pod_encryption;

    use objects::policy_enforcement::{AGENT_TOO_OLD, CONDITION};

    use super::*;

    #[test]
    fn old_agents_are_detected_by_the_network_policy_condition() {
        let node = json!({"status": {"conditions": [{"type": CONDITION, "status": "True", "reason": AGENT_TOO_OLD}]}});
        assert_eq!(Member::read(&node).role, pod_encryption::Role::TooOld);
    }
}

//! Check that the name of a joining node is free: two machines with one name would both run every pod that is bound to
//! it.

use access_model::Revocation;
use identity::{JoinToken, names, token};
use objects::{Key, Status};
use registry::access::records;
use serde_json::Value;
use state::State;
use store::Store;
use tokio::time::Instant;

/// Fails while a node of this name is alive. A node that was reinstalled can join again as soon as the old one is no
/// longer Ready.
///
/// # Errors
/// 409 with the address of the other node; 503 when the cluster cannot be asked.
pub async fn check_free(store: &Store, name: &str) -> Result<(), Status> {
    let deadline = Instant::now() + store::DEADLINE;
    let state = store.fresh(deadline).await.map_err(|error| Status::unavailable(error.to_string()))?;
    let node = state.get(&Key::new("nodes", "", name)).and_then(|stored| stored.to_value().ok());
    match node.as_ref().and_then(alive_at) {
        None => Ok(()),
        Some(address) => Err(Status::new(
            409,
            "Conflict",
            format!(
                "the name {name:?} is taken by a running node at {address}. Give this machine a different name \
                 (--name); if it is a reinstall of that node, stop the old agent and wait until the node is NotReady"
            ),
        )),
    }
}

/// Refuses a revoked node's return with a token that it may have had before.
///
/// # Errors
/// 401.
pub fn check_not_revoked(state: &State, name: &str, token: &JoinToken) -> Result<(), Status> {
    let secret = state.get(&Key::new("secrets", token::NAMESPACE, &token::secret_name(token.id())));
    let created = secret.map(|stored| stored.created).unwrap_or_default();
    let revocations = records::of_user::<Revocation>(state, &names::node_user(name));
    if revocations.iter().any(|one| !one.is_departure && registry::access::is_revoked_after(state, one, created)) {
        let message = format!("node {name} was revoked after this token was created: use `barque token create`");
        return Err(Status::new(401, "Unauthorized", message));
    }
    Ok(())
}

/// Address of a node, if it is alive: its agent reports the condition Ready as "True" or "False"; for a silent one the
/// leader sets "Unknown", and one that never reported has no such condition.
pub fn alive_at(node: &Value) -> Option<&str> {
    let mut conditions = node["status"]["conditions"].as_array()?.iter();
    let ready = conditions.find(|condition| condition["type"] == "Ready")?;
    matches!(ready["status"].as_str(), Some("True" | "False")).then_some(address(node).unwrap_or("an unknown address"))
}

/// The internal address of a node.
pub fn address(node: &Value) -> Option<&str> {
    let mut addresses = node["status"]["addresses"].as_array()?.iter();
    addresses.find(|address| address["type"] == "InternalIP")?["address"].as_str()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use objects::{Object, kind};
    use serde_json::json;
    use state::Change;
    use store::testing::DirectProposer;

    use super::*;

    #[tokio::test]
    async fn node_name_is_taken_while_its_ready_condition_is_true_or_false() {
        let (store, direct) = DirectProposer::start();
        check_free(&store, "n1").await.expect("the name is free");
        for (ready, taken) in [(None, false), (Some("True"), true), (Some("False"), true), (Some("Unknown"), false)] {
            let conditions: Vec<Value> =
                ready.iter().map(|status| json!({"type": "Ready", "status": status})).collect();
            let node = json!({
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "uid": "u"},
                "status": {"conditions": conditions, "addresses": [{"type": "InternalIP", "address": "10.0.0.7"}]},
            });
            let object = Object::new(kind::by_kind("v1", "Node").unwrap(), &node).unwrap();
            direct.write(vec![Change::Put { key: Key::new("nodes", "", "n1"), object: Arc::new(object) }]);
            let outcome = check_free(&store, "n1").await;
            assert_eq!(outcome.is_err(), taken, "{ready:?}");
            if let Err(refused) = outcome {
                assert!(refused.code == 409 && refused.message.contains("10.0.0.7"), "{}", refused.message);
            }
            check_free(&store, "n2").await.expect("another name");
        }
    }
}

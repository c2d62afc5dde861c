//! The protection of the records of replicated volumes.

use objects::Status;
use placement::claims::{REPLICAS, replicas};
use serde_json::Value;

use crate::Target;

const VOLUMES: &str = "persistentvolumes";

/// Refuses a client's change of a volume's record: an older one, as in an exported manifest, would name a stale copy.
pub(crate) fn check_update(target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    if target.kind.group.is_empty() && target.kind.plural == VOLUMES && replicas::changes_replication(old, new) {
        let reason = format!("only masters change the replicas of a volume: annotate its claim with {REPLICAS}=1 or 2");
        return Err(Status::forbidden("", VOLUMES, target.name.as_deref().unwrap_or_default(), reason));
    }
    Ok(())
}

//! Another pod of the database's node asks for an image that is larger than the disk of the engine.

use std::time::Duration;

use harness::registry::Repository;
use harness::{Cluster, Error};
use serde_json::json;

use super::{Engine, NODE, PATIENCE};

const POD: &str = "too-large";
/// The size of the image, and the room that the engine has left, in MiB.
const IMAGE_MIB: usize = 1_024;
const ROOM_MIB: u64 = 64;

/// The pod has to say why it does not start, and to go when it is deleted.
pub fn pull(cluster: &Cluster, engine: &Engine) -> Result<(), Error> {
    let mut repository = Repository::default();
    repository.add_zeros("large", IMAGE_MIB, Duration::ZERO);
    let image = format!("--image={}/team/app:large", repository.serve(None)?);
    // With so little room the node may have disk pressure already, and then admits only critical pods.
    let spec =
        json!({"nodeName": NODE, "priorityClassName": "system-node-critical", "terminationGracePeriodSeconds": 1});
    let placed = format!("--overrides={}", json!({"spec": spec}));
    engine.limit_room(Some(ROOM_MIB))?;
    cluster.kubectl(&["run", POD, &image, &placed])?;
    cluster.wait("the reason in the pod's status", PATIENCE, || {
        let told = cluster.kubectl(&["get", "pod", POD, "-o", "jsonpath={.status.containerStatuses[0].state}"])?;
        if told.contains("no space left on device") { Ok(Some(())) } else { Err(Error::Answer(told)) }
    })?;
    engine.limit_room(None)?;
    cluster.kubectl(&["delete", "pod", POD, "--timeout=60s"]).map(drop)
}

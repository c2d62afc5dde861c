//! The database's volume moves to another node and back, while one of the processes that move it is killed.

use std::time::Duration;

use harness::{Cluster, Error};

use super::{NODE, PATIENCE, POD, ROWS, Writer, crash, node, volume_name};

/// The other node. Its volumes lie on the machine's own disk, which may be unable to clone files.
const OTHER: &str = "node-2";
/// A process is killed within this time after a move is asked for, in milliseconds: about as long as one takes.
const KILLED_WITHIN_MS: u64 = 3_000;

/// Moves the volume away and back. After each move only the new node may have its image.
pub fn there_and_back(cluster: &Cluster, writer: &Writer) -> Result<(), Error> {
    let image = format!("agent/volumes/{}.img", volume_name(cluster)?);
    let has_image = |node: &str| cluster.dir().join(node).join(&image).exists();
    for (from, to) in [(NODE, OTHER), (OTHER, NODE)] {
        let victims =
            [(from, node(cluster, from)?.pid), (to, node(cluster, to)?.pid), ("the leader", cluster.leader()?.pid)];
        let (victim, pid) = victims[rand::random_range(0..victims.len())];
        let delay = Duration::from_millis(rand::random_range(0..KILLED_WITHIN_MS));
        eprintln!("  moving to {to}; {victim} is killed after {delay:?}");
        cluster.kubectl(&[
            "annotate",
            "--overwrite",
            "pvc",
            &format!("data-{POD}"),
            &format!("volumes.barque/move-to={to}"),
        ])?;
        std::thread::sleep(delay);
        crash(cluster, pid)?;
        cluster.wait(&format!("the database and its only image on {to}"), PATIENCE, || {
            let seen = cluster.kubectl(&["get", "pod", POD, "-o", "jsonpath={.status.phase} {.spec.nodeName}"])?;
            Ok((seen == format!("Running {to}") && has_image(to) && !has_image(from)).then_some(()))
        })?;
        writer.wait(cluster, ROWS, PATIENCE)?;
    }
    Ok(())
}

//! Flipped bits in snapshots. A snapshot is read only to be sent, so a master is made to need one. The leader must
//! replace its damaged file, and needs no repair for that.

use harness::{Error, wait_paced};
use rand::rngs::StdRng;

use super::Flaw;
use super::flipped_bits::{ATTEMPTS, Moment};
use super::promises::{self, COVERAGE, PATIENCE, QUESTION};
use super::traffic::Traffic;
use crate::Fleet;
use crate::fleet::{FileKind, SNAPSHOT_EVERY, wait};

pub const RULE: &str = "damaged snapshots";

/// Logged by a master that fails to load or to verify its snapshot.
const REJECTED_MESSAGE: &str = "the latest snapshot, building a new one";
/// Writes between two looks at the masters' snapshots.
const BATCH: usize = 20;

/// Damages the newest snapshot of all masters but one, which needs it and must catch up.
pub async fn inflict(
    fleet: &mut Fleet,
    moment: Moment,
    traffic: &Traffic,
    random: &mut StdRng,
    flaw: Option<Flaw>,
) -> Result<(), Error> {
    for _ in 0..ATTEMPTS {
        // The leader, because it may keep its log for a follower that has had a snapshot lately. Its successor does not.
        let (lagging, _) = fleet.leader().await?;
        fleet.kill(lagging)?;
        let others = fleet.others(lagging);
        purge_logs(fleet, &others).await?;

        // Otherwise the next snapshot would soon replace the damaged one.
        let _paused = traffic.pause().await;
        let before = rejections(fleet)?;
        if moment == Moment::Stopped {
            others.iter().try_for_each(|host| fleet.kill(*host))?;
        }
        for host in &others {
            fleet.flip_bits(*host, FileKind::Snapshot, random)?;
        }
        fleet.clear_faults()?;
        if flaw == Some(Flaw::UnsentSnapshot) {
            others.iter().try_for_each(|other| fleet.world().part(lagging, *other))?;
        }
        let client = fleet.client(lagging)?;
        let written = async || promises::write(&client, QUESTION).await.map(Some);
        let caught_up = wait_paced("a write through the master that needs a snapshot", 2 * PATIENCE, written);
        caught_up.await.map_err(Error::breaks(RULE))?;
        fleet.all_ready().await.map_err(Error::breaks(RULE))?;
        if rejections(fleet)? > before {
            return Ok(());
        }
    }
    Err(Error::broken(COVERAGE, format!("no master has rejected its damaged snapshot in {ATTEMPTS} attempts")))
}

/// Writes until these masters have dropped all entries that their logs have now.
async fn purge_logs(fleet: &Fleet, hosts: &[usize]) -> Result<(), Error> {
    let client = fleet.client(hosts[0])?;
    let last = wait("a write", PATIENCE, async || {
        promises::write(&client, QUESTION).await?;
        Ok(fleet.status(hosts[0]).await?["last_log"].as_u64())
    })
    .await?;
    wait("two snapshots on each running master", 3 * PATIENCE, async || {
        for _ in 0..BATCH {
            promises::write(&client, QUESTION).await?;
        }
        let views = futures::future::join_all(hosts.iter().map(|host| fleet.view(*host))).await;
        Ok(views
            .iter()
            .all(|view| view.as_ref().is_some_and(|view| view.snapshot > last + SNAPSHOT_EVERY))
            .then_some(()))
    })
    .await
}

/// How often the masters have rejected a snapshot of their own.
fn rejections(fleet: &Fleet) -> Result<usize, Error> {
    (0..fleet.len()).map(|host| Ok(fleet.log(host)?.matches(REJECTED_MESSAGE).count())).sum()
}

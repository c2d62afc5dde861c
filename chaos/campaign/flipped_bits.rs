//! Flipped bits in a master's database. It must repair itself and vote again, or be unharmed.
//!
//! One bit is flipped in the MANIFEST, in the write-ahead log or in each table file. A master reads the first two only
//! at a start, so it is restarted after such a flip. The campaign clears the master's record of repairs before the
//! hourly limit applies.

use std::time::Duration;

use client::Call;
use harness::{Error, wait_paced};
use rand::RngExt;
use rand::rngs::StdRng;
use testkit::Wait;

use super::promises::{self, COVERAGE, PATIENCE, QUESTION, SOME_WRITES};
use super::traffic::Traffic;
use super::{Flaw, integrity};
use crate::Fleet;
use crate::fleet::{FileKind, Flip};

pub const RULE: &str = "repair";
/// A flip can hit data that is never read again, so the fault is repeated up to this many times.
pub const ATTEMPTS: usize = 3;

/// A master postpones further repairs within an hour.
const REPAIRS_MAX: usize = 3;
/// For a repair, or for the pauses before two passes of the scrub.
const REPAIRED_WITHIN: Duration = Duration::from_secs(45);
/// The rate at which the scrub reads.
const SCRUB_BYTES_PER_SECOND: u64 = 1 << 20;
const POLL_EVERY: Duration = Duration::from_millis(200);

/// The state of a master at the moment of a flip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Moment {
    /// It was stopped or killed.
    Stopped,
    /// It runs.
    Running,
}

/// Damages files of one master until it is repaired, and checks that the cluster can rely on it again.
pub async fn inflict(
    fleet: &mut Fleet,
    host: usize,
    (kind, moment): (FileKind, Moment),
    traffic: &Traffic,
    random: &mut StdRng,
    flaw: Option<Flaw>,
) -> Result<(), Error> {
    integrity::check_logs(fleet, None)?;
    for attempt in 0..ATTEMPTS {
        // A start moves the write-ahead log into new table files, whose rows are in use.
        let needs_tables = kind == FileKind::Table && (attempt > 0 || fleet.files(host, kind)?.is_empty());
        if needs_tables || fleet.repairs(host)? >= REPAIRS_MAX {
            fleet.stop(host).await?;
            fleet.delete_repair_record(host)?;
            fleet.launch(host)?;
            fleet.ready(host).await?;
        }
        let repairs = fleet.repairs(host)?;
        let flips = damage(fleet, host, (kind, moment), traffic, random, flaw).await?;
        if await_repair_or_scrub(fleet, host, repairs).await? {
            await_agreement(fleet).await?;
            integrity::check_logs(fleet, (flaw != Some(Flaw::NeedlessRepair)).then_some(host))?;
            promises::secret_opens(fleet).await?;
            return check_vote(fleet, host, traffic).await;
        }
        // Otherwise a compaction could find the damage during a later fault.
        flips.iter().try_for_each(Flip::undo)?;
        await_agreement(fleet).await?;
    }
    Err(Error::broken(
        COVERAGE,
        format!("master {} has noticed none of {ATTEMPTS} flips in its {}", host + 1, kind.name()),
    ))
}

/// Flips bits, and leaves the master running in a process that will read them.
async fn damage(
    fleet: &mut Fleet,
    host: usize,
    (kind, moment): (FileKind, Moment),
    traffic: &Traffic,
    random: &mut StdRng,
    flaw: Option<Flaw>,
) -> Result<Vec<Flip>, Error> {
    let mut flips = Vec::new();
    if moment == Moment::Running {
        flips = fleet.flip_bits(host, kind, random)?;
        if kind == FileKind::Table {
            return Ok(flips);
        }
        // The other files are read only at a start. Until then the master appends to them.
        traffic.await_writes(SOME_WRITES).await?;
    }
    if random.random() { fleet.kill(host) } else { fleet.stop(host).await }?;
    if moment == Moment::Stopped {
        flips = fleet.flip_bits(host, kind, random)?;
    }
    if flaw == Some(Flaw::NoRepair) {
        fleet.delete_repair_record(host)?;
    }
    fleet.launch(host)?;
    Ok(flips)
}

/// Waits until a master has more than so many `repairs` (true), or has scrubbed all its files without one (false).
async fn await_repair_or_scrub(fleet: &mut Fleet, host: usize, repairs: usize) -> Result<bool, Error> {
    let mut bytes = 0;
    for kind in [FileKind::Table, FileKind::WriteAheadLog] {
        // The directory is missing for a moment if the repair has begun.
        bytes += fleet.files(host, kind).unwrap_or_default().iter().map(|(_, bytes)| bytes).sum::<u64>();
    }
    let patience = REPAIRED_WITHIN + Duration::from_secs(4 * bytes / SCRUB_BYTES_PER_SECOND);
    let mut first_count = None;
    let mut outcome = async || {
        if let Err(ended) = fleet.none_ended() {
            return Err(Error::broken(RULE, ended.to_string()));
        }
        if fleet.repairs(host)? > repairs {
            return Ok(Some(true));
        }
        let Some(count) = scrubs(fleet, host).await else { return Ok(None) };
        // The first pass that ends may have begun before the flip.
        let is_scrubbed = count >= *first_count.get_or_insert(count) + 2;
        let is_sound =
            async || fleet.status(host).await.is_ok_and(|status| integrity::damaged_member(&status).is_none());
        Ok((is_scrubbed && is_sound().await).then_some(false))
    };
    let what = format!("a repair of master {}, or a scrub without findings", host + 1);
    let waited = Wait::new(&what).within(patience).every(POLL_EVERY).poll_async(async || outcome().await.transpose());
    waited.await.map_err(Error::from).map_err(Error::breaks(RULE))?
}

/// The passes of the scrub that a master's process has completed.
async fn scrubs(fleet: &Fleet, host: usize) -> Option<u64> {
    let metrics = fleet.client(host).ok()?.request(Call::get("/metrics").deadline(QUESTION)).await.ok()?;
    let text = String::from_utf8_lossy(&metrics.body);
    text.lines().find_map(|line| line.strip_prefix("barque_state_scrubs_total ")?.parse().ok())
}

/// Waits until every master has the digest of a majority, and none is reported as damaged or without its vote.
async fn await_agreement(fleet: &Fleet) -> Result<(), Error> {
    for host in 0..fleet.len() {
        let what = format!("agreement on master {}", host + 1);
        let agrees = wait_paced(&what, REPAIRED_WITHIN, async || {
            let status = fleet.status(host).await?;
            if let Some(member) = integrity::damaged_member(&status) {
                return Err(Error::Answer(format!("it reports {member}")));
            }
            Ok((status["agreed_at"].is_u64() && status["rolled_back"] != true).then_some(()))
        });
        agrees.await.map_err(Error::breaks(RULE))?;
    }
    Ok(())
}

/// Kills the leader and as many others as leave a bare majority. No election and no write succeeds without `host` then.
async fn check_vote(fleet: &mut Fleet, host: usize, traffic: &Traffic) -> Result<(), Error> {
    let (leader, _) = fleet.leader().await?;
    let mut others = fleet.others(host);
    others.sort_by_key(|other| *other != leader);
    others.into_iter().take((fleet.len() - 1) / 2).try_for_each(|other| fleet.kill(other))?;
    let client = fleet.client(host)?;
    let written = async || promises::write(&client, QUESTION).await.map(Some);
    wait_paced("a write that needs the repaired master", PATIENCE, written).await.map_err(Error::breaks(RULE))?;
    traffic.await_writes(SOME_WRITES).await.map(drop).map_err(Error::breaks(RULE))
}

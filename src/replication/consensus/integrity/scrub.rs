//! Reads the database slowly and continuously, and compares its rows with the state in memory. Of the
//! log and the vote only the checksums are verified.
//!
//! Neither applying nor the log writer waits for the scrub, so a row may be written between the copy of the state and
//! the read. A difference counts only if a second attempt finds it again: a row never returns to an earlier value.

use std::sync::Arc;
use std::time::Duration;

use database::engine::Family;
use database::{Page, Storage};
use state::State;
use state::damage::{Damage, Stage};
use state::scrub::{Difference, StoredRows};
use tokio::sync::Mutex;
use tracing::{error, info, warn};

use super::findings::Findings;
use crate::counters::{Counters, count};
use crate::raft_storage::writer::{Job, Writer, table_from};
use crate::{Error, Limits};

/// The rate of reading.
const BYTES_PER_SECOND: u64 = 1 << 20;

/// What the scrub needs.
pub struct Scrub {
    pub id: u64,
    pub storage: Storage,
    pub writer: Writer,
    /// Locked by the state machine until the rows of its changes are queued.
    pub state: Arc<Mutex<State>>,
    pub limits: Limits,
    pub findings: Arc<Findings>,
    pub counters: Arc<Counters>,
}

impl Scrub {
    /// Scrubs until it is dropped.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(self.limits.scrub_pause).await;
            let reason = match self.pass().await {
                Ok(()) => None,
                Err(error) if error.damage().is_some() => error.damage(),
                Err(error) => {
                    warn!(%error, "failed to scrub the database, retrying");
                    continue;
                }
            };
            match (&reason, self.findings.damage(self.id)) {
                (Some(reason), None) => error!(reason, "the scrub has found damage; run `barque status`"),
                (None, Some(_)) => info!("the damaged data has been overwritten, and the scrub finds no more"),
                _ => {}
            }
            self.findings.record_damage(self.id, reason.map(|reason| Damage { reason, stage: Stage::Serving }));
            count(&self.counters.scrubs);
        }
    }

    /// Reads everything once, from the disk.
    async fn pass(&self) -> Result<(), Error> {
        let storage = self.storage.clone();
        base::spawn_blocking(move || storage.drop_cache()).await.map_err(|error| Error::Stopped(error.to_string()))?;
        for family in Family::all() {
            let mut after = Vec::new();
            loop {
                let (mut page, differences) = self.check(family, &after).await?;
                if !differences.is_empty() {
                    let (_, again) = self.check(family, &after).await?;
                    if let Some(difference) = again.iter().find(|difference| differences.contains(difference)) {
                        return Err(Error::Damaged(difference.to_string()));
                    }
                }
                match page.items.pop() {
                    Some((key, _)) if !page.is_last => after = key,
                    _ => break,
                }
            }
        }
        Ok(())
    }

    /// Reads one page, and waits for as long as the rate demands.
    async fn check(&self, family: Family, after: &[u8]) -> Result<(Page, Vec<Difference>), Error> {
        let compared = match family {
            Family::Rows(table) => {
                let state = self.state.lock().await.complete_copy();
                self.writer.complete(Job::Barrier).await.map_err(|error| Error::Stopped(error.to_string()))?;
                Some((table_from(table), state))
            }
            _ => None,
        };
        let (storage, after, bytes_max) = (self.storage.clone(), after.to_vec(), self.limits.scrub_page_bytes);
        let checked = base::spawn_blocking(move || {
            // The rows of a snapshot that was just installed are left to the next pass.
            let Some(page) = storage.read_page(family, &after, bytes_max)? else { return Ok(Default::default()) };
            let rows = |table| StoredRows { table, after: &after, rows: &page.items, is_last: page.is_last };
            let differences = compared.map(|(table, state)| state.differences(rows(table))).transpose()?;
            Ok::<_, Error>((page, differences.unwrap_or_default()))
        });
        let (page, differences) = checked.await.map_err(|error| Error::Stopped(error.to_string()))??;
        tokio::time::sleep(Duration::from_micros(page.bytes as u64 * 1_000_000 / BYTES_PER_SECOND)).await;
        Ok((page, differences))
    }
}

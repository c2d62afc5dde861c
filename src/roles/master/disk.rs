//! Free space on the disk of the data folder.
//!
//! All masters write the same, so their disks fill up together. A master whose disk is full ends; when all do, nothing
//! can be deleted either. So writes that make the state grow are refused while a reserve is still free: once so
//! many masters have little disk space left that the others would be no quorum. One small disk of three stops only its
//! own master.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::Stopping;
use base::metrics::Exposition;
use consensus::Consensus;
use database::CompactionSpace;
use database::snapshot::Snapshots;
use health::capacity::{margin, reserve};
use nix::sys::statvfs::statvfs;
use store::Store;
use tokio::time::Instant;
use tracing::{info, warn};

/// Interval between checks: a fast disk fills a part of the smallest reserve in this time.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Part of the reserve that the state may always use: a cluster with little data works on, whatever else fills the
/// disk.
const STATE_PART: u64 = 16;
/// A snapshot that has not grown for this long is abandoned, as when its sender has died. Another one needs its own space.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// Size and free space of the disk, as last measured.
#[derive(Default)]
pub struct Disk {
    dir: PathBuf,
    free: AtomicU64,
    size: AtomicU64,
    /// What the next compaction needs, in bytes.
    compaction: AtomicU64,
    /// The same for the next snapshot, which is complete before the previous one is removed.
    snapshot: AtomicU64,
    /// How much of that snapshot is on the disk already.
    snapshot_written: AtomicU64,
}

/// The size of the snapshot that is being written, and when it last changed. Pure: time is passed in.
struct Progress {
    bytes: u64,
    changed: Instant,
}

impl Progress {
    /// Returns the bytes that count as written.
    fn update(&mut self, bytes: u64, now: Instant) -> u64 {
        if bytes != self.bytes {
            *self = Self { bytes, changed: now };
        }
        if now < self.changed + ABANDONED_AFTER { bytes } else { 0 }
    }
}

/// What the free space means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Normal,
    /// A warning is logged.
    Filling,
    /// Less is free than the reserve.
    Pressure,
}

/// The level for so much free space. A level ends only with a quarter more room than it began with, so that it does not
/// flap. Pure.
fn level(free: u64, reserve: u64, margin: u64, before: Level) -> Level {
    let below = |level: Level, bound: u64| free < if before >= level { bound + bound / 4 } else { bound };
    if below(Level::Pressure, reserve) {
        Level::Pressure
    } else if below(Level::Filling, reserve + margin) {
        Level::Filling
    } else {
        Level::Normal
    }
}

impl Disk {
    /// The disk that holds a folder.
    pub fn of(dir: &Path) -> Arc<Self> {
        let disk = Self { dir: dir.to_owned(), ..Self::default() };
        disk.measure();
        Arc::new(disk)
    }

    /// Free space and size, in bytes.
    pub fn seen(&self) -> (u64, u64) {
        (self.free.load(Ordering::Relaxed), self.size.load(Ordering::Relaxed))
    }

    /// The reserve for the log, compactions and snapshots.
    pub fn reserve(&self) -> u64 {
        reserve(self.seen().1, self.compaction(), self.snapshot(), self.snapshot_written())
    }

    /// Measures the free space beyond the reserve.
    pub fn spare_bytes(&self) -> u64 {
        self.measure();
        let (free, _) = self.seen();
        free.saturating_sub(self.reserve())
    }

    /// See [`margin`].
    pub fn margin(&self) -> u64 {
        margin(self.seen().1)
    }

    /// What the next compaction needs, in bytes.
    pub fn compaction(&self) -> u64 {
        self.compaction.load(Ordering::Relaxed)
    }

    /// What the next snapshot needs, in bytes.
    pub fn snapshot(&self) -> u64 {
        self.snapshot.load(Ordering::Relaxed)
    }

    /// How much of that snapshot is on the disk already, in bytes.
    pub fn snapshot_written(&self) -> u64 {
        self.snapshot_written.load(Ordering::Relaxed)
    }

    /// Measures the disk; `false` when that fails.
    pub fn measure(&self) -> bool {
        let Ok(stat) = statvfs(&self.dir) else { return false };
        let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
        self.free.store(bytes(stat.blocks_available()), Ordering::Relaxed);
        self.size.store(bytes(stat.blocks()), Ordering::Relaxed);
        true
    }

    /// Metrics in the Prometheus text format.
    pub fn metrics(&self) -> String {
        let (free, size) = self.seen();
        let mut text = Exposition::default();
        text.gauge("barque_disk_free_bytes", "Free space on the disk of the data directory", free);
        text.gauge("barque_disk_size_bytes", "Size of that disk", size);
        text.into_families()
    }
}

impl backups::local::DiskSpace for Disk {
    fn free(&self) -> u64 {
        self.seen().0
    }

    fn reserve(&self) -> u64 {
        Disk::reserve(self)
    }

    fn margin(&self) -> u64 {
        Disk::margin(self)
    }

    fn refresh(&self) {
        self.measure();
    }
}

/// Checks the disk until `stopping`: reports its pressure to consensus, and limits the growth of the state while too
/// many masters have pressure.
pub async fn watch(
    disk: Arc<Disk>,
    compaction: CompactionSpace,
    snapshots: Snapshots,
    consensus: Arc<Consensus>,
    store: Store,
    stopping: Stopping,
) {
    let mut now = Level::Normal;
    let mut progress = Progress { bytes: 0, changed: Instant::now() };
    loop {
        let (measured, compaction, snapshots) = (Arc::clone(&disk), compaction.clone(), snapshots.clone());
        let measuring = base::spawn_blocking(move || {
            measured.compaction.store(compaction.bytes(), Ordering::Relaxed);
            // Before and after, because the snapshot may grow or end meanwhile.
            let before = snapshots.transient_bytes();
            measured.measure().then(|| before.max(snapshots.transient_bytes()))
        });
        if let Ok(Some(written)) = measuring.await {
            disk.snapshot.store(snapshot_bytes(&store), Ordering::Relaxed);
            disk.snapshot_written.store(progress.update(written, Instant::now()), Ordering::Relaxed);
            let next = level(disk.seen().0, disk.reserve(), disk.margin(), now);
            if next > now {
                report(&disk, next);
            }
            now = next;
            consensus.set_disk_pressure(now == Level::Pressure);
        }
        limit_growth(&disk, consensus.cluster_has_disk_pressure(), &store);
        if !stopping.sleep(CHECK_EVERY).await {
            return;
        }
    }
}

/// An estimate of a snapshot's size.
fn snapshot_bytes(store: &Store) -> u64 {
    let state = store.current();
    state.bytes() + state.history_size().1 + state.journal().bytes()
}

fn report(disk: &Disk, level: Level) {
    let (dir, free_mib, reserve_mib) = (disk.dir.display(), disk.seen().0 >> 20, disk.reserve() >> 20);
    match level {
        Level::Pressure => warn!(
            %dir, free_mib, reserve_mib,
            "disk is nearly full; free up space. If most masters are affected, writes that grow the state are rejected"
        ),
        _ => warn!(%dir, free_mib, reserve_mib, "disk is filling up; free up space or enlarge it"),
    }
}

fn limit_growth(disk: &Disk, pressure: bool, store: &Store) {
    if pressure && !store.has_disk_pressure() {
        let at = store.current().bytes().max(disk.reserve() / STATE_PART);
        store.limit_for_disk_pressure(Some(at));
        warn!("disks of most masters are nearly full, rejecting writes that grow the state");
    } else if !pressure && store.has_disk_pressure() {
        store.limit_for_disk_pressure(None);
        info!("disk space recovered, accepting all writes again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_pressure_levels_have_hysteresis() {
        let mut now = Level::Normal;
        let seen = [250, 200, 199, 240, 250, 199, 100, 99, 124, 125, 240, 99, 300].map(|free| {
            now = level(free, 100, 100, now);
            now
        });
        use Level::{Filling, Normal, Pressure};
        let expected = [
            Normal, Normal, Filling, Filling, Normal, Filling, Filling, Pressure, Pressure, Filling, Filling, Pressure,
            Normal,
        ];
        assert_eq!(seen, expected);
    }

    fn reserve_mib(size_mib: u64, compaction_mib: u64) -> u64 {
        Disk { size: (size_mib << 20).into(), compaction: (compaction_mib << 20).into(), ..Disk::default() }.reserve()
            >> 20
    }

    #[test]
    fn reserved_space_grows_with_disk_size() {
        assert_eq!([100, 512, 4_096, 100_000].map(|size| reserve_mib(size, 0)), [50, 128, 512, 1_024]);
    }

    #[test]
    fn small_disks_reserve_space_for_a_compaction() {
        assert_eq!([100, 640, 2_048, 4_096].map(|size| reserve_mib(size, 300)), [50, 320, 428, 512]);
    }

    #[test]
    fn reserve_has_space_for_a_large_snapshot_beside_a_compaction() {
        let [size, compaction, snapshot] = [100_000_u64, 400, 2_048].map(|mib| AtomicU64::new(mib << 20));
        assert_eq!(Disk { size, compaction, snapshot, ..Disk::default() }.reserve() >> 20, 128 + 400 + 2_048);
    }

    #[test]
    fn written_part_of_a_snapshot_is_not_reserved_again() {
        let mib = |size: u64, snapshot: u64, written: u64| reserve(size << 20, 0, snapshot << 20, written << 20) >> 20;
        assert_eq!([0, 500, 2_000].map(|written| mib(100_000, 2_000, written)), [2_128, 1_628, 128]);
        assert_eq!([0, 300, 900].map(|written| mib(100_000, 300, written)), [1_024, 724, 724]);
        assert_eq!([0, 100, 300].map(|written| mib(640, 300, written)), [320, 220, 128], "the log keeps its part");
        assert_eq!(mib(100, 30, 30), 50);
    }

    #[test]
    fn snapshot_counts_as_written_until_it_is_committed_or_abandoned() {
        let folder = tempfile::tempdir().unwrap();
        let storage = database::Storage::open(folder.path()).unwrap();
        let (snapshots, start) = (storage.snapshots(), Instant::now());
        let mut progress = Progress { bytes: 0, changed: start };
        let mut at = |seconds| progress.update(snapshots.transient_bytes(), start + Duration::from_secs(seconds));
        let complete = snapshots.create().unwrap().finish().unwrap();
        assert!(at(0) > 0);
        snapshots.commit(&complete).unwrap();
        assert_eq!(at(1), 0);
        let (_, received) = snapshots.create_temporary().unwrap();
        received.write_at(&[0; 10], 0).unwrap();
        assert_eq!([at(100), at(159), at(160)], [10, 10, 0]);
        received.write_at(&[0; 10], 10).unwrap();
        assert_eq!(at(161), 20);
    }

    #[test]
    fn warning_clears_on_a_disk_of_which_half_is_reserved() {
        let size = 240 << 20;
        let at = |free: u64| level(free << 20, reserve(size, 0, 0, 0), margin(size), Level::Filling);
        assert_eq!([119, 149, 200].map(at), [Level::Pressure, Level::Filling, Level::Normal]);
    }

    #[test]
    fn disk_size_and_free_space_are_measured() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Disk::of(folder.path());
        let (free, size) = disk.seen();
        assert!(free <= size && size > 0, "{free} of {size}");
        assert!(disk.metrics().contains(&format!("\nbarque_disk_size_bytes {size}\n")));
        assert!(!Disk { dir: folder.path().join("none"), ..Disk::default() }.measure());
    }
}

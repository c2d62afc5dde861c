//! All calls to DRBD 8.4, the kernel module that copies a replicated volume to a second node, and to its tools.
//!
//! [`devices`] reads the state of all devices from `/proc/drbd`, and [`Device`] changes one with `drbdsetup`.
//! `chaos/simulator/replicas/drbd.scenarios` states what the replication protocol assumes of them.
//!
//! The device `/dev/drbdN` has the *minor* number N. It sits on two loop devices: one for the volume's image file, and one
//! for DRBD's metadata. Its *peer* is the volume's device on the other node.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use distribution::{Distribution, Module, Package};
use replica_model::api::PORTS;
use replica_model::drbd::{Connection, DiskState, Status};

use crate::programs::{run, run_locked};

const PROC: &str = "/proc/drbd";
/// DRBD names each generation of the data by a UUID. New metadata has this one, apart from the lowest bit, which is the role.
const UUID_JUST_CREATED: u64 = 4;
/// The lowest rate of a resynchronization that DRBD accepts, in KiB/s.
const RATE_KIB_MIN: u64 = 250;
/// While pods use the disk, DRBD slows a resynchronization down to this fraction of its rate.
const BUSY_RATE_DIVISOR: u64 = 6;
/// A silent peer is given up after 5 s, and one whose disk hangs after 30 s. The timeouts are in tenths of a second.
const NET_OPTIONS: &str = "--protocol=C --cram-hmac-alg=sha256 --csums-alg=sha256 --ping-int=2 --ping-timeout=30 \
                           --timeout=60 --ko-count=5 --connect-int=2 --socket-check-timeout=5";
const DISK_OPTIONS: &str = "--fencing=resource-and-stonith --on-io-error=detach --c-fill-target=1M";

/// The two ends of a connection: this node's address, and then the peer's.
pub(crate) type Addresses = [SocketAddr; 2];

/// Why a call to DRBD failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DrbdError {
    /// The machine has no usable DRBD. See [`drbd_version`].
    #[error("{0}")]
    Unavailable(String),
    #[error("failed to read {PROC}: {0}")]
    ListDevices(io::Error),
    #[error("failed to set DRBD's usermode_helper: {0}")]
    SetHelper(io::Error),
    /// A program such as `drbdsetup` has failed, with this message.
    #[error("{0}")]
    Program(String),
    #[error("unexpected output of drbdsetup get-gi: {0}")]
    ParseGeneration(String),
}

/// The facts about a device that only the UUIDs in its metadata show.
pub(crate) struct Generation {
    /// Whether the metadata is unchanged since it was created.
    pub is_blank: bool,
    /// Whether the device has begun a data generation that its peer lacks.
    pub is_new: bool,
}

/// A device in `/proc/drbd`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Listed {
    /// [`Status::has_new_generation`] is always false here: see [`Device::generation`].
    pub status: Status,
    /// The progress of the resynchronization that it receives, in steps of ten.
    pub percent: Option<u8>,
    /// Whether it compares all blocks with its peer's.
    pub is_comparing: bool,
    /// How much its bitmap marks as different from the peer's.
    pub differing_kib: u64,
    /// How many of its requests the peer has not answered.
    pub unanswered: u64,
    /// The data that it has sent and received on this connection.
    pub traffic_kib: u64,
}

/// The requests to a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DiskActivity {
    /// How many were completed.
    pub completed: u64,
    /// Whether any is in progress.
    pub is_busy: bool,
}

impl DiskActivity {
    pub fn plus(self, other: Self) -> Self {
        Self { completed: self.completed.wrapping_add(other.completed), is_busy: self.is_busy || other.is_busy }
    }

    /// Reads a block device's `stat` file, which the kernel's `Documentation/block/stat.rst` describes.
    pub fn parse(stat: &str) -> Self {
        const READS: usize = 0;
        const WRITES: usize = 4;
        const IN_FLIGHT: usize = 8;
        const FLUSHES: usize = 15;
        let field = |index| stat.split_whitespace().nth(index).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
        let completed = [READS, WRITES, FLUSHES].into_iter().map(field).fold(0, u64::wrapping_add);
        Self { completed, is_busy: field(IN_FLIGHT) > 0 }
    }
}

/// Returns the requests of a DRBD device to its loop devices. Reads only counters, so it works while their disk hangs.
pub(crate) fn disk_activity(device: &str) -> DiskActivity {
    let read = |name: &String| fs::read_to_string(format!("/sys/block/{}/stat", name.trim_start_matches("/dev/")));
    let stats = related(device, "slaves").into_iter().filter_map(|name| read(&name).ok());
    stats.map(|stat| DiskActivity::parse(&stat)).fold(DiskActivity::default(), DiskActivity::plus)
}

/// Returns the version of this machine's DRBD. Loads no module.
///
/// # Errors
/// A message that says why the machine cannot have replicas, and what to do.
pub async fn drbd_version() -> Result<String, String> {
    let has_tools =
        ["/usr/sbin", "/sbin", "/usr/bin", "/usr/local/sbin"].iter().any(|it| Path::new(it).join("drbdsetup").exists());
    if !has_tools {
        return Err(format!("drbdsetup is missing: install {}", Distribution::detect().describe(Package::Drbd)));
    }
    match fs::read_to_string(PROC) {
        Ok(text) => check_version(&text),
        Err(_) => match run("modinfo", &["--field=version", "drbd"]).await {
            Ok(version) => check_version(&format!("version: {version}")),
            Err(_) => {
                Err(format!("the kernel has no module drbd: {}", Distribution::detect().module_remedy(Module::Drbd)))
            }
        },
    }
}

/// Returns the version in the text of `/proc/drbd`. Fails unless that is 8.4, and all listed devices are Barque's.
fn check_version(listing: &str) -> Result<String, String> {
    let version = listing.split_whitespace().nth(1).unwrap_or("of an unknown version");
    if !version.starts_with("8.4.") {
        let remedy = Distribution::detect().module_remedy(Module::Drbd);
        return Err(format!(
            "DRBD {version} is not supported: remove its package (drbd-dkms, kmod-drbd), and {remedy}"
        ));
    }
    match parse(listing).into_keys().find(|minor| !u16::try_from(*minor).is_ok_and(|minor| PORTS.contains(&minor))) {
        Some(minor) => {
            Err(format!("another program uses DRBD (/dev/drbd{minor}), and Barque would disable its handlers"))
        }
        None => Ok(version.to_owned()),
    }
}

/// Returns the configured devices, by minor number.
pub(crate) fn devices() -> Result<BTreeMap<u32, Listed>, DrbdError> {
    match fs::read_to_string(PROC) {
        Ok(text) => Ok(parse(&text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(DrbdError::ListDevices(error)),
    }
}

/// Whether the I/O of a device is suspended.
pub(crate) fn is_suspended(device: &str) -> bool {
    let minor = device.trim_start_matches("/dev/drbd").parse().ok();
    minor.and_then(|minor| devices().ok()?.remove(&minor)).is_some_and(|listed| listed.status.is_suspended)
}

/// Parses `/proc/drbd`. Each device has a line of states, followed by lines of counters:
///
/// ```text
/// 7801: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
///     ns:1 nr:2 pe:3 ep:1 wo:f oos:4
///     [=>...] sync'ed: 37.5% (4/8)K
/// ```
///
/// - `cs` is the connection. `ro` has the roles and `ds` the disks, each as this node's and the peer's.
/// - The flags at the end of that line begin with `s` while I/O is suspended.
/// - `ns` and `nr` are the KiB sent and received, `pe` the unanswered requests, and `oos` the KiB that are out of sync.
/// - `wo` is how writes are ordered, where `f` means by flushes.
fn parse(text: &str) -> BTreeMap<u32, Listed> {
    let mut all: BTreeMap<u32, Listed> = BTreeMap::new();
    for line in text.lines() {
        let field = |name: &str| line.split_once(name).and_then(|(_, rest)| rest.split_whitespace().next());
        if let Some(Ok(minor)) = line.split_once(": cs:").map(|(minor, _)| minor.trim().parse()) {
            let state = field("cs:").unwrap_or_default();
            let (disk, peer) = field("ds:").and_then(|both| both.split_once('/')).unwrap_or(("Diskless", ""));
            let connection = match state {
                "StandAlone" | "Unconfigured" => Connection::StandAlone,
                _ if ["Connected", "Sync", "BitMap", "Verify"].iter().any(|it| state.contains(it)) => {
                    Connection::Connected
                }
                _ => Connection::Connecting,
            };
            let is_comparing = state.starts_with("Verify");
            let is_settled = state == "Connected" || is_comparing;
            let status = Status {
                is_primary: line.contains("ro:Primary"),
                is_suspended: line.split_whitespace().last().is_some_and(|flags| flags.starts_with('s')),
                connection,
                disk: disk_state(disk).unwrap_or(DiskState::Inconsistent),
                // The peer's disk can still be listed as up to date while a resynchronization is being prepared.
                peer_disk: disk_state(peer).filter(|peer| is_settled || *peer != DiskState::UpToDate),
                has_new_generation: false,
            };
            let percent = (state == "SyncTarget").then_some(0);
            all.insert(minor, Listed { status, percent, is_comparing, ..Listed::default() });
        } else if let Some(last) = all.values_mut().next_back() {
            let number = |name: &str| field(name).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
            if field(" ns:").is_some() {
                last.differing_kib = number(" oos:");
                last.unanswered = number(" pe:");
                last.traffic_kib = number(" ns:").wrapping_add(number(" nr:"));
            }
            // After a failed flush, DRBD only stops flushing. Writes are no longer durable then, so the disk counts as lost.
            if field("wo:").is_some_and(|ordering| ordering != "f") {
                last.status.disk = DiskState::Diskless;
            }
            if let Some(percent) = field("sync'ed:").and_then(|it| it.split('.').next()?.parse::<u8>().ok()) {
                last.percent = last.percent.and(Some(percent / 10 * 10));
            }
        }
    }
    all
}

fn disk_state(name: &str) -> Option<DiskState> {
    match name {
        "Diskless" | "Failed" => Some(DiskState::Diskless),
        "Inconsistent" => Some(DiskState::Inconsistent),
        "Outdated" => Some(DiskState::Outdated),
        "Consistent" => Some(DiskState::Consistent),
        "UpToDate" => Some(DiskState::UpToDate),
        _ => None,
    }
}

/// Returns the size of the metadata for a volume: the least that DRBD accepts, and a bit for each 4 KiB.
pub(crate) fn metadata_bytes(bytes: u64) -> u64 {
    (1 << 20) + bytes.div_ceil(8 * 4096).next_multiple_of(4096)
}

/// Returns the size of a block device, or 0 if it does not exist.
pub(crate) fn device_bytes(device: &str) -> u64 {
    let sectors = fs::read_to_string(format!("/sys/block/{}/size", device.trim_start_matches("/dev/")));
    sectors.ok().and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0).saturating_mul(512)
}

/// Returns the DRBD device that sits on a loop device, if any.
pub(crate) fn holder(device: &str) -> Option<String> {
    related(device, "holders").into_iter().find(|holder| holder.starts_with("/dev/drbd"))
}

/// Whether a device is mounted anywhere, directly or through device-mapper. That ends after its last write-back.
pub(crate) fn is_mounted(device: &str) -> bool {
    let has_file_system =
        |kind: &str| Path::new("/sys/fs").join(kind).join(device.trim_start_matches("/dev/")).exists();
    has_file_system("ext4") || has_file_system("xfs") || !related(device, "holders").is_empty()
}

/// Returns the block devices that sysfs lists below a device (`slaves`), or on top of it (`holders`).
fn related(device: &str, relation: &str) -> Vec<String> {
    let entries = fs::read_dir(format!("/sys/block/{}/{relation}", device.trim_start_matches("/dev/")));
    entries.into_iter().flatten().flatten().map(|entry| format!("/dev/{}", entry.file_name().display())).collect()
}

/// Runs a command of `drbdsetup` for a device whose agent and pods have ended: `resume-io` or `down`. Blocks.
pub(crate) fn clean_up(command: &str, device: &str) -> io::Result<()> {
    let object = if command == "down" { resource(device.trim_start_matches("/dev/drbd")) } else { device.to_owned() };
    let output = std::process::Command::new("drbdsetup").args([command, &object]).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("drbdsetup {command}: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

/// Returns the name of the DRBD resource that has the device with this minor number, and no other.
fn resource(minor: impl std::fmt::Display) -> String {
    format!("barque-{minor}")
}

/// A device, which need not be configured.
pub(crate) struct Device {
    pub minor: u16,
    /// A locked file that DRBD's tools inherit, so that a restarted agent cannot act while one of them still runs.
    pub lock: File,
}

impl Device {
    pub fn path(&self) -> String {
        format!("/dev/drbd{}", self.minor)
    }

    /// Returns the device's entry in `/proc/drbd`, or `None` if it is not configured.
    pub fn listed(&self) -> Result<Option<Listed>, DrbdError> {
        Ok(devices()?.remove(&self.minor.into()))
    }

    /// Returns the loop devices for the image and for the metadata.
    pub fn loops(&self) -> Vec<String> {
        related(&self.path(), "slaves")
    }

    /// Configures the device on two loop devices. `is_new` initializes the metadata first. `rate` is as for [`Self::set_rate`].
    pub async fn attach(&self, [data, metadata]: &[String; 2], is_new: bool, rate: u64) -> Result<(), DrbdError> {
        drbd_version().await.map_err(DrbdError::Unavailable)?;
        if !Path::new(PROC).exists() {
            run("modprobe", &["drbd"]).await.map_err(DrbdError::Program)?;
        }
        // The default, drbdadm, refuses to resynchronize a resource that has no configuration file.
        fs::write("/sys/module/drbd/parameters/usermode_helper", "/bin/true").map_err(DrbdError::SetHelper)?;
        let minor = self.minor;
        let resource = resource(minor);
        let command = if is_new { "create-md" } else { "apply-al" };
        self.call("drbdmeta", &format!("--force {minor} v08 {metadata} flex-external {command}")).await?;
        self.setup(&format!("new-resource {resource} --on-no-data-accessible=suspend-io")).await?;
        self.setup(&format!("new-minor {resource} {minor} 0")).await?;
        self.setup(&format!("attach {minor} {data} {metadata} flexible {DISK_OPTIONS} {}", rate_options(rate))).await
    }

    pub async fn remove(&self) -> Result<(), DrbdError> {
        self.setup(&format!("down {}", resource(self.minor))).await
    }

    /// Begins to connect. With `discards_data`, the peer's blocks replace this device's if both have changed.
    pub async fn connect(&self, addresses: Addresses, secret: &str, discards_data: bool) -> Result<(), DrbdError> {
        let resource = resource(self.minor);
        let ends = ends(addresses);
        let discard = if discards_data { "--discard-my-data" } else { "" };
        self.setup(&format!("connect {resource} {ends} {NET_OPTIONS} --shared-secret={secret} {discard}")).await
    }

    pub async fn disconnect(&self, addresses: Addresses) -> Result<(), DrbdError> {
        self.setup(&format!("disconnect {} --force", ends(addresses))).await
    }

    pub async fn promote(&self) -> Result<(), DrbdError> {
        self.setup(&format!("primary {} --force", self.minor)).await
    }

    pub async fn demote(&self) -> Result<(), DrbdError> {
        self.setup(&format!("secondary {}", self.minor)).await
    }

    pub async fn outdate(&self) -> Result<(), DrbdError> {
        self.setup(&format!("outdate {}", self.minor)).await
    }

    pub async fn resume(&self) -> Result<(), DrbdError> {
        self.setup(&format!("resume-io {}", self.minor)).await
    }

    /// Grows the device to the size of its disk. The next resynchronization compares the new blocks.
    ///
    /// Call this only while the device is disconnected: it waits for pending writes, and holds a lock that `resume-io` needs.
    pub async fn resize(&self) -> Result<(), DrbdError> {
        self.setup(&format!("resize {} --assume-peer-has-space", self.minor)).await
    }

    /// Limits its resynchronizations and comparisons, in bytes a second. A connected peer takes the upper limit over.
    ///
    /// Call this only on a secondary: it may wait for pending writes.
    pub async fn set_rate(&self, rate: u64) -> Result<(), DrbdError> {
        self.setup(&format!("disk-options {} {}", self.minor, rate_options(rate))).await
    }

    /// Sets the algorithm of comparisons. A peer takes it over on an open connection, but would refuse a different one at
    /// the start of a connection.
    pub async fn enable_comparisons(&self, addresses: Addresses) -> Result<(), DrbdError> {
        self.setup(&format!("net-options {} --verify-alg=sha256", ends(addresses))).await
    }

    /// Starts to compare all blocks with the peer's, or resumes that. Differences are marked in both bitmaps.
    ///
    /// Call this only while the peer answers: it waits for pending writes, and holds a lock that `resume-io` needs.
    pub async fn compare(&self) -> Result<(), DrbdError> {
        self.setup(&format!("verify {}", self.minor)).await
    }

    /// Reads the current UUID and the bitmap UUID of the metadata.
    pub async fn generation(&self) -> Result<Generation, DrbdError> {
        let text = self.call("drbdsetup", &format!("get-gi {}", self.minor)).await?;
        let mut uuids = text.split(':').map(|uuid| u64::from_str_radix(uuid, 16));
        match (uuids.next(), uuids.next()) {
            (Some(Ok(current)), Some(Ok(bitmap))) => {
                Ok(Generation { is_blank: (current & !1) == UUID_JUST_CREATED, is_new: bitmap != 0 })
            }
            _ => Err(DrbdError::ParseGeneration(text.clone())),
        }
    }

    async fn setup(&self, arguments: &str) -> Result<(), DrbdError> {
        self.call("drbdsetup", arguments).await.map(drop)
    }

    async fn call(&self, program: &str, arguments: &str) -> Result<String, DrbdError> {
        let arguments: Vec<&str> = arguments.split_whitespace().collect();
        Box::pin(run_locked(&self.lock, program, &arguments)).await.map_err(DrbdError::Program)
    }
}

fn rate_options(bytes_per_second: u64) -> String {
    let kib = (bytes_per_second >> 10).max(RATE_KIB_MIN);
    format!("--c-max-rate={kib} --c-min-rate={}", kib / BUSY_RATE_DIVISOR)
}

/// Formats the two ends of a connection as arguments of `drbdsetup`.
fn ends(addresses: Addresses) -> String {
    addresses.map(|address| format!("ipv{}:{address}", if address.is_ipv4() { 4 } else { 6 })).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_shows_suspension_progress_and_failed_flushes() {
        let listed = parse(
            "version: 8.4.11 (api:1/proto:86-101)\n\n\
             7800: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----\n    ns:0 ep:1 wo:f oos:0\n\
             7801: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----\n    ns:1 nr:2 pe:3 ep:1 wo:f oos:4\n\
             \t[=>...] sync'ed: 37.5% (4/8)K\n\
             7802: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r----s\n    ns:0 ep:1 wo:d oos:0\n\
             7803: cs:Unconfigured\n\
             7804: cs:WFBitMapS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----\n\
             7805: cs:Unconnected ro:Secondary/Unknown ds:Outdated/DUnknown C r-----\n",
        );
        let shown = listed.values().map(|Listed { status: it, percent, .. }| {
            format!(
                "{} {} {:?} {:?} {:?} {percent:?}",
                it.is_primary, it.is_suspended, it.connection, it.disk, it.peer_disk
            )
        });
        let expected = [
            "true true StandAlone UpToDate None None",
            "false false Connected Inconsistent None Some(30)",
            "false false Connected Diskless Some(UpToDate) None",
            "false false StandAlone Diskless None None",
            "true false Connected UpToDate None None",
            "false false Connecting Outdated None None",
        ];
        assert_eq!(Vec::from_iter(shown), expected);
        let counters = |minor| (listed[minor].differing_kib, listed[minor].traffic_kib, listed[minor].unanswered);
        assert_eq!([counters(&7800), counters(&7801)], [(0, 0, 0), (4, 3, 3)]);
    }

    #[test]
    fn disk_activity_counts_reads_writes_and_flushes() {
        let activity = DiskActivity::parse("  1 9 9 9  20 9 9 9  2 9 9  9 9 9 9  300 9\n");
        assert_eq!(activity, DiskActivity { completed: 321, is_busy: true });
    }

    #[test]
    fn drbd_9_and_devices_of_other_programs_are_refused() {
        assert_eq!(check_version("version: 8.4.11 (api:1)\n7800: cs:Unconfigured").unwrap(), "8.4.11");
        assert!(check_version("version: 9.2.12 (api:2/proto:118-122)").unwrap_err().contains("DRBD 9.2.12 is not"));
        assert!(check_version("version: 8.4.11\n 0: cs:Connected").unwrap_err().contains("/dev/drbd0"));
    }
}

//! The faults of a campaign: what each does to masters, their network or their disks, and for how long. The campaign
//! repairs the cluster after each.
//!
//! Some faults have a rule of their own. After a crash within the lease or a power cut, the first list of each master
//! must have every acknowledged write. A removed master must exit, even if it was down during the removal. After a
//! change of addresses, every master must have the new ones in its log. The other rules are in `promises.rs` and in the
//! modules of the faults.
//!
//! With `--other` there are no rebuilds, restores, disk rollbacks or flipped bits. The faults of
//! `Fault::needs_this_release` are skipped while a master runs the other release.
//!
//! To add a fault:
//!
//! 1. Add a variant to `Fault` and to `Fault::ALL`, and implement it. If it is slow or has a strict deadline, make
//!    `Fault::is_quick` exclude it.
//! 2. Check that the fault had its effect. If the history cannot show what the cluster must do, add a rule, as
//!    `chaos/campaign/hung_disk.rs` does.
//! 3. Add a `Flaw` that breaks the rule, and list it in `Flaw::ALL` and `prove`. A bug of a master goes into
//!    `chaos/flawed/`; for a bug of a command, let the campaign omit or change a step.
//! 4. Run the fault with `campaign --only NAME`, and the bug with `planted NAME`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use harness::Error;
use harness::figures::Samples;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::flipped_bits::{self, Moment};
use super::recovery::{self, Remains};
use super::traffic::Traffic;
use super::{Flaw, backups, damaged_snapshots, half_open, hung_disk, large_objects, promises, slow_links, snapshots};
use crate::fleet::FileKind;
use crate::{Fleet, Trouble};

/// How long a master whose disk has failed may take to end.
const ENDING: Duration = Duration::from_secs(3);

/// The most that a clock is off, in seconds: certificates are valid from a day before they are made.
const HOURS_MAX: i64 = 20 * 3_600;
/// The leader dies within this time after keys begin to be replaced, in milliseconds.
const REPLACED_WITHIN_MS: u64 = 400;
/// After so long a master goes by a clock that was set.
const CLOCK_READ: Duration = Duration::from_millis(1_200);

/// One kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The leader's process is killed and started again at once, within its lease.
    KillLeader,
    /// The leader's process is killed and stays away for seconds.
    LoseLeader,
    /// A follower's process is killed and stays away for seconds.
    LoseFollower,
    /// Half of the masters and one more are killed: no quorum for seconds.
    LoseQuorum,
    /// The leader stands still for seconds, then goes on.
    FreezeLeader,
    /// A follower stands still for seconds, then goes on.
    FreezeFollower,
    /// The leader reaches no other master; clients still reach it.
    IsolateLeader,
    /// A follower reaches no other master.
    IsolateFollower,
    /// What the leader sends does not arrive; what is sent to it does.
    MuteLeader,
    /// What is sent to the leader does not arrive.
    DeafenLeader,
    /// Two masters do not reach each other; the third reaches both.
    Bridge,
    /// The leader's links go and come several times a second.
    Flap,
    /// The leader's disk takes long for every sync.
    SlowLeaderDisk,
    /// A follower's disk takes long for every sync.
    SlowFollowerDisk,
    /// A follower's disk is full for a while.
    FullFollowerDisk,
    /// The leader's disk fails to sync: its process must end, not answer.
    FailingLeaderDisk,
    /// The power of the leader alone goes.
    LeaderPower,
    /// The power of all masters goes at one moment.
    PowerCut,
    /// A master and its disk are lost, and another one takes its place.
    ReplaceMaster,
    /// The leader is removed, and joins again.
    RemoveLeader,
    /// Some masters are restarted in turn, the leader last, with the other release if there is one.
    Restart,
    /// All keys of the cluster are replaced, and the leader dies meanwhile.
    ReplaceKeys,
    /// Every master makes a backup.
    Backup,
    /// The clock of a follower is set back by hours while the others are out of its reach.
    ClockSetBack,
    /// The clock of the leader jumps ahead by hours.
    ClockSetAhead,
    /// The clocks of all masters drift apart.
    ClocksDrift,
    /// A dead follower is removed, comes back and ends, and joins again.
    RemoveDead,
    /// A master is restarted at another address.
    MoveMaster,
    /// All masters are restarted at other addresses at once.
    MoveAll,
    /// The cluster is rebuilt from one master, and the others come back.
    Rebuild,
    /// All disks are lost, and a backup is restored.
    Restore,
    /// The disk of one master goes back to a snapshot.
    RollBackOne,
    /// The disks of a majority go back to snapshots, while the others run.
    RollBackMost,
    /// The disks of all masters go back to snapshots.
    RollBackAll,
    /// A second process is started from a snapshot of a running master.
    CloneMaster,
    /// The syncs of the leader's disk do not return.
    HungLeaderDisk,
    /// The syncs of a follower's disk do not return.
    HungFollowerDisk,
    /// A master forgets its connections to the others without a reset.
    HalfOpen,
    /// The leader's links are slow, and a large object is written.
    SlowLeaderLinks,
    /// A follower's links are slow, and a large object is written.
    SlowFollowerLinks,
    /// Objects at the size limit and beyond are written while a follower is down.
    LargeObjects,
    /// Bits flip in files of this kind.
    FlipBits(FileKind, Moment),
}

impl Fault {
    /// All kinds.
    pub const ALL: [Self; 49] = [
        Self::KillLeader,
        Self::LoseLeader,
        Self::LoseFollower,
        Self::LoseQuorum,
        Self::FreezeLeader,
        Self::FreezeFollower,
        Self::IsolateLeader,
        Self::IsolateFollower,
        Self::MuteLeader,
        Self::DeafenLeader,
        Self::Bridge,
        Self::Flap,
        Self::SlowLeaderDisk,
        Self::SlowFollowerDisk,
        Self::FullFollowerDisk,
        Self::FailingLeaderDisk,
        Self::LeaderPower,
        Self::PowerCut,
        Self::ReplaceMaster,
        Self::RemoveLeader,
        Self::Restart,
        Self::ReplaceKeys,
        Self::Backup,
        Self::ClockSetBack,
        Self::ClockSetAhead,
        Self::ClocksDrift,
        Self::RemoveDead,
        Self::MoveMaster,
        Self::MoveAll,
        Self::Rebuild,
        Self::Restore,
        Self::RollBackOne,
        Self::RollBackMost,
        Self::RollBackAll,
        Self::CloneMaster,
        Self::HungLeaderDisk,
        Self::HungFollowerDisk,
        Self::HalfOpen,
        Self::SlowLeaderLinks,
        Self::SlowFollowerLinks,
        Self::LargeObjects,
        Self::FlipBits(FileKind::Manifest, Moment::Stopped),
        Self::FlipBits(FileKind::Manifest, Moment::Running),
        Self::FlipBits(FileKind::WriteAheadLog, Moment::Stopped),
        Self::FlipBits(FileKind::WriteAheadLog, Moment::Running),
        Self::FlipBits(FileKind::Table, Moment::Stopped),
        Self::FlipBits(FileKind::Table, Moment::Running),
        Self::FlipBits(FileKind::Snapshot, Moment::Stopped),
        Self::FlipBits(FileKind::Snapshot, Moment::Running),
    ];

    /// Whether masters need clocks of their own.
    pub fn needs_clocks(self) -> bool {
        matches!(self, Self::ClockSetBack | Self::ClockSetAhead | Self::ClocksDrift)
    }

    /// Whether masters leave or join.
    pub fn changes_members(self) -> bool {
        matches!(self, Self::ReplaceMaster | Self::RemoveLeader | Self::RemoveDead)
    }

    /// Whether the cluster begins another epoch, from which there is no way back to an earlier release.
    pub fn begins_epoch(self) -> bool {
        matches!(self, Self::Rebuild | Self::Restore)
    }

    /// Whether it begins with a snapshot of disks. Masters of releases before 0.3.0 do not notice what follows.
    pub fn uses_snapshots(self) -> bool {
        matches!(self, Self::RollBackOne | Self::RollBackMost | Self::RollBackAll | Self::CloneMaster)
    }

    /// Whether it damages files. Masters repair themselves only from cluster level 3 on.
    pub fn damages_files(self) -> bool {
        matches!(self, Self::FlipBits(..))
    }

    /// Whether it tests a limit of time, bandwidth or size. Releases up to 0.3.0 do not survive these.
    fn has_strict_deadline(self) -> bool {
        matches!(
            self,
            Self::HungLeaderDisk
                | Self::HungFollowerDisk
                | Self::HalfOpen
                | Self::SlowLeaderLinks
                | Self::SlowFollowerLinks
                | Self::LargeObjects
        )
    }

    /// Whether it is short, and has no deadline that a busy machine could miss.
    pub fn is_quick(self) -> bool {
        !(self.uses_snapshots() || self.damages_files() || self.has_strict_deadline())
    }

    /// Whether all masters must run this release.
    pub fn needs_this_release(self) -> bool {
        matches!(self, Self::RemoveLeader | Self::RemoveDead | Self::ReplaceKeys | Self::MoveMaster | Self::MoveAll)
            || self.has_strict_deadline()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::KillLeader => "leader killed, back at once",
            Self::LoseLeader => "leader killed",
            Self::LoseFollower => "follower killed",
            Self::LoseQuorum => "most masters killed",
            Self::FreezeLeader => "leader frozen",
            Self::FreezeFollower => "follower frozen",
            Self::IsolateLeader => "leader in the minority",
            Self::IsolateFollower => "follower in the minority",
            Self::MuteLeader => "leader cannot send",
            Self::DeafenLeader => "leader cannot receive",
            Self::Bridge => "two masters cut off from each other",
            Self::Flap => "leader's links flap",
            Self::SlowLeaderDisk => "leader's disk slow",
            Self::SlowFollowerDisk => "follower's disk slow",
            Self::FullFollowerDisk => "follower's disk full",
            Self::FailingLeaderDisk => "leader's disk fails",
            Self::LeaderPower => "leader's power cut",
            Self::PowerCut => "all power cut",
            Self::ReplaceMaster => "master lost with its disk, replaced",
            Self::RemoveLeader => "leader removed, joins again",
            Self::Restart => "masters restarted in turn",
            Self::ReplaceKeys => "leader killed while keys are replaced",
            Self::Backup => "backups made",
            Self::ClockSetBack => "follower cut off, its clock set back",
            Self::ClockSetAhead => "leader's clock set ahead",
            Self::ClocksDrift => "clocks drift",
            Self::RemoveDead => "dead master removed, comes back",
            Self::MoveMaster => "master at a new address",
            Self::MoveAll => "all masters at new addresses",
            Self::Rebuild => "rebuilt from one master",
            Self::Restore => "restored from a backup",
            Self::RollBackOne => "snapshot: one master rolled back",
            Self::RollBackMost => "snapshot: most masters rolled back",
            Self::RollBackAll => "snapshot: all masters rolled back",
            Self::CloneMaster => "snapshot: running master cloned",
            Self::HungLeaderDisk => "leader's disk hangs",
            Self::HungFollowerDisk => "follower's disk hangs",
            Self::HalfOpen => "connections half-open",
            Self::SlowLeaderLinks => "leader's bandwidth limited",
            Self::SlowFollowerLinks => "follower's bandwidth limited",
            Self::LargeObjects => "objects at the size limit",
            Self::FlipBits(kind, moment) => {
                let state = if *moment == Moment::Stopped { "stopped" } else { "running" };
                return write!(out, "bit flipped in a {state} master's {}", kind.name());
            }
        })
    }
}

/// All kinds in a random order, to be taken from the end.
pub fn shuffled(faults: &[Fault], random: &mut StdRng) -> Vec<Fault> {
    let mut hand = faults.to_vec();
    hand.shuffle(random);
    hand
}

/// Lets a fault happen and last. Returns the moment from which the cluster may recover, and what it is to go
/// on from in another epoch.
pub async fn inflict(
    fault: Fault,
    fleet: &mut Fleet,
    traffic: &Traffic,
    random: &mut StdRng,
    flaw: Option<Flaw>,
) -> Result<(Instant, Option<Remains>), Error> {
    let (leader, _) = fleet.leader().await?;
    let others = fleet.others(leader);
    let follower = others[random.random_range(0..others.len())];
    let lasting = Duration::from_millis(random.random_range(1_500..4_500));
    let last = async || tokio::time::sleep(lasting).await;
    let any = random.random_range(0..fleet.len());
    let dry_run_if = |planted: Flaw| if flaw == Some(planted) { &["--dry-run"][..] } else { &[] };
    // These bugs are found when a deadline passes, and clients would only use CPU time until then.
    let stop_clients_if = async |planted: Flaw| {
        if flaw == Some(planted) {
            traffic.quiesce().await;
        }
    };
    let mut remains = None;
    match fault {
        Fault::KillLeader => fleet.kill(leader)?,
        Fault::LoseLeader => {
            fleet.kill(leader)?;
            last().await;
        }
        Fault::LoseFollower => {
            fleet.kill(follower)?;
            last().await;
        }
        Fault::LoseQuorum => {
            let dead = others.iter().take(fleet.len() / 2).chain([&leader]);
            dead.copied().try_for_each(|host| fleet.kill(host))?;
            last().await;
            if let Some(left) = others.last().filter(|host| !fleet.runs_other(**host)) {
                promises::no_quorum_is_told(fleet, *left).await?;
            }
        }
        Fault::FreezeLeader => {
            fleet.freeze(leader)?;
            last().await;
        }
        Fault::FreezeFollower => {
            fleet.freeze(follower)?;
            last().await;
        }
        Fault::IsolateLeader => {
            others.iter().try_for_each(|other| fleet.world().part(leader, *other))?;
            last().await;
        }
        Fault::IsolateFollower => {
            let rest = (0..fleet.len()).filter(|host| *host != follower);
            rest.into_iter().try_for_each(|other| fleet.world().part(follower, other))?;
            last().await;
        }
        Fault::MuteLeader => {
            others.iter().try_for_each(|other| fleet.world().cut(leader, *other))?;
            last().await;
        }
        Fault::DeafenLeader => {
            others.iter().try_for_each(|other| fleet.world().cut(*other, leader))?;
            last().await;
        }
        Fault::Bridge => {
            fleet.world().part(leader, follower)?;
            last().await;
        }
        Fault::Flap => {
            for _ in 0..6 {
                others.iter().try_for_each(|other| fleet.world().part(leader, *other))?;
                tokio::time::sleep(Duration::from_millis(random.random_range(100..500))).await;
                fleet.world().heal()?;
                tokio::time::sleep(Duration::from_millis(random.random_range(50..300))).await;
            }
        }
        Fault::SlowLeaderDisk | Fault::SlowFollowerDisk => {
            let host = if fault == Fault::SlowLeaderDisk { leader } else { follower };
            fleet.trouble(host, Trouble::SlowSync(Duration::from_millis(random.random_range(100..700))));
            last().await;
        }
        Fault::FullFollowerDisk => {
            fleet.trouble(follower, Trouble::Full);
            last().await;
            // A storage error ends a master; the next writes bring one about, if none has yet.
            fleet.ended(follower).await?;
        }
        Fault::FailingLeaderDisk => {
            fleet.trouble(leader, Trouble::FailSync);
            last().await;
            // A process that goes on after a failed sync no longer knows what is on its disk; ours has to end.
            let ended = fleet.ended_within(leader, ENDING).await;
            ended
                .map_err(|error| Error::Answer(format!("the leader goes on although its disk cannot sync: {error}")))?;
        }
        Fault::LeaderPower => {
            fleet.cut_power(&[leader])?;
            last().await;
        }
        Fault::PowerCut => {
            // There has to be something to lose.
            traffic.await_writes(1).await?;
            let all: Vec<usize> = (0..fleet.len()).collect();
            fleet.cut_power(&all)?;
        }
        Fault::ReplaceMaster => {
            fleet.kill(any)?;
            last().await;
            fleet.replace(any).await?;
        }
        Fault::ReplaceKeys => {
            // One that is away all the time is locked out.
            promises::agent_follows(fleet).await?;
            let (_, former) =
                master::administrator(&fleet.dir(any)).map_err(|error| Error::Answer(error.to_string()))?;
            let delay = Duration::from_millis(random.random_range(0..REPLACED_WITHIN_MS));
            fleet.replace_keys(leader, delay, dry_run_if(Flaw::KeptKeys)).await?;
            stop_clients_if(Flaw::KeptKeys).await;
            promises::former_keys_are_refused(fleet, &former).await?;
            promises::secret_opens(fleet).await?;
            promises::agent_follows(fleet).await?;
        }
        Fault::RemoveLeader | Fault::RemoveDead => {
            let host = if fault == Fault::RemoveLeader { leader } else { follower };
            if fault == Fault::RemoveDead {
                fleet.kill(host)?;
            }
            stop_clients_if(Flaw::KeptMember).await;
            fleet.remove(host, dry_run_if(Flaw::KeptMember)).await.map_err(Error::breaks("removal"))?;
            fleet.replace(host).await?;
        }
        Fault::MoveMaster => fleet.move_masters(&[any], false).await.map_err(Error::breaks("addresses"))?,
        Fault::MoveAll => {
            let all: Vec<usize> = (0..fleet.len()).collect();
            stop_clients_if(Flaw::IgnoredHints).await;
            fleet.move_masters(&all, flaw != Some(Flaw::IgnoredHints)).await.map_err(Error::breaks("addresses"))?;
        }
        Fault::Rebuild => remains = Some(recovery::save_disk(fleet, any, traffic, flaw).await?),
        Fault::Restore => remains = Some(recovery::save_backup(fleet, any, traffic, flaw).await?),
        Fault::RollBackOne => snapshots::roll_back_one(fleet, any, traffic, flaw).await?,
        Fault::RollBackMost => snapshots::roll_back_most(fleet, any, traffic, flaw).await?,
        Fault::RollBackAll => remains = Some(recovery::save_snapshots(fleet, traffic).await?),
        Fault::CloneMaster => snapshots::clone_master(fleet, any, flaw).await?,
        Fault::HungLeaderDisk => hung_disk::inflict(fleet, leader, traffic, flaw).await?,
        Fault::HungFollowerDisk => hung_disk::inflict(fleet, follower, traffic, flaw).await?,
        Fault::HalfOpen => half_open::inflict(fleet, any, flaw).await?,
        Fault::SlowLeaderLinks => slow_links::inflict(fleet, leader, traffic, flaw).await?,
        Fault::SlowFollowerLinks => slow_links::inflict(fleet, follower, traffic, flaw).await?,
        Fault::LargeObjects => {
            let through = if any == follower { leader } else { any };
            large_objects::inflict(fleet, follower, through, traffic, flaw).await?;
        }
        Fault::FlipBits(FileKind::Snapshot, moment) => {
            damaged_snapshots::inflict(fleet, moment, traffic, random, flaw).await?;
        }
        Fault::FlipBits(kind, moment) => {
            flipped_bits::inflict(fleet, any, (kind, moment), traffic, random, flaw).await?
        }
        Fault::Restart => {
            let some = random.random_range(1..=fleet.len());
            for host in others.into_iter().chain([leader]).take(some) {
                fleet.restart(host).await?;
            }
        }
        Fault::Backup => {
            for host in (0..fleet.len()).filter(|host| !fleet.runs_other(*host)) {
                let backup = backups::make(fleet, host, traffic).await?;
                if flaw == Some(Flaw::StaleBackup) {
                    // It is passed off as a later one.
                    traffic.await_writes(recovery::WRITES_BEHIND).await?;
                    traffic.note_copy(host, traffic.now(), backup.revision, backup.items).await;
                }
            }
        }
        Fault::ClockSetBack => {
            fleet.set_clock(follower, -random.random_range(60..HOURS_MAX), 1.0)?;
            tokio::time::sleep(CLOCK_READ).await;
            let rest = (0..fleet.len()).filter(|host| *host != follower);
            rest.into_iter().try_for_each(|other| fleet.world().part(follower, other))?;
            last().await;
        }
        Fault::ClockSetAhead => {
            fleet.set_clock(leader, random.random_range(60..HOURS_MAX), 1.0)?;
            tokio::time::sleep(CLOCK_READ).await;
            last().await;
        }
        Fault::ClocksDrift => {
            for host in 0..fleet.len() {
                fleet.set_clock(host, 0, random.random_range(0.5..2.0))?;
            }
            tokio::time::sleep(CLOCK_READ).await;
            last().await;
        }
    }
    fleet.none_ended()?;
    let mended = Instant::now();
    if matches!(fault, Fault::KillLeader | Fault::LeaderPower | Fault::PowerCut) {
        // The first thing that each master shows afterwards must hold everything that was acknowledged.
        fleet.clear_faults()?;
        traffic.first_reads().await?;
    }
    Ok((mended, remains))
}

/// How often each fault happened, and how long the cluster took to be whole again.
#[derive(Debug, Default)]
pub struct Log(BTreeMap<Fault, Samples>);

impl Log {
    /// Notes a fault that is over.
    pub fn add(&mut self, fault: Fault, recovery: Duration) {
        self.0.entry(fault).or_default().add(recovery);
    }

    /// Rows for a table.
    pub fn rows(&self) -> Vec<Vec<String>> {
        let row = |(fault, samples): (&Fault, &Samples)| {
            let recovery = format!("{:.0} / {:.0}", samples.quantile(0.5), samples.worst());
            vec![fault.to_string(), samples.len().to_string(), recovery]
        };
        self.0.iter().map(row).collect()
    }
}

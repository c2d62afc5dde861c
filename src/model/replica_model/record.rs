//! A volume's record in the replicated state, and all changes to it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// For how long a secondary's node must be down before its replica is rebuilt on another.
pub const REBUILD_AFTER: Duration = Duration::from_secs(600);
/// After this many pairings in a row without success, all blocks are compared: DRBD refuses peers whose history it lost.
const PAIRINGS_MAX: u32 = 3;

/// Orders the records of one volume. Every change raises it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    /// The cluster's epoch, which grows when the masters are restored.
    pub epoch: u64,
    /// The number of the change.
    pub number: u64,
}

impl Version {
    fn next(self, epoch: u64) -> Self {
        Self { epoch, number: self.number.saturating_add(1) }
    }
}

/// Which replicas have every acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// The primary's data is taken as it is: the volume is new, or an administrator has accepted a loss.
    Adopting,
    /// Only the primary is current, and the two must not connect.
    Single,
    /// Only the primary is current. The two connect with a secret that is derived from this version, the *pairing*.
    Syncing(Version),
    /// Both are current, through this pairing.
    InSync(Version),
    /// The volume is an ordinary local one again. The record stays, so that a later one has a higher version.
    Retired,
}

impl Phase {
    /// The pairing, if the replicas may connect.
    pub fn pairing(self) -> Option<Version> {
        match self {
            Self::Adopting | Self::Single | Self::Retired => None,
            Self::Syncing(pairing) | Self::InSync(pairing) => Some(pairing),
        }
    }
}

/// One copy of the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    /// Its node.
    pub node: String,
    /// The last [attachment](crate::LocalState::attachment) that its node has registered.
    pub attachment: Option<u64>,
    /// Whether an attachment has ended uncleanly since the pairing began. A power loss, a disk error and a restored
    /// snapshot all look like that, and each can leave it without acknowledged writes.
    pub has_crashed: bool,
    /// An attachment that has ended cleanly in the phase [`Phase::InSync`]. No later one writes before that phase ends, so
    /// it still counts if the node has stopped again before it could attach.
    last_clean: Option<u64>,
}

impl Replica {
    fn on(node: &str) -> Self {
        Self { node: node.to_owned(), attachment: None, has_crashed: false, last_clean: None }
    }
}

/// What a node asks for. It is granted only if the record is still the one that the node has saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// The node is about to attach its disk.
    Register {
        /// The new attachment.
        attachment: u64,
        /// The previous one, if it ended cleanly.
        last_clean: Option<u64>,
    },
    /// The primary has disconnected, and its disk is intact. It wants to write alone.
    Fence,
    /// The secondary is attached, and waits for a pairing.
    Ready,
    /// The primary wants to connect to that secondary.
    Pair,
    /// The primary has seen both disks up to date.
    Synced,
    /// The secondary has disconnected, and has every acknowledged write. Its node syncs the disk before it sends this.
    TakeOver,
    /// The secondary has disconnected, and has nothing that the crashed primary lacks.
    Yield,
    /// The primary writes alone, and needs the other copy no longer.
    Retire,
}

/// The state of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// Its version.
    pub version: Version,
    /// The replica on which pods run.
    pub primary: Replica,
    /// The other one.
    pub secondary: Replica,
    /// Which of them are current.
    pub phase: Phase,
    /// Whether the secondary waits for a pairing.
    pub is_secondary_ready: bool,
    /// Whether the leader has asked the secondary to take over.
    pub is_failing_over: bool,
    /// Whether the volume is to become a local one.
    pub is_retiring: bool,
    /// Whether the next resynchronization compares all blocks, because DRBD's bitmap may be incomplete. One that was
    /// interrupted [resumes](crate::LocalState::connected_attachments) instead.
    pub needs_full_sync: bool,
    /// The last pairing that was in sync. A node whose saved pairing is older was restored from a snapshot.
    pub last_synced: Option<Version>,
    /// The pairings since then.
    pairings_since_sync: u32,
    /// After a restore of the masters: their epoch, and the nodes that have reported in it.
    reports: (u64, BTreeSet<String>),
}

impl Record {
    /// The record of a volume whose data is on the node `primary`.
    pub fn new(epoch: u64, primary: &str, secondary: &str) -> Self {
        Self {
            version: Version { epoch, number: 1 },
            primary: Replica::on(primary),
            secondary: Replica::on(secondary),
            phase: Phase::Adopting,
            is_secondary_ready: false,
            is_failing_over: false,
            is_retiring: false,
            needs_full_sync: true,
            last_synced: None,
            pairings_since_sync: 0,
            reports: Default::default(),
        }
    }

    /// The replica on a node.
    pub fn replica(&self, node: &str) -> Option<&Replica> {
        [&self.primary, &self.secondary].into_iter().find(|replica| replica.node == node)
    }

    /// Whether masters of this epoch may use it. Otherwise they wait for [reports](Self::with_report).
    pub fn is_verified(&self, epoch: u64) -> bool {
        self.version.epoch == epoch
    }

    /// Whether the secondary is to take over, provided that its disk still works.
    pub fn expects_takeover(&self) -> bool {
        self.has_current_secondary() && (self.is_failing_over || self.primary.has_crashed)
    }

    /// The record after a node's request, which is based on the version `based_on`; `None` if it is refused.
    pub fn grant(&self, epoch: u64, node: &str, based_on: Version, request: Request) -> Option<Self> {
        let mut next = self.successor(epoch).filter(|_| based_on == self.version && self.replica(node).is_some())?;
        let (is_primary, is_paired) = (node == self.primary.node, self.phase.pairing().is_some());
        let has_primary_crashed = is_paired && self.primary.has_crashed;
        match (request, is_primary, self.phase) {
            (_, _, Phase::Retired) => return None,
            (Request::Register { attachment, last_clean }, ..) => {
                let replica = if is_primary { &mut next.primary } else { &mut next.secondary };
                replica.has_crashed |=
                    last_clean.is_none() || ![replica.attachment, replica.last_clean].contains(&last_clean);
                replica.last_clean = last_clean.filter(|_| matches!(self.phase, Phase::InSync(_)));
                replica.attachment = Some(attachment);
                next.needs_full_sync |= replica.has_crashed;
                next.is_secondary_ready &= is_primary;
            }
            (Request::Fence, true, _) if !has_primary_crashed => next.enter(Phase::Single),
            (Request::Ready, false, Phase::Single) => next.is_secondary_ready = true,
            (Request::Pair, true, Phase::Single) if self.is_secondary_ready => {
                next.enter(Phase::Syncing(next.version));
                (next.primary.has_crashed, next.secondary.has_crashed) = (false, false);
                next.needs_full_sync |= self.pairings_since_sync >= PAIRINGS_MAX;
                next.pairings_since_sync = self.pairings_since_sync.saturating_add(1);
            }
            (Request::Synced, true, Phase::Syncing(pairing)) if !has_primary_crashed && !self.secondary.has_crashed => {
                next.enter(Phase::InSync(pairing));
                (next.last_synced, next.needs_full_sync, next.pairings_since_sync) = (Some(pairing), false, 0);
            }
            (Request::TakeOver, false, _) if has_primary_crashed || self.expects_takeover() => {
                std::mem::swap(&mut next.primary, &mut next.secondary);
                next.enter(Phase::Single);
            }
            (Request::Yield, false, _) if has_primary_crashed => next.enter(Phase::Single),
            (Request::Retire, true, Phase::Single) if self.is_retiring => next.enter(Phase::Retired),
            _ => return None,
        }
        Some(next)
    }

    /// The leader's change, if one is due. `downtime` is `None` for a ready node, and `spare` is a node with capacity.
    /// A wrong answer of either costs time, but no data.
    pub fn supervise(
        &self,
        epoch: u64,
        downtime: impl Fn(&str) -> Option<Duration>,
        spare: Option<&str>,
    ) -> Option<Self> {
        let mut next = self.successor(epoch)?;
        match (downtime(&self.primary.node), downtime(&self.secondary.node)) {
            (Some(_), None) if self.has_current_secondary() && !self.is_failing_over => next.is_failing_over = true,
            (None, Some(down)) if self.phase == Phase::Single && down >= REBUILD_AFTER => {
                next.secondary = Replica::on(spare.filter(|spare| self.replica(spare).is_none())?);
                next.is_secondary_ready = false;
            }
            _ => return None,
        }
        Some(next)
    }

    /// The record after a user has asked for one copy, or for two again; `None` if nothing changes.
    pub fn with_retirement(&self, epoch: u64, is_retiring: bool) -> Option<Self> {
        match self.phase {
            Phase::Adopting if is_retiring => self.retired(epoch),
            phase if phase == Phase::Retired || is_retiring == self.is_retiring => None,
            _ => Some(Self { is_retiring, ..self.successor(epoch)? }),
        }
    }

    /// Ends the replication without the primary's consent, as for a deleted volume.
    pub fn retired(&self, epoch: u64) -> Option<Self> {
        let mut next = self.successor(epoch)?;
        next.enter(Phase::Retired);
        Some(next)
    }

    /// The successor of a retired record. It keeps its epoch, so restored masters still wait for reports.
    pub fn revived(&self, primary: &str, secondary: &str) -> Self {
        Self { version: self.version.next(self.version.epoch), ..Self::new(0, primary, secondary) }
    }

    /// The record after an administrator has chosen the data on `node`, whatever it lacks; `None` if that has no
    /// replica. The administrator makes sure that no other node is writing.
    pub fn with_accepted_loss(&self, epoch: u64, node: &str) -> Option<Self> {
        self.replica(node)?;
        let other = if node == self.primary.node { &self.secondary } else { &self.primary };
        Some(Self { version: self.version.next(epoch), ..Self::new(epoch, node, &other.node) })
    }

    /// The record of restored masters after a node has reported the one that it has saved; `None` if nothing changes.
    ///
    /// Data moves only after its primary has saved a newer record, and a takeover only counts once the secondary has. So
    /// a record is the newest that matters when both of its nodes have reported none that is newer.
    pub fn with_report(&self, epoch: u64, node: &str, saved: Option<&Self>) -> Option<Self> {
        if self.is_verified(epoch) || self.replica(node).is_none() {
            return None;
        }
        let mut nodes = if self.reports.0 == epoch { self.reports.1.clone() } else { BTreeSet::new() };
        nodes.insert(node.to_owned());
        let mut next = saved.filter(|saved| saved.version > self.version).unwrap_or(self).clone();
        if nodes.contains(&next.primary.node) && (next.phase == Phase::Retired || nodes.contains(&next.secondary.node))
        {
            (next.version, next.reports) = (next.version.next(epoch), Default::default());
        } else {
            next.reports = (epoch, nodes);
        }
        Some(next).filter(|next| next != self)
    }

    /// Whether the secondary may have a mixture of old and new blocks.
    pub fn was_partly_overwritten(&self) -> bool {
        self.pairings_since_sync > 0
    }

    /// Whether restored masters still wait for a node's report.
    pub fn awaits_report(&self) -> bool {
        !self.reports.1.is_empty()
    }

    /// Whether the secondary has every acknowledged write.
    pub fn has_current_secondary(&self) -> bool {
        matches!(self.phase, Phase::InSync(_)) && !self.secondary.has_crashed
    }

    fn successor(&self, epoch: u64) -> Option<Self> {
        self.is_verified(epoch).then(|| Self { version: self.version.next(epoch), ..self.clone() })
    }

    fn enter(&mut self, phase: Phase) {
        (self.phase, self.is_secondary_ready, self.is_failing_over) = (phase, false, false);
        (self.primary.last_clean, self.secondary.last_clean) = (None, None);
    }
}

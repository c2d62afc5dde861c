//! Bugs that the seeds must find. Each changes a decision after the protocol has made it.

use replica_model::drbd::DiskState;
use replica_model::{Action, LocalState, Phase, Record, Request};

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Bug {
    /// A secondary takes over from a crashed primary although it is not in sync
    StaleReplicaIsPromoted,
    /// A primary resumes its writes before the fence is committed
    WritesResumeBeforeTheFence,
    /// After a primary's crash, the secondary's data is discarded even if it is newer
    WrongSideIsDiscarded,
    /// A deposed primary resumes its writes before it kills its pods
    WritesResumeBeforePodsAreKilled,
    /// A secondary that was in sync takes over after its own crash
    CrashedSecondaryIsTrusted,
    /// DRBD's bitmap is used after a crash
    BitmapIsTrusted,
    /// Restored masters use their record without the nodes' reports
    RestoredRecordIsTrusted,
    /// The copy that a promotion has replaced is overwritten
    ReplacedCopyIsOverwritten,
    /// An interrupted comparison resumes although one of the nodes has crashed since
    ComparisonResumesAfterACrash,
}

impl Bug {
    pub(super) fn change(self, action: Action, record: &Record, local: &LocalState) -> Action {
        let is_suspended = local.device.is_some_and(|device| device.is_suspended);
        match (self, action, record.phase) {
            (Self::StaleReplicaIsPromoted, Action::Request(Request::Yield), Phase::Syncing(_))
                if local.device.is_some_and(|device| device.disk >= DiskState::Consistent) =>
            {
                Action::Request(Request::TakeOver)
            }
            (Self::CrashedSecondaryIsTrusted, Action::Request(Request::Yield), Phase::InSync(_)) => {
                Action::Request(Request::TakeOver)
            }
            (Self::WritesResumeBeforeTheFence, Action::Request(Request::Fence), _)
            | (Self::WritesResumeBeforePodsAreKilled, Action::Unpublish, _)
                if is_suspended =>
            {
                Action::Resume
            }
            (Self::WrongSideIsDiscarded, Action::Request(Request::TakeOver), _) if record.primary.has_crashed => {
                Action::Request(Request::Yield)
            }
            (Self::BitmapIsTrusted, Action::Reset, Phase::Syncing(pairing)) => Action::Connect(pairing),
            (Self::ComparisonResumesAfterACrash, Action::Reset, Phase::Syncing(pairing))
                if local.connected_attachments.is_some() =>
            {
                Action::Connect(pairing)
            }
            (Self::ReplacedCopyIsOverwritten, Action::SetAside, _) => Action::Request(Request::Ready),
            _ => action,
        }
    }
}

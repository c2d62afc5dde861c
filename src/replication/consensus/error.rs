//! Errors of consensus: why it cannot start, or why a membership change failed.

/// Why consensus cannot start, or a membership change failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error of the disk; the text names the file and the remedy.
    #[error(transparent)]
    Storage(#[from] database::Error),
    /// An error of the state on disk; the text names the remedy.
    #[error(transparent)]
    State(#[from] state::Error),
    /// A record of this crate on disk or from a peer.
    #[error(
        "failed to decode {what} ({reason}): it is corrupted or from a newer release; rejoin this master with an empty \
         data directory"
    )]
    Record {
        /// What was read.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The data of this master does not match its digest, its memory or the other masters.
    #[error(
        "the data of this master is damaged ({0}): if the other masters are running, empty its data directory and join \
         it again; otherwise restore a backup, or run `barque master rebuild` to go on with what is left"
    )]
    Damaged(String),
    /// Settings that contradict each other.
    #[error("invalid timers: {0}")]
    Timers(String),
    /// openraft has stopped or did not start; the process must end.
    #[error("openraft has stopped: {0}")]
    Stopped(String),
    /// No leader, no quorum, or another membership change is under way. Retryable.
    #[error("{0}; try again")]
    Unavailable(String),
    /// The membership change would do harm.
    #[error("{0}")]
    Refused(String),
    /// The others were rolled back while this master was away, and went on. With the names of all other masters.
    #[error(
        "the other masters have lost committed entries that this master has. To keep them, stop the others and run \
         `barque master rebuild --config FILE{}` here, which discards what the others have written since. To discard \
         them instead, empty this master's data directory and join it again. Its data is unchanged",
        lost_flags(.0)
    )]
    Diverged(Vec<String>),
    /// This master was rolled back, and wrote entries before it learned of that.
    #[error(
        "this master was rolled back, and its log has since diverged from the others: empty its data directory and \
         join it again. Its data is unchanged; `barque master rebuild` would keep it and discard that of the others"
    )]
    Forked,
    /// Another process runs under the id of this master.
    #[error(
        "{0}. To add a master, empty this data directory and join with a token and a different name; to move that \
         master here, stop it first"
    )]
    Cloned(String),
}

impl Error {
    /// What is damaged, if that is the cause. Data that may be from a newer release does not count.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Storage(error) => error.damage(),
            Self::State(state::Error::Damaged { what, reason }) => Some(format!("{what} is corrupted: {reason}")),
            Self::Damaged(reason) => Some(reason.clone()),
            _ => None,
        }
    }
}

fn lost_flags(names: &[String]) -> String {
    names.iter().map(|name| format!(" --lost {name}")).collect()
}

impl From<Error> for store::Error {
    /// Certainly not applied: these errors occur before anything is proposed.
    fn from(error: Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

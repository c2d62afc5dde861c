//! The phase in the status of a pod.

/// The phase of a pod, in the order in which surplus pods are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Not all containers have been created.
    Pending,
    /// Its node does not report.
    Unknown,
    /// A container runs, or is about to be restarted.
    Running,
    /// All containers have ended with success.
    Succeeded,
    /// All containers have ended, at least one in failure.
    Failed,
}

impl Phase {
    /// Reads `status.phase`. A pod without one is pending.
    pub fn of(phase: &str) -> Self {
        match phase {
            "Unknown" => Self::Unknown,
            "Running" => Self::Running,
            "Succeeded" => Self::Succeeded,
            "Failed" => Self::Failed,
            _ => Self::Pending,
        }
    }

    /// Whether a pod in this phase has ended: its containers never run again.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// [`Phase::is_terminal`] for the text of `status.phase`.
pub fn is_terminal(phase: &str) -> bool {
    Phase::of(phase).is_terminal()
}

//! Why a pod is rejected, evicted or ended by the agent, as reason and message for its status.

/// A reason and a message for the status of a pod that the agent does not run, or for a resize that has to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// One word, such as `OutOfcpu` or `DeadlineExceeded`.
    pub reason: String,
    /// The details, for users.
    pub message: String,
}

//! The phase in the status of a pod.

/// Whether a pod in this phase has ended: its containers never run again.
pub fn is_terminal(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

//! The annotations that a reboot puts on a Node.

/// On a Node from its cordon until its reboot is done. The value is the id of the operation.
pub const REBOOTING: &str = "barque.io/rebooting";
/// On a Node whose cordon an operation has set, and will lift. An administrator's cordon lacks it, and stays.
pub const CORDONED: &str = "barque.io/cordoned-by-maintenance";

//! Rules that upstream enforces and releases of Barque did not. An object that breaks one is accepted with a warning.
//!
//! Each public function is the `tolerated` of a declaration. Pods and workloads have theirs beside their other rules.

pub(super) mod cluster;
pub(super) mod extensions;
pub(super) mod network;
pub(super) mod storage;

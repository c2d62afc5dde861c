//! The validity of certificates. Revocation derives their time of issue from these values, also for those of older releases.

use std::time::Duration;

/// How long an issued certificate lives at most. Renewal starts after two thirds of it.
pub const LEAF_LIFE: Duration = Duration::from_hours(24 * 365);
/// How long the certificate for one run of a command lives.
pub(crate) const TEMPORARY_LIFE: Duration = Duration::from_hours(24);
/// How far back validity starts, for machines whose clock is behind.
pub(crate) const BACKDATING: Duration = Duration::from_hours(24);
/// The same for signing requests; upstream's.
pub(crate) const REQUESTED_BACKDATING: Duration = Duration::from_secs(300);

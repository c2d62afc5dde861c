//! The deadlines and limits of this crate, each with the reason for its value.

use std::time::Duration;

/// The first and longest pause after a failed write of an event.
pub(crate) const WRITE_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The queue of events to be posted. When it is full new events are dropped, so that memory stays bounded.
pub(crate) const EVENTS_MAX: usize = 1024;

/// The table of posted events and their counts. When it is full it is cleared, which only leads to more Event objects.
pub(crate) const EVENT_COUNTS_MAX: usize = 2048;

/// The attempts at posting one event.
pub(crate) const EVENT_ATTEMPTS_MAX: u32 = 3;

/// The interval in which mounted ConfigMaps and Secrets are updated, and the maximum age of the cached ones used for that.
pub const CONFIG_AGE: Duration = Duration::from_secs(20);

/// Cached ConfigMaps and Secrets that no pod has used for this long are not checked for changes.
pub(crate) const CONFIG_UNUSED: Duration = CONFIG_AGE.saturating_mul(2);

/// How long after a failed check for changes each ConfigMap and Secret is fetched. Small requests may still succeed.
pub(crate) const CONFIG_CHECK_RETRY: Duration = Duration::from_secs(120);

/// How long after a request that no master answered cached ConfigMaps and Secrets are used without another one.
pub(crate) const CONFIG_RETRY: Duration = Duration::from_secs(10);

/// Cached ConfigMaps and Secrets. When the cache is full the least recently used one is removed. A check for
/// changes may name all of them, which must fit the masters' limit (`apiserver/barque_api/config_check.rs`).
pub(crate) const CONFIG_MAX: usize = 512;

/// The largest ConfigMap or Secret: upstream's validation allows 1 MiB.
pub const CONFIG_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The deadline for fetching a ConfigMap or Secret.
pub(crate) const CONFIG_DEADLINE: Duration = Duration::from_secs(5);

/// The deadline for requesting a service account token.
pub(crate) const TOKEN_DEADLINE: Duration = Duration::from_secs(5);

/// The age at which a token is renewed even if it is valid for longer, as upstream's kubelet (`pkg/kubelet/token`).
pub(crate) const TOKEN_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// By how much the date of a token may differ from this node's clock before it counts as misdated.
pub(crate) const TOKEN_SKEW_MAX: Duration = Duration::from_secs(120);

/// The age at which a misdated token is renewed. A node whose own clock stays wrong asks this often.
pub(crate) const MISDATED_TOKEN_AGE_MAX: Duration = Duration::from_secs(30);

/// Cached tokens. When the cache is full the one that expires first is removed.
pub(crate) const TOKENS_MAX: usize = 2048;

//! Limits on the rate of requests that need no credential.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use objects::Status;
use tokio::time::Instant;

use crate::errors;

/// The buckets of a [`RateByAddress`].
const BUCKETS: usize = 1024;

/// A token bucket.
pub struct Rate {
    per_second: f64,
    burst: f64,
    /// The tokens that were left, and when.
    left: Mutex<(f64, Instant)>,
}

impl Rate {
    pub fn new(per_second: f64, burst: f64) -> Self {
        Self { per_second, burst, left: Mutex::new((burst, Instant::now())) }
    }

    /// Counts a request.
    ///
    /// # Errors
    /// 429 when there were too many recently.
    pub fn admit(&self) -> Result<(), Status> {
        self.admit_if(|| Ok(()))
    }

    /// Counts a request only if another limit admits it too.
    pub fn admit_if(&self, other: impl FnOnce() -> Result<(), Status>) -> Result<(), Status> {
        let (mut left, now) = (self.left.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let tokens = (left.0 + now.duration_since(left.1).as_secs_f64() * self.per_second).min(self.burst);
        if tokens < 1.0 {
            return Err(errors::too_many());
        }
        other()?;
        *left = (tokens - 1.0, now);
        Ok(())
    }
}

/// A rate for each address, or /64 network of IPv6. Addresses share a fixed number of buckets, in a way that they cannot choose.
pub struct RateByAddress {
    hasher: RandomState,
    buckets: Vec<Rate>,
}

impl RateByAddress {
    pub fn new(per_second: f64, burst: f64) -> Self {
        Self { hasher: RandomState::new(), buckets: (0..BUCKETS).map(|_| Rate::new(per_second, burst)).collect() }
    }

    /// The rate of a client, or of a client behind a proxy.
    pub fn of(&self, addresses: &[IpAddr]) -> &Rate {
        let networks = addresses.iter().map(|address| match address.to_canonical() {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => address.to_bits() >> 64,
        });
        &self.buckets[self.hasher.hash_one(networks.collect::<Vec<u128>>()) as usize % BUCKETS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn flood_from_one_network_leaves_other_addresses_their_rate() {
        let rate = RateByAddress::new(2.0, 5.0);
        let flood =
            || (0..100).filter(|host| rate.of(&[[0xfd00, 0, 0, 0, 0, 0, 0, *host].into()]).admit().is_ok()).count();
        assert_eq!(flood(), 5);
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_eq!(flood(), 2);
        assert!((0..100).filter(|host| rate.of(&[[192, 0, 2, *host].into()]).admit().is_ok()).count() > 90);
    }
}

//! The wall clock and the threads of a simulated machine.

use std::future::poll_fn;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::disk::Disk;
use crate::shared::{Shared, now};

/// The wall time at the beginning of a run, in milliseconds since the Unix epoch.
pub const EPOCH_MS: i64 = 1_800_000_000_000;

pub struct Host {
    pub disk: Shared<Disk>,
    /// By how much the wall clock is wrong.
    pub clock_offset_ms: AtomicI64,
    pub random: Shared<SmallRng>,
}

impl base::host::Host for Host {
    fn now(&self) -> Timestamp {
        let wall = EPOCH_MS + now().cast_signed() + self.clock_offset_ms.load(Ordering::Relaxed);
        Timestamp::from_millisecond(wall).unwrap_or_default()
    }

    /// A thread usually begins at once, and sometimes after others that were asked later.
    fn before_blocking(&self) -> BoxFuture<'static, ()> {
        let (delay, disk) = (self.random.lock().random_range(0..16_u64).saturating_sub(13), self.disk.clone());
        Box::pin(async move {
            if delay > 0 {
                tokio::time::sleep(Duration::from_millis(delay)).await;
            }
            disk.lock().take_ticket();
        })
    }

    fn after_blocking(&self) -> BoxFuture<'static, ()> {
        let (ticket, disk) = (self.disk.lock().take_ticket(), self.disk.clone());
        Box::pin(poll_fn(move |context| disk.lock().poll_ticket(ticket, context)))
    }
}

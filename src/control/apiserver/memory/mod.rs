//! The memory that requests and responses hold, within one budget that callers share fairly.
//!
//! A request reserves what it will need before it allocates it, and waits in a queue if that does not fit. Bytes that
//! exist already, such as a chunk of a proxied log, are charged without waiting and delay their caller's next requests.
//! While requests wait, connections whose clients do not read are closed.
//!
//! Waiting cannot deadlock. A list reserves once for its whole response, a waiting watch holds only bytes that are being
//! sent, and every wait has a deadline.

mod budget;
mod eviction;
mod rules;
#[cfg(test)]
mod tests;
mod usage;

pub use budget::{Account, Budget, Reservation};
pub use eviction::evict_stalled_clients;
pub use usage::Connection;

//! The node's side of the exchange of images: it receives, keeps, reports and sends images that no registry has to provide.
//!
//! - A *copy* is an image that this node keeps under a reserved tag (`runtime::copies`), because it has received it or was
//!   told to keep it.
//! - The node *holds* its copies, and the images that its pods have started. It reports them, and sends them to other nodes.
//! - A *source* is a node or the backup store from which an image is fetched.
//!
//! `exchange` and `state` have what is shared. `fetch`, `peers`, `receive` and `send` move images, within the limits of `room`
//! and `patience`. `starts`, `reports` and `assignments` are the tasks, and `cleanup` removes copies.

mod assignments;
pub(crate) mod cleanup;
mod exchange;
mod fetch;
mod inventory;
mod limits;
mod outcome;
mod patience;
mod peers;
mod receive;
mod reports;
mod room;
mod send;
mod starts;
mod state;
mod tasks;

pub(crate) use exchange::Exchange;
pub(crate) use limits::REFUSAL_LINGER;
pub(crate) use outcome::{FetchError, FetchProgress, ReceiveError, Source};
pub(crate) use state::Heartbeat;
pub(crate) use tasks::spawn_tasks;

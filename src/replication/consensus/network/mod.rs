//! Network between masters: one connection to each other master over mutual TLS, with many requests at once on it.

pub mod append_stream;
pub mod exits;
pub mod followers;
pub mod frame;
pub mod handler;
pub mod link;
pub mod match_search;
pub mod message;
pub mod pace;
pub mod peer;
pub mod raft;
pub mod server;
pub mod snapshot_sender;
pub mod tls;
pub mod transport;

pub use link::CallError;
pub use message::{PreVote, ProposeOutcome, Request, Response};
pub use peer::Peers;

//! SPDY/3.1 as Kubernetes uses it: exec, attach and port-forward of clients that upgrade to SPDY, and port-forward as
//! SPDY within a WebSocket.
//!
//! Its layers, from below: [`frame`] and [`codec`] (both pure), [`connection`] with its streams over any byte stream
//! ([`tunnel`] makes one of messages), [`portforward`] and [`remotecommand`] with the protocols of the streams, and
//! [`upgrade`] for the HTTP request that starts them.
//!
//! The one peer that matters is moby/spdystream, which kubectl and client-go speak: no flow control, no settings, and
//! replies to every stream. Not here: pods, and who may connect to them.

pub mod codec;
mod compression;
pub mod connection;
mod dictionary;
mod error;
pub mod frame;
mod headers;
mod limits;
pub mod portforward;
pub mod remotecommand;
pub mod tunnel;
pub mod upgrade;

pub use connection::{Connection, Driver, Incoming, IncomingStream, Stream, connect, serve};
pub use error::{Error, Result};
pub use frame::{ResetCode, StreamId};
pub use headers::Headers;
pub use limits::Limits;
pub use tunnel::Tunnel;

/// The header that says what a stream is for (`StreamType` in k8s.io/api/core/v1).
pub const STREAM_TYPE: &str = "streamtype";

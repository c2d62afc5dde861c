//! Errors of a SPDY connection.

use crate::frame::{ResetCode, StreamId};
use std::io;

/// The outcome of a call of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a frame, a stream or a whole connection failed. It is cloned to every stream that a connection's end ends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A control frame of another protocol version, or bytes that are not SPDY.
    #[error("unsupported SPDY version {0}; only version 3 is supported")]
    Version(u16),
    /// A frame that contradicts itself.
    #[error("a {frame} frame is malformed: {reason}")]
    Malformed {
        /// The frame's name in the protocol.
        frame: &'static str,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A control frame beyond the limit, or a frame of this side that is too long for the protocol.
    #[error("a {frame} frame of {length} bytes is longer than the {limit} allowed")]
    TooLong {
        /// The frame's name in the protocol.
        frame: &'static str,
        /// Its length in bytes.
        length: usize,
        /// The most allowed.
        limit: usize,
    },
    /// A header block that grows beyond the limit when it is decompressed.
    #[error("a header block is larger than {limit} bytes when decompressed")]
    HeadersTooLarge {
        /// The most allowed, in bytes.
        limit: usize,
    },
    /// The compressed header blocks do not make up one zlib stream with SPDY's dictionary.
    #[error("header compression failed: {0}")]
    Compression(String),
    /// The peer opened a stream with an id that is in use, or of this side.
    #[error("the peer opened stream {0} with an invalid or duplicate ID")]
    InvalidStreamId(StreamId),
    /// The connection ended in the middle of a frame.
    #[error("the connection closed in the middle of a frame")]
    Truncated,
    /// The peer reset a stream.
    #[error("stream {stream} was reset by the peer: {code}")]
    Reset {
        /// The stream.
        stream: StreamId,
        /// The peer's reason.
        code: ResetCode,
    },
    /// This side reset the stream.
    #[error("stream {0} was reset by this side")]
    ResetLocally(StreamId),
    /// This side has said that it sends no more on the stream.
    #[error("stream {0} is finished: nothing more can be sent on it")]
    Finished(StreamId),
    /// One side is about to end the connection, so no stream can be opened.
    #[error("the connection is shutting down and accepts no new streams")]
    GoingAway,
    /// As many streams are open as may be.
    #[error("the connection has reached its limit of {limit} open streams")]
    TooManyStreams {
        /// The most allowed.
        limit: usize,
    },
    /// Every stream id was used: open a new connection.
    #[error("the connection has run out of stream IDs")]
    StreamIdsExhausted,
    /// The connection has ended, in order or because its driver was dropped.
    #[error("the connection is closed")]
    Closed,
    /// The bytes below failed.
    #[error("the connection failed: {text}")]
    Io {
        /// What kind of failure.
        kind: io::ErrorKind,
        /// The error message.
        text: String,
    },
    /// The peer, or the reader of a stream on this side, did nothing for too long.
    #[error(transparent)]
    Elapsed(#[from] base::Elapsed),
}

impl Error {
    pub(crate) fn malformed(frame: &'static str, reason: &'static str) -> Self {
        Error::Malformed { frame, reason }
    }

    /// Whether the peer broke the protocol, so that it gets a GOAWAY before the connection ends.
    pub fn is_protocol(&self) -> bool {
        matches!(
            self,
            Error::Version(_)
                | Error::Malformed { .. }
                | Error::TooLong { .. }
                | Error::HeadersTooLarge { .. }
                | Error::Compression(_)
                | Error::InvalidStreamId(_)
        )
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Error::Io { kind: error.kind(), text: error.to_string() }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Reset { .. } => io::ErrorKind::ConnectionReset,
            Error::Finished(_) | Error::ResetLocally(_) => io::ErrorKind::BrokenPipe,
            Error::Elapsed(_) => io::ErrorKind::TimedOut,
            Error::Io { kind, .. } => *kind,
            _ => io::ErrorKind::ConnectionAborted,
        };
        io::Error::new(kind, error)
    }
}

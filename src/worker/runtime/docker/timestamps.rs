//! Timestamps of log lines, one for each line. The engine stores a long line as several messages, each with a timestamp
//! of its own. Pure.

use bytes::{Bytes, BytesMut};

/// After so many bytes without an end of line the engine begins another message (`defaultBufSize` in moby's
/// daemon/logger/copier.go).
const MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// Removes the timestamps within lines from one output, which comes in pieces of any length.
#[derive(Debug)]
pub(super) struct TimestampFilter {
    position: Position,
}

#[derive(Debug)]
enum Position {
    /// Within the timestamp before a message, up to the space behind it.
    Timestamp {
        /// Whether the message begins a line.
        shown: bool,
    },
    /// Within a message, after so many bytes.
    Text(usize),
}

impl TimestampFilter {
    pub fn new() -> Self {
        Self { position: Position::Timestamp { shown: true } }
    }

    /// The next piece, without the timestamps within lines.
    pub fn pass(&mut self, piece: &Bytes) -> Bytes {
        let mut kept = BytesMut::with_capacity(piece.len());
        let mut rest = &piece[..];
        while !rest.is_empty() {
            let (end, shown, next) = match self.position {
                Position::Timestamp { shown } => match rest.iter().position(|byte| *byte == b' ') {
                    Some(space) => (space + 1, shown, Position::Text(0)),
                    None => (rest.len(), shown, Position::Timestamp { shown }),
                },
                Position::Text(before) => {
                    let part = &rest[..rest.len().min(MESSAGE_BYTES_MAX - before)];
                    match part.iter().position(|byte| *byte == b'\n') {
                        Some(end_of_line) => (end_of_line + 1, true, Position::Timestamp { shown: true }),
                        None if before + part.len() == MESSAGE_BYTES_MAX => {
                            (part.len(), true, Position::Timestamp { shown: false })
                        }
                        None => (part.len(), true, Position::Text(before + part.len())),
                    }
                }
            };
            if shown {
                kept.extend_from_slice(&rest[..end]);
            }
            self.position = next;
            rest = &rest[end..];
        }
        kept.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_has_one_timestamp_for_any_length_and_chunking() {
        let long = "x".repeat(MESSAGE_BYTES_MAX);
        let engine = format!("T1 short one\nT2 {long}T3 {long}T4 end 1\nT5 {long}T6 \nT7 \nT8 last");
        let wanted = format!("T1 short one\nT2 {long}{long}end 1\nT5 {long}\nT7 \nT8 last");
        for size in [1, 7, 4096, MESSAGE_BYTES_MAX, engine.len()] {
            let mut filter = TimestampFilter::new();
            let pieces = engine.as_bytes().chunks(size).map(|piece| filter.pass(&Bytes::copy_from_slice(piece)));
            let got: Vec<u8> = pieces.flat_map(|piece| piece.to_vec()).collect();
            assert!(got == wanted.as_bytes(), "in pieces of {size} bytes");
        }
    }
}

//! Frames of the protocol between masters: a length, a kind, the number of the request, and the message with its format
//! byte.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::codec;

/// Longest frame. Whatever is in a log must be able to replicate, so this is the limit of a record. Releases up to 0.3.0
/// accept 4 MiB, and `store` keeps new entries below that.
const FRAME_BYTES_MAX: usize = codec::BYTES_MAX;
/// Bytes that are read or written at once.
pub const BUFFER_BYTES: usize = 256 << 10;
/// The number of a response to no request, which says that a frame is still arriving. Every release ignores a response
/// that nobody waits for.
pub const KEEPALIVE: u64 = 0;
/// Kind and number.
const HEAD_BYTES: usize = 9;
/// The length before them.
const LENGTH_BYTES: usize = 4;
/// Enough for a heartbeat and for most responses.
const SMALL_FRAME_BYTES: usize = 128;

/// Kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The first frame of a connection, from each side.
    Hello,
    /// A request.
    Request,
    /// The response to the request with the same number.
    Response,
}

/// A received frame.
#[derive(Debug)]
pub struct Frame {
    pub kind: Kind,
    pub number: u64,
    body: Vec<u8>,
}

impl Frame {
    /// Decodes the message.
    pub fn message<T: DeserializeOwned>(&self) -> io::Result<T> {
        codec::decode("a peer's message", &self.body).map_err(invalid)
    }
}

/// Encodes a message as a frame.
pub fn encode<T: Serialize>(kind: Kind, number: u64, message: &T) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(SMALL_FRAME_BYTES);
    bytes.extend_from_slice(&[0; LENGTH_BYTES]);
    bytes.push(match kind {
        Kind::Hello => 0,
        Kind::Request => 1,
        Kind::Response => 2,
    });
    bytes.extend_from_slice(&number.to_le_bytes());
    codec::encode_into("a message to a peer", message, &mut bytes).map_err(invalid)?;
    let length = bytes.len() - LENGTH_BYTES;
    if length > FRAME_BYTES_MAX {
        return Err(invalid(format!("a peer message of {length} bytes exceeds the size limit")));
    }
    bytes[..LENGTH_BYTES].copy_from_slice(&u32::try_from(length).map_err(invalid)?.to_le_bytes());
    Ok(bytes)
}

/// Reads the next frame; `None` at the end of the connection.
pub async fn read(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Frame>> {
    let length = match input.read_u32_le().await {
        Ok(length) => length as usize,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };
    if !(HEAD_BYTES..=FRAME_BYTES_MAX).contains(&length) {
        return Err(invalid(format!("invalid frame length {length}")));
    }
    let kind = match input.read_u8().await? {
        0 => Kind::Hello,
        1 => Kind::Request,
        2 => Kind::Response,
        other => return Err(invalid(format!("unknown frame type {other}"))),
    };
    let number = input.read_u64_le().await?;
    let mut body = Vec::new();
    // In steps, so that a damaged length does not take the memory at once.
    while body.len() < length - HEAD_BYTES {
        let start = body.len();
        body.resize((length - HEAD_BYTES).min(start + 16 * BUFFER_BYTES), 0);
        input.read_exact(&mut body[start..]).await?;
    }
    Ok(Some(Frame { kind, number, body }))
}

/// The number of an encoded frame.
pub fn number_of(frame: &[u8]) -> u64 {
    frame.get(LENGTH_BYTES + 1..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Writes the frames that are still wanted when it is their turn; all that are queued share a write and a flush.
pub async fn write_all(
    mut output: impl AsyncWrite + Unpin,
    mut frames: mpsc::Receiver<Vec<u8>>,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> io::Error {
    let mut buffer = Vec::new();
    while let Some(first) = frames.recv().await {
        buffer.clear();
        let mut next = Some(first);
        while let Some(frame) = next {
            if is_wanted(&frame) {
                if buffer.is_empty() && frame.len() >= BUFFER_BYTES {
                    buffer = frame;
                } else {
                    buffer.extend_from_slice(&frame);
                }
            }
            next = if buffer.len() < BUFFER_BYTES { frames.try_recv().ok() } else { None };
        }
        let written = async {
            output.write_all(&buffer).await?;
            output.flush().await
        };
        if let Err(error) = written.await {
            return error;
        }
        // Releases the memory of a large append.
        if buffer.capacity() > 2 * BUFFER_BYTES {
            buffer = Vec::new();
        }
    }
    io::ErrorKind::BrokenPipe.into()
}

pub fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_round_trip() {
        let mut bytes = encode(Kind::Request, 7, &"one").unwrap();
        bytes.extend(encode(Kind::Response, 8, &vec![1_u8, 2]).unwrap());
        let mut input = bytes.as_slice();
        let first = read(&mut input).await.unwrap().expect("a frame");
        assert_eq!((first.kind, first.number, first.message::<String>().unwrap()), (Kind::Request, 7, "one".into()));
        let second = read(&mut input).await.unwrap().expect("a frame");
        assert_eq!((second.kind, second.number, second.message::<Vec<u8>>().unwrap()), (Kind::Response, 8, vec![1, 2]));
        assert!(read(&mut input).await.unwrap().is_none());
    }

    #[test]
    fn field_after_a_large_payload_does_not_double_the_buffer() {
        let frame = encode(Kind::Request, 1, &("x".repeat(BUFFER_BYTES), u64::MAX)).unwrap();
        assert!(frame.capacity() < frame.len() + SMALL_FRAME_BYTES);
    }

    #[tokio::test]
    async fn large_and_small_frames_are_written_in_order() {
        let frames = [vec![1_u8; BUFFER_BYTES], vec![2; 10], vec![3; BUFFER_BYTES], vec![4; 10]];
        let (sender, receiver) = mpsc::channel(frames.len());
        for frame in &frames {
            sender.try_send(frame.clone()).unwrap();
        }
        drop(sender);
        let mut written: Vec<u8> = Vec::new();
        assert_eq!(write_all(&mut written, receiver, |_| true).await.kind(), io::ErrorKind::BrokenPipe);
        assert_eq!(written, frames.concat());
    }

    #[tokio::test]
    async fn malformed_frames_are_rejected() {
        let good = encode(Kind::Request, 7, &"one").unwrap();
        let cases: [&[u8]; 4] =
            [&[0xff; 40], &[3, 0, 0, 0, 1, 2, 3], &good[..good.len() - 1], &[9, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0]];
        for bytes in cases {
            let mut input = bytes;
            read(&mut input).await.expect_err("refused");
        }
        assert!(encode(Kind::Request, 1, &"x".repeat(FRAME_BYTES_MAX)).is_err());
        let mut wrong = good.clone();
        wrong[13] = 99;
        let frame = read(&mut wrong.as_slice()).await.unwrap().expect("a frame");
        frame.message::<String>().expect_err("an unknown format");
    }
}

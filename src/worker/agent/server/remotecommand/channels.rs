//! The messages of exec and attach over WebSocket, in all versions of `channel.k8s.io`: each begins with the number of
//! its channel. Pure.
//!
//! Upstream: `streaming/pkg/httpstream/wsstream/conn.go` and `remotecommand/websocket.go` of the kubelet.

use super::session::exit_status;
use crate::Decoders;
use axum::extract::ws::Message;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use runtime::{Output, Source, TerminalSize};
use serde_json::Value;

/// The supported subprotocols, the preferred one first. The last one is for clients that name none.
pub(super) const PROTOCOLS: [&str; 6] = [
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
    "",
];

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// In version 5: the next byte is the number of a channel that the client closes.
const CLOSE: u8 = 255;

/// What differs between the subprotocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Subprotocol {
    /// Whether the client may close a channel.
    pub closes_channels: bool,
    /// Whether messages are text: a digit for the channel, then base64.
    pub base64: bool,
    /// Whether the exit status is a `Status` object. The oldest versions send a text, and only after a failure.
    pub sends_status: bool,
}

impl Subprotocol {
    /// The properties of one of [`PROTOCOLS`].
    pub fn of(protocol: &str) -> Self {
        Self {
            closes_channels: protocol.starts_with("v5."),
            base64: protocol.contains("base64."),
            sends_status: protocol.starts_with("v5.") || protocol.starts_with("v4."),
        }
    }

    /// Decodes a client's message to the channel's number and the bytes after it; `None` when that fails.
    pub fn decode(self, message: Bytes) -> Option<Bytes> {
        if !self.base64 {
            return Some(message);
        }
        let (channel, text) = message.split_first()?;
        let mut bytes = vec![channel.checked_sub(b'0')?];
        STANDARD.decode_vec(text, &mut bytes).ok()?;
        Some(bytes.into())
    }

    /// Encodes a message: the channel's number and the bytes after it.
    pub fn encode(self, bytes: Vec<u8>) -> Message {
        match bytes.split_first() {
            Some((channel, rest)) if self.base64 => {
                let mut text = String::from(char::from(b'0' + channel));
                STANDARD.encode_string(rest, &mut text);
                Message::Text(text.into())
            }
            _ => Message::Binary(bytes.into()),
        }
    }

    /// The last message, with the exit status; `None` after a success in versions that send failures only.
    pub fn exit_message(self, code: Result<i32, String>) -> Option<Vec<u8>> {
        let status = exit_status(code);
        let text = match status["message"].as_str() {
            _ if self.sends_status => status.to_string(),
            Some(message) => message.to_owned(),
            None => return None,
        };
        Some([&[ERROR], text.as_bytes()].concat())
    }
}

/// A message from the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ClientMessage<'a> {
    Stdin(&'a [u8]),
    StdinClosed,
    Resize(TerminalSize),
    /// Without a meaning in this direction, or malformed.
    Ignored,
}

/// Parses a client's message; `v5` says whether the client may close channels.
pub(super) fn parse(message: &[u8], v5: bool) -> ClientMessage<'_> {
    match message {
        [STDIN, bytes @ ..] => ClientMessage::Stdin(bytes),
        [CLOSE, STDIN, ..] if v5 => ClientMessage::StdinClosed,
        [RESIZE, bytes @ ..] => {
            let size: Value = serde_json::from_slice(bytes).unwrap_or_default();
            let side = |name: &str| size[name].as_u64().and_then(|it| u16::try_from(it).ok());
            match (side("Width"), side("Height")) {
                (Some(width), Some(height)) => ClientMessage::Resize(TerminalSize { width, height }),
                _ => ClientMessage::Ignored,
            }
        }
        _ => ClientMessage::Ignored,
    }
}

impl Decoders {
    /// Parses a message of an exec or attach over WebSocket to the program's input and the terminal's columns and rows.
    /// `v5` says whether the client may close channels.
    pub fn message(message: &[u8], v5: bool) -> (Option<&[u8]>, Option<(u16, u16)>) {
        match parse(message, v5) {
            ClientMessage::Stdin(bytes) => (Some(bytes), None),
            ClientMessage::Resize(TerminalSize { width, height }) => (None, Some((width, height))),
            ClientMessage::StdinClosed | ClientMessage::Ignored => (None, None),
        }
    }
}

/// The message for a piece of output.
pub(super) fn output_message(piece: &Output) -> Vec<u8> {
    let channel = match piece.source {
        Source::Stdout => STDOUT,
        Source::Stderr => STDERR,
    };
    let mut message = Vec::with_capacity(piece.bytes.len() + 1);
    message.push(channel);
    message.extend_from_slice(&piece.bytes);
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn client_messages_are_parsed_by_channel_number_and_invalid_ones_are_ignored() {
        let size = TerminalSize { width: 80, height: 24 };
        let cases: [(&[u8], bool, ClientMessage<'_>); 8] = [
            (b"\0hello", true, ClientMessage::Stdin(b"hello")),
            (b"\0", true, ClientMessage::Stdin(b"")),
            (&[255, 0], true, ClientMessage::StdinClosed),
            (&[255, 0], false, ClientMessage::Ignored),
            (b"\x04{\"Width\":80,\"Height\":24}", true, ClientMessage::Resize(size)),
            (b"\x04{\"Width\":-1}", true, ClientMessage::Ignored),
            (b"", true, ClientMessage::Ignored),
            (b"\x01x", true, ClientMessage::Ignored),
        ];
        for (message, v5, expected) in cases {
            assert_eq!(parse(message, v5), expected, "{message:?}");
        }
    }

    #[test]
    fn output_and_exit_status_are_encoded_with_their_channel_numbers() {
        let piece = Output { source: Source::Stderr, bytes: Bytes::from_static(b"x") };
        assert_eq!(output_message(&piece), b"\x02x");
        let (newest, oldest) = (Subprotocol::of(PROTOCOLS[0]), Subprotocol::of(""));
        let failed = newest.exit_message(Ok(3)).unwrap();
        let status: Value = serde_json::from_slice(&failed[1..]).unwrap();
        assert_eq!((failed[0], &status["reason"]), (3, &json!("NonZeroExitCode")));
        assert_eq!(status["details"]["causes"][0], json!({"reason": "ExitCode", "message": "3"}));
        let said =
            |protocol: Subprotocol, code| protocol.exit_message(code).map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(said(newest, Ok(0)).unwrap().contains("Success"));
        assert!(said(newest, Err("x".into())).unwrap().contains("InternalError"));
        assert_eq!(said(oldest, Ok(0)), None);
        let words = "\x03command terminated with non-zero exit code: exit status 3";
        assert_eq!(said(oldest, Ok(3)).as_deref(), Some(words));
    }

    #[test]
    fn base64_text_messages_round_trip() {
        for name in PROTOCOLS {
            let protocol = Subprotocol::of(name);
            let bytes = b"\x01\x00\xffhi".to_vec();
            let message = match protocol.encode(bytes.clone()) {
                Message::Text(text) if name.contains("base64") => Bytes::from(text),
                Message::Binary(bytes) if !name.contains("base64") => bytes,
                other => panic!("{name}: {other:?}"),
            };
            assert_eq!(protocol.decode(message).unwrap(), bytes, "{name}");
        }
        let encoded = Subprotocol::of("base64.channel.k8s.io");
        assert_eq!(encoded.encode(b"\x02hi".to_vec()), Message::Text("2aGk=".into()));
        assert_eq!((encoded.decode(Bytes::new()), encoded.decode("0?".into())), (None, None));
    }
}

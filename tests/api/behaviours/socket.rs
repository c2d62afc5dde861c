//! A WebSocket client for remote commands (RFC 6455): it sends and reads whole binary messages, whose first byte is the
//! channel.

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::behaviours::masters::{Door, PATIENCE};

/// An open connection.
pub struct Socket(TokioIo<Upgraded>);

impl Socket {
    /// Opens one that speaks exactly this subprotocol.
    pub async fn open(at: &Door, path: &str, protocol: &str) -> Self {
        let headers = [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("sec-websocket-protocol", protocol),
        ];
        let response = at.try_open("GET", path, &headers, "").await.expect("an answer");
        assert_eq!(response.status(), 101, "{path}");
        assert_eq!(response.headers()["sec-websocket-protocol"], protocol);
        // The key above is the RFC's own example, and so is the answer to it.
        assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        Self(TokioIo::new(hyper::upgrade::on(response).await.expect("an upgraded connection")))
    }

    /// Sends a short message.
    pub async fn send(&mut self, channel: u8, text: &[u8]) {
        let length = u8::try_from(text.len() + 1).ok().filter(|length| *length < 126).expect("a short message");
        // A whole binary message, under a mask of zeros, which changes nothing.
        let mut frame = vec![0x82, 0x80 | length, 0, 0, 0, 0, channel];
        frame.extend_from_slice(text);
        self.0.write_all(&frame).await.expect("the server reads");
    }

    /// The next message with something in it; `None` once the server has closed.
    pub async fn next(&mut self) -> Option<(u8, String)> {
        tokio::time::timeout(PATIENCE, async {
            loop {
                let (kind, message) = self.frame().await?;
                match (kind, message.split_first()) {
                    (8, _) => return None,
                    (1 | 2, Some((channel, text))) if !text.is_empty() => {
                        return Some((*channel, String::from_utf8_lossy(text).into_owned()));
                    }
                    // Pings, and the empty messages with which channels begin.
                    _ => {}
                }
            }
        })
        .await
        .expect("a message in time")
    }

    async fn frame(&mut self) -> Option<(u8, Vec<u8>)> {
        let kind = self.0.read_u8().await.ok()? & 0x0f;
        let length = match self.0.read_u8().await.ok()? {
            126 => self.0.read_u16().await.ok()?.into(),
            127 => self.0.read_u64().await.ok()?,
            short => short.into(),
        };
        let mut message = vec![0; usize::try_from(length).ok()?];
        self.0.read_exact(&mut message).await.ok()?;
        Some((kind, message))
    }
}

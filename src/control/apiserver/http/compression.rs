//! Indentation and compression of JSON responses: indented for people, gzip for large ones.
//!
//! Upstream: `isPrettyPrint` in apimachinery's negotiation, and `responsewriters/writers.go`. Watches and the responses
//! of other servers (proxied pods, aggregated servers) are sent unchanged. A caller that has used up its share of the
//! memory gets no compression.

use std::io::{self, Write};
use std::pin::pin;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::stream;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, HeaderValue, USER_AGENT, VARY};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Frame};

use super::query::Query;
use super::reply::{self, Body, Formattable, Response};
use crate::access::pacer::Pacer;
use crate::memory::{Account, Reservation};

/// Least bytes of a response that is compressed; upstream's.
const COMPRESSED_FROM: usize = 128 * 1024;
/// How many bytes are indented and compressed at once; other requests wait meanwhile.
const PIECE_BYTES: usize = 64 * 1024;
/// The memory of a compressor: its window, its hash tables and its buffers.
const COMPRESSOR_BYTES: usize = 512 * 1024;
/// Programs with which people read responses themselves.
const FOR_PEOPLE: [&str; 3] = ["curl", "Wget", "Mozilla/5.0"];

/// The encoding of the response that a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseEncoding {
    indented: bool,
    gzip: bool,
}

impl ResponseEncoding {
    /// What a request asks for.
    pub fn of<B>(request: &Request<B>) -> Self {
        let headers = request.headers();
        Self { indented: is_indented(headers, request.uri().query()), gzip: takes_gzip(headers) }
    }

    /// Indents and compresses a response accordingly, if it is marked as [`Formattable`].
    pub async fn apply(self, mut response: Response, memory: &Account, pacer: &Arc<Pacer>) -> Response {
        let formattable = response.extensions_mut().remove::<Formattable>().is_some();
        let small = response.body().size_hint().exact().is_some_and(|bytes| bytes < COMPRESSED_FROM as u64);
        if !formattable || !self.indented && (small || !self.gzip) {
            return response;
        }
        let (mut parts, body) = response.into_parts();
        let mut source = Source { body, unread: Bytes::new(), indenter: self.indented.then(Indenter::default) };
        // Whether it is compressed stands in the headers, so the size has to be known before the body is sent.
        let mut begun = BytesMut::new();
        let mut ended = false;
        while !ended && begun.len() < COMPRESSED_FROM {
            match source.next().await {
                Some(Ok(bytes)) => begun.put(bytes),
                // The client has to see that the response breaks off.
                Some(Err(error)) => {
                    let rest = stream::iter([Ok(Frame::data(begun.freeze())), Err(error)]);
                    return Response::from_parts(parts, StreamBody::new(rest).boxed_unsync());
                }
                None => ended = true,
            }
        }
        parts.headers.remove(CONTENT_LENGTH);
        let begun = memory.charge(begun.len()).attach(begun.freeze());
        if ended {
            return Response::from_parts(parts, reply::full(begun));
        }
        let reservation = if self.gzip { memory.try_reserve(COMPRESSOR_BYTES) } else { None };
        if reservation.is_some() {
            parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            parts.headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        let compressor = reservation.map(|reserved| (GzEncoder::new(Vec::new(), Compression::fast()), reserved));
        let encoder = Encoder { begun: Some(begun), source, compressor, has_ended: false, memory: memory.clone() };
        Response::from_parts(parts, encoder.into_body(Arc::clone(pacer)))
    }
}

fn is_indented(headers: &HeaderMap, query: Option<&str>) -> bool {
    let asked = Query::parse(query).ok().and_then(|query| query.get("pretty").map(str::to_owned));
    match asked.filter(|text| !text.is_empty()) {
        Some(text) => matches!(text.as_str(), "1" | "t" | "T" | "true" | "True" | "TRUE"),
        None => {
            let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("");
            FOR_PEOPLE.iter().any(|program| agent.starts_with(program))
        }
    }
}

fn takes_gzip(headers: &HeaderMap) -> bool {
    let offers = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    offers.flat_map(|text| text.split(',')).any(|offer| {
        let mut parts = offer.split(';').map(str::trim);
        let refused =
            |part: &str| part.strip_prefix("q=").is_some_and(|rank| rank.parse::<f32>().is_ok_and(|q| q <= 0.0));
        parts.next() == Some("gzip") && !parts.any(refused)
    })
}

/// A body that is read in small pieces, indented where that was asked for.
struct Source {
    body: Body,
    /// The rest of the body's current chunk.
    unread: Bytes,
    indenter: Option<Indenter>,
}

impl Source {
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        while self.unread.is_empty() {
            // An empty slice can still keep its chunk in memory.
            self.unread = Bytes::new();
            match self.body.frame().await? {
                // Responses of this server have no trailers.
                Ok(frame) => self.unread = frame.into_data().unwrap_or_default(),
                Err(error) => return Some(Err(error)),
            }
        }
        Some(Ok(match &mut self.indenter {
            Some(indenter) => indenter.indent(&mut self.unread),
            None => self.unread.split_to(self.unread.len().min(PIECE_BYTES)),
        }))
    }
}

/// A large response that is encoded while the client reads.
struct Encoder {
    /// The bytes that were read to learn whether the response is large.
    begun: Option<Bytes>,
    source: Source,
    compressor: Option<(GzEncoder<Vec<u8>>, Reservation)>,
    has_ended: bool,
    memory: Account,
}

impl Encoder {
    fn into_body(self, pacer: Arc<Pacer>) -> Body {
        let frames = stream::try_unfold((self, pacer), |(mut encoder, pacer)| async move {
            while !encoder.has_ended {
                let bytes = pacer.run_stream(pin!(encoder.encode_piece())).await?;
                if !bytes.is_empty() {
                    let bytes = encoder.memory.charge(bytes.len()).attach(bytes);
                    return Ok(Some((Frame::data(bytes), (encoder, pacer))));
                }
            }
            Ok::<_, io::Error>(None)
        });
        StreamBody::new(frames).boxed_unsync()
    }

    /// The output for the next piece, which may be empty.
    async fn encode_piece(&mut self) -> io::Result<Bytes> {
        let piece = match self.begun.take() {
            Some(begun) => Some(begun),
            None => self.source.next().await.transpose()?,
        };
        self.has_ended = piece.is_none();
        let Some((compressor, _)) = &mut self.compressor else { return Ok(piece.unwrap_or_default()) };
        match piece {
            Some(piece) => compressor.write_all(&piece)?,
            None => compressor.try_finish()?,
        }
        Ok(std::mem::take(compressor.get_mut()).into())
    }
}

/// Indents compact JSON piece by piece, by two spaces a level.
#[derive(Debug, Default)]
struct Indenter {
    depth: usize,
    in_text: bool,
    /// Whether the last byte was a backslash that is none itself.
    escaped: bool,
    /// Whether the last byte opened a list or an object: an empty one stays on its line.
    opened: bool,
}

impl Indenter {
    /// Takes bytes from `unread` until a piece is full. Deeply nested values grow to many times their size.
    fn indent(&mut self, unread: &mut Bytes) -> Bytes {
        let mut out = BytesMut::with_capacity(PIECE_BYTES.min(unread.len() * 2));
        let mut taken = 0;
        for &byte in unread.iter() {
            if out.len() >= PIECE_BYTES {
                break;
            }
            taken += 1;
            if self.in_text {
                out.put_u8(byte);
                match byte {
                    _ if self.escaped => self.escaped = false,
                    b'\\' => self.escaped = true,
                    b'"' => self.in_text = false,
                    _ => {}
                }
                continue;
            }
            let opened = std::mem::take(&mut self.opened);
            if byte.is_ascii_whitespace() {
                self.opened = opened;
                continue;
            }
            match byte {
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if !opened {
                        self.line(&mut out);
                    }
                }
                _ if opened => self.line(&mut out),
                _ => {}
            }
            out.put_u8(byte);
            match byte {
                b'"' => self.in_text = true,
                b'{' | b'[' => (self.depth, self.opened) = (self.depth + 1, true),
                b',' => self.line(&mut out),
                b':' => out.put_u8(b' '),
                _ => {}
            }
        }
        unread.advance(taken);
        out.freeze()
    }

    fn line(&self, out: &mut BytesMut) {
        out.put_u8(b'\n');
        out.put_bytes(b' ', 2 * self.depth);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use serde_json::{Value, json};
    use std::io::Read;

    fn request(headers: &[(&str, &str)], uri: &str) -> Request<()> {
        let builder = headers.iter().fold(Request::get(uri), |builder, (name, value)| builder.header(*name, *value));
        builder.body(()).unwrap()
    }

    fn account() -> Account {
        crate::memory::Budget::new(64 << 20).account("user", Arc::default())
    }

    #[test]
    fn deeply_nested_json_is_indented_in_bounded_pieces() {
        let mut unread = Bytes::from("[".repeat(100) + &"0,".repeat(20_000));
        assert!(Indenter::default().indent(&mut unread).len() < PIECE_BYTES + 1024);
        assert!(!unread.is_empty());
    }

    fn object() -> Value {
        json!({"a": [], "b": {}, "c": [1, {"d": "x, y: {\\\"}"}], "e": null, "text": "a\\", "z": "ü"})
    }

    #[test]
    fn indented_json_matches_serde_for_any_chunking() {
        let (compact, wanted) = (object().to_string(), serde_json::to_string_pretty(&object()).unwrap());
        for at in 0..=compact.len() {
            let mut indenter = Indenter::default();
            let (head, tail) = compact.as_bytes().split_at(at);
            let found = [head, tail].map(|part| indenter.indent(&mut Bytes::copy_from_slice(part))).concat();
            assert_eq!(String::from_utf8(found).unwrap(), wanted, "cut at {at}");
        }
    }

    #[test]
    fn indentation_follows_user_agent_and_gzip_follows_accept_encoding() {
        let rows = [
            ("curl/8.5", "/", true),
            ("Wget/1.21", "/", true),
            ("Mozilla/5.0 (X11)", "/", true),
            ("kubectl/v1.37", "/", false),
            ("kubectl/v1.37", "/?pretty=true", true),
            ("kubectl/v1.37", "/?pretty=1&limit=5", true),
            ("curl/8.5", "/?pretty=false", false),
            ("curl/8.5", "/?pretty=", true),
        ];
        for (agent, uri, wanted) in rows {
            assert_eq!(ResponseEncoding::of(&request(&[("user-agent", agent)], uri)).indented, wanted, "{agent} {uri}");
        }
        for (accepted, wanted) in [("gzip", true), ("deflate, gzip;q=0.5", true), ("gzip;q=0", false), ("br", false)] {
            assert_eq!(
                ResponseEncoding::of(&request(&[("accept-encoding", accepted)], "/")).gzip,
                wanted,
                "{accepted}"
            );
        }
    }

    async fn written(wanted: ResponseEncoding, pieces: Vec<&'static str>) -> (Option<String>, Vec<u8>) {
        let mut response = reply::json(200, Bytes::new());
        let frames = pieces.into_iter().map(|piece| Ok(Frame::data(Bytes::from(piece))));
        *response.body_mut() = StreamBody::new(stream::iter(frames)).boxed_unsync();
        let response = wanted.apply(response, &account(), &Arc::default()).await;
        let encoding = response.headers().get(CONTENT_ENCODING).map(|value| value.to_str().unwrap().to_owned());
        (encoding, response.into_body().collect().await.unwrap().to_bytes().to_vec())
    }

    #[tokio::test]
    async fn large_answers_are_compressed_and_small_ones_are_not() {
        let wanted = ResponseEncoding { indented: false, gzip: true };
        let half: &'static str = Box::leak(format!("\"{}\"", "x".repeat(COMPRESSED_FROM / 2)).into_boxed_str());
        assert_eq!(written(wanted, vec!["[", half, "]"]).await, (None, format!("[{half}]").into_bytes()));
        let (encoding, bytes) = written(wanted, vec!["[", half, ",", half, ",", half, "]"]).await;
        assert_eq!(encoding.as_deref(), Some("gzip"));
        let mut text = String::new();
        GzDecoder::new(bytes.as_slice()).read_to_string(&mut text).unwrap();
        assert_eq!(text, format!("[{half},{half},{half}]"));
        assert!(bytes.len() < text.len() / 10);
    }

    #[tokio::test]
    async fn response_not_marked_formattable_is_left_unchanged() {
        let wanted = ResponseEncoding { indented: true, gzip: true };
        let body = json!({"a": "x".repeat(COMPRESSED_FROM)}).to_string();
        let mut response = reply::json(200, body.clone());
        response.extensions_mut().remove::<Formattable>();
        let response = wanted.apply(response, &account(), &Arc::default()).await;
        assert!(!response.headers().contains_key(CONTENT_ENCODING));
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        assert!(bytes == body, "the body was changed");
    }
}

//! Port-forwarding: for each forwarded connection the client opens an error stream and a data stream with the same
//! request id.
//!
//! Upstream: `httpstream.go` in kubelet's cri/streaming/portforward for the pairs, `portforward.go` in client-go's
//! tools/portforward for what a client expects.

use crate::connection::{Incoming, IncomingStream, Stream};
use crate::frame::{ResetCode, StreamId};
use crate::headers::Headers;
use base::{TaskGroup, within};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tracing::debug;

/// The protocol's name, in `X-Stream-Protocol-Version`.
pub const PROTOCOL: &str = "portforward.k8s.io";

/// The WebSocket subprotocol under which it is tunnelled.
pub const TUNNEL: &str = "SPDY/3.1+portforward.k8s.io";

const PORT: &str = "port";
const REQUEST_ID: &str = "requestid";

/// How long a client may take to receive an error's text.
const TEXT_DEADLINE: Duration = Duration::from_secs(30);

/// The type of a stream (the header `streamType`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamType {
    /// Carries text for the user when forwarding fails, nothing when it does not.
    Error,
    /// Carries the connection's bytes.
    Data,
}

/// A stream that the client wants, as its headers describe it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamRequest {
    /// Error or data.
    pub kind: StreamType,
    /// The port in the pod, not 0.
    pub port: u16,
    /// The request id, which the two streams of one connection have in common.
    pub request_id: String,
}

impl StreamRequest {
    /// Reads the headers of stream `id`. Old clients send no request id: as upstream does, it is then derived from the
    /// ids of two streams that were opened one after the other.
    ///
    /// # Errors
    /// A message that says what is missing or wrong.
    pub fn read(headers: &Headers, id: StreamId) -> Result<Self, String> {
        let port = headers.get(PORT).filter(|port| !port.is_empty()).ok_or("\"port\" header is required")?;
        let port = match port.parse::<u16>() {
            Ok(0) => return Err(format!("port {port:?} must be > 0")),
            Ok(port) => port,
            Err(error) => return Err(format!("unable to parse {port:?} as a port: {error}")),
        };
        let kind = match headers.get(crate::STREAM_TYPE) {
            Some("error") => StreamType::Error,
            Some("data") => StreamType::Data,
            None | Some("") => return Err("\"streamType\" header is required".to_owned()),
            Some(other) => return Err(format!("invalid stream type {other:?}")),
        };
        let request_id = match (headers.get(REQUEST_ID), kind) {
            (Some(request_id), _) if !request_id.is_empty() => request_id.to_owned(),
            (_, StreamType::Error) => id.to_string(),
            (_, StreamType::Data) => id.saturating_sub(2).to_string(),
        };
        Ok(Self { kind, port, request_id })
    }

    /// The headers of such a stream.
    pub fn headers(&self) -> Headers {
        let kind = match self.kind {
            StreamType::Error => "error",
            StreamType::Data => "data",
        };
        let headers = Headers::new().with(crate::STREAM_TYPE, kind).with(PORT, self.port.to_string());
        headers.with(REQUEST_ID, self.request_id.clone())
    }
}

/// The two streams of a forwarded connection.
#[derive(Debug, PartialEq, Eq)]
pub struct StreamPair<S> {
    /// Their request id.
    pub request_id: String,
    /// The port that the data stream names.
    pub port: u16,
    /// The error stream.
    pub error: S,
    /// The data stream.
    pub data: S,
}

/// The result of [`StreamPairs::add`].
#[derive(Debug, PartialEq, Eq)]
pub enum Added<S> {
    /// The other stream of its pair has not come yet.
    Waiting,
    /// The pair is complete.
    Complete(StreamPair<S>),
    /// Its request id has a stream of this type already. The stream is handed back.
    Duplicate(S),
}

/// A stream without the other of its pair.
#[derive(Debug, PartialEq, Eq)]
pub struct UnpairedStream<S> {
    /// Its request id.
    pub request_id: String,
    /// Which of the two it is.
    pub kind: StreamType,
    /// The stream.
    pub stream: S,
    port: u16,
    since: Instant,
}

/// Streams that wait for the other of their pair. Pure: the clock is the caller's, and how many wait is bounded by how
/// many streams a connection may have.
#[derive(Debug)]
pub struct StreamPairs<S> {
    waiting: BTreeMap<String, UnpairedStream<S>>,
    patience: Duration,
}

impl<S> StreamPairs<S> {
    /// None yet; a stream waits for `patience`.
    pub fn new(patience: Duration) -> Self {
        Self { waiting: BTreeMap::new(), patience }
    }

    /// Adds a stream.
    pub fn add(&mut self, requested: StreamRequest, stream: S, now: Instant) -> Added<S> {
        let StreamRequest { kind, port, request_id } = requested;
        let Some(unpaired) = self.waiting.remove(&request_id) else {
            self.waiting.insert(request_id.clone(), UnpairedStream { request_id, kind, stream, port, since: now });
            return Added::Waiting;
        };
        match (unpaired.kind, kind) {
            (StreamType::Error, StreamType::Data) => {
                Added::Complete(StreamPair { request_id, port, error: unpaired.stream, data: stream })
            }
            (StreamType::Data, StreamType::Error) => {
                Added::Complete(StreamPair { request_id, port: unpaired.port, error: stream, data: unpaired.stream })
            }
            _ => {
                self.waiting.insert(request_id, unpaired);
                Added::Duplicate(stream)
            }
        }
    }

    /// When the first of those that wait has waited long enough.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.waiting.values().map(|unpaired| unpaired.since + self.patience).min()
    }

    /// Takes out those that have waited long enough.
    pub fn expire(&mut self, now: Instant) -> Vec<UnpairedStream<S>> {
        let patience = self.patience;
        self.waiting
            .extract_if(.., |_, unpaired| unpaired.since + patience <= now)
            .map(|(_, unpaired)| unpaired)
            .collect()
    }
}

/// The options of port-forwarding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// What is forwarded to, for messages: `pod web, uid 7d…`.
    pub target: String,
    /// How long a stream waits for the other of its pair; upstream's `DefaultStreamCreationTimeout` is 30 seconds.
    pub pair: Duration,
    /// How long connecting to a port may take.
    pub dial: Duration,
}

impl Options {
    /// With upstream's deadlines.
    pub fn new(target: impl Into<String>) -> Self {
        Self { target: target.into(), pair: Duration::from_secs(30), dial: Duration::from_secs(30) }
    }
}

/// Forwards connections until the peer opens no more, and those that are open have ended. `dial` connects to a port of
/// the target; its error is text for the user. Dropping the future ends every forwarded connection.
pub async fn serve<D, F, Io>(incoming: &mut Incoming, options: Options, dial: D)
where
    D: Fn(u16) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Io, String>> + Send + 'static,
    Io: AsyncRead + AsyncWrite + Send + 'static,
{
    let mut pairs: StreamPairs<Stream> = StreamPairs::new(options.pair);
    let (options, dial) = (Arc::new(options), Arc::new(dial));
    let tasks = TaskGroup::new("port-forward");
    loop {
        let expiry = pairs.next_expiry();
        let waited = async {
            match expiry {
                Some(expiry) => tokio::time::sleep_until(expiry).await,
                None => std::future::pending().await,
            }
        };
        let arrival = tokio::select! {
            arrival = incoming.next() => arrival,
            () = waited => {
                for unpaired in pairs.expire(Instant::now()) {
                    debug!(request_id = unpaired.request_id, "timed out waiting for paired stream");
                    if unpaired.kind == StreamType::Error {
                        let text = format!("(request={}) timed out waiting for streams", unpaired.request_id);
                        tasks.spawn("refusal", say(unpaired.stream, text));
                    }
                }
                continue;
            }
        };
        let Some(arrival) = arrival else { break };
        let Some((requested, stream)) = admit(arrival) else { continue };
        let request_id = requested.request_id.clone();
        match pairs.add(requested, stream, Instant::now()) {
            Added::Waiting => {}
            Added::Complete(pair) => {
                let (options, dial) = (Arc::clone(&options), Arc::clone(&dial));
                tasks.spawn("connection", async move {
                    let dialed = within(options.dial, "connecting to the port", dial(pair.port)).await;
                    let dialed = dialed.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
                    forward(pair, &options.target, dialed).await;
                });
            }
            // Dropped, and so reset: the first stream goes on waiting.
            Added::Duplicate(_) => debug!(request_id, "duplicate stream of a request id"),
        }
    }
    tasks.join().await;
}

/// Accepts a stream whose headers make sense.
fn admit(arrival: IncomingStream) -> Option<(StreamRequest, Stream)> {
    match StreamRequest::read(arrival.headers(), arrival.id()) {
        Ok(requested) => Some((requested, arrival.accept())),
        Err(reason) => {
            debug!(reason, "refusing stream with invalid headers");
            arrival.refuse(ResetCode::CANCEL);
            None
        }
    }
}

/// Joins one pair to the connection made for it.
async fn forward<Io: AsyncRead + AsyncWrite>(pair: StreamPair<Stream>, target: &str, dialed: Result<Io, String>) {
    let StreamPair { port, error, mut data, .. } = pair;
    let io = match dialed {
        Ok(io) => io,
        Err(reason) => {
            say(error, format!("error forwarding port {port} to {target}: {reason}")).await;
            let _ = data.shutdown().await;
            return;
        }
    };
    let (mut from_target, mut to_target) = tokio::io::split(io);
    let (mut from_client, mut to_client) = data.into_split();
    let mut error = Some(error);
    let up = async {
        tokio::io::copy(&mut from_client, &mut to_target).await?;
        to_target.shutdown().await
    };
    let down = async {
        tokio::io::copy(&mut from_target, &mut to_client).await?;
        to_client.shutdown().await?;
        // Clients wait for the end of the error stream once the data has ended, some without ending their own
        // direction: so the end of one cannot wait for the end of the other.
        if let Some(mut error) = error.take() {
            error.shutdown().await?;
        }
        Ok::<(), std::io::Error>(())
    };
    // A connection that breaks midway breaks for the client too, by a reset. No text is sent for it: kubectl takes any
    // text as the end of all forwarding.
    if let Err(broken) = tokio::try_join!(up, down) {
        debug!(error = %broken, port, "forwarded connection failed");
    }
    if let Some(mut error) = error.take() {
        let _ = error.shutdown().await;
    }
}

/// Sends text on an error stream and ends it.
async fn say(mut error: Stream, text: String) {
    debug!(text, "port-forwarding failed");
    let sent = within(TEXT_DEADLINE, "sending an error", async {
        error.write_all(text.as_bytes()).await?;
        error.shutdown().await
    });
    // A client that does not receive it is gone.
    let _ = sent.await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(kind: &str, port: &str, request_id: &str) -> Headers {
        Headers::new().with("streamType", kind).with("port", port).with("requestID", request_id)
    }

    fn requested(kind: StreamType, port: u16, request_id: &str) -> StreamRequest {
        StreamRequest { kind, port, request_id: request_id.to_owned() }
    }

    #[test]
    fn headers_identify_the_stream_type() {
        let rows: [(Headers, StreamId, Result<StreamRequest, &str>); 10] = [
            (headers("data", "80", "7"), 9, Ok(requested(StreamType::Data, 80, "7"))),
            (headers("error", "80", ""), 9, Ok(requested(StreamType::Error, 80, "9"))),
            (headers("data", "80", ""), 11, Ok(requested(StreamType::Data, 80, "9"))),
            (headers("data", "80", ""), 1, Ok(requested(StreamType::Data, 80, "0"))),
            (headers("data", "0", "7"), 9, Err("port \"0\" must be > 0")),
            (headers("data", "", "7"), 9, Err("\"port\" header is required")),
            (headers("data", "70000", "7"), 9, Err("unable to parse \"70000\" as a port")),
            (headers("data", "-1", "7"), 9, Err("unable to parse \"-1\" as a port")),
            (headers("", "80", "7"), 9, Err("\"streamType\" header is required")),
            (headers("stdin", "80", "7"), 9, Err("invalid stream type \"stdin\"")),
        ];
        for (headers, id, expected) in rows {
            match (StreamRequest::read(&headers, id), expected) {
                (Ok(read), Ok(expected)) => assert_eq!(read, expected),
                (Err(read), Err(expected)) => assert!(read.starts_with(expected), "{read}"),
                (read, expected) => panic!("{read:?} instead of {expected:?}"),
            }
        }
        let back = requested(StreamType::Error, 443, "3");
        assert_eq!(StreamRequest::read(&back.headers(), 1), Ok(back));
    }

    #[test]
    fn data_and_error_streams_pair_in_any_order() {
        let now = Instant::now();
        let mut pairs = StreamPairs::new(Duration::from_secs(30));
        assert_eq!(pairs.add(requested(StreamType::Error, 80, "a"), 1, now), Added::Waiting);
        assert_eq!(pairs.add(requested(StreamType::Data, 81, "b"), 3, now), Added::Waiting);
        assert_eq!(pairs.add(requested(StreamType::Error, 80, "a"), 5, now), Added::Duplicate(5));
        let pair = |request_id: &str, port, error, data| {
            Added::Complete(StreamPair { request_id: request_id.into(), port, error, data })
        };
        assert_eq!(pairs.add(requested(StreamType::Data, 80, "a"), 7, now), pair("a", 80, 1, 7));
        assert_eq!(
            pairs.add(requested(StreamType::Error, 9, "b"), 9, now),
            pair("b", 81, 9, 3),
            "the data stream's port counts"
        );
        assert_eq!(pairs.next_expiry(), None);
    }

    #[test]
    fn unpaired_stream_times_out() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut pairs = StreamPairs::new(second * 30);
        let _ = pairs.add(requested(StreamType::Error, 80, "a"), 1, start);
        let _ = pairs.add(requested(StreamType::Data, 80, "b"), 3, start + second);
        assert_eq!(pairs.next_expiry(), Some(start + second * 30));
        assert_eq!(pairs.expire(start + second * 29), []);
        let expired: Vec<_> =
            pairs.expire(start + second * 30).into_iter().map(|unpaired| (unpaired.kind, unpaired.stream)).collect();
        assert_eq!(expired, [(StreamType::Error, 1)]);
        assert_eq!(pairs.next_expiry(), Some(start + second * 31));
    }
}

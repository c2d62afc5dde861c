//! Three etcd members from Debian's package, and puts to them over gRPC: what Barque's durable writes are compared
//! with.
//!
//! The client writes gRPC's frames itself (one message behind five bytes), so that neither side pays for a library.

use std::process::Command;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use http::Request;
use http_body_util::{BodyExt, Empty, Full};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use crate::Error;
use crate::fixture::Process;
use crate::load::{Outcome, Requests, drive};
use crate::relay::Relay;

/// What a member counts its leaders by.
const CHANGES: &str = "etcd_server_leader_changes_seen_total ";
/// The line in the metrics of the member that leads.
const IS_LEADER: &str = "etcd_server_is_leader 1";
/// Bytes of each value.
const VALUE_BYTES: usize = 1_024;

/// Three members on loopback, killed when dropped.
pub struct Trio {
    members: Vec<Process>,
    ports: Vec<u16>,
    _relays: Vec<Relay>,
    // Removed after the members have ended.
    _folder: tempfile::TempDir,
}

impl Trio {
    /// Starts the members and waits until puts succeed.
    ///
    /// # Errors
    /// [`Error::System`] when etcd is not installed; [`Error::Late`] when it does not accept a put in time.
    pub async fn start() -> Result<Self, Error> {
        Self::start_apart(Duration::ZERO).await
    }

    /// As [`Trio::start`], with this round-trip time between the members.
    ///
    /// # Errors
    /// As [`Trio::start`].
    pub async fn start_apart(round_trip: Duration) -> Result<Self, Error> {
        let folder = tempfile::Builder::new().prefix("etcd-").tempdir().map_err(Error::system("make a folder"))?;
        let ports: [u16; 3] = base::ports::for_process().map_err(Error::system("find free ports"))?;
        let peers: [u16; 3] = base::ports::for_process().map_err(Error::system("find free ports"))?;
        let (advertised, relays) = Relay::in_front_of(&peers, round_trip)?;
        let initial: Vec<String> =
            advertised.iter().enumerate().map(|(number, port)| format!("m{number}={}", url(*port))).collect();
        let start = |number: usize| {
            let (name, client) = (format!("m{number}"), url(ports[number]));
            let mut command = Command::new("etcd");
            command
                .args(["--name", &name, "--initial-cluster-state", "new", "--initial-cluster", &initial.join(",")])
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &url(peers[number])])
                .args(["--initial-advertise-peer-urls", &url(advertised[number])])
                .args(["--quota-backend-bytes", "8000000000", "--logger", "zap", "--log-level", "error", "--data-dir"])
                .arg(folder.path().join(&name));
            Process::start(&mut command, &folder.path().join(format!("{name}.log")))
        };
        let members = (0..ports.len()).map(start).collect::<Result<_, _>>()?;
        let trio = Self { members, ports: ports.to_vec(), _relays: relays, _folder: folder };
        trio.writable().await?;
        Ok(trio)
    }

    /// Waits until every member accepts a put.
    ///
    /// # Errors
    /// [`Error::Late`] when one does not in time.
    pub async fn writable(&self) -> Result<(), Error> {
        for port in &self.ports {
            let put = async || match Writer::connect(*port, "warm".into()).await {
                Ok(mut client) => client.send(0).await,
                Err(_) => false,
            };
            testkit::Wait::new("a put to etcd").every(Duration::from_millis(100)).poll_async(put).await?;
        }
        Ok(())
    }

    /// The members' processes.
    pub fn members(&self) -> &[Process] {
        &self.members
    }

    /// The members' client URLs, separated by commas.
    pub fn urls(&self) -> String {
        self.ports.iter().copied().map(url).collect::<Vec<_>>().join(",")
    }

    /// How often the members have seen a leader change since their start; the most that one of them has.
    ///
    /// # Errors
    /// [`Error::Answer`] when a member does not say.
    pub async fn leader_changes(&self) -> Result<u64, Error> {
        let mut most = 0;
        for port in &self.ports {
            let text = metrics(*port).await?;
            let line = text.lines().find_map(|line| line.strip_prefix(CHANGES));
            let seen = line.and_then(|line| line.trim().parse::<f64>().ok());
            most = most.max(seen.ok_or_else(|| Error::Answer(format!("{CHANGES} is missing: {text}")))? as u64);
        }
        Ok(most)
    }

    /// The index of the leading member, once there is one.
    async fn leader(&self) -> Result<usize, Error> {
        crate::wait("a leader of etcd", testkit::PATIENCE, async || {
            for (member, port) in self.ports.iter().enumerate() {
                if metrics(*port).await?.lines().any(|line| line == IS_LEADER) {
                    return Ok(Some(member));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Measures puts. The clients are spread over all members, starting with the leader.
    ///
    /// # Errors
    /// [`Error::System`] when a member is not reached; [`Error::Late`] when none leads.
    pub async fn puts(&self, clients: usize, duration: Duration, round: usize) -> Result<Outcome, Error> {
        let (mut writers, leader) = (Vec::new(), self.leader().await?);
        for number in 0..clients {
            let port = self.ports[(leader + number) % self.ports.len()];
            writers.push(Writer::connect(port, format!("e{clients}-{round}-{number}")).await?);
        }
        drive(writers, duration).await
    }
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

struct Writer {
    sender: SendRequest<Full<Bytes>>,
    uri: String,
    prefix: String,
}

impl Writer {
    async fn connect(port: u16, prefix: String) -> Result<Self, Error> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await.map_err(Error::system("reach etcd"))?;
        stream.set_nodelay(true).map_err(Error::system("set up a connection"))?;
        let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .map_err(|error| Error::Answer(error.to_string()))?;
        // Its end shows as failed sends.
        tokio::spawn(connection);
        Ok(Self { sender, uri: format!("http://127.0.0.1:{port}/etcdserverpb.KV/Put"), prefix })
    }
}

impl Requests for Writer {
    async fn send(&mut self, number: u64) -> bool {
        let body = put_request(format!("{}-{number}", self.prefix).as_bytes(), &[b'x'; VALUE_BYTES]);
        let request = Request::post(&self.uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Full::new(body));
        let Ok(request) = request else { return false };
        let Ok(answer) = self.sender.send_request(request).await else { return false };
        let Ok(collected) = answer.into_body().collect().await else { return false };
        collected.trailers().and_then(|trailers| trailers.get("grpc-status")).is_some_and(|status| status == "0")
    }
}

/// What a member shows of itself.
async fn metrics(port: u16) -> Result<String, Error> {
    let told = |error: hyper::Error| Error::Answer(format!("etcd's metrics: {error}"));
    let stream = TcpStream::connect(("127.0.0.1", port)).await.map_err(Error::system("reach etcd"))?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake::<_, Empty<Bytes>>(TokioIo::new(stream)).await.map_err(told)?;
    // Its end shows as a failed request.
    tokio::spawn(connection);
    let request = Request::get("/metrics").header("host", "etcd").body(Empty::new());
    let request = request.map_err(|error| Error::Answer(error.to_string()))?;
    let answer = sender.send_request(request).await.map_err(told)?.into_body().collect().await.map_err(told)?;
    Ok(String::from_utf8_lossy(&answer.to_bytes()).into_owned())
}

/// A gRPC frame with an `etcdserverpb.PutRequest`: key is field 1, value is field 2.
fn put_request(key: &[u8], value: &[u8]) -> Bytes {
    let mut message = BytesMut::new();
    for (tag, field) in [(0x0a, key), (0x12, value)] {
        message.put_u8(tag);
        let mut length = field.len();
        while length >= 0x80 {
            message.put_u8((length & 0x7f) as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(field);
    }
    let mut frame = BytesMut::with_capacity(message.len() + 5);
    frame.put_u8(0);
    frame.put_u32(message.len() as u32);
    frame.put_slice(&message);
    frame.freeze()
}

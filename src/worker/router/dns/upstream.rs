//! Questions to other name servers: those of the node's resolv.conf, or those of a forwarded zone.

use super::message::LONGEST_DATAGRAM;
use super::{Counters, locked};
use base::{LogLimit, random, within};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use std::collections::{BTreeSet, VecDeque};
use std::io::{Error, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tracing::{debug, warn};

/// For how long one server is waited for. Clients give up after five seconds: all tries fit into that.
const PATIENCE: Duration = Duration::from_millis(1500);
/// How often a question is sent, to one server or to several.
const TRIES: usize = 3;
/// For how long a server that answered in place of the first one is asked first. The order in the file may have a
/// reason, so it counts again after that.
const PREFERENCE: Duration = Duration::from_secs(30);
const DNS_PORT: u16 = 53;
/// More than is asked for: some servers do not keep to it.
const LONGEST_ANSWER: usize = 4096;
/// How many clients may wait for a zone's silent servers. More would use up the limits that all zones share.
pub(super) const WAITING_WHILE_SILENT: usize = 16;

/// The name servers of the node, or of a zone.
#[derive(Debug)]
pub(super) struct Upstream {
    source: Source,
    /// Equal for the same servers.
    pub(super) id: String,
    /// Whether the last query got no response, and no other query got one meanwhile.
    silent: AtomicBool,
    /// Counts the queries that were resolved.
    responses: AtomicU64,
    /// Where the resolver itself listens. Asking there would go round in circles.
    own: Arc<Mutex<BTreeSet<SocketAddr>>>,
    known: Mutex<Known>,
    lines: LogLimit,
    /// Those of the whole resolver.
    pub(super) counters: Arc<Counters>,
}

#[derive(Debug)]
enum Source {
    /// A resolv.conf.
    File(PathBuf),
    /// The servers of a zone, and permits for clients while they are silent. The root zone needs none.
    Zone(Vec<SocketAddr>, Option<Arc<Semaphore>>),
}

#[derive(Debug, Default)]
struct Known {
    /// The servers that the source named last.
    servers: Vec<SocketAddr>,
    /// The server that answered last, and since when it does.
    answered: Option<(SocketAddr, Instant)>,
}

/// Why there is no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// No server said anything.
    Silence,
    /// A server said that it has no answer.
    Refusal,
}

impl Upstream {
    /// The servers that the file at `path` names. It is read again for each question.
    pub(super) fn new(path: PathBuf) -> Self {
        Self::of(Source::File(path), String::new(), Arc::default(), Arc::default())
    }

    /// Other servers for the same resolver. The root zone's name is empty.
    pub(super) fn for_zone(&self, zone: &str, servers: &[SocketAddr]) -> Self {
        let permits = (!zone.is_empty()).then(|| Arc::new(Semaphore::new(WAITING_WHILE_SILENT)));
        let source = Source::Zone(servers.to_vec(), permits);
        Self::of(source, format!("{servers:?}"), Arc::clone(&self.own), Arc::clone(&self.counters))
    }

    fn of(source: Source, id: String, own: Arc<Mutex<BTreeSet<SocketAddr>>>, counters: Arc<Counters>) -> Self {
        let (silent, known) = (AtomicBool::new(false), Mutex::default());
        Self { source, id, silent, responses: AtomicU64::new(0), own, known, lines: LogLimit::new(1), counters }
    }

    /// Whether the last query got no response, and no other query got one meanwhile.
    pub(super) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// The permits that questions need now, if any.
    pub(super) fn permits(&self) -> Option<&Arc<Semaphore>> {
        match &self.source {
            Source::Zone(_, permits) if self.is_silent() => permits.as_ref(),
            Source::Zone(..) | Source::File(_) => None,
        }
    }

    /// Never asks at `address`, where the resolver itself listens.
    pub(super) fn exclude(&self, address: SocketAddr) {
        locked(&self.own).insert(address);
    }

    /// Asks one server after the other, until one has an answer.
    pub(super) async fn ask(&self, question: &Query) -> Result<Message, Failure> {
        let mut left = self.servers();
        let mut reason = match &self.source {
            Source::File(path) => format!("{} lists no usable nameserver: add one", path.display()),
            Source::Zone(..) => "the zone is forwarded to this DNS server itself: use another server".to_owned(),
        };
        let (mut failure, responses) = (Failure::Silence, self.responses.load(Ordering::Relaxed));
        for _ in 0..TRIES {
            let Some(server) = left.pop_front() else { break };
            self.counters.forwarded(server);
            match within(PATIENCE, format!("querying {server}"), exchange(server, question)).await {
                Ok(Ok(message)) if matches!(message.response_code, ResponseCode::NoError | ResponseCode::NXDomain) => {
                    self.remember(server);
                    self.responses.fetch_add(1, Ordering::Relaxed);
                    self.silent.store(false, Ordering::Relaxed);
                    return Ok(message);
                }
                Ok(Ok(message)) => {
                    failure = Failure::Refusal;
                    reason = format!("{server} returned {}", message.response_code);
                }
                Ok(Err(error)) => reason = format!("failed to query {server}: {error}"),
                // Packets get lost: a silent server is asked again, after the others.
                Err(elapsed) => {
                    left.push_back(server);
                    reason = elapsed.to_string();
                }
            }
        }
        let (name, kind) = (question.name(), question.query_type());
        // A server that resolves other names is only slow for this one.
        let is_silent = failure == Failure::Silence && self.responses.load(Ordering::Relaxed) == responses;
        self.silent.store(is_silent, Ordering::Relaxed);
        if failure == Failure::Silence {
            self.lines.line(|left_out| warn!(%name, %kind, %reason, left_out, "no upstream DNS server responded"));
        } else {
            debug!(%name, %kind, %reason, "upstream DNS query failed");
        }
        Err(failure)
    }

    /// The servers in the order in which they are to be asked.
    fn servers(&self) -> VecDeque<SocketAddr> {
        let mut known = locked(&self.known);
        let mut named = match &self.source {
            Source::Zone(servers, _) => servers.clone(),
            // A few hundred bytes that the kernel has in memory: to read them costs less than to send the question.
            Source::File(path) => std::fs::read_to_string(path).map(|text| servers_in(&text)).unwrap_or_else(|error| {
                self.lines.line(|_| {
                    warn!(path = %path.display(), %error, "failed to read resolver configuration, keeping the previous nameservers");
                });
                Vec::new()
            }),
        };
        named.retain(|one| !locked(&self.own).contains(one));
        // A file that is being written names none for a moment.
        if !named.is_empty() {
            known.servers = named;
        }
        let mut servers = VecDeque::from(known.servers.clone());
        if let Some((last, since)) = known.answered
            && since.elapsed() < PREFERENCE
            && let Some(position) = servers.iter().position(|one| *one == last)
        {
            servers.rotate_left(position);
        }
        servers
    }

    fn remember(&self, server: SocketAddr) {
        let mut known = locked(&self.known);
        if known.answered.is_none_or(|(last, since)| last != server || since.elapsed() >= PREFERENCE) {
            known.answered = Some((server, Instant::now()));
        }
    }
}

/// The name servers of a resolv.conf, in its order. An address may have a port.
fn servers_in(text: &str) -> Vec<SocketAddr> {
    let mut servers = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        if words.next() != Some("nameserver") {
            continue;
        }
        let Some(word) = words.next() else { continue };
        let address = word.parse::<IpAddr>().map(|address| SocketAddr::new(address, DNS_PORT));
        match address.or_else(|_| word.parse::<SocketAddr>()) {
            Ok(server) if !server.ip().is_unspecified() && !servers.contains(&server) => servers.push(server),
            _ => {}
        }
    }
    servers
}

/// Asks one server, by UDP and, if the answer was cut, by TCP.
async fn exchange(server: SocketAddr, question: &Query) -> Result<Message, Error> {
    // A new socket has a random port, and a connected one takes packets of this server only.
    let any = if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    let (id, request) = request(question)?;
    socket.send(&request).await?;
    let message = loop {
        socket.readable().await?;
        // Made when there is something to read: hundreds of questions may wait for a silent server.
        let mut buffer = vec![0; LONGEST_ANSWER];
        match socket.try_recv(&mut buffer) {
            Ok(length) => {
                if let Some(message) = matching(&buffer[..length], id, question) {
                    break message;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    };
    if message.truncation { exchange_whole(server, question).await } else { Ok(message) }
}

async fn exchange_whole(server: SocketAddr, question: &Query) -> Result<Message, Error> {
    let mut stream = TcpStream::connect(server).await?;
    let (id, request) = request(question)?;
    let length = u16::try_from(request.len()).map_err(Error::other)?;
    stream.write_all(&[length.to_be_bytes().as_slice(), request.as_slice()].concat()).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    matching(&answer, id, question)
        .ok_or_else(|| Error::new(ErrorKind::InvalidData, "the response does not match the query"))
}

/// A question with a random id.
fn request(question: &Query) -> Result<(u16, Vec<u8>), Error> {
    let id = u16::from_le_bytes(random::bytes());
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.queries.push(question.clone());
    let mut edns = Edns::new();
    edns.set_max_payload(LONGEST_DATAGRAM);
    message.edns = Some(edns);
    Ok((id, message.to_vec().map_err(Error::other)?))
}

/// Reads an answer; `None` if it is none to this question.
fn matching(bytes: &[u8], id: u16, question: &Query) -> Option<Message> {
    let message = Message::from_vec(bytes).ok()?;
    let is_answer = message.message_type == MessageType::Response && message.op_code == OpCode::Query;
    (message.id == id && is_answer && message.queries == [question.clone()]).then_some(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::rr::{Name, RecordType};

    #[test]
    fn resolv_conf_is_parsed_like_libc() {
        let text = "# nameserver 1.1.1.1\nsearch a b\nnameserver 192.0.2.1 # first\n\tnameserver\t2001:db8::1\n\
                    nameserver 192.0.2.1\nnameserver\nnameserver 0.0.0.0\nnameserver x\nnameserver 192.0.2.2:5353\n";
        let servers: Vec<String> = servers_in(text).iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["192.0.2.1:53", "[2001:db8::1]:53", "192.0.2.2:5353"]);
    }

    #[test]
    fn response_must_match_query_id_and_question() {
        let question = |name: &str| Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
        let asked = question("a.example.");
        let (id, request) = request(&asked).unwrap();
        assert!(matching(&request, id, &asked).is_none(), "a question is no answer");
        let mut answer = request;
        answer[2] |= 0x80;
        assert!(matching(&answer, id, &question("A.Example.")).is_some());
        assert!(matching(&answer, id.wrapping_add(1), &asked).is_none());
        assert!(matching(&answer, id, &question("b.example.")).is_none());
    }

    #[tokio::test]
    async fn servers_are_tried_in_order_from_the_current_resolv_conf() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("resolv.conf");
        let upstream = Upstream::new(file.clone());
        let asked = Query::query(Name::from_ascii("a.example.").unwrap(), RecordType::A);
        assert_eq!(upstream.ask(&asked).await.unwrap_err(), Failure::Silence, "there is no file yet");

        let [first, second] =
            [UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap()];
        let own = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        upstream.exclude(own);
        let named = [own, first.local_addr().unwrap(), second.local_addr().unwrap()];
        std::fs::write(&file, named.map(|one| format!("nameserver {one}\n")).concat()).unwrap();
        assert_eq!(Vec::from(upstream.servers()), named[1..]);

        let serve = async |server: &UdpSocket, code: ResponseCode| {
            let mut buffer = [0; 2000];
            let (length, from) = server.recv_from(&mut buffer).await.unwrap();
            let mut message = Message::from_vec(&buffer[..length]).unwrap().into_response();
            message.metadata.response_code = code;
            server.send_to(&message.to_vec().unwrap(), from).await.unwrap();
        };
        let (answer, (), ()) = tokio::join!(
            upstream.ask(&asked),
            serve(&first, ResponseCode::ServFail),
            serve(&second, ResponseCode::NXDomain),
        );
        assert_eq!(answer.unwrap().response_code, ResponseCode::NXDomain);
        assert_eq!(upstream.servers()[0], named[2], "the one that answered comes first for a while");
    }
}

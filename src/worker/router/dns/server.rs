//! The sockets of the resolver.

use super::Resolver;
use super::fair::{Place, Queue};
use super::message::{self, Incoming, LONGEST_QUESTION, Reply};
use super::resolver::Step;
use base::{Stopping, task, within};
use hickory_proto::op::ResponseCode;
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tracing::debug;

/// How many messages of a pod wait for their turn, and how many of all pods.
const QUEUE: (usize, usize) = (256, 2048);
/// How many messages are read between answers, and how many answers are given between reads.
const READS: usize = 256;
const ANSWERS: usize = 16;
/// For how long a connection may be idle, and how long a message may take.
const IDLE: Duration = Duration::from_secs(10);
/// The pause after a fault of a socket, most often a want of file descriptors.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause after a fault in the code here.
const RESTART: Duration = Duration::from_millis(100);

impl Resolver {
    /// Answers at both sockets until `stopping`. They have the same address. May run for several pairs at once.
    pub async fn serve(self: Arc<Self>, udp: UdpSocket, tcp: TcpListener, stopping: Stopping) {
        for address in [udp.local_addr(), tcp.local_addr()].into_iter().flatten() {
            self.upstream.exclude(address);
        }
        // Both end with this future, too.
        let scope = stopping.child().trigger_on_drop();
        let stopping = scope.stopping();
        let (udp, tcp) = (Arc::new(udp), Arc::new(tcp));
        let datagrams = async {
            while !stopping.is_stopping() {
                let serving = datagrams(Arc::clone(&self), Arc::clone(&udp), stopping.clone());
                task::spawn("DNS over UDP", serving).join().await;
                stopping.sleep(RESTART).await;
            }
        };
        let streams = async {
            while !stopping.is_stopping() {
                let serving = streams(Arc::clone(&self), Arc::clone(&tcp), stopping.clone());
                task::spawn("DNS over TCP", serving).join().await;
                stopping.sleep(RESTART).await;
            }
        };
        tokio::join!(datagrams, streams);
    }
}

/// Answers datagrams until `stopping`. They are read faster than they are answered, so that those of a pod that sends
/// thousands do not fill the socket's buffer.
pub(super) async fn datagrams(resolver: Arc<Resolver>, socket: Arc<UdpSocket>, stopping: Stopping) {
    let mut queue = Queue::new(QUEUE.0, QUEUE.1);
    // One more byte tells that a message is too long.
    let mut buffer = vec![0; LONGEST_QUESTION + 1];
    while !stopping.is_stopping() {
        if queue.is_empty() && stopping.unless(socket.readable()).await.is_none() {
            return;
        }
        for _ in 0..READS {
            match socket.try_recv_from(&mut buffer) {
                Ok((length, from)) => queue.push(from.ip(), (from, buffer[..length].to_vec())),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => {
                    debug!(%error, "failed to read DNS message");
                    stopping.sleep(PAUSE).await;
                    break;
                }
            }
        }
        for (from, bytes) in std::iter::from_fn(|| queue.pop()).take(ANSWERS) {
            datagram(&resolver, &socket, from, &bytes);
        }
        tokio::task::yield_now().await;
    }
}

fn datagram(resolver: &Arc<Resolver>, socket: &Arc<UdpSocket>, from: SocketAddr, bytes: &[u8]) {
    let send = |answer: &[u8]| {
        // A client whose answer is lost asks again.
        if let Err(error) = socket.try_send_to(answer, from) {
            debug!(%error, client = %from, "failed to send DNS response");
        }
    };
    let request = match message::read(bytes) {
        Incoming::Question(request) => request,
        Incoming::Refused(refusal) => return send(&refusal),
        Incoming::Dropped => return,
    };
    let counted = resolver.count(&request.question, from, false);
    match resolver.step(&request.question) {
        Step::Done(reply) => {
            resolver.counters().answered(&counted, reply.code);
            send(&request.datagram(reply));
        }
        Step::Outside(pending) => {
            let Some(place) = resolver.waiting.take(from.ip()) else {
                resolver.counters().answered(&counted, ResponseCode::ServFail);
                return send(&request.datagram(Reply::code(ResponseCode::ServFail)));
            };
            let (resolver, socket) = (Arc::clone(resolver), Arc::clone(socket));
            task::spawn("DNS query", async move {
                let _place = place;
                let reply = resolver.ask(pending).await;
                resolver.counters().answered(&counted, reply.code);
                if let Err(error) = socket.send_to(&request.datagram(reply), from).await {
                    debug!(%error, client = %from, "failed to send DNS response");
                }
            });
        }
    }
}

/// Answers connections until `stopping`.
pub(super) async fn streams(resolver: Arc<Resolver>, listener: Arc<TcpListener>, stopping: Stopping) {
    while let Some(accepted) = stopping.unless(listener.accept()).await {
        match accepted {
            Ok((stream, from)) => {
                // Without a free place the connection is closed: the client tries again.
                let Some(place) = resolver.connections.take(from.ip()) else { continue };
                let (resolver, stopping) = (Arc::clone(&resolver), stopping.clone());
                task::spawn("DNS connection", async move {
                    let served = stopping.unless(connection(&resolver, stream, from, place)).await;
                    if let Some(Err(error)) = served {
                        debug!(%error, client = %from, "DNS connection closed");
                    }
                });
            }
            Err(error) => {
                debug!(%error, "failed to accept DNS connection");
                stopping.sleep(PAUSE).await;
            }
        }
    }
}

/// Answers one question after the other. The place is the connection's, so its end frees it.
async fn connection(resolver: &Resolver, mut stream: TcpStream, from: SocketAddr, _place: Place) -> Result<(), Error> {
    loop {
        let Ok(bytes) = within(IDLE, "a DNS message", incoming(&mut stream)).await else { return Ok(()) };
        let Some(bytes) = bytes? else { return Ok(()) };
        let answer = match message::read(&bytes) {
            Incoming::Question(request) => {
                let counted = resolver.count(&request.question, from, true);
                let reply = match resolver.step(&request.question) {
                    Step::Done(reply) => reply,
                    Step::Outside(pending) => match resolver.waiting.take(from.ip()) {
                        Some(_waiting) => resolver.ask(pending).await,
                        None => Reply::code(ResponseCode::ServFail),
                    },
                };
                resolver.counters().answered(&counted, reply.code);
                request.whole(reply)
            }
            Incoming::Refused(refusal) => refusal,
            Incoming::Dropped => return Ok(()),
        };
        let length = u16::try_from(answer.len()).map_err(Error::other)?;
        let answer = [length.to_be_bytes().as_slice(), answer.as_slice()].concat();
        within(IDLE, "sending a DNS response", stream.write_all(&answer)).await.map_err(Error::other)??;
    }
}

/// Reads a message; `None` at the end of the connection, or if the message is too long to be a question.
async fn incoming(stream: &mut TcpStream) -> Result<Option<Vec<u8>>, Error> {
    let length = match stream.read_u16().await {
        Ok(length) => usize::from(length),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };
    if length > LONGEST_QUESTION {
        return Ok(None);
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(Some(bytes))
}

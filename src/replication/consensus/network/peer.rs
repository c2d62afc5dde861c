//! Outgoing connections: one to each other master, which reconnects by itself.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base::{Shutdown, Stopping};
use tokio::io::{self, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, info};

use super::frame::{self, Kind};
use super::message::{About, Features, Hello, Process, Request, Response};
use super::pipeline::DISTANT;
use super::transport::{Dialer, Stream};
use crate::removal::REMOVED_MARK;
use crate::rollback::{Halt, Monitor};

/// Deadline for connecting, handshake and hello together.
pub const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// Interval between attempts to connect: constant, because a master that is back must be found at once.
const RECONNECT_EVERY: Duration = Duration::from_millis(60);
/// Interval between pings. Each has a deadline of three intervals.
const PING_EVERY: Duration = Duration::from_millis(500);
const PING_DEADLINE: Duration = Duration::from_millis(1_500);
/// Frames that wait to be sent; when there are more, calls wait until their own deadline.
const FRAMES_MAX: usize = 256;
/// Bytes sent with one write.
const WRITE_BYTES: usize = 256 << 10;

/// A master without a response for longer counts as dead where that matters.
const DEAD_AFTER: Duration = Duration::from_secs(2);

/// How long a master may take to prove that it still runs, when another process calls under its id. Less than
/// [`CONNECT_DEADLINE`], because that caller waits.
const ORIGINAL_DEADLINE: Duration = Duration::from_secs(1);
/// How the refusal of a clone begins: the clone recognizes it by these words.
pub const CLONE_MARK: &str = "this master is a clone of a master that is running";

/// Why a call has no response.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// The request was never sent.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The connection broke after the request was sent.
    #[error("the connection was lost before the response")]
    Lost,
    /// There was no response in time.
    #[error("timed out waiting for a response")]
    Timeout,
}

/// Identity of this master in its calls, and how it connects.
pub struct Caller {
    pub cluster: String,
    pub id: u64,
    pub dialer: Arc<dyn Dialer>,
    /// Whether another master has said that this one was removed.
    pub removed: watch::Sender<bool>,
    pub process: Process,
    pub monitor: Arc<Monitor>,
}

/// The connections to all other masters.
pub struct Peers {
    caller: Arc<Caller>,
    peers: Mutex<HashMap<u64, Arc<Peer>>>,
    stopping: Stopping,
}

impl Peers {
    /// No connections yet; all end with `stopping`.
    pub fn new(caller: Caller, stopping: Stopping) -> Arc<Self> {
        Arc::new(Self { caller: Arc::new(caller), peers: Mutex::default(), stopping })
    }

    /// The connection to a master at this address; a new one begins to connect. Does not wait.
    pub fn get(&self, id: u64, address: &str) -> Arc<Peer> {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        match peers.get(&id) {
            Some(known) if known.address == address => Arc::clone(known),
            _ => {
                let peer = Peer::start(Arc::clone(&self.caller), id, address.to_owned(), &self.stopping);
                peers.insert(id, Arc::clone(&peer));
                peer
            }
        }
    }

    /// Checks that a master is at this address: connects once, and its certificate proves its id. Returns its process,
    /// unless it runs an older release.
    ///
    /// # Errors
    /// The reason why it was not reached.
    pub async fn reach(&self, id: u64, address: &str) -> io::Result<Option<Process>> {
        timeout(CONNECT_DEADLINE, connect(&self.caller, id, address)).await?.map(|(_, remote)| remote.process)
    }

    /// The process of this master.
    pub fn process(&self) -> &Process {
        &self.caller.process
    }

    /// Checks that the process which calls as master `id` is no clone: no other one answers at its address in the log.
    ///
    /// # Errors
    /// The refusal for the clone.
    pub async fn check_caller(&self, id: u64, process: Option<&Process>) -> Result<(), String> {
        let clone = process.map_or("an unknown address", |process| &process.address);
        if id == self.caller.id {
            let own = self.process();
            return if process == Some(own) { Ok(()) } else { Err(self.refuse_clone(id, &own.address, clone)) };
        }
        let peer = self.peers.lock().unwrap_or_else(PoisonError::into_inner).get(&id).cloned();
        let Some(peer) = peer.filter(|_| self.moved_to(id).is_none()) else { return Ok(()) };
        let Some(link) = peer.shared.link().filter(|link| link.remote.process.as_ref() != process) else {
            return Ok(());
        };
        match link.call(&Request::Ping, Instant::now() + ORIGINAL_DEADLINE).await {
            Ok(Response::Done | Response::Refused(_)) => Err(self.refuse_clone(id, &peer.address, clone)),
            // It has ended or is stopping, and the caller is its successor.
            _ => Ok(()),
        }
    }

    /// Records that master `id`, which runs at `original`, has a clone at `clone`; returns the refusal for that one.
    pub fn refuse_clone(&self, id: u64, original: &str, clone: &str) -> String {
        self.caller.monitor.record_clone(id, clone);
        format!("{CLONE_MARK} at {original}")
    }

    /// Records the address that a master has announced itself. It is used until the log has a new one.
    pub fn moved(&self, id: u64, address: &str) {
        if let Some(peer) = self.peers.lock().unwrap_or_else(PoisonError::into_inner).get(&id) {
            peer.shared.current_address.send_if_modified(|current_address| {
                let changed = *current_address != address;
                address.clone_into(current_address);
                changed
            });
        }
    }

    /// The address that a master has announced itself, where the log has another one.
    pub fn moved_to(&self, id: u64) -> Option<String> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.get(&id)?;
        let current_address = peer.shared.current_address.borrow();
        (*current_address != peer.address).then(|| current_address.clone())
    }

    /// Whether a master has reported that its disk is nearly full.
    pub fn has_disk_pressure(&self, id: u64) -> bool {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.get(&id).is_some_and(|peer| peer.shared.disk_pressure.load(Ordering::SeqCst))
    }

    /// Closes the connections to masters that are no longer members.
    pub fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner).retain(|id, _| keep(*id));
    }

    /// Becomes true when another master has refused this one because it was removed.
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.caller.removed.subscribe()
    }

    /// The newest level of the cluster that a master knows; `None` while it is not connected.
    pub fn level(&self, id: u64) -> Option<u32> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.get(&id).and_then(|peer| peer.shared.link()).map(|link| link.remote.level)
    }

    /// Whether a master has answered lately.
    pub fn is_alive(&self, id: u64) -> bool {
        self.last_response(id).is_some_and(|at| at.elapsed() < DEAD_AFTER)
    }

    /// The round trip to the masters that complete a majority, if they are distant.
    pub fn quorum_distance(&self) -> Option<Duration> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let mut distances: Vec<Option<Duration>> =
            peers.values().filter(|peer| peer.connected_since().is_some()).map(|peer| peer.distance()).collect();
        distances.sort_unstable();
        *distances.get(distances.len().checked_sub(1)? / 2)?
    }

    /// Time of the last response of a master.
    pub fn last_response(&self, id: u64) -> Option<Instant> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.get(&id).and_then(|peer| *peer.shared.last_response.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The connection to one master. Ends when dropped.
pub struct Peer {
    id: u64,
    /// Its address in the log.
    address: String,
    shared: Arc<Shared>,
    scope: Shutdown,
}

/// State shared between the task that connects and the callers.
struct Shared {
    link: Mutex<Option<Link>>,
    last_response: Mutex<Option<Instant>>,
    /// The shortest round trip of a ping on this connection, in microseconds; 0 before the first.
    round_trip_us: AtomicU64,
    /// The first attempt to connect has ended.
    tried: AtomicBool,
    /// The disk of that master is nearly full.
    disk_pressure: AtomicBool,
    /// Address to connect to: that of the log, or one announced later.
    current_address: watch::Sender<String>,
}

impl Shared {
    fn set(&self, link: Option<Link>) {
        *self.link.lock().unwrap_or_else(PoisonError::into_inner) = link;
        self.tried.store(true, Ordering::SeqCst);
    }

    fn link(&self) -> Option<Link> {
        self.link.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// What the other side of a connection has said of itself.
#[derive(Clone)]
struct Remote {
    /// The newest level of the cluster that it knows.
    level: u32,
    process: Option<Process>,
    features: Features,
}

/// An established connection.
#[derive(Clone)]
struct Link {
    since: Instant,
    remote: Remote,
    frames: mpsc::Sender<Vec<u8>>,
    waiting: Waiting,
    next: Arc<AtomicU64>,
}

/// Callers that wait for responses, by request number; `None` once the connection is broken.
type Waiting = Arc<Mutex<Option<HashMap<u64, oneshot::Sender<Response>>>>>;

impl Drop for Peer {
    fn drop(&mut self) {
        self.scope.trigger();
    }
}

impl Peer {
    fn start(caller: Arc<Caller>, id: u64, address: String, stopping: &Stopping) -> Arc<Self> {
        let scope = stopping.child();
        let shared = Arc::new(Shared {
            link: Mutex::default(),
            last_response: Mutex::default(),
            round_trip_us: AtomicU64::default(),
            tried: AtomicBool::default(),
            disk_pressure: AtomicBool::default(),
            current_address: watch::channel(address.clone()).0,
        });
        let running = run(caller, id, address.clone(), Arc::clone(&shared));
        let stop = scope.stopping();
        base::task::spawn("peer", async move {
            // Ends with the scope.
            let _ = stop.unless(running).await;
        });
        Arc::new(Self { id, address, shared, scope })
    }

    /// Whether the first attempt to connect has ended: with an exchange of reports, if the master is reachable.
    pub fn was_tried(&self) -> bool {
        self.shared.tried.load(Ordering::SeqCst)
    }

    /// The round trip to this master, if it is long enough for pipelining.
    pub fn distance(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.shared.round_trip_us.load(Ordering::Relaxed))).filter(|time| *time >= DISTANT)
    }

    /// Time since which it is connected; `None` while it is not.
    pub fn connected_since(&self) -> Option<Instant> {
        self.shared.link().map(|link| link.since)
    }

    /// The optional requests that this master knows; `None` while it is not connected.
    pub fn features(&self) -> Option<Features> {
        self.shared.link().map(|link| link.remote.features)
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// [`CallError`]; only [`CallError::NotSent`] means that the other side has certainly not received the request.
    pub async fn call(&self, request: &Request, deadline: Instant) -> Result<Response, CallError> {
        self.send(request, deadline).await?.response().await
    }

    /// Sends a request. Its response may be awaited later, and more than once.
    ///
    /// # Errors
    /// [`CallError::NotSent`].
    pub async fn send(&self, request: &Request, deadline: Instant) -> Result<PendingResponse, CallError> {
        let link =
            self.shared.link().ok_or_else(|| CallError::NotSent(format!("master {} is not connected", self.id)))?;
        link.send(request, deadline).await
    }
}

impl Link {
    async fn call(&self, request: &Request, deadline: Instant) -> Result<Response, CallError> {
        self.send(request, deadline).await?.response().await
    }

    async fn send(&self, request: &Request, deadline: Instant) -> Result<PendingResponse, CallError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let bytes =
            frame::encode(Kind::Request, number, request).map_err(|error| CallError::NotSent(error.to_string()))?;
        let (reply, answer) = oneshot::channel();
        match self.waiting.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            Some(waiting) => waiting.insert(number, reply),
            None => return Err(CallError::NotSent("the connection was just lost".into())),
        };
        let pending = PendingResponse { answer, deadline, waiting: Arc::clone(&self.waiting), number };
        match timeout_at(deadline, self.frames.send(bytes)).await {
            Ok(Ok(())) => Ok(pending),
            Ok(Err(_)) => Err(CallError::NotSent("the connection was just lost".into())),
            Err(_) => Err(CallError::NotSent("the connection is not accepting data".into())),
        }
    }
}

/// A request that was sent, whose response is pending. Dropping it removes it from the waiting callers.
pub struct PendingResponse {
    answer: oneshot::Receiver<Response>,
    deadline: Instant,
    waiting: Waiting,
    number: u64,
}

impl PendingResponse {
    /// Waits for the response. May be called again after it was cancelled.
    ///
    /// # Errors
    /// [`CallError::Lost`] and [`CallError::Timeout`].
    pub async fn response(&mut self) -> Result<Response, CallError> {
        match timeout_at(self.deadline, &mut self.answer).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) => Err(CallError::Lost),
            Err(_) => Err(CallError::Timeout),
        }
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        if let Some(waiting) = self.waiting.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            waiting.remove(&self.number);
        }
    }
}

/// Connects again and again. Logs each change, not each attempt. `in_log` is the address that the log has.
async fn run(caller: Arc<Caller>, id: u64, in_log: String, shared: Arc<Shared>) {
    let mut current_address = shared.current_address.subscribe();
    let mut last_failure = String::new();
    loop {
        let address = current_address.borrow_and_update().clone();
        let connecting = timeout(CONNECT_DEADLINE, connect(&caller, id, &address));
        let connected = tokio::select! {
            connected = connecting => connected.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut))),
            Ok(()) = current_address.changed() => continue,
        };
        let failure = match connected {
            Ok((stream, remote)) => {
                info!(peer = id, %address, "connected to peer");
                last_failure.clear();
                let error = serve_link(stream, remote, (id, &*caller.monitor), &shared).await;
                format!("connection lost: {error}")
            }
            Err(error) => format!("cannot connect: {error}"),
        };
        shared.set(None);
        if failure != last_failure {
            info!(peer = id, %address, "{failure}");
            last_failure = failure;
        }
        // A master that has gone back to its address in the log announces nothing.
        if address != in_log {
            tokio::select! {
                connected = timeout(CONNECT_DEADLINE, connect(&caller, id, &in_log)) => if matches!(connected, Ok(Ok(_))) {
                    shared.current_address.send_replace(in_log.clone());
                },
                Ok(()) = current_address.changed() => continue,
            }
        }
        tokio::time::sleep(RECONNECT_EVERY).await;
    }
}

/// Connects; returns the connection, and what the other side says of itself.
async fn connect(caller: &Caller, id: u64, address: &str) -> io::Result<(Stream, Remote)> {
    let mut stream = caller.dialer.connect(id, address).await?;
    let hello = Hello { cluster: caller.cluster.clone(), from: caller.id, to: id };
    stream.write_all(&frame::encode(Kind::Hello, 0, &(hello, &caller.process))?).await?;
    stream.flush().await?;
    let answer = frame::read(&mut stream).await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    match answer.message::<Response>()? {
        Response::Done => {
            // An older release says nothing of itself, and knows the first level only.
            let level = answer.message::<(Response, About)>().map_or(1, |(_, about)| about.level);
            let process = answer.message::<(Response, About, Process)>().ok().map(|(_, _, process)| process);
            let features = answer.message::<(Response, About, Process, Features)>().map(|(.., features)| features);
            Ok((stream, Remote { level, process, features: features.unwrap_or_default() }))
        }
        Response::Refused(reason) => {
            if reason.starts_with(REMOVED_MARK) {
                caller.removed.send_replace(true);
            }
            if reason.starts_with(CLONE_MARK) {
                caller.monitor.halt(Halt::Clone(reason.clone()));
            }
            Err(io::Error::other(format!("refused: {reason}")))
        }
        other => Err(frame::invalid(format!("unexpected response to a hello: {other:?}"))),
    }
}

/// Sends requests and receives responses until the connection breaks.
async fn serve_link(stream: Stream, remote: Remote, (id, monitor): (u64, &Monitor), shared: &Shared) -> io::Error {
    let (input, output) = io::split(stream);
    let (frames, outgoing) = mpsc::channel(FRAMES_MAX);
    let waiting: Waiting = Arc::new(Mutex::new(Some(HashMap::new())));
    let next = Arc::new(AtomicU64::new(1));
    let link = Link { since: Instant::now(), remote, frames, waiting: Arc::clone(&waiting), next };
    let reading = async {
        let mut input = BufReader::with_capacity(WRITE_BYTES, input);
        loop {
            let frame = match frame::read(&mut input).await {
                Ok(Some(frame)) => frame,
                Ok(None) => return io::Error::from(io::ErrorKind::UnexpectedEof),
                Err(error) => return error,
            };
            let response = match frame.message::<Response>() {
                Ok(response) => response,
                Err(error) => return error,
            };
            *shared.last_response.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            let asked = waiting
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .as_mut()
                .and_then(|waiting| waiting.remove(&frame.number));
            if let Some(reply) = asked {
                // The caller may have been dropped.
                let _ = reply.send(response);
            }
        }
    };
    let error = tokio::select! {
        error = reading => error,
        error = write_frames(output, outgoing) => error,
        error = ping(&link, shared) => error,
        error = exchange_reports(&link, id, monitor, shared) => error,
    };
    // Dropping the senders ends the wait of all callers.
    waiting.lock().unwrap_or_else(PoisonError::into_inner).take();
    error
}

/// Writes frames; all that are queued share a write and a flush.
pub async fn write_frames(mut output: impl io::AsyncWrite + Unpin, mut frames: mpsc::Receiver<Vec<u8>>) -> io::Error {
    let mut buffer = Vec::new();
    loop {
        let Some(first) = frames.recv().await else { return io::Error::from(io::ErrorKind::BrokenPipe) };
        buffer.clear();
        buffer.extend_from_slice(&first);
        while buffer.len() < WRITE_BYTES {
            match frames.try_recv() {
                Ok(next) => buffer.extend_from_slice(&next),
                Err(_) => break,
            }
        }
        let written = async {
            output.write_all(&buffer).await?;
            output.flush().await
        };
        if let Err(error) = written.await {
            return error;
        }
        // Releases the memory of a large append.
        if buffer.capacity() > 2 * WRITE_BYTES {
            buffer = Vec::new();
        }
    }
}

/// Opens the link for other requests after a first exchange of reports with master `id`, and goes on exchanging them.
async fn exchange_reports(link: &Link, id: u64, monitor: &Monitor, shared: &Shared) -> io::Error {
    let exchange = |with_samples: bool| async move {
        let request = Request::Report(monitor.report(id, with_samples).await?);
        let Ok(Response::Report(report)) = link.call(&request, Instant::now() + PING_DEADLINE).await else {
            return None;
        };
        monitor.receive(id, *report).await;
        Some(())
    };
    // An older release would close the connection at a request that it does not know.
    let sends_reports = link.remote.process.is_some();
    if sends_reports && exchange(true).await.is_none() {
        return io::Error::other("no response to the first report");
    }
    shared.set(Some(link.clone()));
    loop {
        tokio::time::sleep(PING_EVERY).await;
        if sends_reports && exchange(false).await.is_none() {
            debug!(peer = id, "no response to a report");
        }
    }
}

async fn ping(link: &Link, shared: &Shared) -> io::Error {
    // The minimum leaves out queues and busy processors.
    let mut shortest = Duration::MAX;
    loop {
        let sent = Instant::now();
        match link.call(&Request::Ping, sent + PING_DEADLINE).await {
            Ok(answer) => shared.disk_pressure.store(matches!(answer, Response::Refused(_)), Ordering::SeqCst),
            Err(error) => {
                debug!(%error, "no response to a ping");
                return io::Error::new(io::ErrorKind::TimedOut, "no response to a ping");
            }
        }
        shortest = shortest.min(sent.elapsed());
        shared.round_trip_us.store(u64::try_from(shortest.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        tokio::time::sleep(PING_EVERY).await;
    }
}

//! Outgoing connections: one to each other master, which reconnects by itself.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::{Shutdown, Stopping};
use tokio::io::{self, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{debug, info};

use super::append_stream::DISTANT;
use super::exits::Exits;
use super::frame::{self, Frame, Kind};
use super::link::{CallError, Link, PendingResponse};
use super::message::{About, Features, Hello, Process, Request, Response, read_release};
use super::transport::{Dialer, Stream};
use crate::removal::REMOVED_MARK;
use crate::rollback::{Halt, Monitor};

/// Deadline for connecting, handshake and hello together.
pub const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// Longest interval between attempts to connect: short, because a master that is back must be found at once.
const RECONNECT_EVERY: Duration = Duration::from_millis(60);
/// The first interval after a lost connection. The attempt shows whether the other process has ended.
const RECONNECT_FIRST: Duration = Duration::from_millis(1);
/// Interval between pings. Each has a deadline of three intervals, unless it waits behind other requests.
const PING_EVERY: Duration = Duration::from_millis(500);
const PING_DEADLINE: Duration = Duration::from_millis(1_500);

/// A master without a response for longer counts as dead where that matters.
const DEAD_AFTER: Duration = Duration::from_secs(2);
/// A connection on which no ping was quick for longer is too slow to lead over.
const SLOW_AFTER: Duration = Duration::from_secs(3);

/// How long a master may take to prove that it still runs, when another process calls under its id. Less than
/// [`CONNECT_DEADLINE`], because that caller waits.
const ORIGINAL_DEADLINE: Duration = Duration::from_secs(1);
/// How the refusal of a clone begins: the clone recognizes it by these words.
pub const CLONE_MARK: &str = "this master is a clone of a master that is running";

/// Identity of this master in its calls, and how it connects.
pub struct Caller {
    pub cluster: String,
    pub id: u64,
    pub dialer: Arc<dyn Dialer>,
    /// Whether another master has said that this one was removed.
    pub removed: watch::Sender<bool>,
    pub process: Process,
    /// The longest round trip with which a leader can confirm a read.
    pub round_trip_max: Duration,
    pub monitor: Arc<Monitor>,
    pub exits: Exits,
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

    /// The masters whose processes have ended.
    pub fn exits(&self) -> &Exits {
        &self.caller.exits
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
        let Some(open) = peer.shared.connection().filter(|open| open.remote.process.as_ref() != process) else {
            return Ok(());
        };
        let deadline = Instant::now() + ORIGINAL_DEADLINE;
        match async { open.link.send(&Request::Ping, deadline).await?.response().await }.await {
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

    /// See [`Link::abandon_requests`].
    pub fn abandon_requests(&self) {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.values().filter_map(|peer| peer.shared.connection()).for_each(|open| open.link.abandon_requests());
    }

    /// Becomes true when another master has refused this one because it was removed.
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.caller.removed.subscribe()
    }

    /// The newest level of the cluster that a master knows; `None` while it is not connected.
    pub fn level(&self, id: u64) -> Option<u32> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.get(&id).and_then(|peer| peer.shared.connection()).map(|open| open.remote.level)
    }

    /// Whether a master is connected, and runs another release than this one.
    pub fn runs_other_release(&self, id: u64) -> bool {
        self.known(id).and_then(|peer| peer.shared.connection()).is_some_and(|open| !open.remote.has_same_release)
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
        self.known(id)?.shared.times().response
    }

    /// When a master last reported that a large request is still arriving.
    pub fn last_keepalive(&self, id: u64) -> Option<Instant> {
        self.known(id)?.shared.connection()?.link.last_keepalive()
    }

    /// Records that requests arrive on a connection that a master has opened.
    pub fn record_request(&self, id: u64) {
        if let Some(peer) = self.known(id) {
            peer.shared.times().request = Some(Instant::now());
        }
    }

    /// Whether the connections with a master work in both directions, and quickly enough. A link that is busy with a
    /// large request counts as quick: it would be as busy under another leader. A master that has missed the addition of
    /// this one does not call it yet, so only the other direction counts.
    pub fn is_well_connected(&self, id: u64) -> bool {
        let Some(peer) = self.known(id) else { return false };
        let Times { response, request, quick_ping } = *peer.shared.times();
        let within = |time: Option<Instant>, age: Duration| time.is_some_and(|time| time.elapsed() < age);
        let is_unknown = peer.connected_since().is_some() && self.caller.monitor.is_unknown_to(id);
        let contact = if is_unknown { response } else { response.min(request) };
        // Once a large request has arrived, the ping behind it returns, and the next one shows whether the link is quick.
        let was_busy = within(self.last_keepalive(id), 2 * PING_EVERY + self.caller.round_trip_max);
        within(contact, DEAD_AFTER) && (was_busy || within(quick_ping, SLOW_AFTER))
    }

    /// The connection to a master, at whichever address it was last asked for.
    pub fn known(&self, id: u64) -> Option<Arc<Peer>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner).get(&id).cloned()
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
    connection: watch::Sender<Option<Connection>>,
    times: Mutex<Times>,
    /// The shortest round trip of a ping on this connection, in microseconds; 0 before the first.
    round_trip_us: AtomicU64,
    /// The first attempt to connect has ended.
    tried: AtomicBool,
    /// The disk of that master is nearly full.
    disk_pressure: AtomicBool,
    /// Address to connect to: that of the log, or one announced later.
    current_address: watch::Sender<String>,
}

/// When a master was last heard from, in several ways.
#[derive(Clone, Copy, Default)]
struct Times {
    response: Option<Instant>,
    request: Option<Instant>,
    /// A ping was answered within [`Caller::round_trip_max`].
    quick_ping: Option<Instant>,
}

impl Shared {
    fn set(&self, connection: Option<Connection>) {
        self.connection.send_replace(connection);
        self.tried.store(true, Ordering::SeqCst);
    }

    fn connection(&self) -> Option<Connection> {
        self.connection.borrow().clone()
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the other side of a connection has said of itself.
#[derive(Clone)]
struct Remote {
    /// The newest level of the cluster that it knows.
    level: u32,
    process: Option<Process>,
    features: Features,
    /// Whether it runs the release of this master.
    has_same_release: bool,
}

/// An established connection.
#[derive(Clone)]
struct Connection {
    since: Instant,
    remote: Remote,
    link: Link,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.scope.trigger();
    }
}

impl Peer {
    fn start(caller: Arc<Caller>, id: u64, address: String, stopping: &Stopping) -> Arc<Self> {
        let scope = stopping.child();
        let shared = Arc::new(Shared {
            connection: watch::channel(None).0,
            times: Mutex::default(),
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
        self.shared.connection.borrow().as_ref().map(|open| open.since)
    }

    /// Waits until it is connected.
    pub async fn connected(&self) {
        // The sender lives as long as `self`.
        let _ = self.shared.connection.subscribe().wait_for(Option::is_some).await;
    }

    /// Waits until it is not connected.
    pub async fn disconnected(&self) {
        // As above.
        let _ = self.shared.connection.subscribe().wait_for(Option::is_none).await;
    }

    /// The optional requests that this master knows; `None` while it is not connected.
    pub fn features(&self) -> Option<Features> {
        self.shared.connection.borrow().as_ref().map(|open| open.remote.features)
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// [`CallError`]; only [`CallError::NotSent`] means that the other side has certainly not received the request.
    pub async fn call(&self, request: &Request, deadline: Instant) -> Result<Response, CallError> {
        self.link()?.send(request, deadline).await?.response().await
    }

    /// Sends a request that carries data of the log: see [`Link::send_patiently`].
    ///
    /// # Errors
    /// [`CallError::NotSent`].
    pub async fn send(&self, request: &Request, deadline: Instant) -> Result<PendingResponse, CallError> {
        self.link()?.send_patiently(request, deadline).await
    }

    fn link(&self) -> Result<Link, CallError> {
        let link = self.shared.connection.borrow().as_ref().map(|open| open.link.clone());
        link.ok_or_else(|| CallError::NotSent(format!("master {} is not connected", self.id)))
    }
}

/// Connects again and again. Logs each change, not each attempt. `in_log` is the address that the log has.
async fn run(caller: Arc<Caller>, id: u64, in_log: String, shared: Arc<Shared>) {
    let mut current_address = shared.current_address.subscribe();
    let mut last_failure = String::new();
    let (mut pause, mut was_connected) = (RECONNECT_EVERY, false);
    let attempts = caller.exits.attempts(id);
    loop {
        let address = current_address.borrow_and_update().clone();
        let connecting = timeout(CONNECT_DEADLINE, connect(&caller, id, &address));
        let connected = tokio::select! {
            connected = connecting => connected.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut))),
            Ok(()) = current_address.changed() => continue,
        };
        let was_refused = connected.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
        attempts.record(was_connected && was_refused);
        let failure = match connected {
            Ok((stream, remote)) => {
                info!(peer = id, %address, "connected to peer");
                last_failure.clear();
                was_connected = true;
                let since = Instant::now();
                let error = serve_link(stream, remote, (id, &caller), &shared).await;
                // Connections that break at once must not be opened in a tight loop.
                if since.elapsed() >= RECONNECT_EVERY {
                    pause = RECONNECT_FIRST;
                }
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
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(RECONNECT_EVERY);
    }
}

/// Connects; returns the connection, and what the other side says of itself.
async fn connect(caller: &Caller, id: u64, address: &str) -> io::Result<(Stream, Remote)> {
    let hello = Hello { cluster: caller.cluster.clone(), from: caller.id, to: id };
    let (stream, answer) = say_hello(&*caller.dialer, address, hello, &caller.process).await?;
    match answer.message::<Response>()? {
        Response::Done => {
            // An older release says nothing of itself, and knows the first level only.
            let level = answer.message::<(Response, About)>().map_or(1, |(_, about)| about.level);
            let process = answer.message::<(Response, About, Process)>().ok().map(|(_, _, process)| process);
            let has_same_release = read_release(&answer).as_deref() == Some(versions::release());
            Ok((stream, Remote { level, process, features: Features::read(&answer), has_same_release }))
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

/// Opens a connection; returns it with the response to the hello.
pub async fn say_hello(
    dialer: &dyn Dialer,
    address: &str,
    hello: Hello,
    process: &Process,
) -> io::Result<(Stream, Frame)> {
    let mut stream = dialer.connect(hello.to, address).await?;
    stream.write_all(&frame::encode(Kind::Hello, 0, &(hello, process))?).await?;
    stream.flush().await?;
    let answer = frame::read(&mut stream).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((stream, answer))
}

/// Sends requests and receives responses until the connection breaks.
async fn serve_link(stream: Stream, remote: Remote, (id, caller): (u64, &Caller), shared: &Shared) -> io::Error {
    let (link, running) = Link::new(stream, || shared.times().response = Some(Instant::now()));
    let connection = Connection { since: Instant::now(), remote, link };
    tokio::select! {
        error = running => error,
        error = ping(&connection.link, caller.round_trip_max, shared) => error,
        error = exchange_reports(&connection, id, &caller.monitor, shared) => error,
    }
}

/// A request that keeps the connection alive.
async fn keep_alive(link: &Link, request: &Request) -> Result<Response, CallError> {
    link.send_patiently(request, Instant::now() + PING_DEADLINE).await?.response().await
}

/// Opens the link for other requests after a first exchange of reports with master `id`, and goes on exchanging them.
async fn exchange_reports(connection: &Connection, id: u64, monitor: &Monitor, shared: &Shared) -> io::Error {
    let exchange = |with_samples: bool| async move {
        let request = Request::Report(monitor.report(id, with_samples).await?);
        let Ok(Response::Report(report)) = keep_alive(&connection.link, &request).await else { return None };
        monitor.receive(id, *report).await;
        Some(())
    };
    // An older release would close the connection at a request that it does not know.
    let sends_reports = connection.remote.process.is_some();
    if sends_reports && exchange(true).await.is_none() {
        return io::Error::other("no response to the first report");
    }
    shared.set(Some(connection.clone()));
    loop {
        tokio::time::sleep(PING_EVERY).await;
        if sends_reports && exchange(false).await.is_none() {
            debug!(peer = id, "no response to a report");
        }
    }
}

async fn ping(link: &Link, round_trip_max: Duration, shared: &Shared) -> io::Error {
    // The minimum leaves out queues and busy processors.
    let mut shortest = Duration::MAX;
    loop {
        let sent = Instant::now();
        match keep_alive(link, &Request::Ping).await {
            Ok(answer) => shared.disk_pressure.store(matches!(answer, Response::Refused(_)), Ordering::SeqCst),
            Err(error) => {
                debug!(%error, "no response to a ping");
                return io::Error::new(io::ErrorKind::TimedOut, "no response to a ping");
            }
        }
        if sent.elapsed() <= round_trip_max {
            shared.times().quick_ping = Some(Instant::now());
        }
        shortest = shortest.min(sent.elapsed());
        shared.round_trip_us.store(u64::try_from(shortest.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        tokio::time::sleep(PING_EVERY).await;
    }
}

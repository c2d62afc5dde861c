//! Servers and probes in network namespaces. All probes of a pass are in flight at once.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use harness::Error;
use harness::network::place::inside;
use harness::network::pod::question;
use network_model::policies::Protocol;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockProtocol, SockType, SockaddrStorage};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::runtime::Runtime;
use tokio::time::{Instant, timeout_at};

/// How long a pass waits for the probes that should be answered.
const DEADLINE: Duration = Duration::from_millis(1_500);
/// How long it then waits for answers to the others, which were sent at the same time.
const GRACE: Duration = Duration::from_millis(200);
/// The first source port of UDP probes, and their number. An answered flow survives a change of policy, so a probe must
/// not get the port that it had in an earlier pass: the number is prime.
const UDP_PORTS: (u16, u16) = (10_000, 19_997);

/// One connection to try.
#[derive(Debug, Clone)]
pub struct Probe {
    /// The client's network namespace.
    pub place: PathBuf,
    pub protocol: Protocol,
    pub address: SocketAddr,
    /// Whether the server is one of [`Sockets::serve`].
    pub is_own_server: bool,
}

/// What became of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// With the client's address as the server saw it, if the server reports that.
    Answered(Option<IpAddr>),
    Dropped,
    Failed(String),
}

/// Runs servers, until it is dropped, and probes.
pub struct Sockets {
    runtime: Runtime,
    next_udp_port: u16,
}

/// The protocols that this kernel supports.
pub fn protocols() -> Vec<Protocol> {
    let sctp = open(Protocol::Sctp, Ipv4Addr::LOCALHOST.into()).is_ok().then_some(Protocol::Sctp);
    [Protocol::Tcp, Protocol::Udp].into_iter().chain(sctp).collect()
}

impl Sockets {
    pub fn new() -> Result<Self, Error> {
        let raised =
            getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, most)| setrlimit(Resource::RLIMIT_NOFILE, most, most));
        raised.map_err(io::Error::from).map_err(Error::system("raise the limit of open files"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Self { runtime: runtime.map_err(Error::system("start a runtime"))?, next_udp_port: 0 })
    }

    /// Starts a server that answers each client with the client's address, during passes.
    pub fn serve(&self, place: &Path, protocol: Protocol, address: SocketAddr) -> Result<(), Error> {
        let failed = || Error::system(format!("listen at {address} in {}", place.display()));
        let socket = inside(place, || bound(protocol, address).map_err(failed()))?;
        let _context = self.runtime.enter();
        if protocol == Protocol::Udp {
            self.runtime.spawn(answer_datagrams(UdpSocket::from_std(socket.into()).map_err(failed())?));
        } else {
            socket::listen(&socket, Backlog::MAXCONN).map_err(io::Error::from).map_err(failed())?;
            self.runtime.spawn(answer_streams(TcpListener::from_std(socket.into()).map_err(failed())?));
        }
        Ok(())
    }

    /// Sends all probes, each with whether an answer is expected, and returns their outcomes in the same order.
    pub fn pass(&mut self, probes: &[(&Probe, bool)]) -> Result<Vec<Outcome>, Error> {
        let mut sockets = Vec::new();
        for group in probes.chunk_by(|one, other| one.0.place == other.0.place) {
            let opened = inside(&group[0].0.place, || {
                let opened: io::Result<Vec<_>> = group.iter().map(|(probe, _)| self.client_socket(probe)).collect();
                opened.map_err(Error::system("open a socket"))
            });
            sockets.extend(opened?);
        }
        let mut pending: FuturesUnordered<_> = (sockets.into_iter().enumerate())
            .map(|(index, socket)| async move { (index, connect(socket, probes[index].0).await) })
            .collect();
        let mut outcomes = vec![Outcome::Dropped; probes.len()];
        let mut awaited = probes.iter().filter(|(_, is_expected)| *is_expected).count();
        self.runtime.block_on(async {
            let mut deadline = Instant::now() + DEADLINE;
            while let Ok(Some((index, result))) = timeout_at(deadline, pending.next()).await {
                outcomes[index] = result.map_or_else(|error| Outcome::Failed(error.to_string()), Outcome::Answered);
                if probes[index].1 {
                    awaited -= 1;
                    deadline = Instant::now() + if awaited == 0 { GRACE } else { DEADLINE };
                }
            }
        });
        Ok(outcomes)
    }

    fn client_socket(&mut self, probe: &Probe) -> io::Result<OwnedFd> {
        if probe.protocol != Protocol::Udp {
            return open(probe.protocol, probe.address.ip());
        }
        self.next_udp_port = (self.next_udp_port + 1) % UDP_PORTS.1;
        let any: IpAddr =
            if probe.address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        bound(Protocol::Udp, SocketAddr::new(any, UDP_PORTS.0 + self.next_udp_port))
    }
}

/// A socket for the family of `address`. SCTP's one-to-one sockets are used like those of TCP.
fn open(protocol: Protocol, address: IpAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let (kind, protocol) = match protocol {
        Protocol::Tcp => (SockType::Stream, SockProtocol::Tcp),
        Protocol::Udp => (SockType::Datagram, SockProtocol::Udp),
        Protocol::Sctp => (SockType::Stream, SockProtocol::Sctp),
    };
    Ok(socket::socket(family, kind, SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC, protocol)?)
}

fn bound(protocol: Protocol, address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = open(protocol, address.ip())?;
    socket::bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket)
}

async fn answer_datagrams(socket: UdpSocket) {
    while let Ok((_, client)) = socket.recv_from(&mut [0; 64]).await {
        // The probe reports a lost answer.
        let _ = socket.send_to(client.ip().to_string().as_bytes(), client).await;
    }
}

async fn answer_streams(listener: TcpListener) {
    while let Ok((mut stream, client)) = listener.accept().await {
        // The probe reports a lost answer.
        let _ = stream.write_all(client.ip().to_string().as_bytes()).await;
    }
}

async fn connect(socket: OwnedFd, probe: &Probe) -> io::Result<Option<IpAddr>> {
    let mut answer = [0; 64];
    let length = if probe.protocol == Protocol::Udp {
        let socket = UdpSocket::from_std(socket.into())?;
        socket.connect(probe.address).await?;
        // Own servers ignore the content.
        socket.send(&question("kubernetes.default.svc.cluster.local")).await?;
        socket.recv(&mut answer).await?
    } else {
        let mut stream = TcpSocket::from_std_stream(socket.into()).connect(probe.address).await?;
        if probe.is_own_server { stream.read(&mut answer).await? } else { 0 }
    };
    Ok(String::from_utf8_lossy(&answer[..length]).parse().ok())
}

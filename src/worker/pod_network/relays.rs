//! Ports on the machine's loopback addresses that lead to pods, and ports for pods that lead to loopback addresses. The
//! kernel forwards nothing to or from such an address, so the agent passes the bytes on.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Shutdown, Stopping};
use ipnet::Ipv4Net;
use network_model::ports_in_use::Socket;
use network_model::view::Protocol;
use router::kernel::Router;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// How long connecting to a pod may take.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// The pause before a port that is taken is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// The most connections through one port at a time.
const CONNECTIONS_MAX: usize = 1024;
/// After this time without a packet a UDP client is forgotten.
const UDP_IDLE: Duration = Duration::from_secs(60);
/// The longest UDP packet.
const PACKET_BYTES_MAX: usize = 65_535;

/// Relayed ports, each with where it leads to.
pub(crate) type Targets = BTreeMap<(Protocol, SocketAddrV4), SocketAddrV4>;

/// The relays of a node.
#[derive(Default)]
pub(crate) struct Relays {
    running: BTreeMap<(Protocol, SocketAddrV4), Relay>,
    entrance: Entrance,
}

/// Where TCP relays listen, and for whom.
#[derive(Default, Clone)]
struct Entrance {
    /// In this router; `None` is the machine itself.
    router: Option<Router>,
    /// The addresses that clients must have; `None` allows all.
    clients: Option<Ipv4Net>,
}

impl Entrance {
    async fn listen(&self, address: SocketAddrV4) -> io::Result<TcpListener> {
        match &self.router {
            Some(router) => router.listen(address).await.map_err(io::Error::other),
            None => TcpListener::bind(address).await,
        }
    }

    fn admits(&self, client: SocketAddr) -> bool {
        self.clients.is_none_or(|clients| matches!(client, SocketAddr::V4(client) if clients.contains(client.ip())))
    }
}

struct Relay {
    target: SocketAddrV4,
    end: Shutdown,
    /// Whether another program has the port.
    taken: Arc<AtomicBool>,
}

impl Relays {
    /// TCP relays for `clients` only, which listen in a `router` or else on the machine.
    pub fn restricted(clients: Ipv4Net, router: Option<Router>) -> Self {
        Self { running: BTreeMap::new(), entrance: Entrance { router, clients: Some(clients) } }
    }

    /// Starts and ends relays until there are just these. Connections through a relay that ends are closed.
    pub fn set(&mut self, targets: &Targets, stopping: &Stopping) {
        self.running.retain(|port, relay| {
            let stays = targets.get(port) == Some(&relay.target);
            if !stays {
                relay.end.trigger();
            }
            stays
        });
        for (port, target) in targets {
            if self.running.contains_key(port) {
                continue;
            }
            let (end, taken) = (stopping.child(), Arc::new(AtomicBool::new(false)));
            self.running.insert(*port, Relay { target: *target, end: end.clone(), taken: taken.clone() });
            let ((protocol, listen), target, entrance) = (*port, *target, self.entrance.clone());
            base::task::spawn(format!("relay {listen}/{protocol}"), async move {
                let stopping = end.stopping();
                stopping.unless(relay(&entrance, protocol, listen, target, &taken, &stopping)).await;
            });
        }
    }

    /// The ports that other programs have.
    pub fn taken(&self) -> BTreeSet<Socket> {
        let taken = self.running.iter().filter(|(_, relay)| relay.taken.load(Ordering::Relaxed));
        taken.map(|((protocol, listen), _)| ((*listen.ip()).into(), *protocol, listen.port())).collect()
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.running.values().for_each(|relay| relay.end.trigger());
    }
}

async fn relay(
    entrance: &Entrance,
    protocol: Protocol,
    listen: SocketAddrV4,
    target: SocketAddrV4,
    taken: &AtomicBool,
    stopping: &Stopping,
) {
    let mut told = false;
    loop {
        let ended = match protocol {
            Protocol::Tcp => match entrance.listen(listen).await {
                Ok(listener) => {
                    taken.store(false, Ordering::Relaxed);
                    tcp(entrance, listener, target, stopping).await
                }
                Err(error) => Err(error),
            },
            Protocol::Udp => match UdpSocket::bind(listen).await {
                Ok(socket) => {
                    taken.store(false, Ordering::Relaxed);
                    udp(socket, target).await
                }
                Err(error) => Err(error),
            },
            Protocol::Sctp => return,
        };
        taken.store(matches!(&ended, Err(error) if error.kind() == io::ErrorKind::AddrInUse), Ordering::Relaxed);
        if let Err(error) = ended
            && !std::mem::replace(&mut told, true)
        {
            tracing::warn!(%listen, %protocol, %error, "failed to relay port, retrying");
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn tcp(entrance: &Entrance, listener: TcpListener, target: SocketAddrV4, stopping: &Stopping) -> io::Result<()> {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let (mut client, from) = listener.accept().await?;
        if !entrance.admits(from) {
            continue;
        }
        let Ok(place) = places.clone().try_acquire_owned() else { continue };
        let stopping = stopping.clone();
        base::task::spawn("relayed connection", async move {
            let _place = place;
            let passing = async {
                let Ok(Ok(mut pod)) = timeout(CONNECT_DEADLINE, TcpStream::connect(target)).await else {
                    // Clients are refused as by the pod itself.
                    let _ = client.set_zero_linger();
                    return;
                };
                let _ = (client.set_nodelay(true), pod.set_nodelay(true));
                let _ = tokio::io::copy_bidirectional(&mut client, &mut pod).await;
            };
            stopping.unless(passing).await;
        });
    }
}

/// Passes packets on. Each client has a socket of its own, so that answers find their way back.
async fn udp(socket: UdpSocket, target: SocketAddrV4) -> io::Result<()> {
    let socket = Arc::new(socket);
    let mut clients: HashMap<SocketAddr, (Arc<UdpSocket>, Instant, base::task::Task)> = HashMap::new();
    let mut packet = vec![0; PACKET_BYTES_MAX];
    loop {
        let (length, client) = socket.recv_from(&mut packet).await?;
        if !clients.contains_key(&client) {
            clients.retain(|_, (_, last, answers)| {
                let stays = last.elapsed() < UDP_IDLE && !answers.is_finished();
                if !stays {
                    answers.abort();
                }
                stays
            });
            if clients.len() >= CONNECTIONS_MAX {
                continue;
            }
            let pod = Arc::new(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?);
            pod.connect(target).await?;
            let (back, from) = (Arc::downgrade(&socket), pod.clone());
            let answers = base::task::spawn("relayed packets", async move {
                let mut packet = vec![0; PACKET_BYTES_MAX];
                while let Ok(Ok(length)) = timeout(UDP_IDLE, from.recv(&mut packet)).await {
                    // The port may have been taken away meanwhile.
                    let Some(back) = back.upgrade() else { return };
                    let _ = back.send_to(&packet[..length], client).await;
                }
            });
            clients.insert(client, (pod, Instant::now(), answers));
        }
        if let Some((pod, last, _)) = clients.get_mut(&client) {
            *last = Instant::now();
            // A pod that does not listen loses the packet, as everywhere.
            let _ = pod.send(&packet[..length]).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn v4(address: SocketAddr) -> SocketAddrV4 {
        match address {
            SocketAddr::V4(address) => address,
            SocketAddr::V6(_) => panic!("{address}"),
        }
    }

    #[tokio::test]
    async fn tcp_and_udp_are_relayed_both_ways_until_the_port_is_removed() {
        let (tcp, udp) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let [port] = base::ports::for_process().unwrap();
        let listen = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
        let targets = Targets::from([
            ((Protocol::Tcp, listen), v4(tcp.local_addr().unwrap())),
            ((Protocol::Udp, listen), v4(udp.local_addr().unwrap())),
        ]);
        let (end, mut relays) = (Shutdown::new(), Relays::default());
        relays.set(&targets, &end.stopping());
        let mut client = testkit::until_async("the relay listens", async || TcpStream::connect(listen).await).await;
        let mut pod = tcp.accept().await.unwrap().0;
        client.write_all(b"ask").await.unwrap();
        let mut read = [0; 3];
        pod.read_exact(&mut read).await.unwrap();
        pod.write_all(b"yes").await.unwrap();
        client.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"yes");

        let asking = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        asking.connect(listen).await.unwrap();
        let mut packet = [0; 16];
        let from = loop {
            // The relay may not have its socket yet.
            let _ = asking.send(b"ask").await;
            if let Ok(Ok((3, from))) = timeout(Duration::from_millis(50), udp.recv_from(&mut packet)).await {
                break from;
            }
        };
        udp.send_to(b"yes!", from).await.unwrap();
        assert_eq!(asking.recv(&mut packet).await.unwrap(), 4);

        let mut second = Relays::default();
        second.set(&targets, &end.stopping());
        let both =
            targets.keys().map(|(protocol, at)| ((*at.ip()).into(), *protocol, port)).collect::<BTreeSet<Socket>>();
        testkit::until_async("both ports are reported as taken", async || second.taken() == both).await;
        assert!(relays.taken().is_empty());

        relays.set(&Targets::new(), &end.stopping());
        assert_eq!(client.read(&mut read).await.unwrap_or(0), 0, "the connection is closed");
    }
}

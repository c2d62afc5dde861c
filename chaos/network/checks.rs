//! What has to hold of single connections and packets, each as a check that says what is wrong. `planted` proves that they
//! can fail.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use harness::Error;
use harness::fixture::run;
use harness::network::inside;
use harness::network::pod::{Pod, page};

use super::site::{POD_PORT, home};
use super::steady::{Steady, Tally, Way};

/// How long a packet may take before it counts as lost.
const LOST: Duration = Duration::from_millis(500);
/// How long the network may take to follow a change.
const FOLLOW: Duration = Duration::from_secs(3);
/// The headers of a datagram: IPv4 and UDP.
const HEADERS: usize = 28;
const RATE: f64 = 200.0;
const CLIENTS: u32 = 2;

/// What a check says: `Err` is what it found.
pub(super) type Found = Result<(), String>;

/// A pod reaches itself by a Service that leads to nobody else.
pub(super) fn hairpin(pod: &Pod, service: SocketAddr) -> Result<Found, Error> {
    let asked = inside(&pod.place, || Ok(page(service, "/")))?;
    Ok(asked.map(drop).map_err(|error| format!("{} does not reach itself by {service}: {error}", pod.name)))
}

/// Packets as large as a pod's interface takes arrive at another pod, over a network that drops fragments.
pub(super) fn full_size(from: &Pod, to: &Pod) -> Result<Found, Error> {
    let links = run(harness::hosts::command(&from.place, "ip").args(["-o", "link", "show", "eth0"]))?;
    let mtu = links.split_once(" mtu ").and_then(|(_, rest)| rest.split(' ').next()?.parse::<usize>().ok());
    let size = mtu.ok_or_else(|| Error::Answer(format!("no MTU: {links}")))? - HEADERS;
    let receiver = socket(to, 0)?;
    let port = receiver.local_addr().map_err(Error::system("open a socket"))?.port();
    let sender = socket(from, 0)?;
    let arrives = |size: usize| {
        // The first packet may meet a neighbour that is not known yet.
        (0..3).any(|_| {
            let sent = sender.send_to(&vec![7; size], (to.address, port));
            sent.is_ok() && receiver.recv(&mut vec![0; size]).is_ok_and(|length| length == size)
        })
    };
    if !arrives(1) {
        return Err(Error::Answer(format!("not even small packets pass from {} to {}", from.name, to.name)));
    }
    let lost = || format!("datagrams of {size} bytes from {} to {} are lost", from.name, to.name);
    Ok(if arrives(size) { Ok(()) } else { Err(lost()) })
}

/// Datagrams of one socket to a Service go to its new endpoint after `change`, which takes the old one away.
pub(super) fn follows(
    client: &Pod,
    service: SocketAddr,
    [old, new]: [&Pod; 2],
    change: impl FnOnce() -> Result<(), Error>,
) -> Result<Found, Error> {
    let (old, new) = (socket(old, POD_PORT)?, socket(new, POD_PORT)?);
    let sender = socket(client, 0)?;
    let arrives = |at: &UdpSocket, patience: Duration| {
        let began = Instant::now();
        while began.elapsed() < patience {
            // Between two endpoints there may be none, which the next call hears of.
            let _ = sender.send_to(b"ask", service);
            if at.recv(&mut [0; 8]).is_ok() {
                return true;
            }
        }
        false
    };
    if !arrives(&old, FOLLOW) {
        return Err(Error::Answer(format!("no datagram reaches {service} before the change")));
    }
    change()?;
    let stays = || format!("datagrams to {service} do not reach its new endpoint");
    Ok(if arrives(&new, FOLLOW) { Ok(()) } else { Err(stays()) })
}

/// New connections to a Service succeed while `change` takes one of its endpoints away.
pub(super) fn shrinks(
    client: &Pod,
    service: SocketAddr,
    change: impl FnOnce() -> Result<(), Error>,
) -> Result<Found, Error> {
    let (name, place) = (client.name.clone(), client.place.clone());
    let way = Way { name, from: client.machine, to: None, place, ask: home()(service), rate: RATE };
    let steady = Steady::start(vec![way], CLIENTS)?;
    let began = Instant::now();
    std::thread::sleep(LOST);
    let changed = change();
    std::thread::sleep(LOST);
    let log = steady.finish()?;
    changed?;
    let tally = Tally::of(log.visits.iter(), began, &log.ways);
    Ok(if tally.failed == 0 { Ok(()) } else { Err(format!("{tally}: {:?}", tally.faults)) })
}

/// A socket in a pod; port 0 is any.
fn socket(pod: &Pod, port: u16) -> Result<UdpSocket, Error> {
    inside(&pod.place, || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port));
        let ready = socket.and_then(|socket| socket.set_read_timeout(Some(LOST)).map(|()| socket));
        ready.map_err(Error::system(format!("open a socket in {}", pod.name)))
    })
}

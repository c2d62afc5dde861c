//! The throughput of one TCP stream between pods of two hosts: by VXLAN, by plain routes between the hosts, and beside
//! them one between the hosts themselves.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::figures::{Samples, table};
use harness::{Error, World};
use router::kernel::Router;

use super::place::{self, enter};
use super::{CLIENT, FAR, Places};

const PORT: u16 = 9_000;
/// What is sent: so many pieces of so many bytes, a gigabyte.
const PIECES: u32 = 8_000;
const PIECE: usize = 125_000;
const GIGABITS: f64 = 8.0;
const PATIENCE: Duration = Duration::from_secs(5);

/// Measures all in alternation.
pub fn measure(places: &Places, rounds: u16) -> Result<String, Error> {
    let (mut tunnel, mut plain, mut hosts) = (Samples::default(), Samples::default(), Samples::default());
    let routers = [router(places, 0)?, router(places, 1)?];
    for _ in 0..rounds {
        hosts.add(stream(&places.hosts[0], &places.hosts[1], World::address(1))?);
        let between_pods = || stream(&places.client, &places.far, place::pod_address(1, FAR));
        tunnel.add(between_pods()?);
        plain_routes(places, &routers, "add")?;
        plain.add(between_pods()?);
        plain_routes(places, &routers, "delete")?;
    }
    let rate = |samples: &Samples, part| GIGABITS * 1_000.0 / samples.quantile(part);
    let row = |what: &str, samples: &Samples, allowed: &str| {
        let ratio = |other: &Samples| format!("{:.2}", rate(samples, 0.5) / rate(other, 0.5));
        let shown = format!("{:.1} / {:.1}", rate(samples, 0.5), rate(samples, 1.0));
        vec![what.to_owned(), shown, ratio(&hosts), ratio(&plain), allowed.to_owned()]
    };
    let rows = [
        row("host to host", &hosts, ""),
        row("pod to pod, plain routes", &plain, ""),
        row("pod to pod, VXLAN", &tunnel, "0.80 of plain routes"),
    ];
    let header = ["one TCP stream", "Gbit/s (median / worst)", "ratio to hosts", "ratio to plain routes", "allowed"];
    Ok(table(&header, &rows))
}

/// The network namespace of a node's router.
fn router(places: &Places, host: u8) -> Result<PathBuf, Error> {
    let opened = async { Ok(Router::open(place::setup(host)?).await?.namespace().to_owned()) };
    place::run(&places.hosts[usize::from(host)], opened)
}

/// Adds or deletes routes by which the two pods reach each other through the hosts, without VXLAN.
fn plain_routes(places: &Places, routers: &[PathBuf; 2], verb: &str) -> Result<(), Error> {
    for (host, other, pod) in [(0, 1, FAR), (1, 0, CLIENT)] {
        let (pod, uplink) = (place::pod_address(other, pod).to_string(), place::setup(host)?.own.uplink.to_string());
        let next = World::address(other.into()).to_string();
        let route = |namespace: &Path, rest: &[&str]| {
            let mut command = Command::new("ip");
            command.args(["route", verb, &pod, "via"]).args(rest);
            enter(namespace, || place::feed(&mut command, ""))
        };
        route(&routers[usize::from(host)], &[&uplink, "dev", "up0", "onlink"])?;
        route(&places.hosts[usize::from(host)], &[&next])?;
    }
    Ok(())
}

/// The time until a gigabyte has arrived.
fn stream(from: &Path, to: &Path, address: Ipv4Addr) -> Result<Duration, Error> {
    let address = SocketAddr::from((address, PORT));
    let failed = || Error::system(format!("send to {address}"));
    let listener = enter(to, || TcpListener::bind(address).map_err(failed()))?;
    let mut client = enter(from, || TcpStream::connect_timeout(&address, PATIENCE).map_err(failed()))?;
    let (mut server, _) = listener.accept().map_err(failed())?;
    let began = Instant::now();
    std::thread::scope(|scope| {
        let reader = scope.spawn(move || {
            let mut buffer = vec![0; PIECE];
            while server.read(&mut buffer)? > 0 {}
            Ok::<_, std::io::Error>(began.elapsed())
        });
        let piece = vec![7; PIECE];
        let sent = (0..PIECES).try_for_each(|_| client.write_all(&piece));
        // The end of the stream, which the reader waits for.
        drop(client);
        sent.map_err(failed())?;
        let read = reader.join().unwrap_or_else(|_| Err(std::io::Error::other("the reader ended early")));
        read.map_err(failed())
    })
}

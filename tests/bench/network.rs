//! The benchmark of the pod network: rules of Services beside those of kube-proxy, the first packet to a Service, names,
//! and the throughput between pods of two hosts. Hosts and pods are network namespaces that end with the program. Before
//! that, on a cluster: how soon nodes send to a pod that is ready.

mod iptables;
mod names;
mod place;
mod readiness;
mod services;
mod streams;

use std::io;
use std::path::PathBuf;

use harness::figures::Samples;
use harness::{Error, World, world};
use network_model::view::View;
use nix::unistd::Uid;
use router::kernel::{Encryption, Router};
use router::rules::Planner;

/// The pods of the first host: one that asks, and three that answer.
const CLIENT: u8 = 10;
const SERVERS: [u8; 3] = [11, 12, 13];
/// The pod of the second host.
const FAR: u8 = 10;

#[derive(Debug, clap::Args)]
pub struct Network {
    /// Rounds of each measurement; medians are shown
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// How often a pod becomes ready, on a cluster of three machines; this part needs Docker, and 0 leaves it out
    #[arg(long, default_value_t = 300)]
    changes: u16,
}

/// The namespaces of hosts and pods.
struct Places {
    /// Two hosts with a node each, and one for iptables.
    hosts: [PathBuf; 3],
    client: PathBuf,
    servers: Vec<PathBuf>,
    far: PathBuf,
}

/// Measures everything, and prints a table for each part.
pub fn measure(network: &Network) -> Result<(), Error> {
    let refused = |source| Error::System { action: "make the pod network".to_owned(), source };
    if !Uid::effective().is_root() {
        return Err(refused(io::Error::new(io::ErrorKind::PermissionDenied, "this benchmark needs root")));
    }
    // Its cluster has containers, which are out of reach from a world of its own.
    if network.changes > 0 && !world::is_entered() {
        println!("{}", readiness::measure(network.changes)?);
    }
    world::enter()?;
    let missing = Router::missing();
    if !missing.is_empty() {
        return Err(refused(io::Error::other(missing.join("; "))));
    }
    let world = World::make(3)?;
    let places = Places::make(&world)?;
    println!("{}", services::sync(&places, network.rounds)?);
    // The rules of the largest measurement are still there.
    println!("{}", services::first_packets(&places)?);
    println!("{}", names::measure(&places, network.rounds)?);
    println!("{}", streams::measure(&places, network.rounds)?);
    Ok(())
}

impl Places {
    /// Makes two nodes with their routers and pods.
    fn make(world: &World) -> Result<Self, Error> {
        let places = Self {
            hosts: [0, 1, 2].map(|host| world.namespace(host)),
            client: place::pod("client")?,
            servers: SERVERS.iter().map(|server| place::pod(&format!("server-{server}"))).collect::<Result<_, _>>()?,
            far: place::pod("far")?,
        };
        let near = std::iter::once((&places.client, CLIENT)).chain(places.servers.iter().zip(SERVERS));
        place::run(&places.hosts[0], node(0, near.collect()))?;
        place::run(&places.hosts[1], node(1, vec![(&places.far, FAR)]))?;
        Ok(places)
    }
}

/// Makes the router of a host's node, and attaches pods by the last byte of their addresses.
async fn node(host: u8, pods: Vec<(&PathBuf, u8)>) -> Result<(), Error> {
    let (setup, view) = (place::setup(host)?, View::default());
    let own = setup.own.clone();
    let router = Router::open(setup).await?;
    router.set_peers(&[place::peer(0)?, place::peer(1)?], &Encryption::default()).await?;
    let (inside, outside) = Planner::default().plan(&view, &own, router.host_table());
    router.apply(&inside, &outside).await?;
    for (namespace, last) in pods {
        router.attach(namespace, place::pod_address(host, last), None).await?;
    }
    Ok(())
}

/// Median and worst of readings, in units of which a millisecond has `scale`.
fn cell(samples: &Samples, scale: f64) -> String {
    if samples.is_empty() {
        return "-".to_owned();
    }
    format!("{:.1} / {:.1}", samples.quantile(0.5) * scale, samples.worst() * scale)
}

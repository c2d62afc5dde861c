//! Rules of Services: how long it takes until they are in force, and how long a connection then takes.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::Error;
use harness::figures::{Samples, table};
use network_model::view::View;
use router::kernel;
use router::kernel::Router;
use router::rules::{Own, Planner};

use super::place::{self, POD_PORT, PORT, enter, feed, run};
use super::{Places, SERVERS, cell, iptables};

/// Numbers of Services. The last is that of the bounds.
const SIZES: [u32; 3] = [10, 1_000, 10_000];
const MOST: u32 = 10_000;
/// With more Services iptables takes minutes.
const MOST_OF_IPTABLES: u32 = 1_000;
/// The Service that changes, and how often it does in each round.
const CHANGED: u32 = 1;
const CHANGES: u8 = 5;
/// Connections to each Service.
const CONNECTIONS: usize = 1_000;
const PATIENCE: Duration = Duration::from_secs(5);

/// Times until rules are in force, and the part of them in which the rules were decided.
#[derive(Default)]
struct Times {
    whole: Samples,
    plan: Samples,
}

/// Measures all rules and single changes, beside iptables.
pub fn sync(places: &Places, rounds: u16) -> Result<String, Error> {
    let mut rows = Vec::new();
    for count in SIZES {
        let (mut ours, mut theirs) = (<[Times; 2]>::default(), <[Samples; 2]>::default());
        for _ in 0..rounds {
            if count <= MOST_OF_IPTABLES {
                enter(&places.hosts[2], || by_iptables(count, &mut theirs))?;
            }
            run(&places.hosts[0], by_barque(count, &mut ours))?;
        }
        let kinds = [("all rules", "1000"), ("one change", "20")];
        for ((what, allowed), (ours, theirs)) in kinds.into_iter().zip(ours.iter().zip(&theirs)) {
            let ratio = ours.whole.quantile(0.5) / theirs.quantile(0.5);
            rows.push(vec![
                count.to_string(),
                what.to_owned(),
                cell(&ours.whole, 1.0),
                cell(&ours.plan, 1.0),
                cell(theirs, 1.0),
                if theirs.is_empty() { "-".to_owned() } else { format!("{ratio:.2}") },
                if count == MOST { allowed } else { "" }.to_owned(),
            ]);
        }
    }
    let header = [
        "Services",
        "what",
        "barque, ms (median / worst)",
        "of it deciding",
        "iptables, ms (median / worst)",
        "ratio",
        "allowed, ms",
    ];
    Ok(table(&header, &rows))
}

/// What an agent does when it starts with other rules than those that are there, and then at each change.
async fn by_barque(count: u32, times: &mut [Times; 2]) -> Result<(), Error> {
    let own = place::setup(0)?.own;
    let former = Router::open(place::setup(0)?).await?;
    apply(&former, &mut Planner::default(), &View::default(), &own, &mut Times::default()).await?;
    let router = Router::open(place::setup(0)?).await?;
    let mut view = place::view(count);
    for number in ends(count) {
        place::lead(&mut view, number, SERVERS.map(|server| place::pod_address(0, server)));
    }
    let ([all, change], mut planner) = (times, Planner::default());
    apply(&router, &mut planner, &view, &own, all).await?;
    let [first, second, _] = place::endpoints(CHANGED);
    for last in 1..=CHANGES {
        place::lead(&mut view, CHANGED, [first, second, place::pod_address(2, last)]);
        apply(&router, &mut planner, &view, &own, change).await?;
    }
    Ok(())
}

async fn apply(
    router: &Router,
    planner: &mut Planner,
    view: &View,
    own: &Own,
    times: &mut Times,
) -> Result<(), kernel::Error> {
    let began = Instant::now();
    let (inside, outside) = planner.plan(view, own, router.host_table());
    times.plan.add(began.elapsed());
    router.apply(&inside, &outside).await?;
    times.whole.add(began.elapsed());
    Ok(())
}

/// The same with kube-proxy's rules.
fn by_iptables(count: u32, times: &mut [Samples; 2]) -> Result<(), Error> {
    feed(Command::new("iptables-restore").arg("-w"), iptables::NOTHING)?;
    let [all, change] = times;
    let began = Instant::now();
    restore(&iptables::full(count))?;
    all.add(began.elapsed());
    let [_, _, mut from] = place::endpoints(CHANGED);
    for last in 1..=CHANGES {
        let to = place::pod_address(2, last);
        let began = Instant::now();
        restore(&iptables::change(count, CHANGED, from, to))?;
        change.add(began.elapsed());
        from = to;
    }
    Ok(())
}

fn restore(text: &str) -> Result<(), Error> {
    feed(Command::new("iptables-restore").args(["-w", "--noflush", "--counters"]), text)
}

/// The first, the middle and the last of so many Services.
fn ends(count: u32) -> [u32; 3] {
    [0, count / 2, count - 1]
}

/// Measures connections from a pod to the first, the middle and the last Service.
pub fn first_packets(places: &Places) -> Result<String, Error> {
    for server in &places.servers {
        let bind = || TcpListener::bind(("0.0.0.0", POD_PORT)).map_err(Error::system("listen in a pod"));
        let listener = enter(server, bind)?;
        // Runs until the program exits.
        std::thread::spawn(move || listener.incoming().for_each(drop));
    }
    let mut all = <[Samples; 3]>::default();
    enter(&places.client, || {
        // Neighbours are found out before the clock runs.
        connect_to_all(&mut <[Samples; 3]>::default())?;
        (0..CONNECTIONS).try_for_each(|_| connect_to_all(&mut all))
    })?;
    let first = all[0].quantile(0.5);
    let rows: Vec<Vec<String>> = ["first", "middle", "last"]
        .into_iter()
        .zip(&all)
        .map(|(which, samples)| {
            let ratio = format!("{:.2}", samples.quantile(0.5) / first);
            vec![which.to_owned(), cell(samples, 1_000.0), ratio, "0.90 to 1.10".to_owned()]
        })
        .collect();
    let which = format!("of {MOST} Services");
    Ok(table(&[which.as_str(), "connected after, µs (median / worst)", "ratio to the first", "allowed"], &rows))
}

fn connect_to_all(all: &mut [Samples; 3]) -> Result<(), Error> {
    for (number, samples) in ends(MOST).into_iter().zip(all) {
        let address = SocketAddr::from((place::service_address(number), PORT));
        let began = Instant::now();
        let connected = TcpStream::connect_timeout(&address, PATIENCE);
        samples.add(began.elapsed());
        connected.map_err(Error::system(format!("connect to {}", place::service_name(number))))?;
    }
    Ok(())
}

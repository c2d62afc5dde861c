//! All masters are away for minutes, and agents die one after the other. Whoever starts them again, as systemd does, does so
//! without a master. Services and names have to go on.

use std::path::Path;
use std::time::{Duration, Instant};

use harness::network::machines::{MACHINES, Role};
use harness::{Error, interruption};

use super::site::{CALM, NAMESPACE, Site, home, names};
use super::steady::{Steady, Tally};
use super::summary::{Allowed, Summary};

/// Requests to the Service, and questions for names, a second.
const RATE: f64 = 60.0;
const CLIENTS: u32 = 2;
/// The pause of systemd until it starts an agent again, as in config/barque-node.service.
const RESTART: Duration = Duration::from_secs(1);
/// From one death to the next. Shorter than in life, so that a short run sees many.
const INTERVAL: Duration = Duration::from_secs(8);

/// Keeps all masters away for so long.
///
/// # Errors
/// [`Error`] when the cluster cannot be driven, which is not a finding.
pub fn absence(barque: &Path, lasting: Duration) -> Result<bool, Error> {
    let mut site = Site::start(barque, None)?;
    let doors = site.serve("DaemonSet", "web", None)?;
    let pods = site.pods("app=web")?;
    let name = format!("web.{NAMESPACE}.svc.cluster.local");
    let mut ways = doors.ways(&home(), RATE);
    let services = ways.len();
    ways.extend(names(&pods, site.name_server()?, &name, RATE));
    // What an agent saves for a start without masters, it saves every five seconds.
    // TODO: wait until the agents' files show that they have saved their state.
    std::thread::sleep(2 * CALM);

    let steady = Steady::start(ways, CLIENTS)?;
    for machine in 1..=MACHINES {
        site.machines.kill(machine, Role::Master)?;
    }
    let (began, mut deaths) = (Instant::now(), 0);
    std::thread::sleep(CALM);
    for machine in (1..=MACHINES).cycle() {
        interruption::check()?;
        let died = Instant::now();
        site.machines.kill(machine, Role::Node)?;
        std::thread::sleep(RESTART);
        site.machines.launch(machine, Role::Node)?;
        deaths += 1;
        std::thread::sleep(INTERVAL.saturating_sub(died.elapsed()));
        if began.elapsed() >= lasting {
            break;
        }
    }
    let ended = Instant::now();
    for machine in 1..=MACHINES {
        site.machines.launch(machine, Role::Master)?;
    }
    site.machines.settle()?;
    std::thread::sleep(CALM);
    let (back, log) = (Instant::now(), steady.finish()?);

    println!("{:.0} s without masters, {deaths} agents killed.", (ended - began).as_secs_f64());
    let mut summary = Summary::default();
    let parts = [("masters away", began, ended), ("their return", ended, back)];
    for (when, from, to) in parts {
        for (what, is_service) in [("Services", true), ("names", false)] {
            let visits = log.during(from, to).filter(|visit| (visit.way < services) == is_service);
            summary.add(&format!("{when}: {what}"), &Tally::of(visits, from, &log.ways), Allowed::None);
        }
    }
    let same = site.pods("app=web")?.iter().map(|pod| &pod.place).eq(pods.iter().map(|pod| &pod.place));
    summary.check(same, "the containers are the same");
    let held = summary.print();
    if held {
        site.machines.forget_logs();
    }
    Ok(held)
}

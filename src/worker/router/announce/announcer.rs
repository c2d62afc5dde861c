//! Runs the state machines of all links against their sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::task::Poll;
use std::time::{Duration, Instant};

use sha2::{Digest, Sha256};
use tokio::sync::{Notify, watch};

use super::frames::{Frame, Mac};
use super::links::{self, Link};
use super::machine::{Machine, PROBE_INTERVAL, PROBES, State};
use super::sockets::{Sockets, explain};

/// How often the links are listed, and failures retried, while there are addresses.
const LINK_INTERVAL: Duration = Duration::from_secs(1);
/// A probe stops listening after answers from this many hosts.
const ANSWERS_MAX: usize = 16;

type Terms = BTreeMap<IpAddr, u64>;
type States = BTreeMap<IpAddr, State>;

/// Answers ARP and neighbor discovery for a changing set of addresses. It has no socket while the set is empty.
#[derive(Debug)]
pub struct Announcer {
    cluster: u64,
    wanted: watch::Sender<Terms>,
    states: watch::Sender<States>,
    again: Notify,
}

/// The addresses of one IP family on one link.
struct Session {
    link: Link,
    ipv6: bool,
    sockets: Sockets,
    machine: Machine,
}

/// Empties the states when an announcer stops running.
struct Running<'a>(&'a watch::Sender<States>);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.send_replace(States::new());
    }
}

impl Announcer {
    /// An announcer of the cluster with this id. Holders of other clusters count as foreign hosts.
    pub fn new(cluster: &str) -> Self {
        let cluster = Sha256::digest(cluster).first_chunk().copied().map_or(0, u64::from_be_bytes);
        Self { cluster, wanted: watch::Sender::default(), states: watch::Sender::default(), again: Notify::new() }
    }

    /// Replaces the addresses. Each has a term, which must grow with every choice of a holder for it.
    ///
    /// An address that is left out is still answered until its successor announces it, for a second at most.
    pub fn set(&self, wanted: BTreeMap<IpAddr, u64>) {
        self.wanted.send_if_modified(|known| replace(known, wanted));
    }

    /// Announces the addresses that are held once more, for hosts that may have missed the earlier announcements.
    pub fn announce_again(&self) {
        self.again.notify_one();
    }

    /// The state of each address, now and after each change.
    pub fn states(&self) -> watch::Receiver<BTreeMap<IpAddr, State>> {
        self.states.subscribe()
    }

    /// Waits until the announcer has no address.
    pub async fn released(&self) {
        // The sender lives as long as `self`.
        let _ = self.states().wait_for(States::is_empty).await;
    }

    /// Does the work; never returns. Dropping the future stops all answers.
    pub async fn run(&self) {
        let _running = Running(&self.states);
        let mut wanted = self.wanted.subscribe();
        while wanted.wait_for(|wanted| !wanted.is_empty()).await.is_ok() {
            Box::pin(self.serve(&mut wanted)).await;
        }
    }

    /// Returns when no address is left.
    async fn serve(&self, wanted: &mut watch::Receiver<Terms>) {
        let (mut sessions, mut failures) = (Vec::new(), States::new());
        let mut links = list_links(Duration::ZERO).await.unwrap_or_default();
        let (mut listing, mut is_stale) = (Box::pin(list_links(LINK_INTERVAL)), true);
        loop {
            if std::mem::take(&mut is_stale) {
                let terms = wanted.borrow_and_update().clone();
                failures = self.assign(&mut sessions, &links, &terms).await;
            }
            for Session { sockets, machine, .. } in &mut sessions {
                machine.poll(Instant::now()).iter().for_each(|frame| sockets.send(frame));
            }
            close(&mut sessions, |session| session.machine.states().next().is_none());
            let states = sessions.iter().flat_map(|session| session.machine.states()).chain(failures.clone());
            let states: States = states.collect();
            let is_idle = states.is_empty();
            self.states.send_if_modified(|known| replace(known, states));
            if is_idle {
                return;
            }
            let deadline = sessions.iter().map(|session| session.machine.deadline()).min();
            tokio::select! {
                _ = wanted.changed() => is_stale = true,
                () = self.again.notified() => {
                    sessions.iter_mut().for_each(|session| session.machine.announce_again(Instant::now()));
                }
                listed = &mut listing => {
                    links = listed.unwrap_or(links);
                    (listing, is_stale) = (Box::pin(list_links(LINK_INTERVAL)), true);
                }
                () = receive(&mut sessions) => tokio::task::yield_now().await,
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now).into()), if deadline.is_some() => {}
            }
        }
    }

    /// Gives each address to the session of its link. Returns the addresses that cannot be announced.
    async fn assign(&self, sessions: &mut Vec<Session>, links: &[Link], wanted: &Terms) -> States {
        close(sessions, |session| !links.iter().any(|link| link.hardware == session.link.hardware));
        let (mut failures, mut groups) = (States::new(), BTreeMap::<(u32, bool), (&Link, Terms)>::new());
        for (&address, &term) in wanted {
            let Some(link) = links::choose(links, address) else {
                let reason = "no Ethernet link that is up has a subnet that contains it; check `ip address`";
                failures.insert(address, State::Failed(reason.to_owned()));
                continue;
            };
            if link.networks.iter().any(|own| own.addr() == address) {
                failures.insert(address, State::Conflict(link.mac()));
            } else {
                groups.entry((link.index(), address.is_ipv6())).or_insert((link, Terms::new())).1.insert(address, term);
            }
        }
        let mut fail = |terms: &Terms, reason: String| {
            failures.extend(terms.keys().map(|address| (*address, State::Failed(reason.clone()))));
        };
        for (&(index, ipv6), (link, terms)) in &groups {
            if !sessions.iter().any(|session| (session.link.index(), session.ipv6) == (index, ipv6)) {
                match Sockets::open(link, ipv6).await {
                    Ok(sockets) => {
                        let machine = Machine::new(link.mac(), self.cluster, Instant::now());
                        sessions.push(Session { link: (*link).clone(), ipv6, sockets, machine });
                    }
                    Err(error) => fail(terms, explain(&error)),
                }
            }
        }
        for Session { link, ipv6, sockets, machine } in sessions {
            let terms = groups.remove(&(link.index(), *ipv6)).map(|(_, terms)| terms).unwrap_or_default();
            machine.set(&terms, Instant::now());
            if let Err(error) = sockets.subscribe(machine.states().map(|(address, _)| address)) {
                let name = &link.name;
                fail(&terms, format!("cannot join a multicast group on {name}: {error}; raise net.core.optmem_max"));
            }
        }
        failures
    }
}

/// Asks whether a host answers for an address, without taking it. This machine's announcers are not heard.
///
/// # Errors
/// When no link has a subnet that contains the address, or the process may not open packet sockets.
pub async fn probe(address: IpAddr) -> io::Result<Option<Mac>> {
    Ok(probe_all(address).await?.pop_first())
}

/// As [`probe`], with all hosts that answer.
///
/// # Errors
/// As [`probe`].
pub async fn probe_all(address: IpAddr) -> io::Result<BTreeSet<Mac>> {
    let link = base::spawn_blocking(move || links::link_for(address)).await??;
    let link = link.ok_or_else(|| io::Error::other(format!("no subnet of this machine contains {address}")))?;
    if link.networks.iter().any(|own| own.addr() == address) {
        return Ok(BTreeSet::from([link.mac()]));
    }
    let sockets = Sockets::open(&link, address.is_ipv6()).await.map_err(|error| io::Error::other(explain(&error)))?;
    let mut answers = BTreeSet::new();
    for _ in 0..PROBES {
        sockets.send(&Frame::probe(link.mac(), address));
        let collecting = async {
            while answers.len() < ANSWERS_MAX {
                let frames = poll_fn(|context| sockets.poll_receive(context)).await;
                answers.extend(frames.iter().filter(|it| it.asserted() == Some(address)).map(|it| it.source));
                tokio::task::yield_now().await;
            }
        };
        // The timeout is the usual end.
        let _ = tokio::time::timeout(PROBE_INTERVAL, collecting).await;
    }
    // Closing a packet socket waits for an RCU grace period.
    base::spawn_blocking(move || drop(sockets)).await?;
    Ok(answers)
}

/// Waits for frames, and gives them to their state machines.
async fn receive(sessions: &mut [Session]) {
    poll_fn(|context| {
        let mut outcome = Poll::Pending;
        for session in &mut *sessions {
            if let Poll::Ready(frames) = session.sockets.poll_receive(context) {
                frames.iter().for_each(|frame| session.machine.receive(frame, Instant::now()));
                outcome = Poll::Ready(());
            }
        }
        outcome
    })
    .await;
}

/// Ends sessions. Closing a packet socket waits for an RCU grace period.
fn close(sessions: &mut Vec<Session>, is_over: impl Fn(&Session) -> bool) {
    for session in sessions.extract_if(.., |session| is_over(session)) {
        base::spawn_blocking(move || drop(session));
    }
}

async fn list_links(delay: Duration) -> Option<Vec<Link>> {
    tokio::time::sleep(delay).await;
    let listed = base::spawn_blocking(links::list).await.ok()?;
    listed.inspect_err(|error| tracing::warn!(%error, "failed to list network links, retrying")).ok()
}

/// Returns whether the value has changed.
fn replace<T: PartialEq>(known: &mut T, new: T) -> bool {
    let is_new = *known != new;
    *known = new;
    is_new
}

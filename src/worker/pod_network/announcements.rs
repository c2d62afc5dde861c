//! The node's part in floating addresses: it announces those that the leader assigns to it, and tells the leader what it
//! can announce.
//!
//! Assignments are saved, so that an agent that starts without masters announces them again. If they are outdated, it
//! yields to the current holder.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Stopping, blocking};
use client::{ListWatch, Reflector, RevisionFloor};
use futures::future::BoxFuture;
use ipnet::IpNet;
use network_model::floating;
use network_model::floating::Record;
use network_model::view::changes::Subset;
use router::announce::{self, Announcer, State};
use router::rules::Floating;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Mode;
use crate::assignments::{Assignment, Assignments, assignment, load, store};
use crate::context::Context;
use crate::former_holders::forward_open_connections;

/// How long a stopping agent waits for other nodes to take its addresses.
const HANDOVER_DEADLINE: Duration = Duration::from_secs(3);
/// How often the machine's subnets are read: in a cluster with floating addresses, and in one without.
const NETWORKS_INTERVAL: Duration = Duration::from_secs(5);
const IDLE_NETWORKS_INTERVAL: Duration = Duration::from_secs(60);
/// How long a subnet is not offered after the node has failed to announce an address in it.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
/// How often a failing watch of the records is checked for whether their kind still exists.
const KIND_INTERVAL: Duration = Duration::from_secs(5);
/// The file of the assignments, beside that of the other network state.
const FILE: &str = "floating-addresses.json";

/// Annotations of the Node; `None` for one that must be absent.
pub type Annotations = BTreeMap<&'static str, Option<String>>;

type States = BTreeMap<IpAddr, State>;

/// What the rest of the agent knows of floating addresses.
#[derive(Default)]
pub struct Announcements {
    /// The input of the machine's rules.
    pub(crate) rules: watch::Sender<Floating>,
    annotations: watch::Sender<Annotations>,
    is_stopping: watch::Sender<bool>,
    /// Whether the node answers for an address that another node could take.
    can_hand_over: watch::Sender<bool>,
}

impl Announcements {
    /// The annotations that the Node should have. Empty while the node's network starts.
    pub fn annotations(&self) -> watch::Receiver<Annotations> {
        self.annotations.subscribe()
    }

    /// Asks the leader to move this node's addresses, and waits until their new holders announce them. Returns at once
    /// if there are none, and after three seconds at most.
    pub async fn hand_over(&self) {
        let mut pending = self.can_hand_over.subscribe();
        if !*pending.borrow() {
            return;
        }
        self.is_stopping.send_replace(true);
        let moved = async { pending.wait_for(|is_pending| !is_pending).await.is_ok() };
        if tokio::time::timeout(HANDOVER_DEADLINE, moved).await.is_err() {
            tracing::warn!("timed out handing over floating addresses; they move when the leader notices the stop");
        }
    }
}

/// Announces the node's floating addresses until `stopping`.
pub fn announce_addresses(context: Arc<Context>, floor: RevisionFloor, stopping: Stopping) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // A local cluster is not exposed to the machine's network.
        let mut can_announce = context.router.is_some() && !context.address.is_loopback();
        if can_announce && let Ok(Some(reason)) = base::spawn_blocking(announce::missing).await {
            tracing::warn!(reason, "this node cannot hold floating addresses");
            can_announce = false;
        }
        if !can_announce {
            context.network.announcements.annotations.send_replace(annotations(&[], &States::new(), false));
            return;
        }
        let (announcer, assignments) = (Announcer::new(&context.cluster), watch::Sender::new(Assignments::new()));
        let prepared = watch::Sender::new(Assignments::new());
        let work = async {
            tokio::join!(
                announcer.run(),
                Box::pin(follow_records(&context, floor, &stopping, &assignments)),
                Box::pin(forward_open_connections(&context, assignments.subscribe(), &prepared)),
                Box::pin(reconcile(&context, &announcer, prepared.subscribe())),
            )
        };
        stopping.unless(work).await;
    })
}

/// Keeps the assignments up to date. In a cluster without floating addresses it starts no watch.
async fn follow_records(
    context: &Context,
    floor: RevisionFloor,
    stopping: &Stopping,
    assignments: &watch::Sender<Assignments>,
) {
    let path = context.state_file.with_file_name(FILE);
    assignments.send_replace(load(path.clone()).await);
    let mut views = context.network.view.subscribe();
    loop {
        if assignments.borrow().is_empty() {
            let mut floating = Subset::new(|service| service.floating);
            let is_used = views.wait_for(|view| view.iter().any(|view| !floating.update(view).services.is_empty()));
            if is_used.await.is_err() {
                return;
            }
        }
        let source = ListWatch { path: floating::RECORDS_PATH.to_owned(), floor: floor.clone() };
        let node = context.node.clone();
        let records = Reflector::start((*context.client).clone(), source, stopping, move |object| {
            serde_json::from_value::<Record>(object).map(|record| (record.spec.address, assignment(&record, &node)))
        });
        let (mut changes, mut removed) = (records.subscribe(), Box::pin(kind_removed(context, &records)));
        loop {
            let snapshot = records.snapshot();
            if snapshot.synced {
                let current = snapshot.objects.values().map(|entry| **entry).collect();
                store(assignments, &path, current).await;
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = &mut removed => break,
            }
        }
        store(assignments, &path, Assignments::new()).await;
    }
}

/// Returns when the cluster has no FloatingAddresses as a kind, as after the restore of an older backup. One answer
/// is not enough to give up addresses: it may come from a master that is starting.
async fn kind_removed(context: &Context, records: &Reflector<(IpAddr, Assignment)>) {
    let (path, mut misses) = (format!("{}?limit=1", floating::RECORDS_PATH), 0);
    while misses < 2 {
        tokio::time::sleep(KIND_INTERVAL).await;
        let is_missing =
            records.last_error().is_some() && context.client.get(&path).await.is_err_and(|error| error.is_not_found());
        misses = if is_missing { misses + 1 } else { 0 };
    }
}

/// Passes assignments to the announcer, and its states to the rules, the Node and the log.
async fn reconcile(context: &Context, announcer: &Announcer, mut assignments: watch::Receiver<Assignments>) {
    let shared = &context.network.announcements;
    let (mut modes, mut stopping) = (context.network.changes(), shared.is_stopping.subscribe());
    let (mut changes, mut logged, mut networks) = (announcer.states(), States::new(), None::<Vec<IpNet>>);
    let (mut listed, mut failures) = (None::<Instant>, Failures::default());
    loop {
        let interval = if assignments.borrow().is_empty() { IDLE_NETWORKS_INTERVAL } else { NETWORKS_INTERVAL };
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(listed.map_or_else(Instant::now, |at| at + interval)) => {
                listed = Some(Instant::now());
                match blocking(announce::networks).await {
                    Ok(found) => networks = Some(failures.usable(found, &logged, Instant::now())),
                    Err(error) => tracing::warn!(error, "failed to list the machine's subnets, retrying"),
                }
            }
            _ = assignments.changed() => {}
            _ = changes.changed() => {}
            _ = modes.changed() => {}
            _ = stopping.changed() => {}
        }
        let (assigned, states) = (assignments.borrow_and_update().clone(), changes.borrow_and_update().clone());
        let (is_routed, is_pending) = match &*modes.borrow_and_update() {
            Mode::Routed(_) => (true, false),
            Mode::Pending(_) => (false, true),
            Mode::NoRange(_) | Mode::Bridge(_) => (false, false),
        };
        let own = assigned.iter().filter_map(|(address, one)| Some((*address, one.term.filter(|_| is_routed)?)));
        announcer.set(own.collect());

        let held = || states.iter().filter(|(_, state)| **state == State::Holding).map(|(address, _)| *address);
        publish(&shared.rules, Floating { all: assigned.keys().copied().collect(), held: held().collect() });
        let can_move = |address: IpAddr| assigned.get(&address).is_none_or(|one| !one.is_last_resort);
        publish(&shared.can_hand_over, held().any(can_move));
        // Until its router is ready, a restarted agent leaves the Node as its predecessor did.
        if !is_pending && let Some(networks) = &networks {
            let networks = if is_routed { networks.as_slice() } else { &[] };
            publish(&shared.annotations, annotations(networks, &states, *stopping.borrow_and_update()));
        }
        if log_changes(&logged, &states) {
            // The leader moves an address once the Node lacks its subnet.
            listed = None;
        }
        logged = states;
    }
}

/// The subnets in which the node cannot announce although their link is up. They are not offered, so that the leader
/// moves the addresses or reports that no node is eligible.
#[derive(Default)]
struct Failures {
    /// Those of the last listing. A link that has just come up looks the same, so one listing does not count.
    suspected: BTreeSet<IpNet>,
    withheld_until: BTreeMap<IpNet, Instant>,
}

impl Failures {
    fn usable(&mut self, mut networks: Vec<IpNet>, states: &States, now: Instant) -> Vec<IpNet> {
        let has_failed = |network: &IpNet| {
            states.iter().any(|(address, state)| matches!(state, State::Failed(_)) && network.contains(address))
        };
        let failed: BTreeSet<IpNet> = networks.iter().copied().filter(has_failed).collect();
        self.withheld_until.retain(|_, until| now < *until);
        self.withheld_until.extend(failed.intersection(&self.suspected).map(|network| (*network, now + FAILURE_PAUSE)));
        self.suspected = failed;
        networks.retain(|network| !self.withheld_until.contains_key(network));
        networks
    }
}

fn annotations(networks: &[IpNet], states: &States, is_stopping: bool) -> Annotations {
    let conflicts = states.iter().filter_map(|(address, state)| match state {
        State::Conflict(mac) => Some((*address, mac.to_string())),
        _ => None,
    });
    let present = |text: String| Some(text).filter(|text| !text.is_empty());
    Annotations::from([
        (floating::NETWORKS, present(floating::format_networks(networks))),
        (floating::CONFLICTS, present(floating::format_conflicts(&conflicts.collect()))),
        (floating::STOPPING, is_stopping.then(|| "true".to_owned())),
    ])
}

/// Returns whether an address has newly failed.
fn log_changes(old: &States, new: &States) -> bool {
    for address in old.keys().filter(|address| !new.contains_key(address)) {
        tracing::info!(%address, "released floating address");
    }
    let mut has_failed = false;
    for (&address, state) in new.iter().filter(|(address, state)| old.get(address) != Some(state)) {
        has_failed |= matches!(state, State::Failed(_));
        match (state, state.problem(address)) {
            (_, Some(problem)) => tracing::warn!(%address, problem, "cannot hold floating address, retrying"),
            (State::Holding, _) => tracing::info!(%address, "holding floating address"),
            (State::Superseded(mac), _) => tracing::info!(%address, %mac, "another node took over floating address"),
            _ => {}
        }
    }
    has_failed
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| {
        let is_new = *known != value;
        *known = value;
        is_new
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use router::announce::Mac;
    use serde_json::json;

    #[test]
    fn node_annotations_list_its_subnets_and_floating_address_conflicts() {
        let mac = Mac([2, 0, 0, 0, 0, 9]);
        let states = [(50, State::Conflict(mac)), (51, State::Superseded(mac)), (52, State::Holding)];
        let states = states.map(|(last, state)| (IpAddr::from([192, 0, 2, last]), state)).into();
        assert_eq!(
            json!(annotations(&["192.0.2.11/24".parse().unwrap()], &states, true)),
            json!({
                floating::NETWORKS: "192.0.2.11/24", floating::CONFLICTS: "192.0.2.50=02:00:00:00:00:09",
                floating::STOPPING: "true",
            })
        );
        assert!(annotations(&[], &States::new(), false).values().all(Option::is_none));
    }

    #[test]
    fn subnet_where_announcing_keeps_failing_is_not_offered_for_a_minute() {
        let networks: Vec<IpNet> = ["192.0.2.11/24", "2001:db8::b/64"].map(|text| text.parse().unwrap()).into();
        let failed = States::from([(IpAddr::from([192, 0, 2, 50]), State::Failed("no socket".to_owned()))]);
        let (mut failures, none, start) = (Failures::default(), States::new(), Instant::now());
        for (second, states, first) in [(0, &failed, 0), (5, &failed, 1), (10, &none, 1), (65, &none, 0)] {
            let usable = failures.usable(networks.clone(), states, start + Duration::from_secs(second));
            assert_eq!(usable, networks[first..], "after {second} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn floating_address_handover_ends_when_none_is_left_or_at_the_deadline() {
        let shared = Announcements::default();
        assert!(shared.hand_over().now_or_never().is_some() && !*shared.is_stopping.borrow());
        shared.can_hand_over.send_replace(true);
        let began = tokio::time::Instant::now();
        shared.hand_over().await;
        assert_eq!((began.elapsed(), *shared.is_stopping.borrow()), (HANDOVER_DEADLINE, true));

        let mut waiting = Box::pin(shared.hand_over());
        assert!((&mut waiting).now_or_never().is_none());
        shared.can_hand_over.send_replace(false);
        assert!(waiting.now_or_never().is_some());
    }
}

//! Three masters on one state, under virtual time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, Weak};

use backup_model::Withdrawal;
use bytes::Bytes;
use health::samples::{fail, observed, without_leader};
use http::{Method, Request, Response};
use identity::{Authority, Seal};
use jiff::Timestamp;
use notification_model::Overview;
use objects::records::level;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use state::Origin;
use store::Store;
use store::testing::DirectProposer;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::*;
use crate::Environment;

const URL: &str = "https://chat.test/hook";
const HEARTBEAT_URL: &str = "https://monitor.test/ping";
/// The receiver answers this long after it has got a message, so that a master can die without knowing the outcome.
const ANSWER_AFTER: Duration = Duration::from_secs(3);
const MINUTE: u64 = 60;

/// The cluster and the receiver. Masters are numbered from 0; their names begin with `m1`.
#[derive(Default)]
struct World {
    leader: Option<(usize, Token)>,
    notifiers: [Weak<Notifier>; 3],
    /// Each is the cause of a critical finding.
    diverged: [bool; 3],
    /// The masters whose requests to the receiver fail.
    firewalled: [bool; 3],
    /// The messages with the second of their arrival, without tests.
    messages: Vec<(u64, Value)>,
    heartbeats: usize,
}

struct Simulated {
    master: usize,
    start: Instant,
    world: Arc<Mutex<World>>,
}

impl Environment for Simulated {
    fn now(&self) -> Timestamp {
        health::samples::now() + self.start.elapsed()
    }

    fn leadership(&self) -> Leadership {
        match self.world.lock().unwrap().leader {
            Some((leader, token)) if leader == self.master => Leadership::Leader { token },
            other => Leadership::Follower { leader: other.map(|(leader, _)| leader as u64 + 1) },
        }
    }

    fn observe(&self) -> BoxFuture<'_, Result<Observation, String>> {
        let world = self.world.lock().unwrap();
        let seen = observed(|views| {
            for (view, notifier) in views.iter_mut().zip(&world.notifiers) {
                let facts = notifier.upgrade().and_then(|notifier| notifier.facts(&notifier.store.current()));
                view["notifications"] = json!(facts);
                for (member, diverged) in world.diverged.iter().enumerate() {
                    view["members"][member]["diverged"] = json!(diverged);
                }
            }
            for master in (0..3).filter(|master| world.notifiers[*master].strong_count() == 0) {
                fail(views, master + 1, "refused");
            }
            if world.leader.is_none() {
                without_leader(views);
            }
        });
        Box::pin(std::future::ready(Ok(seen)))
    }

    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>, String>> {
        let mut world = self.world.lock().unwrap();
        if request.method() == Method::GET {
            assert_eq!(request.uri(), HEARTBEAT_URL);
            world.heartbeats += 1;
            return Box::pin(std::future::ready(Ok(Response::default())));
        }
        if world.firewalled[self.master] {
            return Box::pin(std::future::ready(Err("no route to chat.test".to_owned())));
        }
        let message: Value = serde_json::from_slice(request.body()).unwrap();
        if message["test"] == false {
            world.messages.push((self.start.elapsed().as_secs(), message));
        }
        Box::pin(async {
            tokio::time::sleep(ANSWER_AFTER).await;
            Ok(Response::default())
        })
    }
}

struct Site {
    world: Arc<Mutex<World>>,
    start: Instant,
    cluster: String,
    store: Store,
    log: Arc<DirectProposer>,
    seal: Arc<Seal>,
    dirs: [TempDir; 3],
    tasks: [Option<JoinHandle<()>>; 3],
}

fn new_seal() -> Seal {
    Authority::generate("c1").unwrap().signing_seal().unwrap()
}

impl Site {
    /// Three running masters at the first level. The first one leads.
    fn new() -> Self {
        let (store, log) = DirectProposer::start();
        let mut site = Self {
            world: Arc::default(),
            start: Instant::now(),
            cluster: "c1".to_owned(),
            store,
            log,
            seal: Arc::new(new_seal()),
            dirs: std::array::from_fn(|_| tempfile::tempdir().unwrap()),
            tasks: Default::default(),
        };
        (0..3).for_each(|master| site.start(master));
        site.elect(0);
        site
    }

    async fn enabled() -> Self {
        let site = Self::new();
        let record = level::record(state::level::NOTIFICATIONS, "u", health::samples::now()).unwrap();
        site.log.write(vec![Change::Put { key: level::record_key(), object: Arc::new(record) }]);
        site.enable().await.unwrap();
        site
    }

    async fn enable(&self) -> Result<Overview, objects::Status> {
        self.ask(
            json!({"action": "enable", "url": URL, "format": "json", "heartbeatUrl": HEARTBEAT_URL, "name": "shop"}),
        )
        .await
    }

    async fn ask(&self, request: Value) -> Result<Overview, objects::Status> {
        self.leader().answer(Origin::Client("admin".into()), request.to_string().as_bytes()).await
    }

    fn leader(&self) -> Arc<Notifier> {
        let world = self.world();
        world.notifiers[world.leader.unwrap().0].upgrade().unwrap()
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    fn start(&mut self, master: usize) {
        let environment = Arc::new(Simulated { master, start: self.start, world: Arc::clone(&self.world) });
        let name = format!("m{}", master + 1);
        let dir = self.dirs[master].path();
        let notifier =
            Notifier::new(environment, self.store.clone(), Arc::clone(&self.seal), &self.cluster, &name, dir);
        self.world().notifiers[master] = Arc::downgrade(&notifier);
        self.tasks[master] = Some(tokio::spawn(run(notifier, Stopping::never())));
    }

    async fn kill(&mut self, master: usize) {
        let task = self.tasks[master].take().unwrap();
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }

    async fn restart(&mut self, master: usize) {
        self.kill(master).await;
        self.start(master);
    }

    /// Restarts all masters as those of a copy of the cluster.
    async fn restore(&mut self) {
        self.cluster = "c1.1900000000-mark-1".to_owned();
        for master in 0..3 {
            self.restart(master).await;
        }
        self.elect(0);
    }

    fn withdraw(&self, withdrawal: Withdrawal) {
        let settings = backup_model::Settings { withdrawal: Some(withdrawal), ..Default::default() };
        let object = Arc::new(settings.object().unwrap());
        self.log.write(vec![Change::Put { key: backup_model::Settings::key(), object }]);
    }

    fn elect(&self, master: usize) {
        self.world().leader = Some((master, self.log.lead(master as u64 + 1)));
    }

    /// Lets time pass, and returns the messages that have arrived meanwhile, as in `m1: new no-quorum`.
    async fn pass(&self, seconds: u64) -> Vec<String> {
        let before = self.world().messages.len();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let describe = |(_, message): &(u64, Value)| {
            let entry = |entry: &Value| format!("{} {}", text(&entry["event"]), text(&entry["code"]));
            let entries: Vec<String> = message["findings"].as_array().unwrap().iter().map(entry).collect();
            format!("{}: {}", text(&message["master"]), entries.join(", "))
        };
        self.world().messages[before..].iter().map(describe).collect()
    }

    async fn heartbeats_in(&self, seconds: u64) -> usize {
        let before = self.world().heartbeats;
        self.pass(seconds).await;
        self.world().heartbeats - before
    }

    /// The events that the receiver has got for the finding about one master.
    fn events(&self, member: usize) -> Vec<String> {
        let world = self.world();
        let entries = world.messages.iter().flat_map(|(_, message)| message["findings"].as_array().unwrap());
        let subject = format!("m{}", member + 1);
        entries.filter(|entry| entry["subject"] == subject).map(|entry| text(&entry["event"]).to_owned()).collect()
    }

    fn is_told_of(&self, member: usize) -> bool {
        self.events(member).last().is_some_and(|event| event == "new")
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

const NOTHING: [&str; 0] = [];

#[tokio::test(start_paused = true)]
async fn election_repeats_at_most_one_message_and_loses_none() {
    let mut all_repeats = 0;
    for seed in 0..10 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut site = Site::enabled().await;
        let mut leader = 0;
        let mut interrupted = 0;
        let mut changed_at = BTreeMap::new();
        let mut known_messages = 0;
        for second in (0..60 * MINUTE).step_by(2) {
            site.pass(2).await;
            let is_sending = site.world().messages.len() > known_messages;
            known_messages = site.world().messages.len();

            // An election during a request is the one that may repeat it. The former leader dies, or lives on.
            if random.random_bool(if is_sending { 0.3 } else { 0.02 }) {
                let last_message = site.world().messages.last().map(|(arrival, _)| *arrival);
                let now = site.start.elapsed().as_secs();
                interrupted += usize::from(last_message.is_some_and(|arrival| now - arrival <= ANSWER_AFTER.as_secs()));
                if random.random_bool(0.5) {
                    site.restart(leader).await;
                }
                leader = (leader + 1) % 3;
                site.elect(leader);
            }
            for member in 0..3 {
                let has_problem = site.world().diverged[member];
                let age = second - changed_at.get(&member).copied().unwrap_or(0);
                if has_problem && age >= 2 * MINUTE {
                    assert!(site.is_told_of(member), "seed {seed}, second {second}: {:?}", site.events(member));
                }
                if random.random_bool(0.01) {
                    site.world().diverged[member] = !has_problem;
                    changed_at.insert(member, second);
                }
            }
        }
        site.pass(12 * MINUTE).await;

        for member in 0..3 {
            let events = site.events(member);
            let has_problem = site.world().diverged[member];
            assert_eq!(site.is_told_of(member), has_problem, "seed {seed}: {events:?}");
            let repeats = events.windows(2).filter(|pair| pair[0] == pair[1]).count();
            assert!(repeats <= interrupted, "seed {seed}: {interrupted} interruptions, {events:?}");
            all_repeats += repeats;
        }
        let arrivals: Vec<u64> = site.world().messages.iter().map(|(arrival, _)| *arrival).collect();
        assert!(arrivals.windows(2).all(|pair| pair[1] - pair[0] >= MINUTE), "seed {seed}: {arrivals:?}");
        for master in 0..3 {
            site.kill(master).await;
        }
    }
    assert!(all_repeats > 0, "no election has interrupted a request");
}

#[tokio::test(start_paused = true)]
async fn election_neither_restarts_the_wait_nor_repeats_a_delivered_message() {
    let mut site = Site::enabled().await;
    site.world().diverged[2] = true;
    assert_eq!(site.pass(50).await, NOTHING);
    site.restart(0).await;
    site.elect(1);
    assert_eq!(site.pass(30).await, ["m2: new master-diverged"]);
    site.restart(1).await;
    site.elect(0);
    assert_eq!(site.pass(60 * MINUTE).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn one_of_the_masters_without_a_leader_reports_that_and_its_end_across_restarts() {
    let mut site = Site::enabled().await;
    site.world().leader = None;
    site.kill(0).await;
    assert_eq!(site.pass(30).await, NOTHING);
    // The one that has waited longer sends.
    site.restart(1).await;
    assert_eq!(site.pass(MINUTE).await, ["m3: new no-quorum"]);

    site.restart(2).await;
    site.start(0);
    assert_eq!(site.heartbeats_in(10 * MINUTE).await, 0);
    assert_eq!(site.world().messages.len(), 1);

    site.restart(2).await;
    site.elect(0);
    assert_eq!(site.pass(2 * MINUTE).await, ["m3: resolved no-quorum"]);
    assert_eq!(site.pass(60 * MINUTE).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn master_that_cannot_reach_the_receiver_lets_another_report_the_lost_quorum() {
    let site = Site::enabled().await;
    site.world().firewalled[0] = true;
    site.world().leader = None;
    assert_eq!(site.pass(90).await, ["m2: new no-quorum"]);
    site.world().firewalled[0] = false;
    assert_eq!(site.pass(10 * MINUTE).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn failed_delivery_is_a_finding_and_stops_the_heartbeat_until_it_succeeds() {
    let site = Site::enabled().await;
    assert!((10..=11).contains(&site.heartbeats_in(10 * MINUTE).await));

    site.world().firewalled[0] = true;
    site.world().diverged[0] = true;
    site.pass(70).await;
    assert_eq!(site.heartbeats_in(2 * MINUTE).await, 0);
    let seen = site.leader().environment.observe().await.unwrap();
    let failing = findings::find(&seen).into_iter().find(|finding| finding.code == "notifications-failing").unwrap();
    assert_eq!(failing.message, "The last notification was not delivered: no route to HOST.");

    site.world().firewalled[0] = false;
    assert_eq!(site.pass(70).await, ["m1: new master-diverged"]);
    assert!(site.heartbeats_in(2 * MINUTE).await >= 2);
}

#[tokio::test(start_paused = true)]
async fn restored_cluster_says_so_and_sends_no_heartbeat_until_it_is_enabled_there() {
    let mut site = Site::enabled().await;
    site.restore().await;
    assert_eq!(site.heartbeats_in(11 * MINUTE).await, 0);
    let (_, message) = site.world().messages[0].clone();
    assert_eq!(message["cluster"], "shop (restored 2030-03-17 17:46 UTC)");
    assert_eq!(message["findings"][0]["code"], "heartbeat-paused");

    assert_eq!(site.enable().await.unwrap().name, "shop");
    assert!(site.heartbeats_in(2 * MINUTE).await >= 2);
}

#[tokio::test(start_paused = true)]
async fn rehearsal_sends_nothing() {
    let mut site = Site::enabled().await;
    site.withdraw(Withdrawal::Rehearsal);
    site.restore().await;
    site.world().diverged[0] = true;
    assert_eq!(site.heartbeats_in(15 * MINUTE).await, 0);
    site.world().leader = None;
    site.pass(5 * MINUTE).await;
    assert!(site.world().messages.is_empty());
}

#[tokio::test(start_paused = true)]
async fn cluster_that_was_restored_elsewhere_leaves_the_heartbeat_to_its_successor() {
    let site = Site::enabled().await;
    site.withdraw(Withdrawal::Successor("c1.2".into()));
    assert_eq!(site.heartbeats_in(5 * MINUTE).await, 0);
}

#[tokio::test(start_paused = true)]
async fn new_receiver_is_told_of_present_problems_and_a_disabled_one_of_nothing() {
    let site = Site::enabled().await;
    site.world().diverged[0] = true;
    assert_eq!(site.pass(2 * MINUTE).await.len(), 1);
    site.enable().await.unwrap();
    assert_eq!(site.pass(2 * MINUTE).await, ["m1: new master-diverged"]);

    assert_eq!(site.ask(json!({"action": "disable"})).await.unwrap(), Overview::default());
    site.world().diverged[1] = true;
    assert_eq!(site.heartbeats_in(15 * MINUTE).await, 0);
    assert_eq!(site.world().messages.len(), 2);
    assert!(site.store.current().get(&records::ledger_key()).is_none());
}

#[tokio::test(start_paused = true)]
async fn enabling_below_the_level_names_the_remedy() {
    let refusal = Site::new().enable().await.unwrap_err();
    assert!(refusal.message.contains("barque upgrade finish"), "{}", refusal.message);
}

#[tokio::test(start_paused = true)]
async fn urls_are_encrypted_again_when_the_keys_are_replaced() {
    let site = Site::enabled().await;
    let next = new_seal();
    let object = crate::resealed_settings(&site.store.current(), &site.seal, &next).unwrap().unwrap();
    assert!(!String::from_utf8_lossy(&object.bytes()).contains(".test"));

    site.seal.replace(&next);
    let refusal = site.ask(json!({"action": "test"})).await.unwrap_err();
    assert!(refusal.message.contains("failed to decrypt"), "{}", refusal.message);
    site.log.write(vec![Change::Put { key: records::settings_key(), object: Arc::new(object) }]);
    site.ask(json!({"action": "test"})).await.unwrap();
}

#[test]
fn output_of_a_backup_hook_is_not_sent() {
    let seen = observed(|views| views[1]["backups"]["failure"] = json!("the hook failed: ann:password"));
    let messages: Vec<String> = look(&seen).findings.into_iter().map(|finding| finding.message).collect();
    assert_eq!(messages, ["The last backup of master m2 failed. `barque status` shows why."]);
}

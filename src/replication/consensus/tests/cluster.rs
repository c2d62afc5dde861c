//! Test cluster: masters that can be started, killed and read.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use database::{Closed, Storage};
use identity::{Authority, ReloadableCert, tls};
use objects::{Key, Object, kind};
use serde_json::json;
use state::{Change, Committed, Origin, RequestId, State, Transaction};
use store::{Proposer, Replica, Store};

pub use testkit::until as wait_until;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::{Consensus, Leadership, Limits, Member, Options, Timers, TlsDialer, TlsListener};

/// Deadline of all waits, longer than anything here takes on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub fn soon() -> tokio::time::Instant {
    tokio::time::Instant::now() + PATIENCE
}

pub struct Cluster {
    folder: tempfile::TempDir,
    authority: Authority,
    snapshot_every: u64,
    pub nodes: Vec<Node>,
}

pub struct Node {
    pub id: u64,
    pub dir: PathBuf,
    pub address: SocketAddr,
    running: Option<Running>,
    pub fatal: Arc<Mutex<Vec<String>>>,
}

pub struct Running {
    pub consensus: Arc<Consensus>,
    pub replica: Arc<Replica>,
    pub store: Store,
    storage: Storage,
    closed: Closed,
    runtime: Runtime,
}

impl Cluster {
    /// A cluster of `count` masters, all of them voters.
    pub fn new(count: u64) -> Self {
        Self::with_snapshots(count, 10_000)
    }

    pub fn with_snapshots(count: u64, snapshot_every: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::generate("test").unwrap();
        let mut cluster = Self { folder, authority, snapshot_every, nodes: Vec::new() };
        cluster.add();
        cluster.nodes[0].block_on(|node| async move { node.initialize().await.unwrap() });
        wait_until("the founder leads", || cluster.leader().is_some());
        for _ in 1..count {
            cluster.join();
        }
        wait_until("all masters know that all vote", || {
            cluster.running().all(|node| {
                let status = node.live().consensus.status();
                !status.changing && status.members.iter().filter(|member| member.voter).count() as u64 == count
            })
        });
        cluster
    }

    /// Starts another master, which is not yet in the cluster.
    fn add(&mut self) -> usize {
        let id = self.nodes.len() as u64 + 1;
        let dir = self.folder.path().join(format!("m{id}"));
        let [port] = base::ports::for_process().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        self.nodes.push(Node { id, dir, address, running: None, fatal: Arc::default() });
        let position = self.nodes.len() - 1;
        self.start(position);
        position
    }

    /// Starts another master and adds it to the cluster, through the last one.
    fn join(&mut self) {
        let through = self.nodes.len() - 1;
        let position = self.add();
        let (id, member) = (self.nodes[position].id, self.nodes[position].member());
        wait_until("it is added", || {
            let member = member.clone();
            self.nodes[through].block_on(|node| async move { node.add_member(id, member).await.is_ok() })
        });
    }

    pub fn start(&mut self, position: usize) {
        self.try_start(position).unwrap();
    }

    pub fn try_start(&mut self, position: usize) -> Result<(), crate::Error> {
        let node = &mut self.nodes[position];
        assert!(node.running.is_none());
        let mut opened = None;
        wait_until("the folder is free", || {
            opened = Storage::open(&node.dir).ok();
            opened.is_some()
        });
        let storage = opened.unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let mut listener = None;
        wait_until("the port is free", || {
            listener = runtime.block_on(TcpListener::bind(node.address)).ok();
            listener.is_some()
        });
        let listener = listener.unwrap();
        let peer = ReloadableCert::new(self.authority.master_peer(node.id).unwrap()).unwrap();
        let trust = self.authority.peers().unwrap();
        let fatal = Arc::clone(&node.fatal);
        let options = Options {
            cluster: "test".into(),
            id: node.id,
            member: node.member(),
            other_masters: Vec::new(),
            listener: Box::new(TlsListener::new(listener, tls::peer_server(&trust, Arc::clone(&peer)).unwrap())),
            dialer: Arc::new(TlsDialer(tls::peer_client(&trust, peer).unwrap())),
            timers: Timers::default(),
            limits: Limits { snapshot_every: self.snapshot_every, ..Limits::default() },
            incarnation: base::random::u128(),
            sealer: None,
            announced: Arc::new(|_| Ok(())),
            repair: crate::RepairOptions::default(),
            fatal: Arc::new(move |reason| fatal.lock().unwrap().push(reason)),
        };
        let closed = storage.closed();
        let (consensus, replica) = runtime.block_on(Consensus::start(options, storage, Arc::default()))?;
        let storage = consensus.inner().monitor.handles().expect("it runs").log.storage();
        let store = Store::new(Arc::clone(&replica), Arc::clone(&consensus) as Arc<dyn Proposer>);
        node.running = Some(Running { consensus, replica, store, storage, closed, runtime });
        Ok(())
    }

    /// The leader, if all running masters agree on it.
    pub fn leader(&self) -> Option<usize> {
        let mut leaders = self.running().filter(|node| node.token().is_some());
        let leader = leaders.next()?.id;
        let agreed = leaders.next().is_none()
            && self.running().all(|node| node.live().consensus.status().leader == Some(leader));
        agreed.then(|| usize::try_from(leader).unwrap() - 1)
    }

    pub fn wait_leader(&self) -> usize {
        wait_until("a leader", || self.leader().is_some());
        self.leader().unwrap_or_else(|| self.wait_leader())
    }

    pub fn followers(&self) -> Vec<usize> {
        let leader = self.wait_leader();
        (0..self.nodes.len())
            .filter(|position| *position != leader && self.nodes[*position].running.is_some())
            .collect()
    }

    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.running.is_some())
    }

    /// Waits until all running masters hold the same state, and checks that they do.
    pub fn settle(&self) -> State {
        let states = || self.running().map(|node| node.live().replica.current()).collect::<Vec<_>>();
        wait_until("all masters hold the same state", || {
            let states = states();
            states.iter().all(|state| state.revision() == states[0].revision())
        });
        let states = states();
        for state in &states {
            assert_eq!(state.chain(), states[0].chain(), "masters at one revision must hold the same");
        }
        states.into_iter().next().unwrap()
    }
}

impl Node {
    pub fn member(&self) -> Member {
        Member { name: format!("m{}", self.id), peer: self.address.to_string(), api: format!("https://m{}", self.id) }
    }

    pub fn live(&self) -> &Running {
        self.running.as_ref().expect("it runs")
    }

    /// First index of the log on its disk.
    pub fn first_entry(&self) -> u64 {
        self.live().storage.log_bounds().unwrap().expect("a log").0
    }

    /// Flips one bit of its newest snapshot, `from_start` bytes behind the start of the file or in its middle.
    pub fn damage_snapshot(&self, from_start: Option<usize>) {
        let latest = || self.live().storage.snapshots().latest().unwrap().expect("a snapshot");
        // A newer snapshot may replace it meanwhile.
        let read = |path: std::path::PathBuf| std::fs::read(&path).ok().map(|bytes| (path, bytes));
        let (path, mut bytes) = read(latest()).or_else(|| read(latest())).expect("a readable snapshot");
        let at = from_start.unwrap_or(bytes.len() / 2);
        bytes[at] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }

    /// Number of snapshots that it has installed from a leader.
    pub fn snapshots_installed(&self) -> u64 {
        let text = self.live().consensus.metrics();
        let line = text.lines().find_map(|line| line.strip_prefix("barque_raft_snapshots_installed_total "));
        line.expect("counted").parse().unwrap()
    }

    /// Removes its database: the next file that is created there fails.
    pub fn break_disk(&self) {
        std::fs::remove_dir_all(self.dir.join("db")).unwrap();
    }

    pub fn block_on<F: Future>(&self, work: impl FnOnce(Arc<Consensus>) -> F) -> F::Output {
        let live = self.live();
        live.runtime.block_on(work(Arc::clone(&live.consensus)))
    }

    pub fn spawn<F>(&self, work: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        self.live().runtime.spawn(work)
    }

    pub fn token(&self) -> Option<state::Token> {
        match *self.live().consensus.leadership().borrow() {
            Leadership::Leader { token } => Some(token),
            Leadership::Follower { .. } => None,
        }
    }

    /// Ends it like a crash: without a shutdown.
    pub fn kill(&mut self) {
        let before = self.fatal.lock().unwrap().len();
        self.running.take().expect("it runs").end();
        assert_eq!(self.fatal.lock().unwrap()[before..], [""; 0], "a stop is no fault");
    }

    pub fn write(&self, name: &str, data: &str) -> Result<Committed, store::Error> {
        self.propose(put(base::random::u128(), name, data))
    }

    pub fn propose(&self, transaction: Transaction) -> Result<Committed, store::Error> {
        self.block_on(|node| async move { node.propose(transaction, soon()).await })
    }

    /// A linearizable read.
    pub fn read(&self, name: &str) -> Option<serde_json::Value> {
        let store = self.live().store.clone();
        let state = self.block_on(|_| async move { store.fresh(soon()).await }).unwrap();
        state.get(&key(name)).map(|stored| stored.to_value().unwrap()["data"]["k"].clone())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            running.end();
        }
    }
}

impl Running {
    fn end(self) {
        let Self { consensus, replica, store, storage, closed, runtime } = self;
        drop((consensus, replica, store, storage));
        runtime.shutdown_timeout(PATIENCE);
        assert!(closed.wait(PATIENCE), "the data folder must be released");
    }
}

pub fn key(name: &str) -> Key {
    Key::new("configmaps", "d", name)
}

pub fn object(name: &str, data: &str) -> Arc<Object> {
    let kind = kind::by_kind("v1", "ConfigMap").expect("served");
    let value = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"k": data},
        "metadata": {"name": name, "namespace": "d", "uid": format!("uid-{name}")},
    });
    Arc::new(Object::new(kind, &value).expect("object"))
}

pub fn put(id: u128, name: &str, data: &str) -> Transaction {
    let changes = vec![Change::Put { key: key(name), object: object(name, data) }];
    Transaction {
        id: RequestId(id),
        origin: Origin::Client("test".into()),
        at_ms: 1,
        preconditions: Vec::new(),
        changes,
    }
}

//! The budget, its queue, and reservations. A small reservation that fits takes no lock.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use super::rules::{self, Claim, SMALL_BYTES, Share};
use super::usage::{Connection, Holder, lock};

/// The memory for the requests of one API server.
#[derive(Default)]
pub struct Budget {
    max: usize,
    used: AtomicUsize,
    queue: Mutex<Queue>,
    has_waiters: AtomicBool,
    /// Notified when a request begins to wait, or the budget is exceeded.
    pub(super) pressure: Notify,
    holders: Mutex<HashMap<Arc<str>, Weak<Holder>>>,
    connections: Mutex<Vec<Weak<Connection>>>,
}

/// The waiting requests. Each holds a permit, which bounds their number.
#[derive(Default)]
struct Queue {
    /// Only callers that have waiters.
    by_caller: HashMap<Arc<str>, BTreeMap<Position, Waiter>>,
    last_ticket: u64,
}

type Position = (Stage, u64);

/// Among the requests of one caller, those that hold memory already come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Begun,
    New,
}

struct Waiter {
    account: Account,
    bytes: usize,
    grant: oneshot::Sender<Reservation>,
}

impl Queue {
    /// The oldest request of the caller that holds least. No other waiter passes it, so a large one does not starve.
    fn first(&self) -> Option<(&Position, &Waiter)> {
        let oldest = self.by_caller.values().filter_map(BTreeMap::first_key_value);
        oldest.min_by_key(|(position, waiter)| (waiter.account.held(), **position))
    }

    fn remove(&mut self, caller: &str, position: Position) -> Option<Waiter> {
        let waiters = self.by_caller.get_mut(caller)?;
        let removed = waiters.remove(&position);
        if waiters.is_empty() {
            self.by_caller.remove(caller);
        }
        removed
    }
}

impl Budget {
    /// A budget of `max` bytes.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, ..Self::default() })
    }

    /// The size of the budget.
    pub fn limit(&self) -> usize {
        self.max
    }

    /// The bytes of all reservations.
    pub fn used(&self) -> usize {
        self.used.load(SeqCst)
    }

    /// The number of requests that wait for memory.
    pub fn waiting(&self) -> usize {
        lock(&self.queue).by_caller.values().map(BTreeMap::len).sum()
    }

    /// Registers a client connection.
    pub fn connect(&self) -> Arc<Connection> {
        let connection = Arc::default();
        let mut connections = lock(&self.connections);
        if connections.len() == connections.capacity() {
            connections.retain(|known| known.strong_count() > 0);
            let open = connections.len();
            connections.reserve(open);
        }
        connections.push(Arc::downgrade(&connection));
        connection
    }

    /// The account for a request of `caller`.
    pub fn account(self: &Arc<Self>, caller: &str, connection: Arc<Connection>) -> Account {
        let mut latest = lock(&connection.holder);
        if *latest.name != *caller {
            *latest = self.holder(caller);
        }
        let holder = Arc::clone(&latest);
        drop(latest);
        Account(Arc::new(Parties { budget: Arc::clone(self), holder, connection }))
    }

    /// The account for memory of a connection that belongs to no authenticated request.
    pub fn connection_account(self: &Arc<Self>, connection: Arc<Connection>) -> Account {
        let holder = Arc::clone(&lock(&connection.holder));
        Account(Arc::new(Parties { budget: Arc::clone(self), holder, connection }))
    }

    fn holder(&self, caller: &str) -> Arc<Holder> {
        let mut holders = lock(&self.holders);
        if let Some(holder) = holders.get(caller).and_then(Weak::upgrade) {
            return holder;
        }
        if holders.len() == holders.capacity() {
            holders.retain(|_, known| known.strong_count() > 0);
            let active = holders.len();
            holders.reserve(active);
        }
        let holder = Arc::new(Holder { name: caller.into(), held: AtomicUsize::new(0) });
        holders.insert(Arc::clone(&holder.name), Arc::downgrade(&holder));
        holder
    }

    pub(super) fn connections(&self) -> Vec<Arc<Connection>> {
        lock(&self.connections).iter().filter_map(Weak::upgrade).collect()
    }

    /// The bytes that each caller waits for. An excess over the budget counts as the need of a caller that holds nothing.
    pub(super) fn needs(&self) -> Vec<Claim> {
        let mut needs = Vec::new();
        for (caller, waiters) in &lock(&self.queue).by_caller {
            let Some(share) = waiters.values().next().map(|waiter| waiter.account.share()) else { continue };
            let wanted: usize = waiters.values().map(|waiter| waiter.bytes).sum();
            let above_share = share.left_for_others().saturating_sub(share.free);
            needs.push(Claim { caller: Arc::clone(caller), caller_held: share.held, bytes: wanted + above_share });
        }
        let excess = self.used().saturating_sub(self.max);
        if excess > 0 {
            needs.push(Claim { caller: Arc::default(), caller_held: 0, bytes: excess });
        }
        needs
    }

    /// Grants the reservations of waiting requests, as far as they fit.
    fn serve_queue(&self) {
        let mut granted = Vec::new();
        let mut queue = lock(&self.queue);
        while let Some((&position, waiter)) = queue.first()
            && waiter.account.fits(waiter.bytes)
        {
            let caller = Arc::clone(&waiter.account.0.holder.name);
            if let Some(waiter) = queue.remove(&caller, position) {
                granted.push((waiter.account.charge(waiter.bytes), waiter.grant));
            }
        }
        self.has_waiters.store(!queue.by_caller.is_empty(), SeqCst);
        drop(queue);
        for (reservation, grant) in granted {
            // If the request has just given up, the reservation is dropped, which takes the queue's lock.
            let _ = grant.send(reservation);
        }
    }
}

/// The access of one request to the budget.
#[derive(Clone)]
pub struct Account(Arc<Parties>);

struct Parties {
    budget: Arc<Budget>,
    holder: Arc<Holder>,
    connection: Arc<Connection>,
}

impl Account {
    /// Counts bytes that exist already, whether they fit or not.
    pub fn charge(&self, bytes: usize) -> Reservation {
        let mut reservation = Reservation { account: self.clone(), bytes: 0, awaits_client: true };
        reservation.resize(bytes);
        reservation
    }

    /// Reserves bytes if that is possible without waiting.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        if bytes <= SMALL_BYTES {
            return self.fits(bytes).then(|| self.charge(bytes));
        }
        let queue = lock(&self.0.budget.queue);
        let is_next = queue.first().is_none_or(|(_, waiter)| self.held() < waiter.account.held());
        (is_next && self.fits(bytes)).then(|| self.charge(bytes))
    }

    /// Reserves bytes that the request can do without, if plenty are free. They do not [await the
    /// client](Reservation::set_awaits_client).
    pub fn try_reserve_optional(&self, bytes: usize) -> Option<Reservation> {
        if !self.share().allows_optional(bytes) {
            return None;
        }
        let mut reservation = self.try_reserve(bytes)?;
        reservation.set_awaits_client(false);
        Some(reservation)
    }

    /// Reserves bytes; `None` if they do not fit within `patience`.
    pub async fn reserve(&self, bytes: usize, patience: Duration) -> Option<Reservation> {
        match self.try_reserve(bytes) {
            Some(reservation) => Some(reservation),
            // In a box: few requests need this future, and it would enlarge all of them.
            None => Box::pin(self.enqueue(bytes, Stage::New).granted(patience)).await,
        }
    }

    /// Whether the caller's share has room for so many more bytes.
    pub fn fits(&self, bytes: usize) -> bool {
        self.share().allows(self.counted(bytes))
    }

    /// Whether so many bytes fit, and are few enough to be allocated before they are charged.
    pub fn fits_unreserved(&self, bytes: usize) -> bool {
        bytes <= SMALL_BYTES && self.fits(bytes)
    }

    fn enqueue(&self, bytes: usize, stage: Stage) -> Ticket {
        let Parties { budget, holder, .. } = &*self.0;
        let (grant, granted) = oneshot::channel();
        let waiter = Waiter { account: self.clone(), bytes: self.counted(bytes), grant };
        let mut queue = lock(&budget.queue);
        queue.last_ticket += 1;
        let position = (stage, queue.last_ticket);
        queue.by_caller.entry(Arc::clone(&holder.name)).or_default().insert(position, waiter);
        budget.has_waiters.store(true, SeqCst);
        drop(queue);
        // Memory may have been released before the flag was set.
        budget.serve_queue();
        budget.pressure.notify_one();
        Ticket { account: self.clone(), position, granted }
    }

    fn counted(&self, bytes: usize) -> usize {
        bytes.min(rules::reservation_max(self.0.budget.max))
    }

    fn held(&self) -> usize {
        self.0.holder.held.load(SeqCst)
    }

    fn share(&self) -> Share {
        let budget = &self.0.budget;
        Share { held: self.held(), free: budget.max.saturating_sub(budget.used()), budget: budget.max }
    }
}

/// A request in the queue, which leaves it once this is dropped.
struct Ticket {
    account: Account,
    position: Position,
    granted: oneshot::Receiver<Reservation>,
}

impl Ticket {
    async fn granted(mut self, patience: Duration) -> Option<Reservation> {
        tokio::time::timeout(patience, &mut self.granted).await.ok()?.ok()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let Parties { budget, holder, .. } = &*self.account.0;
        let removed = lock(&budget.queue).remove(&holder.name, self.position);
        if removed.is_some() {
            budget.serve_queue();
        }
    }
}

/// Bytes of the budget, free again once this is dropped.
pub struct Reservation {
    account: Account,
    bytes: usize,
    awaits_client: bool,
}

impl Reservation {
    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size, whether the new one fits or not.
    pub fn resize(&mut self, bytes: usize) {
        let new = self.account.counted(bytes);
        let old = std::mem::replace(&mut self.bytes, new);
        if new == old {
            return;
        }
        let Parties { budget, holder, connection } = &*self.account.0;
        // Atomic additions wrap around, so this also subtracts.
        let change = new.wrapping_sub(old);
        holder.held.fetch_add(change, SeqCst);
        budget.used.fetch_add(change, SeqCst);
        if self.awaits_client {
            connection.held.fetch_add(change, SeqCst);
        }
        if new < old && budget.has_waiters.load(SeqCst) {
            budget.serve_queue();
        } else if new > old && budget.used() > budget.max {
            budget.pressure.notify_one();
        }
    }

    /// Exchanges the reservation for one of `bytes`. If that takes a wait, only the `in_use` bytes are kept meanwhile, so
    /// that requests that all need more do not block each other.
    pub async fn exchange(mut self, bytes: usize, in_use: usize, patience: Duration) -> Option<Self> {
        if bytes <= SMALL_BYTES || self.account.counted(bytes) <= self.bytes {
            self.resize(bytes);
            return Some(self);
        }
        let ticket = self.account.enqueue(bytes, Stage::Begun);
        self.resize(in_use);
        self.set_awaits_client(false);
        Box::pin(ticket.granted(patience)).await
    }

    /// Says whether the release of the bytes depends on the client, as it does for a new reservation. A connection is not
    /// closed for bytes that wait for a commit or a webhook.
    pub fn set_awaits_client(&mut self, awaits_client: bool) {
        let held = &self.account.0.connection.held;
        if awaits_client && !self.awaits_client {
            held.fetch_add(self.bytes, SeqCst);
        } else if !awaits_client && self.awaits_client {
            held.fetch_sub(self.bytes, SeqCst);
        }
        self.awaits_client = awaits_client;
    }

    /// The same bytes, which keep the reservation until their last part is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Reserved { bytes, _reservation: self })
    }

    /// As [`Self::attach`], for a reservation that covers several chunks.
    pub fn attach_shared(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Reserved { bytes, _reservation: Arc::clone(self) })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

struct Reserved<R> {
    bytes: Bytes,
    _reservation: R,
}

impl<R> AsRef<[u8]> for Reserved<R> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

//! Fair limits on concurrent requests and connections: a number of permits in all, and no holder gets more than are
//! left over.
//!
//! A caller that holds more than are free waits in a bounded queue and then gets a 429, or no further connection. All
//! service accounts of a namespace count as one caller, and so do all connections from one address without a
//! certificate. Agents and administrators have separate limits, so users cannot starve them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

use super::pacer::Pacer;

/// Places in the queue for each permit.
const PLACES_PER_PERMIT: usize = 4;

/// A limited number of permits. A holder may have at most as many as are free: a single one gets half of them, two get
/// a third each, and a new one gets its first as long as any is free.
pub struct Limiter {
    taken: Arc<Mutex<Taken>>,
    /// The places in the queue, shared by the same rule; `None` without a queue.
    places: Option<Box<Limiter>>,
}

#[derive(Default)]
struct Taken {
    permits: usize,
    holder_max: usize,
    all: usize,
    /// By holder; only those that have any.
    by: HashMap<Arc<str>, Held>,
    /// The pacer of all holders, if they share one.
    pacer: Option<Arc<Pacer>>,
    /// Requests that wait for a permit, by ticket.
    queue: BTreeMap<u64, (Arc<str>, oneshot::Sender<Permit>)>,
    last_ticket: u64,
}

struct Held {
    count: usize,
    pacer: Arc<Pacer>,
}

/// A permit, free again once this is dropped.
pub struct Permit {
    taken: Arc<Mutex<Taken>>,
    holder: Arc<str>,
    /// The processor time of the holder.
    pub pacer: Arc<Pacer>,
}

/// A request in the queue, which leaves it once this is dropped.
struct Ticket<'a> {
    taken: &'a Mutex<Taken>,
    number: u64,
}

impl Limiter {
    /// With so many permits.
    pub fn new(permits: usize) -> Self {
        let taken = Taken { permits, holder_max: usize::MAX, ..Taken::default() };
        Self { taken: Arc::new(Mutex::new(taken)), places: None }
    }

    /// The same with a bounded queue for [`Self::acquire`].
    #[must_use]
    pub fn with_queue(self) -> Self {
        let places = Self::new(lock(&self.taken).permits * PLACES_PER_PERMIT);
        Self { places: Some(Box::new(places)), ..self }
    }

    /// The same for thousands of similar holders: each gets at most `holder_max` permits, and all share one time slice.
    #[must_use]
    pub fn for_nodes(self, holder_max: usize) -> Self {
        let mut taken = lock(&self.taken);
        (taken.holder_max, taken.pacer) = (holder_max, Some(Arc::default()));
        drop(taken);
        self
    }

    /// A permit; `None` when none is free, or `holder` has too many already.
    pub fn try_acquire(&self, holder: &str) -> Option<Permit> {
        let mut taken = lock(&self.taken);
        taken.has_room_for(holder).then(|| taken.grant(holder, &self.taken))
    }

    /// As [`Self::try_acquire`], but waits up to `patience` if `holder` gets a place in the queue.
    pub async fn acquire(&self, holder: &str, patience: Duration) -> Option<Permit> {
        if let Some(permit) = self.try_acquire(holder) {
            return Some(permit);
        }
        let place = self.places.as_ref()?.try_acquire(holder)?;
        let (sender, receiver) = oneshot::channel();
        let _ticket = {
            let mut taken = lock(&self.taken);
            // A permit may have been released meanwhile.
            if taken.has_room_for(holder) {
                return Some(taken.grant(holder, &self.taken));
            }
            taken.last_ticket += 1;
            let number = taken.last_ticket;
            taken.queue.insert(number, (Arc::clone(&place.holder), sender));
            Ticket { taken: &self.taken, number }
        };
        let granted = tokio::time::timeout(patience, receiver).await;
        granted.ok()?.ok()
    }
}

impl Taken {
    fn has_room_for(&self, holder: &str) -> bool {
        let held = self.by.get(holder).map_or(0, |held| held.count);
        held < self.permits.saturating_sub(self.all).min(self.holder_max)
    }

    /// A new permit. It must not be dropped while `shared` is locked.
    fn grant(&mut self, holder: &str, shared: &Arc<Mutex<Self>>) -> Permit {
        let holder = self.by.get_key_value(holder).map_or_else(|| holder.into(), |(known, _)| Arc::clone(known));
        let entry = self.by.entry(Arc::clone(&holder));
        let held = entry.or_insert_with(|| Held { count: 0, pacer: self.pacer.clone().unwrap_or_default() });
        held.count += 1;
        self.all += 1;
        Permit { taken: Arc::clone(shared), holder, pacer: Arc::clone(&held.pacer) }
    }

    /// Removes the oldest request from the queue that may have a permit now.
    fn next_in_queue(&mut self) -> Option<(Arc<str>, oneshot::Sender<Permit>)> {
        let number = *self.queue.iter().find(|(_, (holder, _))| self.has_room_for(holder))?.0;
        self.queue.remove(&number)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = lock(&self.taken);
        taken.all -= 1;
        if let Some(held) = taken.by.get_mut(&self.holder) {
            held.count -= 1;
            if held.count == 0 {
                taken.by.remove(&self.holder);
            }
        }
        let Some((holder, sender)) = taken.next_in_queue() else { return };
        let permit = taken.grant(&holder, &self.taken);
        drop(taken);
        // If the request has just given up, the permit is dropped and goes to the next one.
        let _ = sender.send(permit);
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        lock(self.taken).queue.remove(&self.number);
    }
}

fn lock(taken: &Mutex<Taken>) -> MutexGuard<'_, Taken> {
    taken.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// As many permits as `holder` gets.
    fn fill(limiter: &Limiter, holder: &str) -> Vec<Permit> {
        std::iter::from_fn(|| limiter.try_acquire(holder)).collect()
    }

    #[test]
    fn each_holder_gets_at_most_half_of_the_remaining_permits() {
        let limiter = Limiter::new(100);
        let greedy = fill(&limiter, "a");
        let others = ["b", "c", "d"].map(|holder| fill(&limiter, holder));
        assert_eq!((greedy.len(), others.each_ref().map(Vec::len)), (50, [25, 13, 6]));
        drop(greedy);
        assert_eq!(fill(&limiter, "e").len(), 28);
        drop(others);
        let taken = limiter.taken.lock().unwrap();
        assert!(taken.all == 0 && taken.by.is_empty(), "holders without permits are removed");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_in_order_in_a_bounded_queue() {
        let limiter = Limiter::new(2).with_queue();
        let acquire = |holder| Box::pin(limiter.acquire(holder, Duration::from_secs(1)));
        let held = limiter.try_acquire("a");
        let mut waiting: Vec<_> = (0..4).map(|_| acquire("a")).collect();
        assert!(waiting.iter_mut().all(|one| one.now_or_never().is_none()));
        assert!(matches!(acquire("a").now_or_never(), Some(None)), "half of the places are for others");
        assert!(matches!(acquire("b").now_or_never(), Some(Some(_))), "others do not wait behind them");
        drop(waiting.remove(0));
        drop(held);
        let mut outcomes = Vec::new();
        for one in waiting {
            outcomes.push(one.await);
        }
        assert_eq!(outcomes.iter().map(Option::is_some).collect::<Vec<_>>(), [true, false, false]);
        drop(outcomes);
        let taken = limiter.taken.lock().unwrap();
        assert!(taken.all == 0 && taken.queue.is_empty());
    }

    #[test]
    fn one_node_is_limited_to_its_share_of_permits() {
        assert_eq!(fill(&Limiter::new(100).for_nodes(10), "a").len(), 10);
    }

    #[test]
    fn small_limiter_rounds_a_holders_share_up() {
        assert_eq!([0, 1, 2, 5].map(|permits| fill(&Limiter::new(permits), "a").len()), [0, 1, 1, 3]);
    }
}

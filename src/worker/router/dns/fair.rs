//! Fairness among clients: a queue that serves them in turn, and places that none can take all.

use super::locked;
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

/// Waiting messages. Each client has its own queue, and they are served in turn: one that sends thousands loses its own
/// messages, and delays the others by one of them.
#[derive(Debug)]
pub(super) struct Queue<T> {
    most_each: usize,
    most: usize,
    waiting: HashMap<IpAddr, VecDeque<T>>,
    turns: VecDeque<IpAddr>,
    length: usize,
}

impl<T> Queue<T> {
    pub(super) fn new(most_each: usize, most: usize) -> Self {
        Self { most_each, most, waiting: HashMap::new(), turns: VecDeque::new(), length: 0 }
    }

    /// Adds a client's message, or drops it if too many wait. Each client may have one, however many others have.
    pub(super) fn push(&mut self, client: IpAddr, message: T) {
        if let Some(queue) = self.waiting.get_mut(&client) {
            if queue.len() >= self.most_each || self.length >= self.most {
                return;
            }
            queue.push_back(message);
        } else {
            self.waiting.insert(client, VecDeque::from([message]));
            self.turns.push_back(client);
        }
        self.length += 1;
    }

    /// Takes the first message of the client whose turn it is.
    pub(super) fn pop(&mut self) -> Option<T> {
        let client = self.turns.pop_front()?;
        let queue = self.waiting.get_mut(&client)?;
        let message = queue.pop_front()?;
        if queue.is_empty() {
            self.waiting.remove(&client);
        } else {
            self.turns.push_back(client);
        }
        self.length -= 1;
        Some(message)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }
}

/// Places for what takes time, limited for each client and for all.
#[derive(Debug, Clone)]
pub(super) struct Places {
    most_each: usize,
    most: usize,
    taken: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// A taken place; free again when it is dropped.
#[derive(Debug)]
pub(super) struct Place {
    client: IpAddr,
    taken: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

impl Places {
    pub(super) fn new(most_each: usize, most: usize) -> Self {
        Self { most_each, most, taken: Arc::default() }
    }

    /// A place for `client`; `None` when it has enough of them or all are taken.
    pub(super) fn take(&self, client: IpAddr) -> Option<Place> {
        let mut taken = locked(&self.taken);
        let own = taken.get(&client).copied().unwrap_or(0);
        if own >= self.most_each || taken.values().sum::<usize>() >= self.most {
            return None;
        }
        taken.insert(client, own + 1);
        Some(Place { client, taken: Arc::clone(&self.taken) })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = locked(&self.taken);
        match taken.get_mut(&self.client) {
            Some(own) if *own > 1 => *own -= 1,
            _ => {
                taken.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn flooding_client_delays_other_clients_by_at_most_one_message() {
        let client = |last| IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
        let mut queue = Queue::new(3, 4);
        (0..1000).for_each(|number| queue.push(client(1), number));
        (7000..7010).for_each(|number| queue.push(client(2), number));
        queue.push(client(3), 8000);
        let served: Vec<i32> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(served, [0, 7000, 8000, 1, 2]);
        assert!(queue.is_empty() && queue.waiting.is_empty() && queue.length == 0);
    }

    #[test]
    fn one_client_cannot_take_all_slots() {
        let client = |last| IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
        let places = Places::new(2, 3);
        let first = places.take(client(1));
        let _second = places.take(client(1));
        assert!(first.is_some() && places.take(client(1)).is_none());
        let other = places.take(client(2));
        assert!(other.is_some() && places.take(client(3)).is_none());
        drop(first);
        assert!(places.take(client(1)).is_some());
    }
}

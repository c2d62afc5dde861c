//! The addresses of a node's pods. One that was used is used again as late as possible, so that packets of an old
//! connection do not reach a new pod. Pure.

use ipnet::Ipv4Net;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// Addresses that were given to pods.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// By pod uid, from before the sandbox exists until the pod is gone.
    reserved: BTreeMap<String, Ipv4Addr>,
    /// When each was given last, counted in reservations.
    given: BTreeMap<Ipv4Addr, u64>,
    count: u64,
}

impl Addresses {
    /// The address for a pod's new sandbox: the one that was reserved before, as long as no sandbox had it, or else the
    /// free one of `range` that was given longest ago. `None` when there is none.
    pub fn reserve(&mut self, uid: &str, range: Ipv4Net, in_use: &BTreeSet<Ipv4Addr>) -> Option<Ipv4Addr> {
        if let Some(known) = self.reserved.get(uid)
            && range.contains(known)
            && !in_use.contains(known)
        {
            return Some(*known);
        }
        let reserved: BTreeSet<Ipv4Addr> = self.reserved.values().copied().collect();
        let free = crate::usable(range).filter(|address| !in_use.contains(address) && !reserved.contains(address));
        let address = free.min_by_key(|address| self.given.get(address).copied().unwrap_or(0))?;
        self.count += 1;
        self.given.insert(address, self.count);
        self.reserved.insert(uid.to_owned(), address);
        Some(address)
    }

    /// Forgets the reservation of a pod that is gone.
    pub fn release(&mut self, uid: &str) {
        self.reserved.remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_unique_and_reused_as_late_as_possible() {
        let (range, none) = ("10.1.2.0/29".parse().unwrap(), BTreeSet::new());
        let mut addresses = Addresses::default();
        let last = |address: Option<Ipv4Addr>| address.map(|address| address.octets()[3]);
        // Of .1 to .6 the first is the router's and the last the host's.
        let given: Vec<_> = ["a", "b", "c", "d"].map(|uid| last(addresses.reserve(uid, range, &none))).into();
        assert_eq!(given, [Some(2), Some(3), Some(4), Some(5)]);
        assert_eq!(addresses.reserve("e", range, &none), None);
        assert_eq!(last(addresses.reserve("b", range, &none)), Some(3), "the same until a sandbox has it");
        for uid in ["c", "a"] {
            addresses.release(uid);
        }
        // The old sandbox of a pod that is gone may still be there.
        let in_use = BTreeSet::from([Ipv4Addr::new(10, 1, 2, 2)]);
        assert_eq!(last(addresses.reserve("e", range, &in_use)), Some(4));
        assert_eq!(last(addresses.reserve("f", range, &none)), Some(2));
        for uid in ["d", "e"] {
            addresses.release(uid);
        }
        assert_eq!(last(addresses.reserve("g", range, &none)), Some(5), "given before the other");
    }

    #[test]
    fn a_new_sandbox_of_a_pod_gets_another_address_while_the_old_one_is_there() {
        let range = "10.1.2.0/24".parse().unwrap();
        let mut addresses = Addresses::default();
        let first = addresses.reserve("a", range, &BTreeSet::new()).unwrap();
        let second = addresses.reserve("a", range, &BTreeSet::from([first])).unwrap();
        assert_ne!(first, second);
        assert_eq!(addresses.reserve("a", range, &BTreeSet::from([first])), Some(second));
    }
}

//! Chooses which cluster entries of a kubeconfig get which new address, for `barque kubeconfig --update`.
//!
//! An entry changes if its address is *gone*: the cluster no longer has it, and nothing answers there. It also changes if it
//! repeats another entry's master while a running master is missing from the file. The number of entries never changes.
//!
//! For example, a file has the masters `a b c`. When only `a` is left, an update makes that `a a a`. Once `d` has
//! joined, the next update makes it `a d a`.
//!
//! A *public* address is a DNS name or a global IP address. An *API name* is a host that `barque api-name add` has put
//! into the masters' certificates. A `status::View` is one master's name, address, and status if it has answered.

use std::iter::Cycle;
use std::{slice, vec};

use client::Address;
use client::kubeconfig::Server;

use crate::admin::status;
use crate::kubeconfig::servers;

/// A new address for a cluster entry.
pub struct Change<'a> {
    pub entry: &'a Server,
    pub to: &'a Address,
}

/// The addresses that entries can get.
pub struct Replacements {
    /// The own addresses of all masters, running or not.
    members: Vec<Address>,
    /// The addresses at which this machine reaches the running masters.
    running: Vec<Address>,
    /// The API names, and the public ones of `running`.
    public: Vec<Address>,
}

impl Replacements {
    pub fn new(masters: &[status::View], entries: &[&Server]) -> Self {
        let members = masters.iter().map(servers::master_address).collect();

        // If this machine is outside the masters' network, as behind NAT, `translated` returns the addresses at which
        // they have answered. Otherwise it returns none, and the masters' own addresses work.
        let mut running = servers::translated(masters);
        if running.is_empty() {
            running.extend(masters.iter().filter(|view| servers::has_answered(view)).map(servers::master_address));
        }
        // `names` returns the API names.
        let mut public = servers::names(masters);
        public.extend(running.iter().filter(|address| servers::may_be_public(address)).cloned());

        // Only an entry's URL is replaced. If the entry has no `tls-server-name`, kubectl needs the new host in the
        // masters' certificates, which `is_certified` checks.
        if entries.iter().any(|entry| entry.tls_server_name.is_none()) {
            running.retain(|address| servers::is_certified(address, masters));
            public.retain(|address| servers::is_certified(address, masters));
        }
        Self { members, running, public }
    }

    /// Returns the changes for a file with these entries.
    ///
    /// A public address is never replaced by a private one, because the file may be for a machine outside the masters'
    /// network. The public address may be down only for a moment, or be unreachable only from inside that network.
    pub fn plan<'a>(&'a self, entries: &[&'a Server], gone: &[Address]) -> Vec<Change<'a>> {
        let (gone_public, gone_private): (Vec<_>, Vec<_>) = gone.iter().cloned().partition(servers::may_be_public);
        let mut changes = spread_over_masters(entries, &self.members, &self.running, &gone_private);
        changes.extend(replace_gone(entries, &gone_public, &mut Pool::new(&self.public, entries)));
        changes
    }
}

/// Hands out addresses to the entries of one file.
struct Pool<'a> {
    /// The addresses that the file lacks, and that no entry has got yet.
    unused: vec::IntoIter<&'a Address>,
    /// All addresses in turn, for when the unused ones have run out.
    shared: Cycle<slice::Iter<'a, Address>>,
}

impl<'a> Pool<'a> {
    fn new(addresses: &'a [Address], entries: &[&Server]) -> Self {
        let unused: Vec<&Address> =
            addresses.iter().filter(|address| entries.iter().all(|entry| entry.address != **address)).collect();
        Self { unused: unused.into_iter(), shared: addresses.iter().cycle() }
    }

    fn take_unused_or_shared(&mut self) -> Option<&'a Address> {
        self.unused.next().or_else(|| self.shared.next())
    }
}

/// Gives the addresses of the `running` masters to the entries that are `gone`, and then to the repeated entries.
/// `members` are the own addresses of all masters.
fn spread_over_masters<'a>(
    entries: &[&'a Server],
    members: &[Address],
    running: &'a [Address],
    gone: &[Address],
) -> Vec<Change<'a>> {
    let mut pool = Pool::new(running, entries);
    let mut changes = replace_gone(entries, gone, &mut pool);
    // A repeated entry still works, so it changes only for an address that the file lacks.
    for (entry, to) in repeated_entries(entries, members, gone).into_iter().zip(pool.unused) {
        changes.push(Change { entry, to });
    }
    changes
}

/// Gives each entry whose address is `gone` one from the pool. Such an entry stays only if the pool has none at all.
fn replace_gone<'a>(entries: &[&'a Server], gone: &[Address], pool: &mut Pool<'a>) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    for entry in distinct_entries(entries) {
        if gone.contains(&entry.address)
            && let Some(to) = pool.take_unused_or_shared()
        {
            changes.push(Change { entry, to });
        }
    }
    changes
}

/// Returns the entries that are not `gone`, and have the same master's own address as an earlier entry.
fn repeated_entries<'a>(entries: &[&'a Server], members: &[Address], gone: &[Address]) -> Vec<&'a Server> {
    let distinct = distinct_entries(entries);
    let mut repeated = Vec::new();
    for (index, &entry) in distinct.iter().enumerate() {
        let is_master = members.contains(&entry.address) && !gone.contains(&entry.address);
        if is_master && distinct[..index].iter().any(|earlier| earlier.address == entry.address) {
            repeated.push(entry);
        }
    }
    repeated
}

/// Returns each cluster entry once, although several contexts may share it.
fn distinct_entries<'a>(entries: &[&'a Server]) -> Vec<&'a Server> {
    let mut distinct: Vec<&Server> = Vec::new();
    for &entry in entries {
        if distinct.iter().all(|other| other.cluster != entry.cluster) {
            distinct.push(entry);
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_never_replaces_a_public_address_by_a_private_one() {
        let gone: [Address; 2] = ["old.example:1", "10.0.0.9:1"].map(|address| address.parse().unwrap());
        let entries = gone.clone().map(|address| Server {
            name: String::new(),
            cluster: address.to_string(),
            address,
            tls_server_name: None,
        });
        let entries: Vec<&Server> = entries.iter().collect();
        let names = serde_json::json!({"cluster": ["new.example:1"]});
        for (view, expected) in [
            (serde_json::json!({}), "10.0.0.9>10.0.0.1"),
            (serde_json::json!({"api_names": names}), "10.0.0.9>10.0.0.1 old.example>new.example"),
            // From outside, the master's own address is of no use, and kubectl would refuse the certificate at the other.
            (serde_json::json!({"answered_at": "https://203.0.113.7:1"}), ""),
        ] {
            let masters = [(Some("m1".to_owned()), "10.0.0.1:1".parse().unwrap(), Ok(view))];
            let replacements = Replacements::new(&masters, &entries);
            let changes = replacements.plan(&entries, &gone);
            let shown: Vec<String> =
                changes.iter().map(|Change { entry, to }| format!("{}>{}", entry.address.host(), to.host())).collect();
            assert_eq!(shown.join(" "), expected);
        }
    }

    #[test]
    fn update_spreads_kubeconfig_entries_over_the_running_masters() {
        // Each letter is a host.
        let hosts =
            |letters: &str| -> Vec<Address> { letters.chars().map(|host| Address::new(host, 1).unwrap()).collect() };
        for (file, members, running, gone, expected) in [
            // Two masters have left, so all entries share the last one.
            ("abc", "a", "a", "bc", "aaa"),
            // Repeated entries get the masters that the file lacks.
            ("aaa", "abc", "abc", "", "abc"),
            // The first entry keeps a master that is down.
            ("aaa", "abc", "bc", "", "abc"),
            // A repeated entry stays once the file has every master.
            ("aaa", "ab", "ab", "", "aba"),
            // Entries with one address that is gone get different masters.
            ("xxx", "abc", "abc", "x", "abc"),
            // An entry that is gone is served before a repeated one.
            ("aax", "ab", "ab", "x", "aab"),
            // `g` is a gateway and no master, so it may be repeated.
            ("gga", "abc", "abc", "", "gga"),
            // Masters that are down, but still members, stay.
            ("abc", "abc", "a", "", "abc"),
        ] {
            let server = |(number, address): (usize, Address)| Server {
                name: String::new(),
                cluster: number.to_string(),
                address,
                tls_server_name: None,
            };
            let servers: Vec<Server> = hosts(file).into_iter().enumerate().map(server).collect();
            let running = hosts(running);
            let mut result = hosts(file);
            for Change { entry, to } in
                spread_over_masters(&servers.iter().collect::<Vec<_>>(), &hosts(members), &running, &hosts(gone))
            {
                result[entry.cluster.parse::<usize>().unwrap()] = to.clone();
            }
            assert_eq!(result, hosts(expected), "{file} with the masters {members}");
        }
    }
}

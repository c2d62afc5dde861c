//! A master's nftables table, which forwards the API's floating address to the master's own API port.
//!
//! The rules act only while the address is in the set `held`, whose element expires unless the master renews it. So a master that
//! is killed or frozen does not keep the clients on its own machine from the next holder.
//!
//! The master renews the element by sending a datagram to itself, which a rule records and drops. A transaction would change
//! the generation of the ruleset every second, and an agent on the machine would check all of its rules each time.

use super::Error;
use super::programs::{nft, order};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The start of a table's name. The master's API port follows, because several masters may share a machine.
const TABLE_PREFIX: &str = "barque-api-";
/// How long a renewal lasts.
const HOLD_SECONDS: u32 = 3;

/// The table of one master.
#[derive(Debug)]
pub struct ApiForwarding {
    address: SocketAddr,
    target: SocketAddr,
    renewals: UdpSocket,
    /// The address of `renewals`.
    renewer: SocketAddr,
}

impl ApiForwarding {
    /// Prepares to forward `address` to `target`, which is an address of this machine in the same IP family. Changes no rule.
    ///
    /// # Errors
    /// [`Error::ApiForwarding`] when the machine has no loopback address of that family.
    pub fn new(address: SocketAddr, target: SocketAddr) -> Result<Self, Error> {
        let open = || -> io::Result<Self> {
            let loopback: IpAddr =
                if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            let renewals = UdpSocket::bind((loopback, 0))?;
            let renewer = renewals.local_addr()?;
            renewals.connect(renewer)?;
            renewals.set_nonblocking(true)?;
            Ok(Self { address, target, renewals, renewer })
        };
        open().map_err(Error::ApiForwarding)
    }

    /// Checks that this process could install the table, and changes nothing.
    ///
    /// # Errors
    /// When `nft` is missing or the kernel refuses the rules.
    pub async fn check(&self) -> Result<(), Error> {
        order("nft", &["--check", "-f", "-"], None, &self.rules()).await.map(drop)
    }

    /// Installs the table, in place of one that an earlier run has left. It forwards nothing yet.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub async fn install(&self) -> Result<(), Error> {
        nft(None, &self.rules()).await
    }

    /// Forwards new connections for the next three seconds. Installs the table again if a firewall has flushed it.
    ///
    /// # Errors
    /// As [`Self::check`], and [`Error::ApiForwarding`] when the renewal does not reach its rule.
    pub async fn renew(&self) -> Result<(), Error> {
        if self.send_renewal().is_ok() {
            return Ok(());
        }
        self.install().await?;
        self.send_renewal().map_err(Error::ApiForwarding)
    }

    /// Removes the table.
    ///
    /// # Errors
    /// When `nft` fails.
    pub async fn remove(self) -> Result<(), Error> {
        nft(None, &deletion(&self.table())).await
    }

    /// Removes the tables that killed masters have left on this machine.
    ///
    /// # Errors
    /// When `nft` lists such a table, and fails to delete it.
    pub async fn remove_all() -> Result<(), Error> {
        // Where `nft` cannot run, no master has installed a table.
        let Ok(listed) = order("nft", &["list", "tables"], None, "").await else { return Ok(()) };
        let deletions: String = own_tables(&String::from_utf8_lossy(&listed)).map(deletion).collect();
        if deletions.is_empty() { Ok(()) } else { nft(None, &deletions).await }
    }

    fn send_renewal(&self) -> io::Result<()> {
        match self.renewals.send(&[]) {
            // The kernel reports the rule's `drop` to the sender.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(io::Error::other("no rule has received the renewal")),
        }
    }

    /// Family and name.
    fn table(&self) -> String {
        format!("{} {TABLE_PREFIX}{}", if self.address.is_ipv4() { "ip" } else { "ip6" }, self.target.port())
    }

    fn rules(&self) -> String {
        let (ip, kind, icmp) =
            if self.address.is_ipv4() { ("ip", "ipv4_addr", "icmp") } else { ("ip6", "ipv6_addr", "icmpv6") };
        let (table, address, port, target) = (self.table(), self.address.ip(), self.address.port(), self.target);
        let (loopback, renewer, user) = (self.renewer.ip(), self.renewer.port(), nix::unistd::geteuid());
        let held = format!("{ip} daddr @held");
        let forward = format!(
            "{held} tcp dport {port} dnat to {target}; {held} {icmp} type echo-request dnat to {};",
            target.ip()
        );
        // This also ends the connections that clients on this machine had with the former holder.
        let refuse = format!("{held} meta l4proto tcp reject with tcp reset; {held} reject;");
        format!(
            "{deletion}table {table} {{
                set held {{ type {kind}; size 4; flags dynamic,timeout; timeout {HOLD_SECONDS}s; }}
                chain renew {{
                    type filter hook output priority -310;
                    {ip} daddr {loopback} udp sport {renewer} udp dport {renewer} meta skuid {user} \
                    {ip} daddr set {address} update @held {{ {ip} daddr }} drop
                }}
                chain dnat-in {{ type nat hook prerouting priority -110; {forward} }}
                chain dnat-out {{ type nat hook output priority -110; {forward} }}
                chain refuse-forward {{ type filter hook forward priority -10; {refuse} }}
                chain refuse-out {{ type filter hook output priority -10; {refuse} }}
            }}\n",
            deletion = deletion(&table),
        )
    }
}

/// Commands that delete a table whether or not it exists.
fn deletion(table: &str) -> String {
    format!("add table {table}\ndelete table {table}\n")
}

/// Family and name of the masters' tables in the output of `nft list tables`.
fn own_tables(listed: &str) -> impl Iterator<Item = &str> {
    listed.lines().filter_map(|line| line.strip_prefix("table ")).filter(|table| {
        let port = table.split_once(' ').and_then(|(_, name)| name.strip_prefix(TABLE_PREFIX));
        port.is_some_and(|port| port.parse::<u16>().is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_api_forwarding_tables_are_selected_for_removal() {
        let listed = "table ip nat\ntable ip barque-api-6443\ntable ip barque-0a1b\ntable ip6 barque-api-7\n\
                      table inet barque-api-mine\n";
        assert_eq!(own_tables(listed).collect::<Vec<_>>(), ["ip barque-api-6443", "ip6 barque-api-7"]);
    }
}

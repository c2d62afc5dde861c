//! The tables that pass open TCP connections on to the former holder of a floating address.
//!
//! After a move, clients send all their packets to the new holder, but only the former one tracks the connections that
//! were open. The new holder therefore sends it each packet that neither begins a connection nor belongs to a known one.
//! The former holder answers the client directly.
//!
//! These rules have tables of their own, so a kernel without `nft_dup_ipv4` or `nft_dup_ipv6` loses nothing else.

use super::names::Names;
use super::programs::nft;
use super::{Error, IPV4, IPV6, tables};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The tables of one node.
#[derive(Debug)]
pub struct FormerHolders {
    table: String,
    /// The families that have a table.
    installed: Vec<&'static str>,
}

impl FormerHolders {
    /// The kernel stops forwarding this long after the last [`Self::set`], even if the agent has died.
    pub const LIFETIME: Duration = Duration::from_mins(1);

    /// Changes no rule.
    pub fn new(cluster: &str, node: &str) -> Self {
        Self { table: Names::new(cluster, node).former_holders_table(), installed: Vec::new() }
    }

    /// Replaces the floating addresses, each with its former holder's own address in the same subnet.
    ///
    /// # Errors
    /// When `nft` fails. The earlier rules then stay.
    pub async fn set(&mut self, former_holders: &BTreeMap<IpAddr, IpAddr>) -> Result<(), Error> {
        let mut commands: String = self.installed.iter().map(|family| tables::removal(family, &self.table)).collect();
        let mut installed = Vec::new();
        for family in [IPV4, IPV6] {
            let elements: Vec<String> = former_holders
                .iter()
                .filter(|(address, _)| address.is_ipv4() == (family == IPV4))
                .map(|(address, former_holder)| format!("{address} : {former_holder}"))
                .collect();
            if !elements.is_empty() {
                commands += &self.table_with(family, &elements.join(", "));
                installed.push(family);
            }
        }
        if !commands.is_empty() {
            nft(None, &commands).await?;
        }
        self.installed = installed;
        Ok(())
    }

    /// Removes the tables that a killed agent may have left.
    pub async fn remove_leftovers(&self) {
        for family in [IPV4, IPV6].into_iter().filter(|family| !self.installed.contains(family)) {
            // A kernel without IPv6 does not know such tables.
            if let Err(error) = nft(None, &tables::removal(family, &self.table)).await {
                tracing::debug!(%error, family, "failed to remove the table of former holders");
            }
        }
    }

    /// Commands that create the table of a family, in place of one that a killed agent has left.
    fn table_with(&self, family: &str, elements: &str) -> String {
        let (kind, hop_limit) = if family == IPV4 { ("ipv4_addr", "ip ttl") } else { ("ipv6_addr", "ip6 hoplimit") };
        let table = &self.table;
        let seconds = Self::LIFETIME.as_secs();
        // `dup` lowers the hop limit, but does not check it.
        let pass_on = format!("{hop_limit} > 1 dup to {family} daddr map @former drop");
        // Connection tracking takes a stray ACK for a new connection, and a stray FIN or RST for invalid.
        let unknown = "ct state new tcp flags & syn == 0 goto pass-on; \
                       ct state invalid tcp flags & (fin | rst) != 0 goto pass-on";
        // The priority is after connection tracking, and before DNAT.
        format!(
            "{removal}table {family} {table} {{
                map former {{ type {kind} : {kind}; timeout {seconds}s; elements = {{ {elements} }} }}
                chain pass-on {{ {pass_on}; }}
                chain unknown-in {{ type filter hook prerouting priority -120; {unknown}; }}
            }}\n",
            removal = tables::removal(family, table),
        )
    }
}

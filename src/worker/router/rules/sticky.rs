//! Session affinity: a client keeps its endpoint until it has been away for the Service's timeout.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use network_model::view::{Port, Service};

use super::table::{Kind, Rules};

/// Adds a chain that leads to `endpoints`, and returns its name. All chains of one port of a Service share the memory
/// of clients: one set for each endpoint.
pub(super) fn add(
    rules: &mut Rules,
    prefix: &str,
    service: &Service,
    port: &Port,
    timeout: Duration,
    endpoints: &[SocketAddr],
) -> Arc<str> {
    let id = format!("{}/{}-{}", service.key(), port.protocol, port.port);
    let (mut lines, mut picks, ip) = (Vec::new(), Vec::new(), rules.family.word());
    for (position, endpoint) in endpoints.iter().enumerate() {
        // Names have no colons.
        let one = format!("{}-{}-{id}", endpoint.ip().to_string().replace(':', "."), endpoint.port());
        let (clients, to) = (format!("clients-{one}"), format!("to-{one}"));
        lines.push(format!("{ip} saddr @{clients} goto {to}"));
        picks.push(format!("{position} : goto {to}"));
        let remember = format!("update @{clients} {{ {ip} saddr timeout {}s }}", timeout.as_secs().max(1));
        let lead = format!("meta l4proto {} dnat {ip} to {endpoint}", port.protocol);
        rules.chain(to, "", vec![remember, lead]);
        rules.set(clients, Kind::Clients, BTreeMap::new());
    }
    lines.push(format!("numgen random mod {} vmap {{ {} }}", picks.len(), picks.join(", ")));
    let name = format!("{prefix}sticky-{id}");
    rules.chain(name.clone(), "", lines);
    name.into()
}

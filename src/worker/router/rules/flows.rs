//! Connections that outlive a change of rules: a client that sends again keeps the translation of its first packet. For UDP that
//! is every socket that goes on sending, to an endpoint that is gone or to none. For TCP it is a client whose first packet was
//! lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use network_model::view::Protocol;

use super::elements::{Elements, Key, Value};
use super::table::{Kind, Rules};

/// A connection to forget: all clients of a Service's address and port that were led to an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// The protocol.
    pub protocol: Protocol,
    /// Where clients send to: the destination of connection tracking's original direction.
    pub service: SocketAddr,
    /// Who answers: the source of the reply direction. The same as `service` for connections that were led nowhere
    /// because there was no endpoint yet.
    pub endpoint: SocketAddr,
}

/// The UDP connections to forget once `to` has taken the place of `from`: those to endpoints that went, and those from
/// before the first endpoint came.
pub fn stale_flows(from: &Rules, to: &Rules) -> Vec<Flow> {
    let mut flows = Vec::new();
    for key in changed(from, to, Protocol::Udp) {
        let Key::Port(address, protocol, port) = key else { continue };
        let service = SocketAddr::new(address, port);
        let (old, new) = (endpoints(from, &key), endpoints(to, &key));
        flows.extend(old.difference(&new).map(|endpoint| Flow { protocol, service, endpoint: *endpoint }));
        if old.is_empty() {
            flows.push(Flow { protocol, service, endpoint: service });
        }
    }
    flows
}

/// The endpoints to which new TCP connections went until `to` took the place of `from`.
pub fn withdrawn(from: &Rules, to: &Rules) -> Vec<Flow> {
    let flows = changed(from, to, Protocol::Tcp).into_iter().filter_map(|key| match key {
        Key::Port(address, protocol, port) => Some((key, protocol, SocketAddr::new(address, port))),
        _ => None,
    });
    let gone = flows.flat_map(|(key, protocol, service)| {
        let (old, new) = (endpoints(from, &key), endpoints(to, &key));
        let gone: Vec<SocketAddr> = old.difference(&new).copied().collect();
        gone.into_iter().map(move |endpoint| Flow { protocol, service, endpoint })
    });
    gone.collect()
}

/// The addresses and ports of a protocol for which some map of endpoints says something else than before.
fn changed(from: &Rules, to: &Rules, wanted: Protocol) -> BTreeSet<Key> {
    let (mut keys, none) = (BTreeSet::new(), Elements::default());
    let names: BTreeSet<&String> = targets(from).chain(targets(to)).map(|(name, _)| name).collect();
    for name in names {
        let [old, new] = [from, to].map(|rules| rules.sets.get(name).map_or(&none, |set| &set.elements));
        let changes = old.changes(new);
        keys.extend(changes.into_keys().filter(|key| matches!(key, Key::Port(_, protocol, _) if *protocol == wanted)));
    }
    keys
}

fn targets(rules: &Rules) -> impl Iterator<Item = (&String, &Elements)> {
    rules.sets.iter().filter(|(_, set)| set.kind == Kind::Targets).map(|(name, set)| (name, &set.elements))
}

fn endpoints(rules: &Rules, key: &Key) -> BTreeSet<SocketAddr> {
    let values = targets(rules).filter_map(|(_, elements)| elements.get(key));
    values
        .filter_map(
            |value| if let Value::To(address, port) = value { Some(SocketAddr::new(*address, *port)) } else { None },
        )
        .collect()
}

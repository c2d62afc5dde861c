//! What a name of the cluster stands for. Pure: the same index, question and turn give the same answer.

use super::Index;
use hickory_proto::op::Query;
use hickory_proto::rr::rdata::{CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use network_model::view::{Endpoint, Port, Service, SlicePort};
use std::borrow::Cow;
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Seconds for which clients may keep an answer.
pub(super) const TTL: u32 = 5;
/// The version of the Kubernetes DNS specification.
const VERSION: &str = "1.1.0";
/// The Service by which the cluster's name server is known.
const SERVER: &str = "kube-system/kube-dns";

/// The answer to a question.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// The name exists. `answers` is empty if it has nothing of the asked type.
    Found {
        /// The asked records.
        answers: Vec<Record>,
        /// Addresses of the names in `answers`.
        additional: Vec<Record>,
    },
    /// The name stands for this one, whose answer is to follow.
    Alias(Name),
    /// The cluster has no such name.
    Missing,
    /// The name is not the cluster's: others know.
    Forward,
}

/// Answers a question from the cluster's Services and endpoints. `turn` says which of several addresses comes first.
pub fn answer(index: &Index, question: &Query, turn: usize) -> Answer {
    let name = question.name().to_lowercase();
    let asked = Asked { index, question, turn };
    if !index.zone().zone_of(&name) {
        return asked.name_of_address(&name);
    }
    let own = name.iter().len().saturating_sub(index.zone().iter().len());
    let labels: Result<Vec<&str>, _> = name.iter().take(own).map(std::str::from_utf8).collect();
    let Ok(labels) = labels else { return Answer::Missing };
    match labels.as_slice() {
        [] => asked.zone(),
        ["dns-version"] => match TXT::try_new(std::iter::once(VERSION.as_bytes())) {
            Ok(version) => asked.only(RecordType::TXT, || RData::TXT(version)),
            Err(_) => nothing(),
        },
        ["svc" | "pod" | "dns"] => nothing(),
        ["ns", "dns"] => asked.addresses(index.service(SERVER).into_iter().flat_map(|one| one.addresses.clone())),
        [namespace, "svc" | "pod"] => {
            if index.has_namespace(namespace) {
                nothing()
            } else {
                Answer::Missing
            }
        }
        [address, namespace, "pod"] => asked.pod(address, namespace),
        [service, namespace, "svc"] => asked.service(&format!("{namespace}/{service}")),
        [host, service, namespace, "svc"] => asked.below_service(host, &format!("{namespace}/{service}")),
        [port, protocol, service, namespace, "svc"] => match (port.strip_prefix('_'), protocol.strip_prefix('_')) {
            (Some(port), Some(protocol)) => asked.port(port, protocol, &format!("{namespace}/{service}")),
            _ => Answer::Missing,
        },
        _ => Answer::Missing,
    }
}

/// The zone's SOA record, which negative answers carry.
pub(super) fn authority(index: &Index) -> Option<Record> {
    let (server, contact) = (below(index, &["ns", "dns"])?, below(index, &["hostmaster"])?);
    let soa = SOA::new(server, contact, 1, 7200, 1800, 86_400, TTL);
    Some(Record::from_rdata(index.zone().clone(), TTL, RData::SOA(soa)))
}

/// The record that says which other name the asked one stands for.
pub(super) fn alias(question: &Query, target: &Name) -> Record {
    Record::from_rdata(question.name().clone(), TTL, RData::CNAME(CNAME(target.clone())))
}

struct Asked<'a> {
    index: &'a Index,
    question: &'a Query,
    turn: usize,
}

impl Asked<'_> {
    /// Whether the question is for records of this type.
    fn wants(&self, kind: RecordType) -> bool {
        [kind, RecordType::ANY].contains(&self.question.query_type())
    }

    /// Records of the asked name, whose letters are kept as they came.
    fn records(&self, data: impl IntoIterator<Item = RData>) -> Vec<Record> {
        data.into_iter().map(|one| Record::from_rdata(self.question.name().clone(), TTL, one)).collect()
    }

    fn only(&self, kind: RecordType, data: impl FnOnce() -> RData) -> Answer {
        found(self.records(self.wants(kind).then(data)))
    }

    fn zone(&self) -> Answer {
        let soa = authority(self.index).filter(|_| self.wants(RecordType::SOA)).map(|record| record.data);
        let server = below(self.index, &["ns", "dns"]).filter(|_| self.wants(RecordType::NS));
        found(self.records(soa.into_iter().chain(server.map(|name| RData::NS(NS(name))))))
    }

    /// The addresses of the asked family, each once, another one first each time.
    fn addresses(&self, all: impl Iterator<Item = IpAddr>) -> Answer {
        let mut seen = HashSet::new();
        let mut fitting: Vec<IpAddr> = all
            .filter(|one| self.wants(if one.is_ipv4() { RecordType::A } else { RecordType::AAAA }))
            .filter(|one| seen.insert(*one))
            .collect();
        if !fitting.is_empty() {
            let first = self.turn % fitting.len();
            fitting.rotate_left(first);
        }
        found(self.records(fitting.into_iter().map(RData::from)))
    }

    fn pod(&self, address: &str, namespace: &str) -> Answer {
        match undashed(address).filter(|address| self.index.has_pod(namespace, *address)) {
            Some(address) => self.addresses(std::iter::once(address)),
            None => Answer::Missing,
        }
    }

    fn service(&self, key: &str) -> Answer {
        let Some(service) = self.index.service(key) else { return Answer::Missing };
        if let Some(target) = &service.external_name {
            return self.alias(target);
        }
        if service.headless && self.index.ready(key).next().is_none() {
            return Answer::Missing;
        }
        if self.question.query_type() == RecordType::SRV {
            return self.ports(service, key, |_| true);
        }
        if service.headless {
            self.addresses(self.index.ready(key).map(|(_, one)| one.address))
        } else {
            self.addresses(service.addresses.iter().copied())
        }
    }

    fn alias(&self, target: &str) -> Answer {
        if let Ok(address) = target.parse::<IpAddr>() {
            return self.addresses(std::iter::once(address));
        }
        let Ok(mut target) = Name::from_ascii(target) else { return nothing() };
        target.set_fqdn(true);
        if self.wants(RecordType::CNAME) { found(vec![alias(self.question, &target)]) } else { Answer::Alias(target) }
    }

    /// `HOST.SERVICE` for an endpoint, or `_PROTOCOL.SERVICE`, which only has names below it.
    fn below_service(&self, host: &str, key: &str) -> Answer {
        if let Some(protocol) = host.strip_prefix('_') {
            let mut ports = self.index.service(key).into_iter().flat_map(|service| &service.ports);
            let exists = ports.any(|port| port.protocol.as_str() == protocol && !port.name.is_empty());
            return if exists { nothing() } else { Answer::Missing };
        }
        let address = undashed(host);
        let is_asked = |endpoint: &Endpoint| match &endpoint.hostname {
            Some(name) => name.eq_ignore_ascii_case(host),
            None => Some(endpoint.address) == address,
        };
        let addresses: Vec<IpAddr> =
            self.index.ready(key).filter(|(_, one)| is_asked(one)).map(|(_, one)| one.address).collect();
        if addresses.is_empty() { Answer::Missing } else { self.addresses(addresses.into_iter()) }
    }

    fn port(&self, name: &str, protocol: &str, key: &str) -> Answer {
        let Some(service) = self.index.service(key) else { return Answer::Missing };
        let is_asked = |port: &Port| port.name.eq_ignore_ascii_case(name) && port.protocol.as_str() == protocol;
        let without_endpoints = service.headless && self.index.ready(key).next().is_none();
        if name.is_empty() || without_endpoints || !service.ports.iter().any(is_asked) {
            return Answer::Missing;
        }
        if self.wants(RecordType::SRV) { self.ports(service, key, is_asked) } else { nothing() }
    }

    /// SRV records of a Service's ports: of the Service itself, or of each endpoint of a headless one.
    fn ports(&self, service: &Service, key: &str, is_asked: impl Fn(&Port) -> bool) -> Answer {
        // The Service's part of the asked name, with its letters.
        let name = &self.question.name().trim_to(self.index.zone().iter().len() + 3);
        let ports: Vec<&Port> = service.ports.iter().filter(|port| is_asked(port)).collect();
        let mut targets: Vec<(u16, Name, IpAddr)> = Vec::new();
        if service.headless {
            for (slice, endpoint) in self.index.ready(key) {
                let Ok(target) = name.prepend_label(host(endpoint).as_bytes()) else { continue };
                let same =
                    |own: &&SlicePort| ports.iter().any(|one| one.name == own.name && one.protocol == own.protocol);
                let numbers = slice.ports.iter().filter(same).filter_map(|own| own.port);
                targets.extend(numbers.map(|port| (port, target.clone(), endpoint.address)));
            }
        } else {
            let pairs = ports.iter().flat_map(|port| service.addresses.iter().map(move |one| (port.port, *one)));
            targets.extend(pairs.map(|(port, address)| (port, name.clone(), address)));
        }
        let mut seen = HashSet::new();
        let records: Vec<_> = targets.iter().filter(|(port, target, _)| seen.insert((*port, target))).collect();
        let weight = u16::try_from(100 / records.len().max(1)).unwrap_or(1).max(1);
        let records = records.into_iter().map(|(port, target, _)| SRV::new(0, weight, *port, target.clone()));
        let mut seen = HashSet::new();
        let hosts = targets.iter().filter(|(_, target, address)| seen.insert((target, *address)));
        let additional =
            hosts.map(|(_, target, address)| Record::from_rdata(target.clone(), TTL, RData::from(*address)));
        Answer::Found { answers: self.records(records.map(RData::SRV)), additional: additional.collect() }
    }

    /// The names of an address that a question like `4.3.2.1.in-addr.arpa` is for.
    fn name_of_address(&self, name: &Name) -> Answer {
        let Ok(range) = name.parse_arpa_name() else { return Answer::Forward };
        if range.prefix_len() != range.max_prefix_len() {
            return Answer::Forward;
        }
        let address = range.addr();
        let services =
            self.index.services_at(address).map(|one| below(self.index, &[&one.name, &one.namespace, "svc"]));
        let mut names: Vec<Name> = services.flatten().collect();
        if names.is_empty() {
            // Only endpoints of headless Services have names. A given one is better than one made of the address.
            let mut hosts: Vec<_> = self.index.endpoints_at(address).filter(|(_, one)| one.ready).collect();
            hosts.retain(|(slice, _)| self.index.service(&slice.service).is_some_and(|service| service.headless));
            if hosts.iter().any(|(_, one)| one.hostname.is_some()) {
                hosts.retain(|(_, one)| one.hostname.is_some());
            }
            names.extend(hosts.into_iter().filter_map(|(slice, endpoint)| {
                let (namespace, service) = slice.service.split_once('/')?;
                below(self.index, &[&host(endpoint), service, namespace, "svc"])
            }));
            names.sort();
            names.dedup();
        }
        if names.is_empty() {
            return if self.index.is_pod_range(address) { Answer::Missing } else { Answer::Forward };
        }
        let names = names.into_iter().filter(|_| self.wants(RecordType::PTR));
        found(self.records(names.map(|name| RData::PTR(PTR(name)))))
    }
}

fn found(answers: Vec<Record>) -> Answer {
    Answer::Found { answers, additional: Vec::new() }
}

/// The name exists, without records of the asked type.
fn nothing() -> Answer {
    found(Vec::new())
}

/// A name below the cluster's zone.
fn below(index: &Index, labels: &[&str]) -> Option<Name> {
    Name::from_labels(labels.iter().map(|label| label.as_bytes()).chain(index.zone().iter())).ok()
}

/// An endpoint's name below its Service: its host name, else its address with dashes.
fn host(endpoint: &Endpoint) -> Cow<'_, str> {
    match &endpoint.hostname {
        Some(name) => Cow::Borrowed(name),
        None => Cow::Owned(endpoint.address.to_string().replace(['.', ':'], "-")),
    }
}

/// Reads an address that has dashes for dots or colons.
fn undashed(label: &str) -> Option<IpAddr> {
    let v4 = label.replace('-', ".").parse::<Ipv4Addr>().map(IpAddr::V4);
    v4.or_else(|_| label.replace('-', ":").parse::<Ipv6Addr>().map(IpAddr::V6)).ok()
}

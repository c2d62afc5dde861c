//! The administrator's rules as the resolver applies them to names outside the cluster.

use std::collections::HashMap;
use std::sync::Arc;

use hickory_proto::op::Query;
use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use network_model::dns_config::{Match, Rules};

use super::answer::TTL;
use super::upstream::Upstream;

/// One version of the rules.
#[derive(Debug)]
pub(super) struct Custom {
    rules: Arc<Rules>,
    zones: HashMap<String, Arc<Upstream>>,
    /// The node's name servers.
    default: Arc<Upstream>,
}

/// What the rules say about a query.
#[derive(Debug)]
pub(super) enum Decision {
    /// The name exists, with these records of the asked type.
    Found(Vec<Record>),
    /// The name is an alias for this one.
    Alias(Name),
    /// A rewrite makes the name too long to exist.
    Missing,
    /// These name servers are to be asked.
    Forward(Arc<Upstream>),
}

impl Custom {
    pub(super) fn new(rules: Arc<Rules>, default: &Arc<Upstream>) -> Self {
        let zones = rules.zones().map(|(zone, servers)| (zone.to_owned(), Arc::new(default.for_zone(zone, servers))));
        let zones = zones.collect();
        Self { rules, zones, default: Arc::clone(default) }
    }

    /// `turn` says which of several addresses comes first.
    pub(super) fn decide(&self, question: &Query, turn: usize) -> Decision {
        if self.rules.is_empty() {
            return Decision::Forward(Arc::clone(&self.default));
        }
        let (name, text) = (question.name(), text_of(question.name()));
        let wants = |kind: RecordType| [kind, RecordType::ANY].contains(&question.query_type());
        let records = |data: Vec<RData>| {
            let wanted = data.into_iter().filter(|data| wants(data.record_type()));
            wanted.map(|data| Record::from_rdata(name.clone(), TTL, data)).collect::<Vec<_>>()
        };
        match self.rules.find(&text) {
            Some(Match::Addresses(addresses)) => {
                let mut found = records(addresses.iter().copied().map(RData::from).collect());
                let first = turn.checked_rem(found.len()).unwrap_or(0);
                found.rotate_left(first);
                Decision::Found(found)
            }
            Some(Match::Alias { kept, target }) => {
                let labels = name.iter().take(kept).chain(target.split('.').map(str::as_bytes));
                Name::from_labels(labels).map_or(Decision::Missing, Decision::Alias)
            }
            None => match self.host_at(name, &text) {
                Some(host) => Decision::Found(records(vec![RData::PTR(PTR(host))])),
                None => {
                    let zone = self.rules.zone_of(&text).and_then(|zone| self.zones.get(zone));
                    Decision::Forward(Arc::clone(zone.unwrap_or(&self.default)))
                }
            },
        }
    }

    /// The host that a name like `4.3.2.1.in-addr.arpa` asks for.
    fn host_at(&self, name: &Name, text: &str) -> Option<Name> {
        if !text.ends_with(".arpa") {
            return None;
        }
        let range = name.parse_arpa_name().ok().filter(|range| range.prefix_len() == range.max_prefix_len())?;
        Name::from_labels(self.rules.name_of(range.addr())?.split('.').map(str::as_bytes)).ok()
    }
}

/// A name as rules spell it. A dot inside a label must not look like the end of the label.
fn text_of(name: &Name) -> String {
    let mut text = String::with_capacity(name.len());
    for label in name {
        let letter = |byte: &u8| if byte.is_ascii() && *byte != b'.' { byte.to_ascii_lowercase() } else { b'?' };
        text.extend(label.iter().map(letter).map(char::from));
        text.push('.');
    }
    text.pop();
    text
}

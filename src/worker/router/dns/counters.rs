//! What the name server counts, under the names and labels of CoreDNS, which dashboards know (`plugin/metrics`,
//! `plugin/cache` and `plugin/forward` there). Single counts take no lock.

use super::locked;
use base::metrics::{Exposition, Histogram, Labels};
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::RecordType;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// What all series have: the server's port, and no view, which CoreDNS has for several configurations.
const SERVER: (&str, &str) = ("server", "dns://:53");
const PROTOCOLS: [&str; 2] = ["udp", "tcp"];
/// Types of questions that are counted by themselves.
const TYPES: [(RecordType, &str); 11] = [
    (RecordType::A, "A"),
    (RecordType::AAAA, "AAAA"),
    (RecordType::ANY, "ANY"),
    (RecordType::CNAME, "CNAME"),
    (RecordType::HTTPS, "HTTPS"),
    (RecordType::MX, "MX"),
    (RecordType::NS, "NS"),
    (RecordType::PTR, "PTR"),
    (RecordType::SOA, "SOA"),
    (RecordType::SRV, "SRV"),
    (RecordType::TXT, "TXT"),
];
const OTHER: &str = "other";
/// The codes of answers, by their numbers. There are no others here: an unknown one counts as the last.
const CODES: [&str; 7] = ["NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED", "other"];
/// CoreDNS' first bucket; with sixteen the last ends at eight seconds.
const FIRST: Duration = Duration::from_micros(250);
const BUCKETS: usize = 16;
/// How many name servers are counted by themselves. A `resolv.conf` names three, and so may each forwarded zone.
const SERVERS_MAX: usize = 64;

type Counts<const N: usize> = [AtomicU64; N];

/// The counts of a name server.
#[derive(Debug)]
pub struct Counters {
    /// Names of the cluster, and others.
    zones: [Zone; 2],
    /// Kept answers that were given: with records, and without.
    hits: Counts<2>,
    misses: AtomicU64,
    /// The node's name servers, by address. Each question to one waits for the network, so that a lock is no matter.
    servers: Mutex<BTreeMap<SocketAddr, u64>>,
}

#[derive(Debug)]
struct Zone {
    /// Questions by protocol, family and type.
    requests: [[Counts<{ TYPES.len() + 1 }>; 2]; 2],
    responses: Counts<{ CODES.len() }>,
    took: Histogram,
}

/// A question that is being answered.
#[derive(Debug)]
pub(super) struct Counted {
    zone: usize,
    began: Instant,
}

impl Default for Counters {
    fn default() -> Self {
        let zone = || Zone {
            requests: Default::default(),
            responses: Default::default(),
            took: Histogram::doubling(FIRST, BUCKETS),
        };
        Self { zones: [zone(), zone()], hits: Default::default(), misses: AtomicU64::new(0), servers: Mutex::default() }
    }
}

impl Counters {
    /// Counts a question. `in_cluster` says whether its name is one of the cluster's zone.
    pub(super) fn asked(&self, question: &Query, in_cluster: bool, from: SocketAddr, by_tcp: bool) -> Counted {
        let zone = usize::from(!in_cluster);
        let kind = question.query_type();
        let kind = TYPES.iter().position(|(known, _)| *known == kind).unwrap_or(TYPES.len());
        let family = usize::from(from.ip().to_canonical().is_ipv6());
        self.zones[zone].requests[usize::from(by_tcp)][family][kind].fetch_add(1, Ordering::Relaxed);
        Counted { zone, began: Instant::now() }
    }

    /// Counts the answer to a question.
    pub(super) fn answered(&self, counted: &Counted, code: ResponseCode) {
        let zone = &self.zones[counted.zone];
        let code = usize::from(u16::from(code)).min(CODES.len() - 1);
        zone.responses[code].fetch_add(1, Ordering::Relaxed);
        zone.took.observe(counted.began.elapsed());
    }

    /// Counts a search among kept answers: one with records, one without, or none.
    pub(super) fn searched(&self, found: Option<bool>) {
        let count = found.map_or(&self.misses, |has_records| &self.hits[usize::from(!has_records)]);
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a question to one of the node's name servers.
    pub(super) fn forwarded(&self, server: SocketAddr) {
        let mut servers = locked(&self.servers);
        if servers.len() < SERVERS_MAX || servers.contains_key(&server) {
            *servers.entry(server).or_default() += 1;
        }
    }

    /// Adds all counts to a text for Prometheus. `zone` is that of the cluster, such as `cluster.local`.
    pub fn show(&self, zone: &str, text: &mut Exposition) {
        let zones = [format!("{}.", zone.trim_end_matches('.')), ".".to_owned()];
        let labels = zones.map(|zone| Labels::new([SERVER, ("zone", zone.as_str()), ("view", "")]));
        let all = || labels.iter().zip(&self.zones);
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);

        let mut requests = Vec::new();
        for (labels, zone) in all() {
            for (protocol, families) in PROTOCOLS.iter().zip(&zone.requests) {
                for (family, kinds) in ["1", "2"].iter().zip(families) {
                    let names = TYPES.iter().map(|(_, name)| *name).chain([OTHER]);
                    // Series come with their first question: most combinations never occur.
                    for (kind, number) in names.zip(kinds.iter().map(count)).filter(|(_, number)| *number > 0) {
                        requests
                            .push((labels.with("proto", protocol).with("family", family).with("type", kind), number));
                    }
                }
            }
        }
        text.counters("coredns_dns_requests_total", "DNS queries received", requests);
        let responses = all().zip(["kubernetes", "forward"]).flat_map(|((labels, zone), plugin)| {
            let row = move |code| labels.with("rcode", code).with("plugin", plugin);
            CODES.iter().map(row).zip(zone.responses.iter().map(count)).filter(|(_, number)| *number > 0)
        });
        text.counters("coredns_dns_responses_total", "DNS responses by response code", responses);
        let took = all().map(|(labels, zone)| (labels.clone(), &zone.took));
        text.histograms("coredns_dns_request_duration_seconds", "Time taken to answer DNS queries", took);

        let cache = Labels::new([SERVER, ("zones", "."), ("view", "")]);
        let hits =
            ["success", "denial"].map(|kind| Labels::new([SERVER, ("type", kind), ("zones", "."), ("view", "")]));
        text.counters("coredns_cache_hits_total", "DNS cache hits", hits.into_iter().zip(self.hits.iter().map(count)));
        let searched = self.hits.iter().chain([&self.misses]).map(count).sum::<u64>();
        text.counters("coredns_cache_requests_total", "DNS cache lookups", [(cache.clone(), searched)]);
        text.counters("coredns_cache_misses_total", "DNS cache misses", [(cache, count(&self.misses))]);
        let servers = locked(&self.servers).clone().into_iter();
        let servers = servers.map(|(server, number)| (Labels::new([("to", server)]), number));
        text.counters("coredns_forward_requests_total", "DNS queries forwarded upstream", servers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::rr::Name;

    #[test]
    fn series_have_the_names_and_labels_of_coredns() {
        let counters = Counters::default();
        let question = |kind| Query::query(Name::from_ascii("a.example.").unwrap(), kind);
        let client = "10.1.2.3:999".parse().unwrap();
        let own = counters.asked(&question(RecordType::AAAA), true, client, false);
        counters.answered(&own, ResponseCode::NXDomain);
        let other = counters.asked(&question(RecordType::CAA), false, client, true);
        counters.answered(&other, ResponseCode::BADVERS);
        for found in [Some(true), Some(true), Some(false), None] {
            counters.searched(found);
        }
        counters.forwarded("192.0.2.1:53".parse().unwrap());
        let mut text = Exposition::default();
        counters.show("cluster.local", &mut text);
        let text = text.finish();
        for line in [
            r#"coredns_dns_requests_total{server="dns://:53",zone="cluster.local.",view="",proto="udp",family="1",type="AAAA"} 1"#,
            r#"coredns_dns_requests_total{server="dns://:53",zone=".",view="",proto="tcp",family="1",type="other"} 1"#,
            r#"coredns_dns_responses_total{server="dns://:53",zone="cluster.local.",view="",rcode="NXDOMAIN",plugin="kubernetes"} 1"#,
            r#"coredns_dns_responses_total{server="dns://:53",zone=".",view="",rcode="other",plugin="forward"} 1"#,
            r#"coredns_dns_request_duration_seconds_bucket{le="8.192",server="dns://:53",zone=".",view=""} 1"#,
            r#"coredns_cache_hits_total{server="dns://:53",type="success",zones=".",view=""} 2"#,
            r#"coredns_cache_hits_total{server="dns://:53",type="denial",zones=".",view=""} 1"#,
            r#"coredns_cache_requests_total{server="dns://:53",zones=".",view=""} 4"#,
            r#"coredns_forward_requests_total{to="192.0.2.1:53"} 1"#,
        ] {
            assert!(text.lines().any(|one| one == line), "{line}\n{text}");
        }
        assert_eq!(text.matches("coredns_dns_requests_total{").count(), 2, "{text}");
    }
}

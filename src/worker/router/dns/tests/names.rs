//! Names of the cluster.

use super::cluster;
use crate::dns::{Answer, Index, answer};
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, Record, RecordType};
use std::net::IpAddr;
use std::sync::Arc;

fn index() -> Index {
    let pods = [(IpAddr::from([10, 1, 0, 9]), "batch".to_owned())];
    Index::new(&cluster(), &mut Index::headless_services(), &Name::from_ascii("cluster.local.").unwrap())
        .with_pods(Arc::new(pods.into()))
}

/// The answer as text. `~` stands for the cluster's zone, in names and in answers.
fn ask(index: &Index, name: &str, kind: RecordType, turn: usize) -> String {
    let name = Name::from_ascii(name.replace('~', "cluster.local.")).unwrap();
    let shown = |records: &[Record]| {
        let records: Vec<String> = records
            .iter()
            .map(|one| format!("{} {}", one.record_type(), one.data).replace("cluster.local.", "~"))
            .collect();
        records.join(", ")
    };
    match answer(index, &Query::query(name, kind), turn) {
        Answer::Found { answers, .. } => shown(&answers),
        Answer::Alias(target) => format!("alias {target}"),
        Answer::Missing => "missing".to_owned(),
        Answer::Forward => "forward".to_owned(),
    }
}

#[test]
fn records_match_the_kubernetes_dns_specification() {
    use RecordType::{A, AAAA, CNAME, MX, PTR, SRV, TXT};
    let index = index();
    for (name, kind, expected) in [
        // Services with addresses.
        ("web.shop.svc.~", A, "A 10.96.0.7"),
        ("web.shop.svc.~", AAAA, "AAAA fd00::7"),
        ("web.shop.svc.~", MX, ""),
        ("WEB.Shop.SVC.Cluster.LOCAL.", A, "A 10.96.0.7"),
        ("web.other.svc.~", A, "missing"),
        ("web.shop.~", A, "missing"),
        ("a.b.c.web.shop.svc.~", A, "missing"),
        // Headless ones: their ready endpoints, each once.
        ("db.shop.svc.~", A, "A 10.1.0.1, A 10.1.0.2"),
        ("db.shop.svc.~", AAAA, ""),
        ("idle.shop.svc.~", A, "missing"),
        ("db-0.db.shop.svc.~", A, "A 10.1.0.1"),
        ("10-1-0-2.db.shop.svc.~", A, "A 10.1.0.2"),
        ("10-1-0-2.db.shop.svc.~", TXT, ""),
        ("10-1-0-1.db.shop.svc.~", A, "missing"),
        ("10-1-0-3.db.shop.svc.~", A, "missing"),
        ("both.shop.svc.~", A, "A 10.1.0.6"),
        ("both.shop.svc.~", AAAA, "AAAA fd12::6, AAAA fd12::8"),
        ("both-0.both.shop.svc.~", A, "A 10.1.0.6"),
        ("both-0.both.shop.svc.~", AAAA, "AAAA fd12::6"),
        ("fd12--8.both.shop.svc.~", AAAA, "AAAA fd12::8"),
        ("fd12--8.both.shop.svc.~", A, ""),
        // Ports.
        ("_main._tcp.web.shop.svc.~", SRV, "SRV 0 100 80 web.shop.svc.~"),
        ("_main._tcp.web.shop.svc.~", A, ""),
        ("_main._udp.web.shop.svc.~", SRV, "missing"),
        ("_tcp.web.shop.svc.~", SRV, ""),
        ("_sctp.web.shop.svc.~", SRV, "missing"),
        ("main.tcp.web.shop.svc.~", SRV, "missing"),
        ("_main._tcp.db.shop.svc.~", SRV, "SRV 0 50 5432 db-0.db.shop.svc.~, SRV 0 50 5432 10-1-0-2.db.shop.svc.~"),
        ("_main._tcp.both.shop.svc.~", SRV, "SRV 0 50 25 both-0.both.shop.svc.~, SRV 0 50 25 fd12--8.both.shop.svc.~"),
        ("_main._tcp.idle.shop.svc.~", SRV, "missing"),
        // Addresses.
        ("7.0.96.10.in-addr.arpa.", PTR, "PTR web.shop.svc.~"),
        ("7.0.96.10.in-addr.arpa.", A, ""),
        ("1.0.1.10.in-addr.arpa.", PTR, "PTR db-0.db.shop.svc.~"),
        ("2.0.1.10.in-addr.arpa.", PTR, "PTR 10-1-0-2.db.shop.svc.~"),
        ("5.0.1.10.in-addr.arpa.", PTR, "missing"),
        ("9.2.0.192.in-addr.arpa.", PTR, "forward"),
        ("0.1.10.in-addr.arpa.", PTR, "forward"),
        // Other names for outside ones.
        ("far.shop.svc.~", A, "alias www.example.org."),
        ("far.shop.svc.~", CNAME, "CNAME www.example.org."),
        ("number.shop.svc.~", A, "A 192.0.2.9"),
        // Pods: known from an endpoint, and the node's own.
        ("10-1-0-5.shop.pod.~", A, "A 10.1.0.5"),
        ("10-1-0-5.shop.pod.~", AAAA, ""),
        ("10-1-0-9.batch.pod.~", A, "A 10.1.0.9"),
        ("10-1-0-9.shop.pod.~", A, "missing"),
        ("10-1-0-8.shop.pod.~", A, "missing"),
        ("fd12--6.shop.pod.~", AAAA, "AAAA fd12::6"),
        ("fd12--9.shop.pod.~", AAAA, "missing"),
        // The zone itself, and names that only have others below them.
        ("dns-version.~", TXT, "TXT 1.1.0"),
        ("dns-version.~", A, ""),
        ("ns.dns.~", A, "A 10.96.0.10"),
        ("svc.~", A, ""),
        ("shop.svc.~", A, ""),
        ("sho.svc.~", A, "missing"),
        ("~", RecordType::NS, "NS ns.dns.~"),
        ("~", A, ""),
        // All others.
        ("www.example.org.", A, "forward"),
        ("local.", A, "forward"),
        ("notcluster.local.", A, "forward"),
    ] {
        assert_eq!(ask(&index, name, kind, 0), expected, "{name} {kind}");
    }
    for (address, expected) in [
        ("fd00::7", "PTR web.shop.svc.~"),
        ("fd12::6", "PTR both-0.both.shop.svc.~"),
        ("fd12::8", "PTR fd12--8.both.shop.svc.~"),
        ("fd12::9", "missing"),
        ("fd13::9", "forward"),
    ] {
        let name = Name::from(address.parse::<IpAddr>().unwrap()).to_string();
        assert!(name.ends_with(".ip6.arpa."), "{name}");
        assert_eq!(ask(&index, &name, PTR, 0), expected, "{address}");
    }
}

#[test]
fn dns_a_records_are_rotated_round_robin() {
    let index = index();
    let first: Vec<String> = (0..3).map(|turn| ask(&index, "db.shop.svc.~", RecordType::A, turn)).collect();
    assert_eq!(first, ["A 10.1.0.1, A 10.1.0.2", "A 10.1.0.2, A 10.1.0.1", "A 10.1.0.1, A 10.1.0.2"]);
}

#[test]
fn srv_answer_includes_the_addresses_of_its_targets() {
    let name = Name::from_ascii("_Main._tcp.DB.shop.svc.cluster.local.").unwrap();
    let Answer::Found { answers, additional } = answer(&index(), &Query::query(name, RecordType::SRV), 0) else {
        panic!("no answer");
    };
    assert_eq!(answers[0].name.to_string(), "_Main._tcp.DB.shop.svc.cluster.local.");
    let hosts: Vec<String> = additional.iter().map(|one| format!("{} {}", one.name, one.data)).collect();
    assert_eq!(hosts, ["db-0.DB.shop.svc.cluster.local. 10.1.0.1", "10-1-0-2.DB.shop.svc.cluster.local. 10.1.0.2"]);
}

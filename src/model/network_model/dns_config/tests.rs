//! Tests of parsing and matching.

use crate::dns_config::{Data, Match, Rules, parse};

fn parsed(keys: &[(&str, &str)]) -> Result<Rules, String> {
    let data: Data = keys.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
    parse(&data, &["10.96.0.10".parse().unwrap()]).map_err(|mistakes| mistakes.to_string())
}

fn found(rules: &Rules, name: &str) -> String {
    match rules.find(name) {
        Some(Match::Addresses(addresses)) => format!("{addresses:?}"),
        Some(Match::Alias { kept, target }) => name.split('.').take(kept).chain([target]).collect::<Vec<_>>().join("."),
        None => "none".to_owned(),
    }
}

#[test]
fn most_specific_hosts_or_rewrite_rule_is_applied() {
    let hosts = "192.0.2.1 nas.example.com nas\n2001:db8::1 nas.example.com\n192.0.2.1 nas\n192.0.2.2 *.apps.old.test";
    let rewrite = "git.example.com gitea.tools.svc.cluster.local\n*.example.com ingress.example.com\n\
                   .old.test .new.test\n.eu.old.test .eu.test\n.corp .internal.corp";
    let rules = parsed(&[("hosts", hosts), ("rewrite", rewrite)]).unwrap();
    for (name, expected) in [
        ("nas.example.com", "[192.0.2.1, 2001:db8::1]"),
        ("nas", "[192.0.2.1]"),
        ("git.example.com", "gitea.tools.svc.cluster.local"),
        ("www.example.com", "ingress.example.com"),
        ("example.com", "none"),
        // What a pod asks first if its node has the search domain example.com.
        ("github.com.example.com", "none"),
        ("a.apps.old.test", "[192.0.2.2]"),
        ("a.b.apps.old.test", "a.b.apps.new.test"),
        ("a.eu.old.test", "a.eu.test"),
        ("old.test", "none"),
        ("a.bold.test", "none"),
        ("db.corp", "db.internal.corp"),
        // A rule leaves its own targets alone.
        ("ingress.example.com", "none"),
        ("db.internal.corp", "none"),
        ("", "none"),
    ] {
        assert_eq!(found(&rules, name), expected, "{name}");
    }
    let name_of = |address: &str| rules.name_of(address.parse().unwrap());
    assert_eq!([name_of("192.0.2.1"), name_of("192.0.2.2")], [Some("nas.example.com"), None]);
    assert_eq!(rules.summary(), "host names: 3, forwarded zones: 0, rewrites: 5");
}

#[test]
fn longest_matching_forward_zone_is_selected() {
    let zones = "corp.test 192.0.2.1 192.0.2.1:53 [2001:db8::1]:5353\neu.corp.test 2001:db8::2";
    let rules = parsed(&[("forward", zones)]).unwrap();
    let zone_of = ["corp.test", "a.corp.test", "a.b.eu.corp.test", "acorp.test"].map(|name| rules.zone_of(name));
    assert_eq!(zone_of, [Some("corp.test"), Some("corp.test"), Some("eu.corp.test"), None]);
    let (_, servers) = rules.zones().find(|(zone, _)| *zone == "corp.test").unwrap();
    assert_eq!(format!("{servers:?}"), "[192.0.2.1:53, [2001:db8::1]:5353]");
    assert_eq!(parsed(&[("forward", ". 192.0.2.1")]).unwrap().zone_of("a.test"), Some(""));
}

#[test]
fn bom_crlf_case_comments_and_final_dots_make_no_difference() {
    let plain = [("hosts", "192.0.2.1 a.test"), ("forward", "b.test 192.0.2.2"), ("rewrite", ".c.test .d.test")];
    let saved = [
        ("hosts", "\u{feff}192.0.2.1\tA.Test.  # {printer}\r\n\r\n"),
        ("forward", "\u{feff}# Büro\r\n  B.TEST. 192.0.2.2\r\n"),
        ("rewrite", "\r\n.C.test.\u{a0}.D.test.\r"),
    ];
    assert_eq!(parsed(&saved).unwrap(), parsed(&plain).unwrap());
    assert!(parsed(&[]).unwrap().is_empty() && parsed(&[("hosts", "\u{feff}"), ("rewrite", "")]).unwrap().is_empty());
}

#[test]
fn invalid_dns_config_error_names_the_key_line_and_fix() {
    let long = format!("192.0.2.1 {}.test", "a".repeat(64));
    for (key, line, expected) in [
        ("hosts", "a.test 192.0.2.1", "\"a.test\" is not an IP address: write ADDRESS NAME"),
        ("hosts", "192.0.2.1", "the address has no name"),
        ("hosts", "192.0.2.1 192.0.2.2 a.test", "is an IP address: write a domain name"),
        ("hosts", "192.0.2.1 a.test,b.test", "use only letters"),
        ("hosts", "192.0.2.1 bücher.test", "Punycode"),
        ("hosts", "192.0.2.1 a\u{200b}.test", "\"a\\u{200b}.test\""),
        ("hosts", "192.0.2.1 a..test", "remove the extra dot"),
        ("hosts", "192.0.2.1 .a.test", "write NAME or *.NAME"),
        ("hosts", "192.0.2.1 a.*.test", "misplaced *"),
        ("hosts", "192.0.2.1 *", "misplaced *"),
        ("hosts", "192.0.2.1 *.", "a domain name is missing"),
        ("hosts", long.as_str(), "is too long"),
        ("hosts", "192.0.2.1 *.default.svc.Cluster.Local.", "use a Service of type ExternalName"),
        ("hosts", "hosts {", "CoreDNS blocks are not supported"),
        ("forward", "a.test", "the zone has no name server"),
        ("forward", "a.test ns.a.test", "\"ns.a.test\" is not an IP address"),
        ("forward", "a.test tls://192.0.2.1", "is not an IP address"),
        ("forward", "*.a.test 192.0.2.1", "write the zone alone"),
        ("forward", "a.test 0.0.0.0", "cannot be a name server"),
        ("forward", "a.test 192.0.2.1:0", "cannot be a name server"),
        ("forward", ". 10.96.0.10", "queries would loop"),
        ("forward", "a.test [::ffff:10.96.0.10]:53", "queries would loop"),
        ("forward", "a.test 192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4", "more than 3 name servers"),
        ("forward", "cluster.local 192.0.2.1", "is in the cluster's zone"),
        ("rewrite", "rewrite name a.test b.test", "expected two names"),
        ("rewrite", "a.test 192.0.2.1", "in the key hosts"),
        ("rewrite", "a.test web.shop.svc", "append .cluster.local"),
        ("rewrite", ".a.test b.test", "begin both names with a dot"),
        ("rewrite", "a.test .b.test", "begin both names with a dot"),
        ("rewrite", "*.a.test *.b.test", "begin both names with a dot"),
        ("rewrite", ". .b.test", "a domain name is missing"),
        ("rewrite", "a.test A.test.", "rewritten to itself"),
        ("rewrite", ".svc.cluster.local .a.test", "is in the cluster's zone"),
    ] {
        let message = parsed(&[(key, &format!("# first\n\n{line}\n"))]).unwrap_err();
        assert!(message.starts_with(&format!("key \"{key}\", line 3: ")), "{line}: {message}");
        assert!(message.contains(expected), "{line}: {message}");
    }
    for (key, expected) in [("Hosts", "unknown key"), ("a.server", "CoreDNS configuration is not supported")] {
        let expected = format!("key \"{key}\": {expected}: use the keys hosts, forward and rewrite");
        assert_eq!(parsed(&[(key, "")]).unwrap_err(), expected);
    }
}

#[test]
fn duplicate_rules_and_rewrite_loops_are_rejected() {
    let message = parsed(&[("hosts", "\n192.0.2.1 a.test"), ("rewrite", "a.test b.test")]).unwrap_err();
    assert!(message.contains("already has a rule in line 2 of hosts"), "{message}");
    let chain = |length: usize| (0..length).map(|at| format!("n{at} n{}\n", at + 1)).collect::<String>();
    assert!(parsed(&[("rewrite", &chain(4))]).is_ok());
    // Rules never apply to the cluster's zone, so this is no loop.
    assert!(parsed(&[("rewrite", ".local .test\n.cluster.test .cluster.local")]).is_ok());
    for (key, text, expected) in [
        ("forward", "a.test 192.0.2.1\nA.test 192.0.2.2", "line 2: the zone \"A.test\" is listed twice"),
        ("rewrite", ".a .b\n.a .c", "line 2: \".a\" already has a rule in line 1 of rewrite"),
        ("rewrite", "a b\nb a", "line 1: the rewrites lead back"),
        ("rewrite", ".a .b\n.b .a", "line 1: the rewrites lead back"),
        ("rewrite", ".a .b\nx.b x.a", "line 2: the rewrites lead back"),
        ("rewrite", "*.a x.b\n*.b x.a", "line 1: this leads into a loop"),
        ("rewrite", ".a .x.b\n.b .y.a", "line 1: this leads into a loop"),
        ("rewrite", chain(5).as_str(), "line 1: this leads into a loop or through more than 4"),
    ] {
        let message = parsed(&[(key, text)]).unwrap_err();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn config_at_each_size_limit_is_accepted_and_one_above_is_rejected() {
    let check = |key: &str, limit: usize, line: fn(usize) -> String| {
        let text = |count: usize| (0..count).map(|at| line(at) + "\n").collect::<String>();
        assert!(parsed(&[(key, &text(limit))]).is_ok(), "{key}");
        let message = parsed(&[(key, &text(limit + 1))]).unwrap_err();
        let expected = [format!("line {}: ", limit + 1), format!("more than {limit} ")];
        assert!(expected.iter().all(|part| message.contains(part)), "{message}");
    };
    check("hosts", 5000, |at| format!("192.0.2.1 h{at}.test"));
    check("hosts", 32, |at| format!("192.0.2.{at} a.test"));
    check("forward", 100, |at| format!("z{at}.test 192.0.2.1"));
    check("rewrite", 1000, |at| format!("r{at}.test a.test"));
    assert!(parsed(&[("hosts", &"#".repeat(262_144))]).is_ok());
    assert!(parsed(&[("hosts", &"#".repeat(262_145))]).unwrap_err().contains("exceed the limit"));
}

#[test]
fn message_for_many_long_errors_is_truncated_to_fit_an_event() {
    let line = format!("a.test {}\n", "\u{200b}ä".repeat(200));
    let message = parsed(&[("forward", &line.repeat(100))]).unwrap_err();
    assert!(message.len() < 900 && message.ends_with("; and 97 more"), "{}: {message}", message.len());
}

//! Fuzz targets for texts with a grammar: selectors, quantities, times, schedules, JSON paths, CEL, DNS rules, and
//! paths and queries of requests.

use std::sync::LazyLock;

use agent::Decoders;
use apiserver::decoders;
use cel::{Bindings, Budget, Environment, Type, Value};
use crd::jsonpath::JsonPath;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use network_model::dns_config;
use objects::quantity::Quantity;
use objects::schedule::{self as schedules, Schedule};
use objects::selector::{Fields, Labels};
use objects::{kind, time as times};
use serde_json::json;

pub const SELECTOR: &[&[u8]] =
    &[b"a=b,c!=d,e in (f,g),h notin (i),j,!k", b"app.kubernetes.io/name==x,n>3", b"metadata.name=a,spec.nodeName!=b"];
pub const QUANTITY: &[&[u8]] = &[b"1", b"-1.5Gi", b"100m", b"12e6", b"+.5E", b"0.000000001", b"1.953125Ki"];
pub const TIME: &[&[u8]] = &[b"2026-01-01T00:00:00Z", b"2026-02-28T23:59:59.123456+01:30", b"0001-01-01T00:00:00Z"];
pub const SCHEDULE: &[&[u8]] =
    &[b"*/15 0-6,12 1 jan-mar ?", b"30 2 * * sun,3", b"0 0 31 2 *", b"5/7 * 28-31 */2 *", b"@every 1h30m", b"@monthly"];
pub const JSON_PATH: &[&[u8]] = &[
    b".spec.a[0].b",
    b".items[?(@.a==\"b\")].c",
    b"{.a['b.c']}",
    b"..a[*]",
    b".a[-1:]",
    b"{range .items[*]}{.a}{end}",
];
pub const EXPRESSION: &[&[u8]] = &[
    b"self.a.all(x, x > 1) && has(self.b)",
    b"self.s.matches('^a+$') ? [1, 2].map(x, x * 2).sum() : int('3')",
    b"quantity('1Gi').isGreaterThan(quantity('1M')) || self.b == timestamp('2026-01-01T00:00:00Z').getFullYear()",
    b"self.?c.orValue({'a': b'x'}).size() in [1u, 2.0, null] && ip('::1').isLoopback()",
    b"'a,b'.split(',').exists_one(p, p.startsWith('a')) && duration('1h') > duration('1m') && \"\\u00e9\" + r'\\' != ''",
];
pub const DNS_RULES: &[&[u8]] = &[
    b"\xef\xbb\xbf192.0.2.1 A.test. *.b.test # c\r\n2001:db8::1 a.test",
    b"a.test 192.0.2.1 [2001:db8::1]:5353\n. 192.0.2.2",
    b"a.test b.test\n*.b.test c.b.test\n.c.test .d.c.test",
];
pub const REQUEST: &[&[u8]] = &[
    b"/api/v1/namespaces/a/pods/b/log?follow=true&tailLines=10",
    b"/api/v1/namespaces/a/pods/b/log?previous&timestamps=1&limitBytes=9&sinceTime=2026-01-01T00:00:00Z",
    b"/apis/apps/v1/deployments?labelSelector=a%3Db&limit=5&continue=abc&resourceVersion=3&resourceVersionMatch=Exact",
    b"/api/v1/namespaces/a/pods/b/portforward?ports=80%2C443&ports=8080",
    b"/apis/a.b/v1/namespaces/a/things/b/status?watch=1",
    b"/api/v1/namespaces/a/pods/https:b:x/proxy/%2e%2e/c?timeoutSeconds=1h",
    // {"v":"meta.k8s.io/v1","rv":7,"namespace":"a","name":"b"}
    b"/api/v1/pods?limit=1&continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6NywibmFtZXNwYWNlIjoiYSIsIm5hbWUiOiJiIn0",
];

/// Between these the clocks of Berlin change twice.
const SPAN: (Timestamp, Timestamp) = (Timestamp::constant(1_711_800_000, 0), Timestamp::constant(1_730_000_000, 0));
static ZONES: LazyLock<[TimeZone; 2]> =
    LazyLock::new(|| ["UTC", "Europe/Berlin"].map(|name| schedules::zone(name).expect("a zone")));

fn text(data: &[u8]) -> Option<&str> {
    std::str::from_utf8(data).ok()
}

/// The text of each key of the DNS ConfigMap. Its mistakes fit into an event, and valid rules take any name.
pub fn dns_rules(data: &[u8]) {
    let Some(text) = text(data) else { return };
    for key in ["hosts", "forward", "rewrite"] {
        match dns_config::parse(&[(key.to_owned(), text.to_owned())].into(), &[]) {
            Ok(rules) => text.split_whitespace().for_each(|name| {
                rules.find(name);
                rules.zone_of(name);
            }),
            Err(mistakes) => assert!(mistakes.to_string().len() < 960, "{mistakes}"),
        }
    }
}

/// Selectors of labels, whose text reads as the same selector, and of fields.
pub fn selector(data: &[u8]) {
    let Some(text) = text(data) else { return };
    if let Ok(labels) = Labels::parse(text) {
        let written = labels.to_text();
        assert_eq!(Labels::parse(&written).expect("its own text").to_text(), written, "{text:?}");
        labels.matches(&[("a".into(), "b".into()), ("n".into(), "4".into())]);
    }
    for kind in kind::all().iter().filter(|kind| matches!(kind.kind.as_str(), "Pod" | "Event" | "Secret")) {
        let _ = Fields::parse(kind, text);
    }
}

/// Amounts: what is written reads as the same amount, and is written the same from then on.
pub fn quantity(data: &[u8]) {
    let Some(Ok(amount)) = text(data).map(str::parse::<Quantity>) else { return };
    let read = |text: &str| text.parse::<Quantity>().expect("its own text");
    let again = read(&amount.to_string());
    assert_eq!(again, amount);
    // As upstream, the first time may change the family of suffixes: a binary 2000 is written without one, and read as 2k.
    let written = again.to_string();
    assert_eq!(read(&written).to_string(), written);
    let _ =
        (amount.plus(amount), amount.minus(amount), amount.rounded_to_milli(), amount.to_bytes(), amount.to_milli());
}

/// Moments.
pub fn time(data: &[u8]) {
    let Some(text) = text(data) else { return };
    let _ = times::plus_seconds(text, i64::from(data.len() as u32) << 20);
    let Ok(moment) = times::parse(text) else { return };
    for write in [times::format, times::format_micro] {
        let written = write(moment);
        assert_eq!(write(times::parse(&written).expect("its own text")), written);
    }
}

/// Schedules of CronJobs: the next time is later, and after the last one of a span comes none that is still in it.
pub fn schedule(data: &[u8]) {
    let Some(Ok(schedule)) = text(data).map(Schedule::parse) else { return };
    let (after, until) = SPAN;
    for zone in &*ZONES {
        let (next, last) = (schedule.next(after, zone), schedule.last(after, until, zone));
        assert!(next.is_none_or(|next| next > after), "{next:?}");
        assert_eq!(last.is_some(), next.is_some_and(|next| next <= until), "{next:?} and {last:?}");
        if let Some(last) = last {
            assert!(after < last && last <= until, "{last}");
            assert!(schedule.next(last, zone).is_none_or(|next| next > until), "{last} is not the last");
        }
    }
}

/// Paths of printed columns.
pub fn json_path(data: &[u8]) {
    let Some(Ok(path)) = text(data).map(JsonPath::parse) else { return };
    path.find(&json!({"a": {"b": [1, {"a": "b", "c": [[2]]}], "b.c": null}, "items": [{"a": "b", "c": 3}], "spec": {"a": []}}));
}

/// CEL, compiled and evaluated within a small budget.
pub fn expression(data: &[u8]) {
    let Some(text) = text(data) else { return };
    let Ok(program) = Environment::default().with("self", Type::Dyn).compile(text) else { return };
    let object = json!({"a": [1, 2, 3], "b": 2026, "s": "aaa", "c": {"a": "b"}});
    let mut bindings = Bindings::default();
    bindings.bind("self", Value::dynamic(&object));
    let _ = program.evaluate(&bindings, &mut Budget::new(10_000, 10_000));
}

/// The first line of a request, and what of its query the agent of a node reads: which ports to forward, and which part of a log to
/// show, where seconds go before a time.
pub fn request(data: &[u8]) {
    let Some(text) = text(data) else { return };
    let _ = decoders::request(text);
    let Some((_, query)) = text.split_once('?') else { return };
    if let Some(ports) = Decoders::ports(query) {
        assert!(!ports.is_empty() && !ports.contains(&0), "{ports:?}");
    }
    let (now, _) = SPAN;
    let _ = Decoders::log(query, now);
    if let Some(part) = Decoders::log(&format!("sinceSeconds=60&{query}"), now) {
        assert_eq!(part.since.map(Timestamp::as_second), Some(now.as_second() - 60), "{part:?}");
    }
}

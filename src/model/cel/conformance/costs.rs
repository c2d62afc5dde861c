//! Costs of evaluations, by upstream's own examples.

use serde_json::{Value as Json, json};

use crate::{Bindings, Budget, Environment, Error, Type, Value};

fn cost(source: &str, input: &Json) -> u64 {
    let mut environment = Environment::default();
    let mut bindings = Bindings::default();
    for (name, value) in input.as_object().into_iter().flatten() {
        environment = environment.with(name, Type::Dyn);
        bindings.bind(name, Value::dynamic(value));
    }
    let program = environment.compile(source).unwrap_or_else(|error| panic!("{source}: {error}"));
    let mut budget = Budget::default();
    let before = budget.remaining();
    program.evaluate(&bindings, &mut budget).unwrap_or_else(|error| panic!("{source}: {error}"));
    before - budget.remaining()
}

#[test]
fn costs_are_those_of_upstream() {
    let text = "a".repeat(500);
    let input = json!({
        "list": [1, 2], "map": {"key": "v"}, "deep": {"a": {"b": "0"}}, "none": [], "text": text, "short": "idc",
        "flag": true, "no": false, "one": "val1", "two": "val2222222", "maps": {"val": {"n": 1}},
        "people": [{"k": "a1", "v": "b1"}, {"k": "a2", "v": "b2"}, {"k": "a3", "v": "b3", "w": "z"}]});
    let table = [
        ("'Hello World!'", 0),
        ("list", 1),
        ("map['key']", 2),
        ("list[0]", 2),
        ("map.key", 2),
        ("map['ke' + 'y']", 3),
        ("list[3-3]", 3),
        ("has(map.key)", 1),
        ("has(deep.a.b)", 2),
        ("[1, 2, 3]", 0),
        (r#"{"a": 1, "b": 2, "c": 3}"#, 0),
        ("none.all(x, true)", 2),
        ("[1, 2, 3].all(x, true)", 10),
        ("text.matches('[0-9]')", 103),
        ("'123'.matches('[0-9]')", 2),
        ("no || no || no || no", 4),
        ("flag && flag && flag && flag", 4),
        ("1 < 2", 1),
        ("1 == 2", 1),
        ("one in ['val1', 'val2']", 1),
        ("2 in list", 3),
        ("[one, two]", 12),
        ("type(one) == string", 3),
        ("flag ? one : two", 1),
        ("true ? 1 : 2", 0),
        ("size('123')", 1),
        ("'12345678901234567890' == '123456789012345678901234567890'", 2),
        ("bytes(text)", 51),
        ("string(1)", 0),
        ("duration('1h') + duration('1m') > duration('1s')", 2),
        ("text.contains(text)", 2502),
        (r"text.matches('\\d+a\\d+b')", 103),
        ("short.startsWith(text)", 3),
        ("short.size()", 2),
        ("maps.all(k, maps[k].n > 3)", 9),
        // One question more after the element that decided, unless it was the last.
        ("people.exists(p, p.k.endsWith('1'))", 12),
        ("people.exists(p, p.k.endsWith('3'))", 23),
        ("!people.all(p, p.k.endsWith('1'))", 17),
        ("people.exists_one(p, p.k == 'a3')", 14),
        ("people.filter(p, has(p.w) && p.w == 'z').size() == 1", 23),
        ("people.map(p, p.v).exists(v, v == 'b1')", 54),
        ("(none + none).all(x, true)", 4),
        ("'abcdefg'.contains(one + two)", 6),
        ("(1 > 2 || 2 > 1) == true", 3),
        ("[{'k1': 1}, {'k2': 2}].all(x, true)", 7),
        ("[1, 2, 3, 4, 5].sum()", 5),
        ("[uint(1), uint(2), uint(3), uint(4), uint(5)].max()", 5),
        ("['012345678901', '012345678901', '012345678901', '012345678901', '012345678901'].isSorted()", 5),
        ("'01234567890123456789012345678901234567890123456789'.indexOf('123')", 5),
        ("url('https:://kubernetes.io/').getPort()", 4),
        ("url('https:://kubernetes.io/') == url('http://x.b')", 5),
        ("ip('2001:db8:3333:4444:5555:6666:7777:8888').family()", 5),
        ("ip.isCanonical('192.168.0.1')", 3),
        ("cidr('192.168.0.0/16').containsCIDR('192.0.0.0/30')", 7),
        ("cidr('2001:db8::/32').containsCIDR(cidr('2001:db8::/126'))", 7),
        ("cidr('192.168.0.0/16').containsIP(ip('192.169.0.1'))", 5),
    ];
    for (source, wanted) in table {
        assert_eq!(cost(source, &input), wanted, "{source}");
    }
}

#[test]
fn cost_limit_error_aborts_evaluation_and_cannot_be_absorbed() {
    let program = Environment::default().compile("'abcdefg'.contains('val1' + 'val2222222')").unwrap();
    let run = |limit: u64| program.evaluate(&Bindings::default(), &mut Budget::new(100, limit)).map(|_| ());
    assert_eq!(run(4), Ok(()));
    let error = run(3).unwrap_err();
    assert_eq!(error.to_string(), "operation cancelled: actual cost limit exceeded");
    let absorbing = Environment::default().compile("'abcdefg'.contains('val1' + 'val2222222') || true").unwrap();
    assert_eq!(absorbing.holds(&Bindings::default(), &mut Budget::new(100, 3)), Err(Error::CostExceeded));

    let mut budget = Budget::new(6, 100);
    assert!(program.evaluate(&Bindings::default(), &mut budget).is_ok());
    assert_eq!(budget.remaining(), 2);
    let error = program.evaluate(&Bindings::default(), &mut budget).map(|_| ()).unwrap_err();
    assert!(error.to_string().starts_with("validation failed due to running out of cost budget"), "{error}");
    assert_eq!(budget.remaining(), 0);
}

#[test]
fn expressions_over_huge_inputs_stop_with_a_cost_error() {
    let long: Vec<u32> = (0..200_000).collect();
    let text = "a".repeat(1_000_000);
    let input = json!({"l": long, "t": text, "s": ["a".repeat(1_000_000)]});
    for source in [
        "l.all(i, size(l + l + l + l) > 0)",
        "t.replace('', t) == ''",
        "l.map(i, s[0]).join() == ''",
        "'%s%s'.format([dyn(l.map(i, s)), l]) == ''",
        "l.all(i, l == l)",
        "l.all(i, size(t) > 0)",
        "l.all(i, t.matches(string(i)) || true)",
    ] {
        let program = Environment::default()
            .with("l", Type::list(Type::Int))
            .with("t", Type::String)
            .with("s", Type::list(Type::String))
            .compile(source)
            .unwrap();
        let mut bindings = Bindings::default();
        for name in ["l", "t", "s"] {
            bindings.bind(name, Value::dynamic(&input[name]));
        }
        let started = std::time::Instant::now();
        assert_eq!(program.holds(&bindings, &mut Budget::default()), Err(Error::CostExceeded), "{source}");
        assert!(started.elapsed().as_secs() < 20, "{source} took {:?}", started.elapsed());
    }
}

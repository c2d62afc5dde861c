//! Cost estimates of rules by the schema of their values; the figures are those of upstream's rules.

use serde_json::{Value as Json, json};

use crate::{ESTIMATE_LIMIT, Environment, max_cardinality, schema_decl_type};

/// Of a text without a bound: a request has three MiB, two bytes of it are its quotation marks; ten code points cost
/// one.
const TEXT: u64 = 314_573;

fn estimate(schema: &Json, source: &str) -> u64 {
    let decl = schema_decl_type(schema, false, "self").unwrap();
    let environment = Environment::default().with("self", decl.clone()).with("oldSelf", decl);
    environment.compile(source).unwrap_or_else(|error| panic!("{source}: {error}")).estimate()
}

fn order() -> Json {
    let short = |most: u64| json!({"type": "string", "maxLength": most});
    json!({"type": "object", "properties": {
        "count": {"type": "integer"},
        "port": {"x-kubernetes-int-or-string": true},
        "when": {"type": "string", "format": "date-time"},
        "short": short(10),
        "long": {"type": "string"},
        "size": {"type": "string", "enum": ["small", "larger"]},
        "seal": {"type": "string", "format": "byte", "maxLength": 12},
        "namespace": short(10),
        "tags": {"type": "array", "maxItems": 10, "items": short(5)},
        "many": {"type": "array", "items": {"type": "string"}},
        "stock": {"type": "object", "maxProperties": 7, "additionalProperties": {"type": "integer"}},
        "notes": {"type": "object", "maxProperties": 16, "additionalProperties": short(64)},
        "boxes": {"type": "array", "maxItems": 4, "items": {"type": "object", "properties": {
            "name": short(8), "parts": {"type": "array", "maxItems": 3, "items": {"type": "object", "properties": {"id": short(2)}}}}}}}})
}

#[test]
fn every_part_of_a_rule_has_an_estimated_cost() {
    let table = [
        // A variable and each step from it cost one, and so does most of what is done with them.
        ("self.count > 0", 2 + 1),
        ("self.count > 0 && self.count < 10", 3 + 3),
        ("has(self.count) ? self.count > 0 : true", 1 + 3),
        // Numbers of the schema count as empty where sizes are compared.
        ("self.count == 1", 2),
        ("self.port == 'http'", 2 + 1),
        ("type(self.port) == int", 2 + 1 + 1),
        ("self.when == self.when", 4 + 4),
        ("self.when > timestamp('2024-01-01T00:00:00Z')", 2 + 1 + 1),
        // 40 bytes: four for each code point.
        ("self.short == self.long", 4 + 4),
        ("self.namespace == self.long", 4 + 4),
        ("self.short.startsWith('abc')", 2 + 1),
        ("self.short.contains(self.short)", 4 + 4 * 4),
        ("self.long.contains('x')", 2 + TEXT),
        ("self.short.matches('^[a-z]+$')", 2 + 5 * 2),
        ("matches(self.short, '^[a-z]+$')", 2 + 1),
        ("self.short.lowerAscii() == 'x'", 2 + 4 + 1),
        ("self.short.split(',').size() > 1", 2 + 8 + 1 + 1),
        ("self.short.replace('a', 'bb') == ''", 2 + 8),
        // Each of 40 characters may become two.
        ("self.short.replace('a', 'bb').contains('x')", 2 + 8 + 8),
        ("self.size.contains('e')", 2 + 1),
        ("self.seal == b'x'", 2 + 1),
        ("string(self.count) == '1'", 2 + 1 + 1),
        // A number's text has at most 20 characters, a short one 40.
        ("self.short + string(self.count) == ''", 4 + 1 + 6),
    ];
    let schema = order();
    for (source, wanted) in table {
        assert_eq!(estimate(&schema, source), wanted, "{source}");
    }
}

#[test]
fn library_function_costs_match_upstream() {
    let table = [
        ("isURL(self.long)", 2 + 1),
        ("url(self.long).getHost() != ''", 2 + TEXT + 1),
        ("url(self.short).getHost().contains('x')", 2 + 4 + 1 + 4),
        ("url(self.short).getEscapedPath().contains('x')", 2 + 4 + 1 + 12),
        ("isIP(self.short)", 2 + 4),
        ("isCIDR(self.short)", 2 + 4),
        ("ip(self.short).family() == 4", 2 + 4 + 1 + 1),
        ("ip(self.short) == ip(self.short)", 6 + 6 + 1),
        ("ip.isCanonical(self.short)", 2 + 8),
        ("cidr(self.short).ip().isLoopback()", 2 + 4 + 1 + 1),
        ("cidr(self.short).containsIP(self.short)", 6 + 2 + 4 + 4),
        ("cidr(self.short).containsIP(ip(self.short))", 6 + 6 + 4),
        ("cidr(self.short).containsCIDR(self.short)", 6 + 2 + 7 + 4),
        ("isQuantity(self.short)", 2 + 4),
        ("quantity(self.short) == quantity('1')", 6 + 1 + 1),
        ("quantity(self.short).isGreaterThan(quantity('1'))", 6 + 1 + 1),
        ("isSemver(self.short)", 2 + 4),
        ("semver(self.short).major() > 0", 6 + 1 + 1),
        ("!format.dns1123Label().validate(self.short).hasValue()", 1 + 2 + 4 * 32 + 1 + 1),
        ("self.short.find('[0-9]+') == ''", 2 + 5 * 2),
        ("self.tags.isSorted()", 2 + 10 * 3),
        ("self.tags.indexOf('x') == 1", 2 + 10 * 3 + 1),
        ("self.short.indexOf('x') == 1", 2 + 4 + 1),
        ("self.tags.join(',') == ''", 2 + 21),
        ("sets.contains(self.tags, ['a'])", 2 + 10 + 10 + 1),
        ("sets.equivalent(self.tags, ['a'])", 2 + 10 + 20 + 1),
        ("self.tags.slice(1, 4) == []", 2 + 3 + 11 + 10),
        ("self.tags.reverse() == []", 2 + 10 + 11 + 10),
        ("self.tags.sort() == []", 2 + 210 + 11 + 10),
        ("self.tags.distinct() == []", 2 + 200 + 11 + 10),
        ("self.tags.sortBy(t, size(t)) == []", 2 + 20 + 10 * (2 + 12) + 3 + 200 + 11 + 10),
        ("size(lists.range(5)) == 5", 5 + 11 + 1 + 1),
        ("'a' in self.tags", 2 + 10),
        ("'a' in self.notes", 2 + 1),
    ];
    let schema = order();
    for (source, wanted) in table {
        assert_eq!(estimate(&schema, source), wanted, "{source}");
    }
}

#[test]
fn loops_are_estimated_at_their_worst_case() {
    let table = [
        ("self.tags.all(t, t == 'x')", 2 + 10 * (3 + 2) + 1),
        ("self.tags.exists(t, t == 'x')", 2 + 10 * (4 + 2) + 1),
        ("self.tags.exists_one(t, t == 'x')", 2 + 10 * (2 + 2) + 2),
        ("self.tags.all(t, self.tags.all(u, t == u))", 2 + 10 * (3 + 2 + 10 * (3 + 4) + 1) + 1),
        ("self.tags.all(i, t, i < 5 && t != '')", 2 + 10 * (3 + 2 + 1) + 1),
        ("size(self.tags.filter(t, t != '')) == 0", 2 + 10 + 10 * (1 + 13) + 1 + 2),
        ("self.tags.map(t, t + 'x') == []", 2 + 10 + 10 * (1 + 3 + 12) + 1 + 10),
        ("self.stock.all(k, self.stock[k] > 0)", 2 + 7 * (3 + 5) + 1),
        // Keys count as empty, however long they may be.
        ("self.notes.all(k, k.matches('^[a-z]+$'))", 2 + 16 * (3 + 1 + 2) + 1),
        ("self.notes['a'].contains('b')", 3 + 26),
        ("self.tags[0].contains('a')", 3 + 2),
        ("['abc', 'd'][0].contains('b')", 10 + 1 + 1),
        ("self.boxes.all(b, b.parts.all(p, p.id != b.name))", 2 + 4 * (3 + 2 + 3 * (3 + 4 + 1) + 1) + 1),
        ("self.?short.orValue('') == ''", 2 + 1),
        ("self.?count.optMap(c, c > 0).orValue(true)", 3 + 3 + 10 + 2 + 1 + 1),
    ];
    let schema = order();
    for (source, wanted) in table {
        assert_eq!(estimate(&schema, source), wanted, "{source}");
    }
    for source in [
        "self.many.all(a, self.many.all(b, a == b))",
        "self.many.exists(a, a.contains(self.long))",
        "self.long.contains(self.long)",
        // What was made by the expression has no bound, nor has a value of a map that is selected like a field.
        "self.?short.orValue('').contains('x')",
        "self.boxes.filter(b, b.name != '').all(b, b.name.contains('x'))",
        "self.notes.a.contains('b')",
    ] {
        let found = estimate(&schema, source);
        assert!(found > ESTIMATE_LIMIT, "{source}: {found}");
    }
}

#[test]
fn undeclared_bounds_are_derived_from_the_request_size_limit() {
    // What the items are, and how many fit: each takes its shortest form and a comma.
    for (items, fit) in [
        (json!({"type": "number"}), 1_572_863),
        (json!({"type": "string"}), 1_048_575),
        (json!({"type": "boolean"}), 629_145),
        (json!({"type": "string", "format": "duration"}), 786_431),
        (json!({"type": "string", "format": "date"}), 241_978),
        (json!({"type": "string", "format": "date-time"}), 142_987),
        (json!({"x-kubernetes-int-or-string": true}), 1_572_863),
        (json!({"type": "array", "items": {"type": "number"}}), 1_048_575),
        (
            json!({"type": "object", "required": ["a"], "properties": {"a": {"type": "integer"}, "b": {"type": "string"}}}),
            349_525,
        ),
    ] {
        let list = json!({"type": "array", "items": items});
        assert_eq!(estimate(&list, "self.all(x, true)"), 1 + fit * 3 + 1, "{items}");
        let bounded = json!({"type": "array", "maxItems": 20, "items": items});
        assert_eq!(estimate(&bounded, "self.all(x, true)"), 62, "{items}");
    }
    let map = json!({"type": "object", "additionalProperties": {"type": "boolean"}});
    assert_eq!(estimate(&map, "self.all(k, true)"), 1 + 314_572 * 3 + 1);

    assert_eq!(max_cardinality(&json!({"type": "string"}), false), 1_048_576);
    let named = json!({"type": "object", "required": ["a"], "properties": {"a": {"type": "string"}}});
    assert_eq!(max_cardinality(&named, false), 3 * 1024 * 1024 / (2 + 1 + 2 + 4 + 1));
}

#[test]
fn largest_accepted_list_sizes_match_upstream() {
    // The longest text, and how many of them a rule that looks for a word in each may meet: found out on Kubernetes
    // 1.36.
    for (length, most) in [(16, 909_090), (63, 333_333), (253, 94_339), (1024, 24_154)] {
        let words = |count: u64| {
            let items = json!({"type": "string", "maxLength": length});
            estimate(&json!({"type": "array", "maxItems": count, "items": items}), "self.all(x, x.contains('gpu'))")
        };
        assert!(words(most) <= ESTIMATE_LIMIT, "{length}: {}", words(most));
        assert!(words(most + 1) > ESTIMATE_LIMIT, "{length}: {}", words(most + 1));
    }
    // 20 cases with messages and expectations of 4096 code points are refused by a factor of 5.4.
    let text = json!({"type": "string", "maxLength": 4096});
    let case = json!({"type": "object", "properties": {"message": text, "expect": text}});
    let total = estimate(&case, "!self.message.contains(self.expect)") * 20;
    assert_eq!(total * 10 / ESTIMATE_LIMIT, 53, "{total}");
}

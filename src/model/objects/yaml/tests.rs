//! What YAML texts are as JSON: what kubectl 1.32 sends for the same text.

use serde_json::json;

use super::*;

fn said(text: &str) -> String {
    match parse(text.as_bytes()) {
        Ok((value, _)) => value.to_string(),
        Err(status) => format!("REFUSED {}", status.message),
    }
}

/// Each word as a value.
#[test]
fn scalars_are_parsed_like_kubectl() {
    let table = [
        ("0644", "420"),
        ("-0644", "-420"),
        ("0o644", "420"),
        ("0O17", "15"),
        ("07_7", "63"),
        ("00", "0"),
        ("08", "8"),
        ("0x1F", "31"),
        ("0b101", "5"),
        ("0b2", r#""0b2""#),
        ("0o8", r#""0o8""#),
        ("0x", r#""0x""#),
        ("+12", "12"),
        ("1_000", "1000"),
        ("_1", r#""_1""#),
        ("3.0", "3"),
        ("-0.0", "0"),
        ("5.", "5"),
        (".5", "0.5"),
        ("+.5", "0.5"),
        ("1.10", "1.1"),
        ("010.5", "10.5"),
        ("12e03", "12000"),
        ("1e400", r#""1e400""#),
        ("1e", r#""1e""#),
        (".e1", r#"".e1""#),
        ("1.2.3", r#""1.2.3""#),
        ("9223372036854775807", "9223372036854775807"),
        ("-9223372036854775808", "-9223372036854775808"),
        ("0xFFFFFFFFFFFFFFFFFF", r#""0xFFFFFFFFFFFFFFFFFF""#),
        ("1:30", r#""1:30""#),
        ("2001-12-14", r#""2001-12-14""#),
        ("yes", "true"),
        ("On", "true"),
        ("y", "true"),
        ("NO", "false"),
        ("off", "false"),
        ("n", "false"),
        ("yEs", r#""yEs""#),
        ("~", "null"),
        ("Null", "null"),
        ("nUll", r#""nUll""#),
        ("'0644'", r#""0644""#),
        ("\"yes\"", r#""yes""#),
        ("!!str 0644", r#""0644""#),
        ("!!int '5'", "5"),
        ("!<tag:yaml.org,2002:int> '5'", "5"),
        ("!!float 5", "5"),
        ("!!binary aGk=", r#""hi""#),
        ("!other 5", r#""5""#),
        ("! 5", r#""5""#),
        ("http://x:80/y", r#""http://x:80/y""#),
        ("a#b # c", r#""a#b""#),
    ];
    for (word, wanted) in table {
        assert_eq!(said(&format!("v: {word}\n")), format!("{{\"v\":{wanted}}}"), "{word}");
        assert_eq!(said(&format!("[{word}\n]")), format!("[{wanted}]"), "{word} in a list");
    }
}

#[test]
fn documents_are_parsed_like_kubectl() {
    let table = [
        // Keys are text, whatever they look like.
        ("yes: 1\n'no': 2\n", json!({"true": 1, "no": 2})),
        (
            "{0644: a, 0x10: b, 1.50: c, 1e3: d, 1e30: e, 2001-01-02: f}",
            json!({"420": "a", "16": "b", "1.5": "c", "1000": "d",
            "1e+30": "e", "2001-01-02": "f"}),
        ),
        ("{1234567890.5: a, .inf: b}", json!({"1.234568e+09": "a", ".inf": "b"})),
        ("? a\n: b\n", json!({"a": "b"})),
        ("{a, b: }", json!({"a": null, "b": null})),
        ("a: 1\na: 2\n", json!({"a": 2})),
        // Blocks of text, whose last line may lack its end.
        ("a: |\n  x\n  y\n", json!({"a": "x\ny\n"})),
        ("a: |\n  x\n  y", json!({"a": "x\ny\n"})),
        ("a: >\n  x", json!({"a": "x\n"})),
        ("a: |-\n  x\n", json!({"a": "x"})),
        ("a: |+\n  x\n\n", json!({"a": "x\n\n"})),
        ("a: >\n  x\n  y\n\n  z\n", json!({"a": "x y\nz\n"})),
        ("a: 'x\n\n  y'\n", json!({"a": "x\ny"})),
        ("a: x\n  y\n", json!({"a": "x y"})),
        // Anchors and merge keys: what comes later counts.
        ("a: &x [1, yes]\nb: *x\n", json!({"a": [1, true], "b": [1, true]})),
        ("a: &x on\n*x : 2\n", json!({"a": true, "true": 2})),
        ("a: &x {p: 1, q: 2}\nb:\n  <<: *x\n  q: 3\n", json!({"a": {"p": 1, "q": 2}, "b": {"p": 1, "q": 3}})),
        ("a: &x {p: 1, q: 2}\nb:\n  q: 3\n  <<: *x\n", json!({"a": {"p": 1, "q": 2}, "b": {"p": 1, "q": 2}})),
        (
            "a: &x {p: 1}\nc: &y {p: 5, r: 6}\nb:\n  <<: [*x, *y]\n",
            json!({"a": {"p": 1}, "c": {"p": 5, "r": 6},
            "b": {"p": 1, "r": 6}}),
        ),
        ("'<<': {p: 1}\n", json!({"<<": {"p": 1}})),
        // Ends of lines, marks, and documents without content.
        ("a: 1\r\nb: |\r\n  x\r\n  y\r\n", json!({"a": 1, "b": "x\ny\n"})),
        ("\u{feff}a: é\n", json!({"a": "é"})),
        ("---\n---\n# c\na: 1\n---\n", json!({"a": 1})),
        ("a: 1\n...\n", json!({"a": 1})),
        ("  a: 1\n  b:\n  - c\n", json!({"a": 1, "b": ["c"]})),
        ("", json!(null)),
        ("# c\n", json!(null)),
        // JSON is YAML, with escapes of its own.
        (r#"{"a": "x\/y \ud83d\ude00", "b":1}"#, json!({"a": "x/y 😀", "b": 1})),
    ];
    for (text, wanted) in table {
        let found = parse(text.as_bytes()).map(|(value, _)| value).map_err(|status| status.message);
        assert_eq!(found, Ok(wanted), "{text:?}");
    }
    for little in [true, false] {
        let units = "\u{feff}a: é😀\n".encode_utf16();
        let bytes: Vec<u8> =
            units.flat_map(|unit| if little { unit.to_le_bytes() } else { unit.to_be_bytes() }).collect();
        assert_eq!(parse(&bytes).unwrap().0, json!({"a": "é😀"}));
    }
}

#[test]
fn yaml_without_a_json_equivalent_is_rejected() {
    for (text, wanted) in [
        ("a: .nan\n", "line 1: infinity and NaN cannot be represented in JSON"),
        ("a: 1\n~: 1\n", "line 2: null, a list or a map cannot be a key"),
        ("? [a]\n: 1\n", "line 1: a list or map cannot be a key"),
        ("a: !!int x\n", "line 1: invalid value for tag !!int"),
        ("a:\n  <<: 5\n", "line 2: a merge key takes a map or a list of maps"),
        ("a: &x\n  b: *x\n", "line 2: an anchor's value contains itself"),
        ("a: *x\n", "line 1: "),
        ("a: 1\n---\nb: 2\n", "line 3: a second document begins here; send each in a separate request"),
        ("a:\n\tb: 1\n", "line 2: "),
        ("a: b: c\n", "line 1: "),
    ] {
        let found = said(text);
        assert!(found.starts_with(&format!("REFUSED error decoding YAML: {wanted}")), "{text:?}: {found}");
    }
    assert!(parse(b"a: \xe9\n").unwrap_err().message.contains("byte 3 is not UTF-8"));
}

#[test]
fn repeated_keys_are_reported_by_their_line() {
    let (value, odd) = parse(b"a:\n- {b: 1}\n- {b: 1, b: 2}\nc: {d: {e: 1, e: 2}}\nc: 3\n").unwrap();
    assert_eq!(value, json!({"a": [{"b": 1}, {"b": 2}], "c": 3}));
    let odd: Vec<String> = odd.iter().map(Warning::to_string).collect();
    let lines = [(3, "b"), (4, "e"), (5, "c")];
    assert_eq!(odd, lines.map(|(line, key)| format!("line {line}: key {key:?} already set in map")));
    // As Kubernetes 1.34 reports them: by the line of the value, and inner keys first.
    for (text, expected) in [
        ("1: a\n1: b\nz: a\nz:\n  c\n", &[(2, "1"), (5, "\"z\"")][..]),
        ("data:\n  a: b\ndata:\n  c: d\n  c: e\n", &[(5, "\"c\""), (4, "\"data\"")]),
        ("{\"a\":\"b\",\n\"a\":\"c\"}", &[(2, "\"a\"")]),
    ] {
        let expected: Vec<Warning> =
            expected.iter().map(|&(line, key)| Warning::DuplicateInYaml { line, key: key.into() }).collect();
        assert_eq!(parse(text.as_bytes()).unwrap().1, expected, "{text}");
    }
    // Entries of merged maps may be overridden.
    assert!(parse(b"a: &x {p: 1}\nb: {<<: *x, p: 2}\n").unwrap().1.is_empty());
}

#[test]
fn alias_expansion_is_bounded() {
    // Each value holds the one before, 200 levels down.
    let (open, close) = ("[".repeat(200), "]".repeat(200));
    let mut deep = "a0: &a0 []\n".to_owned();
    (1..100).for_each(|at| deep += &format!("a{at}: &a{at} {open}*a{}{close}\n", at - 1));
    let found = said(&deep);
    assert!(found.ends_with("line 3: with its aliases replaced, the document nests deeper than 255 levels"), "{found}");
    // One long list with many names.
    let names: String = (0..100).map(|at| format!("&b{at} [")).collect();
    let found = said(&format!("a: {names}{}{}\n", "x, ".repeat(200_000), "]".repeat(100)));
    assert!(found.ends_with("line 1: its anchors and aliases take more than 3145728 bytes"), "{found}");
}

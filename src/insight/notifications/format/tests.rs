//! The three formats, their limits, and text that tries to be more than text.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use regex::Regex;
use serde_json::Value;

use super::*;

fn entry(event: Event, severity: Severity, message: &str, remedy: &str) -> Entry {
    let code = "workload-down".to_owned();
    Entry { event, severity, code, subject: "web".into(), count: 1, message: message.into(), remedy: remedy.into() }
}

fn body(format: Format, cluster: &str, entries: &[Entry]) -> String {
    let time = "2030-06-01T12:00:00Z".parse().unwrap();
    Message { cluster, cluster_id: "c1", master: "m1", time, entries }.body(format).text
}

/// The content of the code block in a message of the format `slack`.
fn code_block(body: &str) -> String {
    let payload: Value = serde_json::from_str(body).unwrap();
    let text = payload["text"].as_str().unwrap();
    assert!(text.encode_utf16().count() <= 2_000, "Discord refuses {text}");
    text.strip_prefix("```\n").unwrap().strip_suffix("\n```").unwrap().to_owned()
}

#[test]
fn text_names_the_cluster_and_each_finding_with_its_remedy() {
    let entries = [
        entry(Event::New, Severity::Critical, "Deployment shop/web is down.", "Run `barque why`."),
        entry(Event::Reminder, Severity::Warning, "Node n1 is not Ready.", "Start it."),
        entry(Event::Resolved, Severity::Critical, "No quorum.", ""),
    ];
    let expected = "Barque cluster shop: 1 critical, 1 warning, 1 resolved\n\n\
        CRITICAL: Deployment shop/web is down.\nRemedy: Run 'barque why'.\n\n\
        STILL WARNING: Node n1 is not Ready.\nRemedy: Start it.\n\n\
        RESOLVED: No quorum.";
    assert_eq!(body(Format::Text, "shop", &entries), expected);
    assert_eq!(code_block(&body(Format::Slack, "shop", &entries)), expected);
}

#[test]
fn json_has_the_documented_fields_and_the_original_text() {
    let entries = [entry(Event::New, Severity::Critical, "a.example is <down>", "Run `it`.")];
    let expected = json!({
        "cluster": "shop", "cluster_id": "c1", "master": "m1", "time": "2030-06-01T12:00:00Z", "test": false, "omitted": 0,
        "findings": [{
            "event": "new", "severity": "critical", "code": "workload-down", "subject": "web",
            "message": "a.example is <down>", "remedy": "Run `it`.",
        }],
    });
    assert_eq!(serde_json::from_str::<Value>(&body(Format::Json, "shop", &entries)).unwrap(), expected);
}

#[test]
fn findings_without_room_for_their_text_are_still_named() {
    let long = entry(Event::New, Severity::Critical, &"cause ".repeat(50), &"remedy ".repeat(50));
    let mut entries: Vec<Entry> =
        (0..20).map(|number| Entry { subject: format!("app{number}x"), ..long.clone() }).collect();
    entries.push(entry(Event::Resolved, Severity::Critical, "No quorum.", ""));
    let text = code_block(&body(Format::Slack, "c", &entries));
    assert!(text.contains("Remedy: ") && text.contains("RESOLVED: ") && !text.contains("more"), "{text}");
    assert!((1..20).all(|number| text.contains(&format!("CRITICAL: workload-down app{number}x"))), "{text}");
}

#[test]
fn long_lists_are_cut_with_a_count() {
    let entries = vec![entry(Event::New, Severity::Warning, "Node n1 is not Ready.", "Start it."); 300];
    for text in [body(Format::Text, "c", &entries), code_block(&body(Format::Slack, "c", &entries))] {
        let omitted = 300 - text.matches("WARNING").count();
        assert!(text.starts_with("Barque cluster c: 300 warnings\n"), "{text}");
        assert!(text.ends_with(&format!("And {omitted} more: see 'barque status'.")), "{text}");
    }
    let payload: Value = serde_json::from_str(&body(Format::Json, "c", &entries)).unwrap();
    assert_eq!(payload["findings"].as_array().unwrap().len(), 100);
    assert_eq!(payload["omitted"], 200);
}

#[test]
fn mentions_and_links_are_defused_and_ordinary_text_is_kept() {
    for (text, expected) in [
        ("@everyone <!here> <@U1> &lt;", "[at]everyone ‹!here› ‹[at]U1› ＆lt;"),
        ("pull https://evil.example.com/x failed", "pull https[:]//evil[.]example[.]com/x failed"),
        ("evil。example www.1 mailto:x 192.0.2.1:80", "evil?example www[.]1 mailto[:]x 192.0.2[.]1:80"),
        ("```\n# free\u{202e}", "''' # free?"),
        ("Image nginx:1.27.3 took 1.5 s (too long). Größe: 3.", "Image nginx:1.27.3 took 1.5 s (too long). Größe: 3."),
    ] {
        assert_eq!(inert(text), expected);
    }
}

#[test]
fn no_text_from_the_cluster_becomes_a_mention_a_link_or_markup() {
    const PIECES: [&str; 44] = [
        "@",
        "everyone",
        "channel",
        "all",
        "<",
        ">",
        "!here",
        "|",
        "&",
        "lt;",
        "#",
        "`",
        "```",
        "~~~",
        "\\",
        "\n",
        "\r",
        " ",
        "\u{2028}",
        "\u{85}",
        "\u{200b}",
        "\u{202e}",
        "\0",
        ".",
        ".",
        "。",
        "．",
        "｡",
        "evil",
        "com",
        "рф",
        "www",
        "1",
        "10.0",
        "https",
        "mailto",
        ":",
        "/",
        "//",
        "[",
        "](",
        ")",
        "😀",
        "CRITICAL: ",
    ];
    let forbidden = [
        "[@<>&`]",
        r"[\p{Cc}\p{Cf}\p{Zl}\p{Zp}--\n]",
        r"\w[.。．｡]\p{L}",
        r"www\.\w",
        r"\d+\.\d+\.\d+\.\d+",
        r"\w:/|mailto:[^\s…]",
    ];
    let forbidden = Regex::new(&forbidden.join("|")).unwrap();
    let own_line = Regex::new("^(Barque cluster |CRITICAL: |Remedy: |And [0-9]+ more|$)").unwrap();

    for seed in 0..500 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut hostile = || {
            let count = if random.random_bool(0.1) { 1_000 } else { random.random_range(1..30) };
            (0..count).map(|_| *PIECES.choose(&mut random).unwrap()).collect::<String>()
        };
        let cluster = hostile();
        let entries: Vec<Entry> = (0..4)
            .map(|_| Entry { subject: hostile(), ..entry(Event::New, Severity::Critical, &hostile(), &hostile()) })
            .collect();
        for text in [body(Format::Text, &cluster, &entries), code_block(&body(Format::Slack, &cluster, &entries))] {
            assert_eq!(forbidden.find(&text), None, "seed {seed}: {text}");
            assert!(text.len() <= 4_096 && text.contains("\nCRITICAL: "), "seed {seed}: {text}");
            assert!(text.lines().all(|line| own_line.is_match(line)), "seed {seed}: {text}");
            assert!(text.matches("\nCRITICAL: ").count() <= entries.len(), "seed {seed}: {text}");
        }
    }
}

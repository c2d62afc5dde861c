//! Rules for tests: how they wait, skip and are named.

use std::fs;
use std::path::PathBuf;

use crate::{all_sources, read, shown};

/// The test code of every file outside testkit and tidy, by path. All of `chaos/` and `tests/` counts.
fn test_code() -> Vec<(String, String)> {
    let of_file = |path: &PathBuf| {
        let (name, text) = (shown(path), fs::read_to_string(path).expect("a readable file"));
        let is_for_tests = |step: &str| step.ends_with("tests") || ["scenarios", "contract", "fake"].contains(&step);
        let is_whole = !name.starts_with("src/") || name.trim_end_matches(".rs").split('/').any(is_for_tests);
        let code = if is_whole {
            Some(text.as_str())
        } else {
            text.split_once("#[cfg(test)]\nmod tests {").map(|parts| parts.1)
        };
        Some((name, code?.to_owned()))
    };
    let is_checked =
        |(name, _): &(String, String)| !name.starts_with("tests/testkit/") && !name.starts_with("tests/tidy/");
    all_sources().iter().filter_map(of_file).filter(is_checked).collect()
}

/// Each line for which `begins` holds, and the lines up to its closing brace without its indentation.
fn blocks(code: &str, begins: impl Fn(&str) -> bool) -> Vec<(&str, Vec<&str>)> {
    let lines: Vec<&str> = code.lines().collect();
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate().filter(|(_, line)| begins(line.trim())) {
        let indent = line.len() - line.trim_start().len();
        let inner = lines[at + 1..].iter().map(|line| line.get(indent..).unwrap_or(""));
        found.push((line.trim(), inner.take_while(|line| !line.starts_with('}')).collect()));
    }
    found
}

/// The first lines of loops that pause between attempts. A loop that only ends by a flag or by the clock makes load.
fn polling_loops(code: &str) -> Vec<&str> {
    let loops = blocks(code, |line| (line.starts_with("while ") && line.ends_with('{')) || line.ends_with("loop {"));
    let polls = |(head, body): &(&str, Vec<&str>)| {
        let has = |words: &[&str]| body.iter().any(|line| words.iter().any(|word| line.contains(word)));
        let is_paced = ["stop", "done", "elapsed()", "Instant::now()"].iter().any(|word| head.contains(word));
        has(&["sleep(", "yield_now("]) && (!is_paced || has(&["return ", "return;", "break"]))
    };
    loops.into_iter().filter(polls).map(|(head, _)| head).collect()
}

/// The lines by which a test leaves its body or skips a case, and those that look for CI by themselves.
fn silent_skips(code: &str) -> Vec<&str> {
    let tests = blocks(code, |line| line == "#[test]" || line.starts_with("#[tokio::test"));
    // Deeper lines belong to tasks and closures.
    let outer = tests.into_iter().flat_map(|(_, body)| body).filter(|line| !line.starts_with("         "));
    let leaves =
        |line: &&str| ["return;", "else { return };", "else { continue };"].iter().any(|end| line.ends_with(end));
    let by_hand = |line: &&str| ["NOT RUN", "var(\"CI\")", "var_os(\"CI\")"].iter().any(|word| line.contains(word));
    outer.filter(leaves).chain(code.lines().filter(by_hand)).map(str::trim).collect()
}

/// What `find` finds in test code, but for one line in each of the `allowed` files.
fn in_test_code(find: fn(&str) -> Vec<&str>, allowed: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for (name, code) in test_code() {
        let lines = find(&code);
        if lines.len() > usize::from(allowed.contains(&name.as_str())) {
            found.extend(lines.iter().map(|line| format!("{name}: {line}")));
        }
    }
    found
}

#[test]
fn tests_poll_with_testkit() {
    // Clients and faults that go on beside a test, and pause now and then.
    let allowed = [
        "chaos/campaign/mod.rs",
        "chaos/campaign/traffic.rs",
        "chaos/network/chart.rs",
        "tests/harness/serving.rs",
        "tests/api/behaviours/values.rs",
        "tests/docker/network/machines.rs",
    ];
    let found = in_test_code(polling_loops, &allowed);
    assert!(found.is_empty(), "use testkit's until, until_async or Wait: {found:#?}");
}

#[test]
fn no_test_passes_without_running() {
    // Each has a test that runs itself again as a child process.
    let allowed = ["src/worker/volumes/tests.rs", "src/base/telemetry.rs"];
    let found = in_test_code(silent_skips, &allowed);
    assert!(found.is_empty(), "use testkit's require!: {found:#?}");
}

/// `make` skips that module where the programs of earlier releases are missing.
#[test]
fn only_mixed_cluster_tests_need_earlier_releases() {
    let users = test_code().into_iter().filter(|(_, code)| code.contains("var_os(\"BARQUE_RELEASED\")"));
    assert_eq!(users.map(|(file, _)| file).collect::<Vec<_>>(), ["tests/cluster/releases/mixed.rs"]);
    assert!(read("Makefile").contains("not test(/^releases::mixed::/)"));
    assert!(read("tests/tools/tiers.py").contains("cluster::releases::mixed::"));
}

#[test]
fn no_test_name_begins_with_a_code() {
    let is_code = |word: &str| {
        let digits = word.get(1..).unwrap_or("");
        digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_digit())
    };
    let mut found = Vec::new();
    for (file, code) in test_code() {
        let names = code.split("fn ").skip(1).filter_map(|rest| rest.split_once('(')?.0.split_once('_'));
        found.extend(names.filter(|(first, _)| is_code(first)).map(|(first, rest)| format!("{file}: {first}_{rest}")));
    }
    assert!(found.is_empty(), "name the condition and the result: {found:#?}");
}

#[test]
fn polling_loops_and_silent_skips_are_recognized() {
    let code = "
#[test]
fn sample() {
    let Some(cluster) = cluster() else { return };
    if !is_root() {
        return;
    }
    while !cluster.is_ready() {
        sleep(PAUSE);
    }
    spawn(|| {
        while !stop.load(Relaxed) {
            let Ok(()) = write() else { continue };
            sleep(PAUSE);
        }
    });
}";
    assert_eq!(polling_loops(code), ["while !cluster.is_ready() {"]);
    assert_eq!(silent_skips(code), ["let Some(cluster) = cluster() else { return };", "return;"]);
}

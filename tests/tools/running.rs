//! The scripts around a run of tests: `isolated.sh` and `timings.py`.

use std::path::Path;
use std::process::Command;

fn tool(name: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(name))
}

#[test]
fn isolated_command_has_none_of_the_users_settings() {
    let home = tempfile::tempdir().unwrap();
    let mut isolated = tool("isolated.sh");
    isolated.env("HOME", home.path()).env("KUBECONFIG", "/theirs").env("BARQUE_TIMERS", "theirs");
    let output = isolated.env("BARQUE_RELEASED", "/released").arg("env").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    assert_eq!((value("BARQUE_TIMERS"), value("BARQUE_RELEASED")), (None, Some("/released")));
    let own = Path::new(value("HOME").unwrap());
    assert!(own != home.path() && !own.exists(), "a temporary directory, removed at the end: {own:?}");
    assert!(Path::new(value("KUBECONFIG").unwrap()).starts_with(own));
}

/// Runs `timings.py` with a failing phase that leaves a report of these tests: name, start and duration in seconds.
fn timings_of(options: &[&str], tests: &[(String, u32, u32)]) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("a file");
    let mut cases = String::new();
    for (name, start, seconds) in tests {
        let timestamp = format!("2027-01-01T10:{:02}:{:02}.000+00:00", start / 60, start % 60);
        cases += &format!(r#"<testcase classname="c" name="{name}" timestamp="{timestamp}" time="{seconds}"/>"#);
    }
    write("cases", &format!("<testsuites>{cases}</testsuites>"));
    write(
        "Makefile",
        "phase-tests:\n\t@mkdir reports; cp cases reports/junit.xml; false\nphase-later:\n\t@touch later\n",
    );
    std::fs::create_dir(dir.path().join("tests")).expect("a directory");
    write("tests/tiers.toml", "first.tests = ['c::']\nsecond.tests = ['c::second::']\n");

    let mut timings = tool("timings.py");
    timings.args(options).args(["--reports", "reports", "tests", "later"]);
    let output = timings.current_dir(dir.path()).env_remove("MAKEFLAGS").output().expect("timings.py starts");
    assert!(!output.status.success() && !dir.path().join("later").exists(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn failed_phase_ends_the_run_with_timings_and_the_ten_slowest_tests() {
    let tests: Vec<_> = (1..=12).map(|number| (format!("t{number}"), 0, 10 * number)).collect();
    let text = timings_of(&[], &tests);
    let slowest: Vec<&str> = text.lines().filter(|line| line.contains("  c::t")).map(str::trim).collect();
    assert_eq!((slowest.len(), slowest[0], slowest[9]), (10, "2:00  c::t12", "0:30  c::t3"), "{text}");
    assert!(
        text.contains("\ntests ") && text.contains("\ntotal ") && text.ends_with("The phase tests failed.\n"),
        "{text}"
    );
}

#[test]
fn features_share_the_time_in_which_their_tests_overlap() {
    let tests = [("long".to_owned(), 0, 900), ("second::one".to_owned(), 60, 120), ("second::two".to_owned(), 900, 30)];
    let text = timings_of(&["--budget"], &tests);
    let table = text.lines().skip_while(|line| !line.starts_with("feature")).skip(1).take(3);
    let rows: Vec<String> = table.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(rows, ["first 1 15:00 14:00", "second 2 2:30 1:30", "total 3 17:30 15:30"], "{text}");
    assert!(text.contains("It is exceeded by 1:30"), "{text}");
    assert!(!timings_of(&["--budget"], &tests[1..]).contains("exceeded"));
}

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

#[test]
fn failed_phase_ends_the_run_with_timings_and_the_ten_slowest_tests() {
    let dir = tempfile::tempdir().unwrap();
    let cases: String = (1..=12).map(|n| format!(r#"<testcase classname="c" name="t{n}" time="{n}0"/>"#)).collect();
    std::fs::write(dir.path().join("cases"), format!("<testsuites>{cases}</testsuites>")).unwrap();
    let makefile = "phase-tests:\n\t@cp cases report; false\nphase-later:\n\t@touch later\n";
    std::fs::write(dir.path().join("Makefile"), makefile).unwrap();
    let mut timings = tool("timings.py");
    timings.args(["--report", "report", "tests", "later"]).current_dir(dir.path()).env_remove("MAKEFLAGS");
    let output = timings.output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(!output.status.success() && !dir.path().join("later").exists(), "{text}");
    let slowest: Vec<&str> = text.lines().filter(|line| line.contains("  c t")).map(str::trim).collect();
    assert_eq!((slowest.len(), slowest[0], slowest[9]), (10, "2:00  c t12", "0:30  c t3"), "{text}");
    assert!(
        text.contains("\ntests ") && text.contains("\ntotal ") && text.ends_with("The phase tests failed.\n"),
        "{text}"
    );
}

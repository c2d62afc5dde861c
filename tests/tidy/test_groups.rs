//! A test that takes several nextest slots must not be in a test group.
//!
//! nextest 0.9.143 starts the queued tests of a group only when another test of that group ends. If too few slots are free when the
//! last one ends, the rest of the group never runs, and the run fails with "tests were not run".
//! Its dependency future-queue has the fix from version 0.4.1.

use crate::read;

const NO_GROUP: &str = "\"@global\"";

fn setting<'a>(rule: &'a str, name: &str) -> Option<&'a str> {
    rule.lines()
        .filter_map(|line| line.split_once('='))
        .find(|(key, _)| key.trim() == name)
        .map(|(_, value)| value.trim())
}

/// The overrides with `threads-required` whose tests can be in a group. The first matching override with `test-group` decides.
fn unsafe_overrides(config: &str) -> Vec<&str> {
    let mut after_group = false;
    let mut found = Vec::new();
    for rule in config.split(".overrides]]").skip(1) {
        let group = setting(rule, "test-group");
        if setting(rule, "threads-required").is_some() && (after_group || group != Some(NO_GROUP)) {
            found.push(rule);
        }
        after_group |= group.is_some_and(|group| group != NO_GROUP);
    }
    found
}

#[test]
fn tests_with_several_slots_are_in_no_group() {
    let config = read("tests/nextest.toml");
    let found = unsafe_overrides(&config).join("\n");
    assert!(
        found.is_empty(),
        "in tests/nextest.toml, give these overrides `test-group = {NO_GROUP}` and put them before those that name a group:{found}"
    );
}

#[test]
fn groups_of_earlier_and_later_overrides_are_detected() {
    let count = |rules: &[&str]| {
        let header = "\n[[profile.default.overrides]]\n";
        unsafe_overrides(&format!("{header}{}", rules.join(header))).len()
    };
    let (global, grouped) = ("threads-required = 2\ntest-group = \"@global\"", "test-group = \"engine\"");
    assert_eq!(count(&[global, global, grouped]), 0);
    assert_eq!(count(&[grouped, global]), 1);
    assert_eq!(count(&["threads-required = 2", grouped]), 1);
}

//! Two idioms that compress code, and that must not spread: several values in one `let`, and a filter in place of an `if`.
//!
//! Older code still has them. Their numbers may only fall, and the code in [`PLAIN`] has none.

use crate::{all_sources, read, shown};

/// The files whose paths begin like this have neither idiom.
const PLAIN: [&str; 34] = [
    "src/model/access_model/",
    "src/model/backup_model/",
    "src/model/image_model/",
    "src/model/maintenance_model/",
    "src/model/messages/",
    "src/model/notification_model/",
    "src/model/oidc/",
    "src/model/replica_model/",
    "src/model/rollout_model/",
    "src/transport/bucket/",
    "src/transport/package_archive/",
    "src/transport/repository/",
    "src/control/apiserver/access/",
    "src/control/apiserver/barque_api/access/",
    "src/control/apiserver/barque_api/images/",
    "src/control/registry/images/",
    "src/control/backups/",
    "src/control/controllers/images/",
    "src/control/controllers/workloads/job/",
    "src/insight/explain/",
    "src/insight/maintenance/",
    "src/insight/notifications/",
    "src/worker/agent/backups/",
    "src/worker/agent/image_exchange/",
    "src/worker/devices/",
    "src/worker/maintainer/",
    "src/worker/volumes/replicas/",
    "src/cli/commands/access/",
    "src/cli/commands/admin/backup",
    "src/cli/commands/kubeconfig/",
    "src/cli/machine/account.rs",
    "src/cli/machine/kubeconfig.rs",
    "src/cli/machine/recovery/backup_file.rs",
    "src/cli/machine/recovery/site.rs",
];

struct Idiom {
    count_in: fn(&str) -> usize,
    /// The number in all sources. Lower it when you remove some.
    total_max: usize,
    remedy: &'static str,
}

const TUPLE_BINDINGS: Idiom =
    Idiom { count_in: count_tuple_bindings, total_max: 2_229, remedy: "bind one value with each `let`" };
const BLIND_FILTERS: Idiom = Idiom {
    count_in: count_blind_filters,
    total_max: 272,
    remedy: "use an `if`, not a filter that ignores its argument",
};

/// Counts the statements that bind a tuple of names to a tuple of values.
fn count_tuple_bindings(code: &str) -> usize {
    let is_part_of_names = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | ',' | ' ');
    let mut count = 0;
    for (start, opening) in code.match_indices(concat!("let ", "(")) {
        let after_names = code[start + opening.len()..].trim_start_matches(is_part_of_names);
        if after_names.strip_prefix(") =").is_some_and(|value| value.trim_start().starts_with('(')) {
            count += 1;
        }
    }
    count
}

fn count_blind_filters(code: &str) -> usize {
    code.matches(concat!(".filter(", "|_|")).count()
}

fn check(idiom: &Idiom) {
    let mut total = 0;
    let mut in_plain_code = Vec::new();
    for file in all_sources() {
        let path = shown(&file);
        let count = (idiom.count_in)(&read(&file));
        total += count;
        if count > 0 && PLAIN.iter().any(|prefix| path.starts_with(prefix)) {
            in_plain_code.push(path);
        }
    }
    assert!(in_plain_code.is_empty(), "{}: {in_plain_code:#?}", idiom.remedy);
    assert!(total <= idiom.total_max, "{}: the sources have {total}, and had {}", idiom.remedy, idiom.total_max);
}

#[test]
fn tuple_bindings_do_not_spread() {
    check(&TUPLE_BINDINGS);
}

#[test]
fn filters_in_place_of_conditions_do_not_spread() {
    check(&BLIND_FILTERS);
}

#[test]
fn every_plain_path_has_sources() {
    let paths: Vec<String> = all_sources().iter().map(|file| shown(file)).collect();
    for prefix in PLAIN {
        assert!(paths.iter().any(|path| path.starts_with(prefix)), "{prefix} has moved: update PLAIN");
    }
}

#[test]
fn only_a_tuple_of_values_counts_as_a_tuple_binding() {
    for (statement, expected) in [
        ("(a, mut b) = (1, 2);", 1),
        ("(a, b) =\n    (1, 2);", 1),
        ("(a, b) = pair();", 0),
        ("(Some(a), Some(b)) = (a, b) else { return };", 0),
    ] {
        assert_eq!(count_tuple_bindings(&format!("let {statement}")), expected, "{statement}");
    }
}

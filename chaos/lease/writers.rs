//! The check that two containers never ran at once: each appends its identity to one file for as long as it runs.

use std::collections::BTreeSet;

/// The program of the pods. As process 1 it ignores SIGTERM. Its identity is the pod's uid and a random one of its own.
pub(super) const SCRIPT: &str = r#"read own < /proc/sys/kernel/random/uuid
while :; do echo "$POD $own" >> /shared/writers; busybox usleep 50000; done"#;

/// The first container that wrote after another had taken its place, and that other.
pub(super) fn overlap(log: &str) -> Option<String> {
    let mut lines: Vec<&str> = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).collect();
    lines.dedup();
    let mut seen = BTreeSet::new();
    let at = lines.iter().position(|line| !seen.insert(*line))?;
    Some(format!("the containers {:?} and {:?} (pod, instance) ran at once", lines[at], lines[at - 1]))
}

/// How many lines the containers of a pod have written.
pub(super) fn lines_of(log: &str, uid: &str) -> usize {
    log.lines().filter(|line| line.starts_with(uid)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_that_reappears_after_its_successor_counts_as_overlap() {
        for (log, expected) in [
            ("", false),
            ("a 1\na 1\na 2\nb 3\nb 3\n", false),
            ("a 1\nb 2\na 1\n", true),
            // The old pod was started again beside its successor.
            ("a 1\nb 2\na 3\nb 2\n", true),
            ("a 1\nb 2\na 1", false),
        ] {
            assert_eq!(overlap(log).is_some(), expected, "{log:?}");
        }
    }
}

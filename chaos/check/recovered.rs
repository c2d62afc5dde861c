//! The rule for a master that goes on alone: it has every write that was acknowledged before its power was cut, and
//! nothing that nobody wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::timeline::Timeline;
use super::{Findings, Verdict};
use crate::history::{Answer, Call, History, Operation};

/// Checks the value of each key that a survivor has. Its power went at some time in `cut`, and it was part of the quorum
/// of the last write before. Writes that were under way may or may not be there.
pub fn recovered(history: &History, cut: &Range<u64>, found: &BTreeMap<String, u64>) -> Verdict {
    let before = history.operations.iter().filter(|operation| operation.returned < cut.start);
    let written = before.filter_map(|operation| Some((operation.written()?, operation)));
    let Some((revision, last)) = written.max_by_key(|(revision, _)| *revision) else {
        return Verdict::Undecided("rebuild: no write was acknowledged before the power cut".to_owned());
    };
    let timeline = Timeline::of(history);
    let expected: BTreeMap<&String, Option<u64>> =
        timeline.events.range(..=revision).map(|(_, (_, event))| (&event.key, event.value)).collect();
    let may_follow = |operation: &&Operation| {
        let is_open = operation.answer == Answer::Unknown || operation.returned >= cut.start;
        let is_late = operation.may_have_happened() && operation.returned > last.invoked;
        operation.call != Call::Read
            && operation.invoked < cut.end
            && (is_open || is_late)
            && operation.written().is_none_or(|own| own > revision)
    };
    let possible: BTreeSet<(&String, Option<u64>)> = history
        .operations
        .iter()
        .filter(may_follow)
        .map(|operation| (&operation.key, operation.call.value()))
        .collect();
    let mut findings = Findings::default();
    for key in expected.keys().copied().chain(found.keys()).collect::<BTreeSet<_>>() {
        let (value, right) = (found.get(key).copied(), expected.get(key).copied().flatten());
        if value != right && !possible.contains(&(key, value)) {
            findings.add("rebuild", || {
                let [value, right] = [value, right].map(|value| value.map_or("absent".into(), |one| one.to_string()));
                (format!("{key} is {value}, and was {right} at the last acknowledged write"), vec![last.to_string()])
            });
        }
    }
    findings.list().into()
}

#[cfg(test)]
mod tests {
    use super::super::script::history;
    use super::*;

    #[test]
    fn recovered_state_has_acknowledged_writes_and_may_have_in_flight_ones() {
        let history = history(&[
            "a create 1 0-1 done 11",
            "b create 2 2-3 done 12",
            "a write 3 4-5 done 13",
            "b delete 6-9 unknown",
            "c create 4 6-9 unknown",
            "a write 5 20-21 done 14",
            "watch w 10-14 11:a=1 12:b=2 13:a=3 14:a=5",
        ]);
        for (name, found, holds) in [
            ("all that was acknowledged", &[("a", 3), ("b", 2)][..], true),
            ("and all that was under way", &[("a", 3), ("c", 4)], true),
            ("the last write is lost", &[("a", 1), ("b", 2)], false),
            ("a key is lost", &[("b", 2)], false),
            ("a write from after the cut", &[("a", 5), ("b", 2)], false),
            ("a key that nobody wrote", &[("a", 3), ("b", 2), ("d", 9)], false),
        ] {
            let found = found.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect();
            assert_eq!(recovered(&history, &(7_000_000..8_000_000), &found).holds(), holds, "{name}");
        }
    }
}

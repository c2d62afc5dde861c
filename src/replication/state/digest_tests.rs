//! The digest, and the comparison with rows on disk: both notice every row that is lost or changed.

use std::sync::Arc;

use crate::scrub::StoredRows;
use crate::tests::{apply, delete, key, put, reloaded, transaction};
use crate::{Change, Command, Origin, Revision, Row, State, Table, Transaction, level};

/// The differences between a state and these rows, which are compared in steps of so many.
pub(crate) fn differences(state: &State, rows: impl Iterator<Item = Row>, step: usize) -> Vec<String> {
    let (all, mut found): (Vec<Row>, _) = (rows.collect(), Vec::new());
    for table in Table::ALL {
        let of_table = all.iter().filter(|row| row.table == table);
        let mut rows: Vec<_> = of_table.map(|row| (row.key.clone(), row.value.clone())).collect();
        rows.sort();
        let mut after: &[u8] = &[];
        for rows in rows.chunks(step).chain([&[][..]]) {
            found.extend(state.differences(StoredRows { table, after, rows, is_last: rows.is_empty() }).unwrap());
            after = rows.last().map_or(after, |(key, _)| key);
        }
    }
    found.iter().map(ToString::to_string).collect()
}

/// A state with rows of every kind, also journal entries as notes and as rows.
fn varied() -> State {
    let record = objects::records::level::record(level::DIGESTS, "u", jiff::Timestamp::UNIX_EPOCH).unwrap();
    let raise = Change::Put { key: objects::records::level::record_key(), object: Arc::new(record) };
    let mut state = State::default();
    state.apply(1, &Command::Lead { master: 1, incarnation: 9 }).unwrap();
    let changes = [raise, put("a", "1"), put("a-b", "1"), put("a", "2"), put("c", "1"), delete("c"), put("d", "1")];
    for (index, change) in (2..).zip(changes) {
        let origin = Origin::Editor { user: "ann".into(), manager: "kubectl".into(), wall_ms: 5 };
        apply(&mut state, index, vec![Transaction { origin, ..transaction(index.into(), vec![], vec![change]) }]);
    }
    state.apply(9, &Command::Compact { until: Revision(4) }).unwrap();
    state
}

fn rows(state: &State) -> Vec<Row> {
    state.rows().map(Result::unwrap).collect()
}

/// Masters of different releases compare their digests.
#[test]
fn digest_of_a_fixed_history_equals_its_recorded_value() {
    let state = varied();
    assert_eq!(
        [state.digest(), reloaded(&state).digest(), state.complete_copy().digest()],
        [2_193_735_866_476_298_402; 3]
    );
}

#[test]
fn every_lost_row_changes_the_digest_and_is_found_on_disk() {
    let state = varied();
    for lost in 0..rows(&state).len() {
        let mut left = rows(&state);
        let row = left.remove(lost);
        for step in [1, 2, 100] {
            let found = differences(&state, left.iter().cloned(), step);
            assert!(matches!(&found[..], [one] if one.ends_with("is missing on disk")), "{row:?}: {found:?}");
        }
        assert_ne!(State::load(left.into_iter(), None).ok().map(|it| it.digest()), Some(state.digest()), "{row:?}");
    }
}

#[test]
fn every_flipped_bit_that_changes_the_loaded_state_changes_the_digest() {
    let (state, intact) = (varied(), rows(&varied()));
    for (position, row) in intact.iter().enumerate() {
        for at in 0..row.value.len() {
            let mut damaged = intact.clone();
            damaged[position].value[at] ^= 1 << (at % 8);
            let Ok(loaded) = State::load(damaged.iter().cloned(), None) else { continue };
            if rows(&loaded) != intact {
                assert_ne!(loaded.digest(), state.digest(), "byte {at} of {row:?}");
                assert_eq!(differences(&state, damaged.into_iter(), 2).len(), 1, "byte {at} of {row:?}");
            }
        }
    }
}

#[test]
fn row_of_a_deleted_object_is_found_on_disk() {
    let mut state = varied();
    let row = rows(&state).into_iter().find(|row| row.key == crate::rows::object_key(&key("d"))).unwrap();
    apply(&mut state, 10, vec![transaction(10, vec![], vec![delete("d")])]);
    let found = differences(&state, rows(&state).into_iter().chain([row]), 2);
    assert_eq!(found, ["the row of configmaps/d/d is on disk, but not in memory"]);
}

#[test]
fn page_may_end_at_a_name_with_a_zero_byte() {
    let mut state = varied();
    apply(&mut state, 10, vec![transaction(10, vec![], ["a\0", "a\0b", "a\u{1}"].map(|name| put(name, "1")).into())]);
    assert_eq!(differences(&state, rows(&state).into_iter(), 1), [""; 0]);
}

#[test]
fn object_that_has_changed_since_it_was_hashed_is_blamed_on_memory() {
    let (mut state, changed) = (varied(), put("e", "2"));
    let mut on_disk = state.clone();
    apply(&mut on_disk, 10, vec![transaction(10, vec![], vec![put("e", "1")])]);
    let Change::Put { object, .. } = &changed else { panic!("{changed:?}") };
    object.cached_hash(|_| crate::digest::of_object(&on_disk.get(&key("e")).unwrap().object));
    state.apply(10, &Command::Transact(vec![transaction(10, vec![], vec![changed.clone()])])).unwrap();
    let found = differences(&state, rows(&on_disk).into_iter(), 2);
    assert!(found[0].contains("d/e is corrupted in memory"), "{found:?}");
}

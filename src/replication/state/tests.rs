//! The state machine: answers to transactions, compaction, and the same state again from its rows.

use std::sync::Arc;

use objects::sealing::{Sealed, Sealer};
use objects::{Key, Object, Resource, kind, sealing};
use serde_json::json;

use crate::sizes::PLACE_BYTES;
use crate::*;

fn object(name: &str, data: &str) -> Arc<Object> {
    let kind = kind::by_kind("v1", "ConfigMap").expect("served");
    let value = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"k": data},
        "metadata": {"name": name, "namespace": "d", "uid": format!("uid-{name}")},
    });
    Arc::new(Object::new(kind, &value).expect("object"))
}

pub(crate) fn key(name: &str) -> Key {
    Key::new("configmaps", "d", name)
}

pub(crate) fn put(name: &str, data: &str) -> Change {
    Change::Put { key: key(name), object: object(name, data) }
}

pub(crate) fn delete(name: &str) -> Change {
    Change::Delete { key: key(name) }
}

pub(crate) fn transaction(id: u128, preconditions: Vec<Precondition>, changes: Vec<Change>) -> Transaction {
    Transaction {
        id: RequestId(id),
        origin: Origin::Client("t".into()),
        at_ms: 1000 + id as u64,
        preconditions,
        changes,
    }
}

pub(crate) fn apply(state: &mut State, index: u64, transactions: Vec<Transaction>) -> Applied {
    let command = Command::Transact(transactions);
    let command = Command::decode(&command.encode().expect("encodes")).expect("decodes");
    state.apply(index, &command).expect("applies")
}

/// A state of some changes: creates a, b; updates a twice; deletes b.
pub(crate) fn lived() -> State {
    let mut state = State::default();
    apply(&mut state, 1, vec![transaction(1, vec![], vec![put("a", "1"), put("b", "1")])]);
    apply(
        &mut state,
        2,
        vec![transaction(2, vec![], vec![put("a", "2")]), transaction(3, vec![], vec![put("a", "3")])],
    );
    apply(&mut state, 3, vec![transaction(4, vec![], vec![delete("b")])]);
    state
}

pub(crate) fn reloaded(state: &State) -> State {
    State::load(state.rows().map(|row| row.expect("row")), state.sealer().cloned()).expect("loads")
}

fn shown(state: &State) -> String {
    let resource = Resource::from("configmaps");
    let objects: Vec<String> = state.list(&resource).map(|stored| format!("{stored:?}")).collect();
    let events: Vec<String> = state
        .events_after(&resource, state.compacted())
        .map(|events| {
            events
                .map(|event| {
                    format!(
                        "{event:?} was {:?} json {}",
                        event.previous,
                        String::from_utf8_lossy(&event.current.to_json().expect("opens"))
                    )
                })
                .collect()
        })
        .unwrap_or_default();
    format!("{} {} {:?} {} {objects:?} {events:#?}", state.revision(), state.compacted(), state.chain(), state.digest())
}

#[test]
fn each_change_has_a_revision_of_its_own() {
    let state = lived();
    assert_eq!(state.revision(), Revision(5));
    assert_eq!(state.get(&key("a")).map(|stored| (stored.created, stored.revision)), Some((Revision(1), Revision(4))));
    assert!(state.get(&key("b")).is_none());
    let events: Vec<String> = state
        .events_after(&"configmaps".into(), Revision(0))
        .expect("kept")
        .map(|event| format!("{event:?}"))
        .collect();
    assert_eq!(
        events,
        [
            "Created configmaps/d/a@1",
            "Created configmaps/d/b@2",
            "Updated configmaps/d/a@3",
            "Updated configmaps/d/a@4",
            "Deleted configmaps/d/b@5",
        ]
    );
}

#[test]
fn hash_chain_of_a_fixed_history_equals_its_recorded_value() {
    let chain: String = lived().chain().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(chain, "e1f3d64b4274b53b53fcb87c0cb033aa1e4f8193a5e9daf61b33ed2db0b14b0f");
}

#[test]
fn state_reloaded_from_rows_equals_the_original() {
    let mut state = lived();
    assert_eq!(shown(&state), shown(&reloaded(&state)));
    state.apply(4, &Command::Compact { until: Revision(3) }).expect("applies");
    assert_eq!(shown(&state), shown(&reloaded(&state)));
}

#[test]
fn incrementally_written_rows_equal_the_rows_of_a_snapshot() {
    let mut state = State::default();
    let mut disk = std::collections::BTreeMap::new();
    let steps = [
        Command::Lead { master: 1, incarnation: 9 },
        Command::Transact(vec![transaction(1, vec![], vec![put("a", "1"), put("b", "1")])]),
        Command::Transact(vec![transaction(2, vec![], vec![put("a", "2"), delete("b")])]),
        Command::Compact { until: Revision(2) },
    ];
    for (index, command) in steps.iter().enumerate() {
        for write in state.apply(index as u64, command).expect("applies").writes {
            match write {
                Write::Put(row) => disk.insert((row.table, row.key), row.value),
                Write::Delete { table, key } => disk.remove(&(table, key)),
            };
        }
    }
    let snapshot: std::collections::BTreeMap<_, _> =
        state.rows().map(|row| row.expect("row")).map(|row| ((row.table, row.key), row.value)).collect();
    assert_eq!(disk, snapshot);
}

#[test]
fn failed_precondition_rejects_the_whole_transaction() {
    let absent = |name| Precondition::Absent(key(name));
    let unchanged = |name, revision| Precondition::Unchanged { key: key(name), revision: Revision(revision) };
    let exists = |name, uid: Option<&str>| Precondition::Exists { key: key(name), uid: uid.map(Into::into) };
    let cases = [
        (absent("a"), Err(Refusal::AlreadyExists(key("a")))),
        (absent("b"), Ok(())),
        (unchanged("a", 4), Ok(())),
        (unchanged("a", 3), Err(Refusal::Changed { key: key("a"), found: Revision(4) })),
        (unchanged("b", 2), Err(Refusal::NotFound(key("b")))),
        (exists("a", Some("uid-a")), Ok(())),
        (exists("a", Some("old")), Err(Refusal::UidMismatch { key: key("a"), found: "uid-a".into() })),
        (exists("a", None), Ok(())),
        (Precondition::Active(key("a")), Ok(())),
        (Precondition::Active(key("z")), Err(Refusal::NotFound(key("z")))),
    ];
    for (precondition, expected) in cases {
        let mut state = lived();
        let shown = format!("{precondition:?}");
        let applied =
            apply(&mut state, 9, vec![transaction(9, vec![precondition], vec![put("x", "1"), put("y", "1")])]);
        assert_eq!(applied.answers[0].clone().map(|_| ()), expected, "{shown}");
        assert_eq!(state.get(&key("x")).is_some(), expected.is_ok(), "{shown}");
    }
}

#[test]
fn retried_request_returns_the_first_result_and_is_applied_once() {
    let mut state = lived();
    let create = transaction(7, vec![Precondition::Absent(key("c"))], vec![put("c", "1")]);
    let first = apply(&mut state, 5, vec![create.clone()]).answers;
    let mut state = reloaded(&state);
    let again = apply(&mut state, 6, vec![create]);
    assert_eq!((first.len(), &first), (1, &again.answers));
    assert!(again.events.is_empty());
    assert_eq!(state.revision(), Revision(6));
}

#[test]
fn a_write_that_changes_nothing_gets_no_revision() {
    let mut state = lived();
    let applied = apply(&mut state, 5, vec![transaction(8, vec![], vec![put("a", "3")])]);
    assert_eq!(applied.answers[0].as_ref().expect("committed").revision(), Revision(4));
    assert_eq!(state.revision(), Revision(5));
}

#[test]
fn deleting_a_missing_key_rejects_the_whole_transaction() {
    let mut state = lived();
    let applied = apply(&mut state, 5, vec![transaction(8, vec![], vec![put("z", "1"), delete("z"), delete("z")])]);
    assert_eq!(applied.answers[0], Err(Refusal::NotFound(key("z"))));
    assert_eq!(state.revision(), Revision(5));
}

#[test]
fn write_from_an_old_leader_term_is_fenced() {
    let mut state = State::default();
    let leader = |id, token| Transaction {
        origin: Origin::Leader(Token(token)),
        ..transaction(id, vec![], vec![put("a", "1")])
    };
    assert_eq!(apply(&mut state, 1, vec![leader(1, 1)]).answers[0], Err(Refusal::Fenced(Token(1))));
    state.apply(2, &Command::Lead { master: 1, incarnation: 5 }).expect("applies");
    assert!(apply(&mut state, 3, vec![leader(2, 2)]).answers[0].is_ok());
    state.apply(4, &Command::Lead { master: 1, incarnation: 6 }).expect("applies");
    assert_eq!(apply(&mut state, 5, vec![leader(3, 2)]).answers[0], Err(Refusal::Fenced(Token(2))));
    assert!(apply(&mut state, 6, vec![leader(4, 4)]).answers[0].is_ok());
}

#[test]
fn old_revisions_are_readable_until_compacted() {
    let mut state = lived();
    let resource = Resource::from("configmaps");
    let names = |state: &State| -> Vec<String> { state.list(&resource).map(|stored| format!("{stored:?}")).collect() };
    let now = names(&state);
    assert_eq!(names(&state.at(&resource, Revision(2)).expect("kept")), ["configmaps/d/a@1", "configmaps/d/b@2"]);
    assert_eq!(names(&state.at(&resource, Revision(1)).expect("kept")), ["configmaps/d/a@1"]);
    assert!(state.at(&resource, Revision(6)).is_none());
    state.apply(4, &Command::Compact { until: Revision(2) }).expect("applies");
    assert!(state.at(&resource, Revision(1)).is_none());
    assert!(state.events_after(&resource, Revision(1)).is_none());
    assert_eq!(state.events_after(&resource, Revision(2)).expect("kept").count(), 3);
    assert_eq!(names(&state), now);
}

#[test]
fn history_is_bounded_by_age_bytes_and_number() {
    let state = lived();
    let limits = HistoryLimits { age_ms_max: 1_000_000, bytes_max: u64::MAX, events_max: usize::MAX };
    assert_eq!(state.compaction_due(2_000, limits), None);
    assert_eq!(state.compaction_due(1_002 + 1_000_000, limits), Some(Revision(2)));
    assert_eq!(state.compaction_due(2_000, HistoryLimits { events_max: 2, ..limits }), Some(Revision(3)));
    assert_eq!(state.compaction_due(2_000, HistoryLimits { bytes_max: 0, ..limits }), Some(Revision(5)));
}

#[test]
fn tracked_size_equals_a_recount() {
    let resources = ["configmaps", "secrets"].map(Resource::from);
    let recount = |state: &State| -> u64 {
        let objects = resources.iter().flat_map(|resource| state.list(resource));
        objects.map(|stored| stored.object.size() as u64 + PLACE_BYTES).sum()
    };
    for seed in 1..=20_u64 {
        let mut drawn = seed;
        let mut draw = |below: u64| {
            drawn ^= drawn << 13;
            drawn ^= drawn >> 7;
            drawn ^= drawn << 17;
            drawn % below
        };
        let mut state = State::default();
        for index in 1..=200_u64 {
            let changes: Vec<Change> = (0..=draw(3))
                .map(|_| {
                    let name = format!("n{}", draw(6));
                    let key = Key::new(resources[draw(2) as usize].clone(), "d", &name);
                    let object = object(&name, &"x".repeat(draw(100) as usize));
                    match draw(4) {
                        0 => Change::Delete { key },
                        1 => Change::Rewrite { key, object },
                        _ => Change::Put { key, object },
                    }
                })
                .collect();
            let (before, after) = (state.bytes(), state.bytes_after(&changes));
            let applied = apply(&mut state, index, vec![transaction(index.into(), vec![], changes)]);
            assert_eq!(state.bytes(), if applied.answers[0].is_ok() { after } else { before }, "seed {seed}");
            assert_eq!(state.bytes(), recount(&state), "seed {seed}");
            assert_eq!(state.consumers().map(|(_, used)| used.bytes).sum::<u64>(), state.bytes(), "seed {seed}");
            assert_eq!(state.bytes_in("d"), state.bytes(), "seed {seed}");
        }
        assert_eq!(state.bytes_by_resource().map(|(_, bytes)| bytes).sum::<u64>(), state.bytes(), "seed {seed}");
        assert_eq!(reloaded(&state).bytes(), state.bytes(), "seed {seed}");
        let all = resources.iter().flat_map(|resource| state.list(resource));
        let all = all.map(|stored| Change::Delete { key: stored.key.clone() }).collect();
        apply(&mut state, 201, vec![transaction(201, vec![], all)]);
        assert_eq!((state.bytes(), state.bytes_by_resource().count()), (0, 0), "seed {seed}");
        assert_eq!(state.consumers().count(), 0, "seed {seed}");
    }
}

#[test]
fn corruption_is_distinguished_from_a_newer_format() {
    assert!(matches!(Command::decode(&[]), Err(Error::Damaged { .. })));
    assert!(matches!(Command::decode(&[9, 0]), Err(Error::Format { found: 9, known: 5, .. })));
    assert!(matches!(Command::decode(&[1, 0, 255]), Err(Error::Damaged { .. })));
    // A text that says it is longer than any memory.
    let endless = [1, 0, 1, 1, 0, 253, 255, 255, 50, 204, 0, 1, 253, 3, 9, 254, 204];
    assert!(matches!(Command::decode(&endless), Err(Error::Damaged { .. })));
    let mut rows: Vec<Row> = lived().rows().map(|row| row.expect("row")).collect();
    rows.retain(|row| row.table != Table::Objects);
    assert!(matches!(State::load(rows.into_iter(), None), Err(Error::Damaged { .. })));
}

/// Inverts bytes instead of encrypting them, under the number of the newest key that it has learned.
#[derive(Default)]
struct Turned(std::sync::atomic::AtomicU32);

impl Turned {
    fn turned(bytes: &[u8]) -> Vec<u8> {
        bytes.iter().map(|byte| !byte).collect()
    }
}

impl Sealer for Turned {
    fn learn(&self, number: u32, _: &Object) {
        self.0.fetch_max(number, std::sync::atomic::Ordering::Relaxed);
    }

    fn seal(&self, _: &Key, object: &Object) -> Result<Option<Sealed>, objects::Error> {
        let number = self.0.load(std::sync::atomic::Ordering::Relaxed);
        Ok(Some(Sealed { object: object.under_seal(number, &Self::turned(&object.content())), number }))
    }

    fn open(&self, _: &Key, object: &Object) -> Result<Object, objects::Error> {
        object.opened(Self::turned(object.sealed().expect("sealed").1))
    }
}

#[test]
fn re_encrypting_an_object_keeps_its_revision_and_emits_no_event() {
    let mut state = State::sealed_by(Arc::new(Turned::default()));
    let sealed = |state: &State, data: &str| {
        let sealer = state.sealer().expect("one");
        Arc::new(sealer.seal(&key("a"), &object("a", data)).expect("seals").expect("a key").object)
    };
    let record = sealing::record(1, "AAAA", "u", objects::time::parse("2026-01-01T00:00:00Z").unwrap()).unwrap();
    let first = Change::Put { key: key("a"), object: sealed(&state, "canary") };
    apply(&mut state, 1, vec![transaction(1, vec![], vec![first, put("b", "1")])]);
    let known = Change::Put { key: sealing::record_key(1), object: Arc::new(record) };
    apply(&mut state, 2, vec![transaction(2, vec![], vec![known])]);
    let before = (state.revision(), state.chain());
    let rewrite = Change::Rewrite { key: key("a"), object: sealed(&state, "canary") };
    let unchanged = |revision| vec![Precondition::Unchanged { key: key("a"), revision }];
    let applied = apply(&mut state, 3, vec![transaction(3, unchanged(Revision(1)), vec![rewrite.clone()])]);
    assert_eq!(applied.answers, [Ok(Committed { revisions: vec![Revision(1)] })]);
    assert!(applied.events.is_empty());
    assert_eq!((state.revision(), state.chain()), before);
    let stored = Arc::clone(state.get(&key("a")).unwrap());
    assert_eq!((stored.revision, stored.object.sealed().map(|(number, _)| number)), (Revision(1), Some(1)));
    assert_eq!(*stored.content().unwrap(), *object("a", "canary"));
    assert!(stored.meta().uid.starts_with("uid"), "the indexed metadata needs no key");
    // What was written before and after it is read as it was, here and from the rows.
    let second = Change::Put { key: key("a"), object: sealed(&state, "2") };
    apply(&mut state, 4, vec![transaction(4, vec![], vec![second])]);
    apply(&mut state, 5, vec![transaction(5, vec![], vec![delete("a")])]);
    assert_eq!(shown(&state), shown(&reloaded(&state)));
    assert_eq!(shown(&state).matches("canary").count(), 1);
    let rows: Vec<Row> = state.rows().map(Result::unwrap).collect();
    assert!(!rows.iter().any(|row| row.value.windows(6).any(|part| part == b"canary")));
    let gone = apply(&mut state, 6, vec![transaction(6, vec![], vec![rewrite])]);
    assert_eq!(gone.answers, [Err(Refusal::NotFound(key("a")))]);
    let keyless = State::load(rows.into_iter(), None).expect("loads without keys");
    let event = keyless.events_after(&"configmaps".into(), Revision(0)).unwrap().next().unwrap();
    let refused = event.current.to_json().unwrap_err().to_string();
    assert_eq!(refused, "unable to transform key \"/registry/configmaps/d/a\": no decryption keys are available");
}

#[test]
fn unknown_cluster_level_is_rejected_in_the_log_and_on_load() {
    let key = objects::records::level::record_key();
    let record =
        |level| Arc::new(objects::records::level::record(level, "u", jiff::Timestamp::UNIX_EPOCH).expect("a record"));
    let raise = |level| {
        let change = Change::Put { key: key.clone(), object: record(level) };
        Command::Transact(vec![transaction(100 + u128::from(level), vec![], vec![change])])
    };
    let rows = |state: &State| state.rows().collect::<Result<Vec<_>, _>>().expect("rows").into_iter();
    let mut state = lived();
    assert_eq!(state.level(), 1, "there is no record");
    for level in [level::LEVEL, level::LEVEL + 1] {
        state.apply(1, &raise(level)).expect("it applies");
        assert_eq!((state.level(), state.reader_copy().level()), (level, level));
    }
    // A master that does not know the level finds it in the log, or in the rows on its disk or of a snapshot.
    let refused = |error: Error| assert!(error.to_string().contains("upgrade this master first"), "{error}");
    refused(Command::decode(&raise(level::LEVEL + 1).encode().expect("it encodes")).expect_err("in the log"));
    refused(State::load(rows(&state), None).err().expect("on disk"));
    Command::decode(&raise(level::LEVEL).encode().expect("it encodes")).expect("it is known");
}

#[test]
fn command_of_a_newer_cluster_level_fails_to_decode_with_an_upgrade_hint() {
    let next = Command::lead(level::LEVEL + 1, 1, 2);
    assert_ne!(next, Command::lead(level::LEVEL, 1, 2));
    let error = Command::decode(&next.encode().expect("it encodes")).expect_err("it is not known").to_string();
    assert!(error.contains("upgrade this master first"), "{error}");
}

#[test]
fn many_labels_count_for_more_than_their_bytes() {
    for (labels, overhead) in [(16, PLACE_BYTES), (116, PLACE_BYTES + 3200)] {
        let mut labeled = Object::clone(&object("a", ""));
        labeled.meta.labels = vec![("key".into(), "value".into()); labels];
        let expected = labeled.size() as u64 + overhead;
        assert_eq!(State::default().bytes_after(&[Change::Put { key: key("a"), object: Arc::new(labeled) }]), expected);
    }
}

//! The journal's rules, through `State::apply`. Every step also checks that the written rows give the same journal.

use std::collections::BTreeMap;

use objects::{Object, kind};
use serde_json::{Value, json};

use super::*;
use crate::digest_tests::differences;
use crate::{Change, Command, RequestId, Row, State, Transaction, command, level};

/// Far ahead of the log's time, as after an outage.
const WALL_MS: u64 = 1_000_000;

struct World {
    state: State,
    disk: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
    now_ms: u64,
    index: u64,
}

fn editor(user: &str) -> Origin {
    Origin::Editor { user: user.into(), manager: "kubectl".into(), wall_ms: WALL_MS }
}

fn agent() -> Origin {
    Origin::Node("n".into())
}

fn key(resource: &str, name: &str) -> Key {
    Key::new(resource, if resource == "namespaces" { "" } else { "shop" }, name)
}

/// `metadata` is added to the object's.
fn object(resource: &str, name: &str, mut metadata: Value) -> Object {
    let kind = kind::by_resource(&resource.into()).unwrap();
    (metadata["name"], metadata["uid"]) = (json!(name), json!(name));
    Object::new(kind, &json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": metadata})).unwrap()
}

fn put(resource: &str, name: &str, metadata: Value) -> Change {
    Change::Put { key: key(resource, name), object: Arc::new(object(resource, name, metadata)) }
}

fn delete(resource: &str, name: &str) -> Change {
    Change::Delete { key: key(resource, name) }
}

impl World {
    fn at_level(level: u32) -> Self {
        let mut world = Self { state: State::default(), disk: BTreeMap::new(), now_ms: 1, index: 0 };
        let object = Arc::new(objects::records::level::record(level, "u", jiff::Timestamp::UNIX_EPOCH).unwrap());
        world.write(agent(), vec![Change::Put { key: objects::records::level::record_key(), object }]);
        world
    }

    fn write(&mut self, origin: Origin, changes: Vec<Change>) {
        self.index += 1;
        let id = RequestId(self.index.into());
        let command =
            Command::Transact(vec![Transaction { id, origin, at_ms: self.now_ms, preconditions: Vec::new(), changes }]);
        self.apply(&command);
    }

    fn apply(&mut self, command: &Command) {
        let applied = self.state.apply(self.index, command).unwrap();
        assert!(applied.answers.iter().all(Result::is_ok));
        for write in applied.writes {
            match write {
                Write::Put(row) => self.disk.insert((row.table, row.key), row.value),
                Write::Delete { table, key } => self.disk.remove(&(table, key)),
            };
        }
    }

    fn disk_rows(&self) -> impl Iterator<Item = Row> {
        self.disk.iter().map(|((table, key), value)| Row { table: *table, key: key.clone(), value: value.clone() })
    }

    /// The number of entries with a row of their own.
    fn entry_rows(&self) -> usize {
        self.disk.keys().filter(|(table, key)| *table == Table::History && is_row(key) && key.len() > 1).count()
    }

    fn restart(&mut self) {
        self.state = State::load(self.disk_rows(), None).unwrap();
    }

    fn install_snapshot(&mut self) {
        self.disk = self.state.rows().map(Result::unwrap).map(|row| ((row.table, row.key), row.value)).collect();
        self.restart();
    }

    /// The entries as `verb name user`.
    fn lines(&self) -> Vec<String> {
        assert_eq!(State::load(self.disk_rows(), None).unwrap().digest(), self.state.digest());
        assert_eq!(differences(&self.state, self.disk_rows(), 3), [""; 0]);
        let copy = self.state.reader_copy();
        let snapshot = State::load(copy.rows().map(Result::unwrap), None).unwrap();
        for loaded in [State::load(self.disk_rows(), None).unwrap(), snapshot, copy] {
            let (loaded, own) = (loaded.journal(), self.state.journal());
            assert!(loaded.entries().eq(own.entries()) && loaded.bytes == own.bytes && loaded.secrets == own.secrets);
        }
        self.state.journal().entries().map(|it| format!("{:?} {} {}", it.verb, it.key.name, it.user)).collect()
    }
}

#[test]
fn nothing_is_journaled_below_the_required_cluster_level() {
    let mut world = World::at_level(1);
    world.write(agent(), vec![put("configmaps", "a", json!({}))]);
    world.write(agent(), vec![delete("configmaps", "a")]);
    assert_eq!(world.lines(), [""; 0]);
    let (id, origin) = (RequestId(1), editor("ann"));
    let edit = Transaction { id, origin, at_ms: 0, preconditions: Vec::new(), changes: Vec::new() };
    assert_eq!(Command::Transact(vec![edit]).encode().unwrap()[0], command::format_of_level(level::JOURNAL));
}

#[test]
fn journal_skips_side_effects_status_updates_and_leases() {
    let mut world = World::at_level(2);
    world.write(
        editor("ann"),
        vec![put("resourcequotas", "side", json!({})), put("pods", "a", json!({"generation": 1}))],
    );
    world.write(
        editor("ann"),
        vec![put("resourcequotas", "side", json!({"labels": {"a": "b"}})), put("pods", "a", json!({"generation": 1}))],
    );
    world.write(agent(), vec![put("pods", "a", json!({"generation": 1, "labels": {"as": "status"}}))]);
    world.write(editor("ann"), vec![put("leases.coordination.k8s.io", "lease", json!({}))]);
    world.write(agent(), vec![put("pods", "a", json!({"generation": 2}))]);
    assert_eq!(world.lines(), ["Created a ann", "Changed a "]);
}

#[test]
fn deletion_is_attributed_to_the_user_who_requested_it() {
    let mut world = World::at_level(2);
    let owned = |owner: &str| json!({"ownerReferences": [{"uid": owner, "controller": true}]});
    let deleting = || json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
    let all = [("namespaces", "shop"), ("configmaps", "owner"), ("configmaps", "plain")];
    world.write(agent(), all.map(|(resource, name)| put(resource, name, json!({}))).into());
    world.write(agent(), vec![put("services", "owned", owned("owner")), put("pods", "replica", owned("owner"))]);
    world.write(editor("ann"), vec![put("configmaps", "owner", deleting())]);
    world.write(agent(), vec![delete("services", "owned"), delete("pods", "replica")]);
    world.write(editor("operator"), vec![delete("configmaps", "owner")]);
    world.write(editor("bob"), vec![put("namespaces", "shop", deleting())]);
    world.write(agent(), vec![delete("configmaps", "plain"), delete("namespaces", "shop")]);
    assert_eq!(world.lines(), ["Deleted owner ann", "Deleted owned ann", "Deleted shop bob", "Deleted plain bob"]);
    assert!(world.state.journal().entries().all(|entry| (entry.at_ms, entry.wall_ms) == (1, WALL_MS)));
}

#[test]
fn journal_entry_is_stored_as_a_row_only_once_its_watch_event_is_compacted() {
    let mut world = World::at_level(2);
    for count in 0..6 {
        world.write(editor("ann"), vec![put("configmaps", "a", json!({"labels": {"count": count.to_string()}}))]);
    }
    world.write(editor("ann"), vec![delete("configmaps", "a")]);
    let newest = world.state.revision().0;
    for (until, rows) in [(0, 0), (newest - 4, 3), (newest - 5, 3), (newest + 9, 7)] {
        world.apply(&Command::Compact { until: Revision(until) });
        assert_eq!((world.lines().len(), world.entry_rows()), (7, rows));
    }
    world.now_ms += AGE_MAX_MS + 1;
    world.write(agent(), Vec::new());
    assert_eq!((world.lines().len(), world.entry_rows()), (0, 0));
}

#[test]
fn a_recovered_state_keeps_its_journal() {
    let mut world = World::at_level(2);
    world.write(editor("ann"), vec![put("configmaps", "a", json!({}))]);
    world.write(editor("ann"), vec![delete("configmaps", "a")]);
    world.state.go_on_from(1000);
    world.install_snapshot();
    assert_eq!(world.lines(), ["Created a ann", "Deleted a ann"]);
}

#[test]
fn journal_of_a_reader_copy_still_expires_and_records_entries() {
    let mut world = World::at_level(2);
    world.write(editor("ann"), vec![put("configmaps", "a", json!({}))]);
    world.write(editor("ann"), vec![put("configmaps", "a", json!({"annotations": {"a": "x".repeat(1000)}}))]);
    world.state = world.state.complete_copy();
    world.now_ms += AGE_MAX_MS + 1;
    world.write(editor("bob"), vec![delete("configmaps", "a")]);
    assert_eq!(world.lines(), ["Deleted a bob"]);
}

/// One master only applies the log; the other one also restarts and installs snapshots.
#[test]
fn restarts_and_snapshot_installs_do_not_change_the_journal_of_a_random_log() {
    for seed in 1..=4_u64 {
        let mut drawn = seed;
        let mut draw = |below: u64| {
            drawn = drawn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (drawn >> 33) % below
        };
        let mut worlds = [World::at_level(2), World::at_level(2)];
        for step in 0..600 {
            let (resource, name) =
                [("configmaps", "busy"), ("configmaps", "other"), ("secrets", "a")][draw(8).saturating_sub(5) as usize];
            let change = if draw(10) == 0 && worlds[0].state.get(&key(resource, name)).is_some() {
                delete(resource, name)
            } else {
                let text = "x".repeat(if draw(150) == 0 { 3 << 19 } else { 1 });
                put(resource, name, json!({"annotations": {step.to_string(): text}}))
            };
            let until = (draw(50) == 0).then(|| Revision(worlds[0].state.revision().0.saturating_sub(draw(200))));
            let pause_ms = if draw(100) == 0 { AGE_MAX_MS / 2 } else { 1 };
            for world in &mut worlds {
                world.now_ms += pause_ms;
                world.write(editor("ann"), vec![change.clone()]);
                if let Some(until) = until {
                    world.apply(&Command::Compact { until });
                }
            }
            match draw(40) {
                0 => worlds[1].install_snapshot(),
                1 | 2 => worlds[1].restart(),
                _ => continue,
            }
            let [steady, restarted] = [0, 1].map(|index| worlds[index].state.journal());
            assert!(
                steady.entries().eq(restarted.entries()) && steady.bytes == restarted.bytes,
                "seed {seed}, step {step}"
            );
            assert_eq!(worlds[0].state.digest(), worlds[1].state.digest(), "seed {seed}, step {step}");
            for world in &worlds {
                assert_eq!(differences(&world.state, world.disk_rows(), 7), [""; 0], "seed {seed}, step {step}");
            }
            let rows = steady.entries().filter(|entry| steady.has_row(entry)).count();
            assert_eq!([worlds[0].entry_rows(), worlds[1].entry_rows()], [rows; 2], "seed {seed}, step {step}");
        }
    }
}

#[test]
fn long_deletion_cascade_is_attributed_to_its_user_throughout() {
    let mut world = World::at_level(2);
    let names = || (0..OWNER_SEARCH_MAX + 10).map(|index| index.to_string());
    let owned = json!({"ownerReferences": [{"uid": "owner"}]});
    world.write(agent(), names().map(|name| put("services", &name, owned.clone())).collect());
    world.write(agent(), vec![put("configmaps", "owner", json!({}))]);
    world.write(editor("ann"), vec![delete("configmaps", "owner")]);
    world.write(agent(), names().map(|name| delete("services", &name)).collect());
    assert_eq!(world.lines().iter().filter(|line| line.ends_with(" ann")).count(), OWNER_SEARCH_MAX + 11);
}

#[test]
fn repeated_changes_to_a_large_object_do_not_evict_other_journal_entries() {
    let mut world = World::at_level(2);
    world.write(editor("ann"), vec![put("configmaps", "quiet", json!({}))]);
    for count in 0..40 {
        let metadata = json!({"annotations": {count.to_string(): "x".repeat(1 << 20)}});
        world.write(editor("flood"), vec![put("configmaps", "large", metadata)]);
    }
    assert_eq!(world.lines(), ["Created quiet ann", "Created large flood", "Changed large flood"]);
}

#[test]
fn create_delete_loop_stays_within_the_per_object_journal_limit() {
    let mut world = World::at_level(2);
    for _ in 0..ENTRIES_PER_OBJECT_MAX {
        world.write(editor("flood"), vec![put("configmaps", "a", json!({}))]);
        world.write(editor("flood"), vec![delete("configmaps", "a")]);
    }
    assert_eq!(world.lines().len(), ENTRIES_PER_OBJECT_MAX + 1);
}

#[test]
fn journal_count_age_and_byte_limits_drop_old_entries_and_reject_no_write() {
    let mut world = World::at_level(2);
    world.write(editor("ann"), vec![put("configmaps", "quiet", json!({}))]);
    for count in 0..ENTRIES_PER_OBJECT_MAX + 5 {
        world.write(editor("flood"), vec![put("configmaps", "busy", json!({"labels": {"count": count.to_string()}}))]);
    }
    let lines = world.lines();
    assert_eq!(lines.len(), ENTRIES_PER_OBJECT_MAX + 2);
    assert_eq!(lines[..3], ["Created quiet ann", "Created busy flood", "Changed busy flood"]);

    world.now_ms += AGE_MAX_MS + 1;
    world.write(agent(), vec![put("leases.coordination.k8s.io", "lease", json!({}))]);
    assert_eq!(world.lines(), [""; 0]);

    let large = Arc::new(object("configmaps", "large", json!({"annotations": {"a": "x".repeat(1 << 20)}})));
    for count in 0..70 {
        let key = key("configmaps", &count.to_string());
        world
            .write(agent(), vec![Change::Put { key: key.clone(), object: Arc::clone(&large) }, Change::Delete { key }]);
    }
    let journal = world.state.journal();
    assert_eq!((world.lines().len(), journal.by_key.len(), journal.bytes() <= BYTES_MAX), (63, 63, true));
}

#[test]
fn secret_content_is_dropped_after_a_day_or_with_its_key() {
    let mut world = World::at_level(2);
    let now = jiff::Timestamp::UNIX_EPOCH;
    for number in [1, 2] {
        let (key, plain) = (key("secrets", &number.to_string()), object("secrets", "s", json!({})));
        world.write(
            agent(),
            vec![Change::Put { key: key.clone(), object: Arc::new(plain.under_seal(number, b"text")) }],
        );
        world.write(editor("ann"), vec![Change::Delete { key }]);
    }
    let contents = |world: &World| {
        assert_eq!(world.lines(), ["Deleted 1 ann", "Deleted 2 ann"]);
        world.state.journal().entries().map(|entry| entry.before.is_some()).collect::<Vec<_>>()
    };
    let retired = sealing::given_up(&sealing::record(2, "", "u", now).unwrap(), now).unwrap();
    assert_eq!(contents(&world), [true, true]);
    world.write(agent(), vec![Change::Put { key: sealing::record_key(2), object: Arc::new(retired) }]);
    assert_eq!(contents(&world), [true, false]);
    world.now_ms += SECRET_AGE_MAX_MS + 1;
    world.write(agent(), Vec::new());
    assert_eq!(contents(&world), [false, false]);
}

#[test]
fn journal_follows_the_memory_budget_from_its_level_on_and_after_a_restart() {
    use objects::records::memory::{self, ClusterMemory, Retention};

    for (level, kept) in [(crate::level::JOURNAL_BUDGET - 1, 10), (crate::level::JOURNAL_BUDGET, 5)] {
        let mut world = World::at_level(level);
        let create = |number: u32| vec![put("configmaps", &format!("c{number}"), json!({}))];
        world.write(editor("ann"), create(0));
        let retention = Retention { journal_bytes: 5 * world.state.journal().bytes(), ..Retention::default() };
        let budget = ClusterMemory { retention, ..ClusterMemory::default() };
        let object = Arc::new(memory::record(&budget, "u", jiff::Timestamp::UNIX_EPOCH).unwrap());
        world.write(agent(), vec![Change::Put { key: memory::record_key(), object }]);
        world.restart();
        for number in 1..10 {
            world.write(editor("ann"), create(number));
        }
        assert_eq!(world.lines().len(), kept);
    }
}

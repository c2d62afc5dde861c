//! Answers `barque history`: who has created, changed or deleted which objects, with a diff for each change.
//!
//! The changes come from the *journal*, a part of the replicated state. It has an `Entry` for each recent write, with
//! its author and the object `before` and `after`. A *revision* is the number of a write, so revisions give the order
//! of events. The file has three parts:
//!
//! 1. The request and the answer: [`Query`] and [`History`].
//! 2. Finding and reading entries, which `undelete` needs too.
//! 3. [`history`], which selects the entries for a query.
//!
//! `view` reads the state with the permissions of the *caller*, the user who made the request.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use objects::{Key, Object, Status};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use state::journal::Entry;
pub use state::journal::Verb;
use state::level;

use crate::diff;
use crate::finding::ObjectRef;
use crate::inspector::{Inspector, Lookup};
use crate::target::{find_kind, resolve, suggestions};
use crate::text::{counted, names, printable};

/// The path to which a [`Query`] is posted.
pub const PATH: &str = "/barque/v1/history";
/// The most changes in one answer.
pub const CHANGES_MAX: usize = 500;
/// The most bytes of objects that are compared for one answer. Further changes are listed without diffs.
const DIFFED_BYTES_MAX: usize = 8 << 20;

/// The request of `barque history`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Query {
    /// `KIND/NAME`; `None` for all objects.
    pub object: Option<String>,
    /// The namespace of the object, or the only one to look at.
    pub namespace: Option<String>,
    /// How far back to look.
    pub since_seconds: Option<u64>,
    /// How many of the newest changes are wanted, up to [`CHANGES_MAX`].
    pub limit: usize,
    /// Whether diffs are wanted.
    pub diffs: bool,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub revision: u64,
    pub time: Timestamp,
    pub object: ObjectRef,
    pub verb: Verb,
    /// The user who made the change; empty for the cluster's controllers.
    pub user: String,
    /// The user's program, as named by its field manager.
    pub manager: String,
    /// Whether the change followed from the deletion of the object's namespace or owner.
    pub cascade: bool,
    /// The lines of a unified diff of the object; see [`diff::between`].
    pub diff: Vec<String>,
}

impl Change {
    /// Whether the object was deleted at a later revision.
    pub fn precedes_deletion(&self, view: &Inspector<'_>) -> bool {
        let key = self.object.key();
        view.state.journal().of(&key).any(|entry| entry.verb == Verb::Deleted && entry.revision.0 > self.revision)
    }

    /// Says what was done and by whom, as in `deleted by ann (kubectl)`.
    pub fn action(&self) -> String {
        let verb = match (self.verb, self.cascade) {
            (Verb::Created, _) => "created",
            (Verb::Changed, _) => "changed",
            (Verb::Deleted, false) => "deleted",
            (Verb::Deleted, true) => "deleted with its namespace or owner",
        };
        match (self.user.as_str(), self.manager.as_str()) {
            ("", _) => format!("{verb} by a controller"),
            (user, "") => format!("{verb} by {user}"),
            (user, manager) => format!("{verb} by {user} ({manager})"),
        }
    }
}

/// The answer; the stable form of `barque history -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The time of the journal's oldest entry; `None` if it is empty.
    pub begins: Option<Timestamp>,
    /// The changes, the oldest first.
    pub changes: Vec<Change>,
    /// Whether there are older changes that match.
    pub more: bool,
    /// Whether the caller's roles hide some of the kinds or namespaces that were asked for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

impl History {
    /// The text for terminals.
    pub fn render(&self) -> String {
        let mut out = String::new();
        for change in &self.changes {
            let headline = format!("{} {}", change.object, change.action());
            out += &format!("{}  {}\n", shown_time(change.time), printable(&headline));
            for line in &change.diff {
                out += &format!("    {}\n", printable(line));
            }
        }
        if !out.is_empty() {
            out.push('\n');
        }

        let count = match self.changes.len() {
            0 => "No changes".to_owned(),
            count if self.more => format!("The last {} (see --limit)", counted(count, "change")),
            count => counted(count, "change"),
        };
        let scope = if self.partial { " among the objects that you may list" } else { "" };
        let extent = match self.begins {
            Some(time) => format!("begins at {}", shown_time(time)),
            None => "is empty".to_owned(),
        };
        format!("{out}{count}{scope}. The journal {extent}. Times are UTC.\n")
    }
}

// Part 2: finding and reading entries.

pub(crate) fn shown_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S").to_string()
}

pub(crate) fn time_of(entry: &Entry) -> Timestamp {
    let Ok(milliseconds) = i64::try_from(entry.wall_ms) else { return Timestamp::default() };
    Timestamp::from_millisecond(milliseconds).unwrap_or_default()
}

/// Decodes `entry.before` or `entry.after`, decrypting a Secret. Returns `None` if the journal no longer has that version.
pub(crate) fn content(view: &Inspector<'_>, entry: &Entry, version: Option<&Arc<Object>>) -> Option<Value> {
    let object = version?;
    // A sealed object is encrypted at rest, and the sealer has the keys.
    if object.is_sealed()
        && let Some(sealer) = view.state.sealer()
    {
        let decrypted = sealer.open(&entry.key, object).ok()?;
        return decrypted.to_value(0).ok();
    }
    // The argument of `to_value` only fills in `resourceVersion`, which is of no interest here.
    object.to_value(0).ok()
}

/// Whether an entry is from a namespace that is gone, or has been created again since.
pub(crate) fn is_of_former_namespace(view: &Inspector<'_>, entry: &Entry) -> bool {
    // The entry's namespace, or the name of the object if that is a Namespace itself.
    let name = if entry.key.resource.as_str() == "namespaces" { &entry.key.name } else { &entry.key.namespace };
    if name.is_empty() {
        return false;
    }
    match view.state.get(&Key::new("namespaces", "", name)) {
        // `created` is the revision at which the present namespace was created.
        Some(namespace) => namespace.created > entry.revision,
        None => true,
    }
}

/// Whether the caller may read an entry.
///
/// A caller who has named the object needs the right to get it. A caller who has not (`is_listing`) needs the right to
/// list its resource. Rights in a namespace do not extend to an earlier namespace of the same name.
pub(crate) fn is_readable(view: &Inspector<'_>, entry: &Entry, is_listing: bool) -> bool {
    let resource = entry.key.resource.as_str();
    if view.may_list(resource, "") {
        return true;
    }
    if is_of_former_namespace(view, entry) {
        return false;
    }
    if view.may_list(resource, &entry.key.namespace) {
        return true;
    }
    if is_listing {
        return false;
    }
    !matches!(view.lookup(&entry.key), Lookup::Hidden)
}

/// Fails unless the cluster keeps a journal. The cluster's *level* says which features all of its masters support, and
/// the journal begins at `level::JOURNAL`.
pub(crate) fn require_level(view: &Inspector<'_>) -> Result<(), Status> {
    if view.state.level() >= level::JOURNAL {
        return Ok(());
    }
    let message = "the journal begins with a finished upgrade: upgrade all masters, and run `barque upgrade finish`";
    Err(Status::new(409, "UpgradeNotFinished", message))
}

/// Returns the key of the object that the user means by `text`, which is `KIND/NAME` or `NAME`. Unlike [`resolve`],
/// this also finds a deleted object, if `is_wanted` accepts one of its journal entries. It tries, in this order:
///
/// 1. the journal, in the given namespace or else in `default`;
/// 2. without `-n`, the journal in all other namespaces;
/// 3. the objects that exist.
///
/// A `NAME` without a kind is looked for only among the objects that exist.
pub(crate) fn locate(
    view: &Inspector<'_>,
    text: &str,
    namespace: Option<&str>,
    is_wanted: impl Fn(&Entry) -> bool,
) -> Result<Key, Status> {
    let Some((kind, name)) = text.split_once('/') else {
        return Ok(resolve(view, text, namespace)?.key.clone());
    };
    let kind = find_kind(view, kind)?;
    let key_namespace = if kind.namespaced { namespace.unwrap_or("default") } else { "" };
    let key = Key::new(kind.resource(), key_namespace, name);
    let is_listing = false;
    if view.state.journal().of(&key).any(|entry| is_wanted(entry) && is_readable(view, entry, is_listing)) {
        return Ok(key);
    }

    // The journal has nothing under that key, but the user may mean another object of this resource.
    let past_keys = listable_past_keys(view, &key, is_wanted);
    if namespace.is_none() && past_keys.iter().any(|past| past.name == key.name) {
        return choose_namespace(view, text, key, &past_keys);
    }

    match resolve(view, text, namespace) {
        Ok(stored) => Ok(stored.key.clone()),
        Err(mut status) if status.code == 404 => {
            // The names of deleted objects are suggested too.
            let present_keys = view.list(key.resource.as_str(), "").into_iter().map(|stored| &stored.key);
            let hint = suggestions(view, past_keys.into_iter().chain(present_keys), name, namespace);
            status.message = printable(&format!("{} was not found.{hint}", view.name(&key)));
            Err(status)
        }
        Err(status) => Err(status),
    }
}

/// Returns the keys of the wanted journal entries that have the resource of `key`, and that the caller may list.
fn listable_past_keys<'v>(view: &'v Inspector<'_>, key: &Key, is_wanted: impl Fn(&Entry) -> bool) -> Vec<&'v Key> {
    let is_listing = true;
    let mut past_keys = Vec::new();
    for entry in view.state.journal().entries() {
        if entry.key.resource == key.resource && is_wanted(entry) && is_readable(view, entry, is_listing) {
            past_keys.push(&entry.key);
        }
    }
    past_keys
}

/// Decides which object `text` means without `-n`. That is `key`, in the default namespace, if it exists. Otherwise it
/// is the one of that name among `past_keys`. Fails if they have the name in several namespaces.
fn choose_namespace(view: &Inspector<'_>, text: &str, key: Key, past_keys: &[&Key]) -> Result<Key, Status> {
    if view.lookup(&key).found().is_some() {
        return Ok(key);
    }
    let same_name = past_keys.iter().filter(|past| past.name == key.name);
    let namespaces: BTreeSet<&str> = same_name.map(|past| &*past.namespace).collect();
    match Vec::from_iter(namespaces).as_slice() {
        [only] => Ok(Key::new(key.resource, only, &key.name)),
        several => Err(Status::bad_request(format!("{text:?} is known in {}: choose one with -n", names(several)))),
    }
}

// Part 3: answering a query.

/// Returns the changes that match a query.
///
/// # Errors
/// As [`resolve`] for an object or namespace without a past; 403 for a namespace in which the caller may list nothing;
/// 409 before the cluster's level has a journal.
pub fn history(view: &Inspector<'_>, query: &Query) -> Result<History, Status> {
    history_where(view, query, &|_| true)
}

/// Returns the changes that match a query, and that `is_wanted` accepts.
///
/// # Errors
/// As [`history`].
pub fn history_where(
    view: &Inspector<'_>,
    query: &Query,
    is_wanted: &dyn Fn(&Entry) -> bool,
) -> Result<History, Status> {
    require_level(view)?;
    let journal = view.state.journal();
    let namespace = query.namespace.as_deref().filter(|name| !name.is_empty());
    let key = match &query.object {
        Some(text) => Some(locate(view, text, namespace, |_| true)?),
        None => None,
    };
    let is_listing = key.is_none();
    let partial = is_listing && is_partly_hidden(view, namespace)?;

    let newest_first: Box<dyn Iterator<Item = &Arc<Entry>>> = match &key {
        Some(key) => Box::new(journal.of(key).rev()),
        None => {
            let is_in_namespace = |entry: &&Arc<Entry>| namespace.is_none_or(|name| *entry.key.namespace == *name);
            Box::new(journal.entries().rev().filter(is_in_namespace))
        }
    };

    let mut later_deletions = BTreeSet::new();
    let matching = newest_first
        .map(Arc::<Entry>::as_ref)
        .filter(|&entry| is_recent(view, entry, query) && is_readable(view, entry, is_listing))
        .filter(|&entry| !is_misleading_creation(view, entry, &mut later_deletions) && is_wanted(entry));
    let (changes, more) = newest_changes(view, query, matching);

    // A namespace that neither exists nor has a past is probably misspelled. `locate` then fails with similar names.
    if let Some(name) = namespace
        && changes.is_empty()
        && view.get("namespaces", "", name).is_missing()
    {
        locate(view, &format!("namespace/{name}"), None, |_| true)?;
    }

    let begins = journal.entries().next().map(|entry| time_of(entry));
    Ok(History { begins, changes, more, partial })
}

/// Returns as many changes as the query asks for, the oldest first, and whether there are more.
fn newest_changes<'e>(
    view: &Inspector<'_>,
    query: &Query,
    newest_first: impl Iterator<Item = &'e Entry>,
) -> (Vec<Change>, bool) {
    let mut changes = Vec::new();
    let mut has_more = false;
    let mut diff_bytes_left = DIFFED_BYTES_MAX;
    for entry in newest_first {
        if changes.len() == query.limit.min(CHANGES_MAX) {
            has_more = true;
            break;
        }
        let has_diff = query.diffs && entry.verb == Verb::Changed;
        let diff = if has_diff { diff_of(view, entry, &mut diff_bytes_left) } else { Vec::new() };
        changes.push(to_change(view, entry, diff));
    }
    changes.reverse();
    (changes, has_more)
}

/// Whether an entry would look like the creation of the present object, but is that of an earlier one.
///
/// For example, `web` was created, deleted, and created again. The journal keeps the first creation of a name
/// (`is_first`) for longer than other entries, so it may have dropped the deletion. That creation is then hidden.
///
/// Entries must be passed newest first, because this function collects the deletions it sees in `later_deletions`.
fn is_misleading_creation<'e>(view: &Inspector<'_>, entry: &'e Entry, later_deletions: &mut BTreeSet<&'e Key>) -> bool {
    if entry.verb == Verb::Deleted {
        later_deletions.insert(&entry.key);
    }
    entry.is_first && !later_deletions.contains(&entry.key) && was_created_again(view, entry)
}

/// Whether an entry is within the time that the query asks for.
fn is_recent(view: &Inspector<'_>, entry: &Entry, query: &Query) -> bool {
    let age_seconds = u64::try_from(view.seconds_since(Some(time_of(entry)))).unwrap_or(0);
    query.since_seconds.is_none_or(|seconds| age_seconds <= seconds)
}

/// Whether the object that now has the entry's key was created after the entry.
fn was_created_again(view: &Inspector<'_>, entry: &Entry) -> bool {
    view.state.get(&entry.key).is_some_and(|stored| stored.created > entry.revision)
}

/// Returns the diff of an entry, or one line that says why there is none. Subtracts the objects' size from `bytes_left`.
fn diff_of(view: &Inspector<'_>, entry: &Entry, bytes_left: &mut usize) -> Vec<String> {
    let bytes: usize = entry.before.iter().chain(&entry.after).map(|object| object.size()).sum();
    if bytes > *bytes_left {
        return vec!["… (not shown: ask for fewer changes)".to_owned()];
    }
    *bytes_left -= bytes;

    let before = content(view, entry, entry.before.as_ref());
    let after = content(view, entry, entry.after.as_ref());
    match (before, after) {
        (Some(before), Some(after)) => diff::between(&before, &after),
        _ => vec!["… (the content of a Secret is kept for a day at most)".to_owned()],
    }
}

fn to_change(view: &Inspector<'_>, entry: &Entry, diff: Vec<String>) -> Change {
    Change {
        revision: entry.revision.0,
        time: time_of(entry),
        object: view.name(&entry.key),
        verb: entry.verb,
        user: printable(&entry.user),
        manager: printable(&entry.manager),
        cascade: entry.is_cascade,
        diff,
    }
}

/// Whether the caller may list only some of the kinds in a namespace, or in the cluster. Fails for a namespace in which
/// the caller may list none.
fn is_partly_hidden(view: &Inspector<'_>, namespace: Option<&str>) -> Result<bool, Status> {
    let kinds = view.kinds().filter(|kind| kind.namespaced || namespace.is_none());
    let listable: Vec<bool> =
        kinds.map(|kind| view.may_list(kind.resource().as_str(), namespace.unwrap_or_default())).collect();
    if let Some(name) = namespace
        && !listable.contains(&true)
    {
        let message = format!(
            "Your roles allow listing nothing in namespace {name}: check its name, or ask an administrator for a role in it."
        );
        return Err(Status::new(403, "Forbidden", printable(&message)));
    }
    Ok(listable.contains(&false))
}

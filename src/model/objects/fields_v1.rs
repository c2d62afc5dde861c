//! Sets of field paths, as in `metadata.managedFields[].fieldsV1`.
//!
//! A path is a list of steps. Each step is kept as FieldsV1 spells it: `f:NAME` (a field), `k:{…}` (a list element by
//! its keys), `v:…` (an element of a set by its value), `i:N` (a list element by its position). The format is
//! upstream's (`structured-merge-diff/fieldpath`).
//!
//! A set is kept in that format, so a write visits only the paths that it changes. An empty object under a step is a
//! member without paths below it; a member with paths below it has the key `.`.

use serde_json::{Map, Value};

/// Deepest nesting of a set: that of the deepest object. It bounds the recursion.
const DEPTH_MAX: usize = crate::canonical::DEPTH_MAX;

/// One step of a path, in its FieldsV1 spelling.
pub type Step = String;

/// The step to a field of an object.
pub fn field_step(name: &str) -> Step {
    ["f:", name].concat()
}

/// The step to a list element by its key fields.
pub fn key_step(keys: &Map<String, Value>) -> Step {
    // `Map` is sorted, so equal keys spell equally.
    let mut step = Vec::with_capacity(64);
    step.extend_from_slice(b"k:");
    // Writing a map of values to memory cannot fail, and yields UTF-8.
    let _ = serde_json::to_writer(&mut step, keys);
    String::from_utf8(step).unwrap_or_default()
}

/// The step to an element of a set.
pub fn value_step(value: &Value) -> Step {
    format!("v:{value}")
}

/// The key that marks a node with children as a member.
const MEMBER: &str = ".";

type Tree = Map<String, Value>;

/// A set of field paths: a tree in which a node may be a member itself, have members below it, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldSet(Tree);

/// A node of a [`FieldSet`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Node<'a>(&'a Tree);

impl<'a> Node<'a> {
    /// Whether the path to this node is in the set. Meaningless for the root.
    pub(crate) fn is_member(self) -> bool {
        self.0.is_empty() || self.0.contains_key(MEMBER)
    }

    pub(crate) fn child(self, step: &str) -> Option<Self> {
        self.0.get(step)?.as_object().map(Self)
    }

    pub(crate) fn children(self) -> impl Iterator<Item = (&'a Step, Self)> {
        let children = self.0.iter().filter(|(step, _)| *step != MEMBER);
        children.filter_map(|(step, below)| Some((step, Self(below.as_object()?))))
    }

    fn intersection(self, other: Self) -> FieldSet {
        let mut common = FieldSet::default();
        for (step, child) in self.children() {
            if let Some(other) = other.child(step) {
                common.put(step.clone(), child.is_member() && other.is_member(), child.intersection(other));
            }
        }
        common
    }

    fn walk(self, prefix: &mut Vec<Step>, paths: &mut Vec<Vec<Step>>) {
        for (step, _) in self.children().filter(|(_, child)| child.is_member()) {
            paths.push(prefix.iter().chain([step]).cloned().collect());
        }
        for (step, child) in self.children() {
            prefix.push(step.clone());
            child.walk(prefix, paths);
            prefix.pop();
        }
    }
}

impl FieldSet {
    /// The set of one path; empty for the empty path.
    pub fn of(path: &[Step]) -> Self {
        let mut set = Self::default();
        if let [first, rest @ ..] = path {
            set.put(first.clone(), rest.is_empty(), Self::of(rest));
        }
        set
    }

    pub(crate) fn root(&self) -> Node<'_> {
        Node(&self.0)
    }

    /// Whether no path is in the set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds one path.
    pub fn insert(&mut self, path: &[Step]) {
        self.extend(Self::of(path));
    }

    /// Whether exactly this path is in the set.
    pub fn has(&self, path: &[Step]) -> bool {
        !path.is_empty()
            && path.iter().try_fold(self.root(), |node, step| node.child(step)).is_some_and(Node::is_member)
    }

    /// Sets a step: whether it is a member, and the paths below it. With neither, the set is unchanged.
    pub(crate) fn put(&mut self, step: Step, is_member: bool, mut below: Self) {
        if is_member && !below.is_empty() {
            mark_member(&mut below.0);
        }
        if is_member || !below.is_empty() {
            self.0.insert(step, below.into_value());
        }
    }

    /// Paths in either set.
    pub fn union(mut self, other: Self) -> Self {
        self.extend(other);
        self
    }

    /// Adds all paths of another set.
    pub fn extend(&mut self, other: Self) {
        extend(&mut self.0, other.0);
    }

    /// Paths in both sets.
    pub fn intersection(&self, other: &Self) -> Self {
        self.root().intersection(other.root())
    }

    /// Paths in this set but not in the other; a path does not take the paths below it along.
    pub fn difference(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.subtract(other);
        rest
    }

    /// Removes the paths of another set, as [`Self::difference`] does in a copy.
    pub(crate) fn subtract(&mut self, other: &Self) {
        subtract(&mut self.0, &other.0);
    }

    /// Removes a top-level step with all paths below it, and returns them as a set.
    pub(crate) fn split_off(&mut self, step: &str) -> Self {
        Self(self.0.remove_entry(step).into_iter().collect())
    }

    /// Removes the path of a top-level step, and those fields below it whose names match, with all their paths.
    pub(crate) fn remove_with_fields(&mut self, step: &str, matches: impl Fn(&str) -> bool) {
        let Some(Value::Object(below)) = self.0.get_mut(step) else { return };
        below.retain(|step, _| step.strip_prefix("f:").is_some_and(|name| !matches(name)));
        if below.is_empty() {
            self.0.remove(step);
        }
    }

    /// All paths as lists of steps, parents before children.
    pub fn paths(&self) -> Vec<Vec<Step>> {
        let mut paths = Vec::new();
        self.root().walk(&mut Vec::new(), &mut paths);
        paths
    }

    /// The FieldsV1 object.
    pub fn into_value(self) -> Value {
        Value::Object(self.0)
    }

    /// The reverse of [`Self::into_value`], for a stored set: it was normalized when it was written.
    pub(crate) fn from_stored(value: Value) -> Option<Self> {
        if let Value::Object(tree) = value { Some(Self(tree)) } else { None }
    }

    /// Decodes and normalizes a FieldsV1 object.
    ///
    /// # Errors
    /// A message for a value that is no such object: a value of another type, a step without a colon, or a key that is
    /// not JSON. Steps of unknown kind are skipped, as upstream does for those of later versions.
    pub fn decode(value: &Value) -> Result<FieldSet, String> {
        decode(value, 0)
    }
}

fn mark_member(node: &mut Tree) {
    node.insert(MEMBER.into(), Value::Object(Map::new()));
}

fn extend(tree: &mut Tree, other: Tree) {
    for (step, added) in other {
        match (tree.get_mut(&step), added) {
            (Some(Value::Object(node)), Value::Object(added)) => {
                if node.is_empty() != added.is_empty() {
                    mark_member(node);
                }
                extend(node, added);
            }
            (_, added) => drop(tree.insert(step, added)),
        }
    }
}

/// Walks the smaller of the two: there may be many small entries and a large change, or the reverse.
fn subtract(tree: &mut Tree, other: &Tree) {
    if tree.len() <= other.len() {
        return tree.retain(|step, node| other.get(step).is_none_or(|other| subtract_node(node, other)));
    }
    for (step, other) in other {
        if tree.get_mut(step).is_some_and(|node| !subtract_node(node, other)) {
            tree.remove(step);
        }
    }
}

/// Returns whether anything remains of the node.
fn subtract_node(node: &mut Value, other: &Value) -> bool {
    let (Value::Object(node), Value::Object(other)) = (node, other) else { return false };
    if node.is_empty() {
        return !Node(other).is_member();
    }
    if other.is_empty() {
        node.remove(MEMBER);
    }
    subtract(node, other);
    let remains = !node.is_empty();
    if node.len() == 1 {
        node.remove(MEMBER);
    }
    remains
}

fn decode(value: &Value, depth: usize) -> Result<FieldSet, String> {
    if depth > DEPTH_MAX {
        return Err(format!("fields nest deeper than {DEPTH_MAX}"));
    }
    let Value::Object(map) = value else {
        return Err(format!("expected an object of fields, got {}", kind_of(value)));
    };
    let mut set = FieldSet::default();
    for (text, below) in map {
        if text == MEMBER {
            // Membership of the node itself, which its parent records.
            continue;
        }
        let Some(step) = step(text)? else { continue };
        let child = decode(below, depth + 1)?;
        set.put(step, child.is_empty() || below.get(MEMBER).is_some(), child);
    }
    Ok(set)
}

/// Normalizes a step to what [`key_step`] and [`value_step`] write.
fn step(text: &str) -> Result<Option<Step>, String> {
    let mut letters = text.chars();
    let kind = letters.next();
    if letters.next() != Some(':') {
        return Err(format!("missing colon: {text}"));
    }
    let rest = letters.as_str();
    let json = || crate::json::parse(rest.as_bytes()).map_err(|error| format!("bad path element {text}: {error}"));
    Ok(match kind {
        Some('f') => Some(text.to_owned()),
        Some('k') if is_plain_key(rest) => Some(text.to_owned()),
        Some('k') => match json()? {
            Value::Object(keys) => Some(key_step(&keys)),
            other => return Err(format!("bad path element {text}: keys are {}", kind_of(&other))),
        },
        Some('v') => Some(value_step(&json()?)),
        Some('i') => {
            rest.parse::<i64>().map_err(|error| format!("bad path element {text}: {error}"))?;
            Some(text.to_owned())
        }
        _ => None,
    })
}

/// Whether the text is an object of one string without escapes, as `{"name":"web"}`, which has only this spelling.
fn is_plain_key(text: &str) -> bool {
    let is_plain = |part: &str| part.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\');
    let inner = text.strip_prefix("{\"").and_then(|rest| rest.strip_suffix("\"}"));
    let parts = inner.and_then(|inner| inner.split_once('"'));
    parts.is_some_and(|(name, rest)| is_plain(name) && rest.strip_prefix(":\"").is_some_and(is_plain))
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// A path as upstream writes it in messages: `.spec.containers[name="a"].image`, `.metadata.finalizers[="x"]`.
pub fn show(path: &[Step]) -> String {
    let mut text = String::new();
    for step in path {
        let Some((kind, rest)) = step.split_once(':') else { continue };
        match kind {
            "f" => {
                text.push('.');
                text.push_str(rest);
            }
            "k" => {
                let keys: Map<String, Value> = serde_json::from_str(rest).unwrap_or_default();
                let shown: Vec<String> = keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
                text.push_str(&format!("[{}]", shown.join(",")));
            }
            "v" => text.push_str(&format!("[={rest}]")),
            _ => text.push_str(&format!("[{rest}]")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde_json::json;

    use super::*;
    use crate::property_tests::pick;

    #[test]
    fn invalid_fields_v1_is_rejected() {
        let mut deep = json!({});
        for _ in 0..DEPTH_MAX + 2 {
            deep = json!({ "f:a": deep });
        }
        for (bad, reason) in [
            (json!([]), "expected an object"),
            (json!({"f:a": 1}), "expected an object"),
            (json!({"f": {}}), "missing colon"),
            (json!({"": {}}), "missing colon"),
            (json!({"spec": {}}), "missing colon"),
            (json!({"k:{": {}}), "bad path element"),
            (json!({"k:[]": {}}), "bad path element"),
            (json!({"v:x": {}}), "bad path element"),
            (json!({"i:x": {}}), "bad path element"),
            (deep, "deeper"),
        ] {
            let error = FieldSet::decode(&bad).unwrap_err();
            assert!(error.contains(reason), "{bad}: {error}");
        }
    }

    #[test]
    fn field_sets_round_trip_through_fields_v1() {
        for value in [
            json!({}),
            json!({"f:data": {}}),
            json!({"f:data": {".": {}, "f:a": {}}}),
            json!({"f:metadata": {"f:labels": {"f:app": {}}}}),
            json!({"f:spec": {"f:containers": {"k:{\"name\":\"a\"}": {".": {}, "f:image": {},
                "f:ports": {".": {}, "k:{\"containerPort\":80,\"protocol\":\"TCP\"}": {".": {}, "f:containerPort": {}}}}}}}),
            json!({"f:metadata": {"f:finalizers": {".": {}, "v:\"x/y\"": {}}}}),
            json!({"f:items": {"i:0": {}}}),
        ] {
            let set = FieldSet::decode(&value).unwrap();
            assert_eq!(set.into_value(), value);
        }
        // Steps of kinds that only a later version knows vanish; keys come into one spelling.
        let set = FieldSet::decode(&json!({"z:new": {}, "k:{\"b\": 1, \"a\": 2}": {}})).unwrap();
        assert_eq!(set.into_value(), json!({"k:{\"a\":2,\"b\":1}": {}}));
    }

    #[test]
    fn keys_on_the_fast_path_are_unchanged_by_json_reserialization() {
        let mut random = StdRng::seed_from_u64(1);
        let parts = ["a", "é", " ", "\"", "\\", "\\u0061", ":", ",", "\n", "\u{7f}", "}", "\":\"", "\",\""];
        let mut plain = 0;
        for _ in 0..5_000 {
            let mut word = || (0..random.random_range(0..3)).map(|_| pick(&mut random, &parts)).collect::<String>();
            let text = format!("{{\"{}\":\"{}\"}}", word(), word());
            if is_plain_key(&text) {
                assert_eq!(crate::json::parse(text.as_bytes()).unwrap().to_string(), text);
                plain += 1;
            }
        }
        assert!(plain > 500, "{plain}");
    }

    #[test]
    fn set_operations_equal_those_on_plain_sets_of_paths() {
        type Paths = std::collections::BTreeSet<Vec<Step>>;
        let mut random = StdRng::seed_from_u64(2);
        let mut some = || {
            let (mut set, mut paths) = (FieldSet::default(), Paths::new());
            for _ in 0..random.random_range(0..10) {
                let length = random.random_range(1..4);
                let path: Vec<Step> = (0..length).map(|_| field_step(pick(&mut random, &["a", "b"]))).collect();
                set.insert(&path);
                paths.insert(path);
            }
            (set, paths)
        };
        for _ in 0..2_000 {
            let ((a, of_a), (b, of_b)) = (some(), some());
            assert!(of_b.iter().all(|path| a.has(path) == of_a.contains(path)));
            for (set, expected) in
                [(a.difference(&b), &of_a - &of_b), (a.intersection(&b), &of_a & &of_b), (a.union(b), &of_a | &of_b)]
            {
                assert_eq!(Paths::from_iter(set.paths()), expected);
                assert_eq!(FieldSet::decode(&set.clone().into_value()), Ok(set), "not normalized");
            }
        }
    }

    #[test]
    fn paths_are_formatted_like_upstream() {
        let set = FieldSet::decode(&json!({"f:spec": {"f:containers": {"k:{\"name\":\"a\"}": {"f:image": {}}}},
            "f:metadata": {"f:finalizers": {"v:\"x\"": {}}}, "f:l": {"i:3": {}}}))
        .unwrap();
        let shown: Vec<String> = set.paths().iter().map(|path| show(path)).collect();
        assert_eq!(shown, [".l[3]", ".metadata.finalizers[=\"x\"]", ".spec.containers[name=\"a\"].image"]);
    }
}

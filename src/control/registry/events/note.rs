//! Notes and the Event objects made of them. Pure.

use std::borrow::Cow;

use jiff::Timestamp;
use objects::object::FieldValues;
use objects::{IndexedMeta, Key, Object, time};
use serde::Serializer;
use serde_json::{Value, json};
use state::Stored;

/// Length of an event's message in bytes: upstream's validation allows 1024.
const MESSAGE_MAX: usize = 1024;
/// Length of the name of an event before its hash; the whole stays below the 253 of a DNS subdomain.
const NAME_MAX: usize = 230;

/// Reference to the object that a note is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Regarding {
    /// API version of the object, as `apps/v1`.
    pub api_version: String,
    /// Its kind.
    pub kind: String,
    /// Its namespace; empty for cluster-scoped kinds, whose events lie in `default`.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
}

impl Regarding {
    /// A reference to the object in `stored`.
    pub fn of(stored: &Stored) -> Self {
        let kind = crate::kind_of(stored).ok();
        Self {
            api_version: kind.as_ref().map(|kind| kind.api_version()).unwrap_or_default(),
            kind: kind.map(|kind| kind.kind.clone()).unwrap_or_default(),
            namespace: stored.key.namespace.to_string(),
            name: stored.key.name.to_string(),
            uid: stored.meta().uid.to_string(),
        }
    }
}

/// A note about an object, from which an Event object is made.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Note {
    /// Which object.
    pub regarding: Regarding,
    /// Whether the type is `Warning` instead of `Normal`.
    pub warning: bool,
    /// The reason, as one word in camel case.
    pub reason: String,
    /// The message.
    pub message: String,
    /// The reporting component, as `deployment-controller`.
    pub component: &'static str,
}

impl Note {
    /// Key of the note's Event object. Equal notes share one, which counts them.
    pub fn key(&self) -> Key {
        let regarding = &self.regarding;
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let kind = self.event_type();
        for part in
            [&*regarding.uid, &*regarding.name, &*regarding.kind, &*self.reason, &*self.message, self.component, kind]
        {
            // FNV-1a; the zero byte keeps "ab","c" apart from "a","bc".
            for byte in part.bytes().chain([0]) {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
            }
        }
        let name = cut(&regarding.name, NAME_MAX);
        Key::new("events", self.namespace(), &format!("{name}.{hash:016x}"))
    }

    fn event_type(&self) -> &'static str {
        if self.warning { "Warning" } else { "Normal" }
    }

    /// The namespace of the note's event.
    pub fn namespace(&self) -> &str {
        if self.regarding.namespace.is_empty() { "default" } else { &self.regarding.namespace }
    }

    /// The Event object after `times` more notes, the last at `now`; `known` is the present object. `uid` is for a new
    /// one.
    pub fn event(&self, known: Option<&Value>, times: i64, now: Timestamp, uid: &str) -> Value {
        let at = time::format(now);
        if let Some(known) = known {
            let mut event = known.clone();
            let before = event["count"].as_i64().unwrap_or(1);
            event["count"] = json!(before.saturating_add(times).min(i64::from(i32::MAX)));
            event["lastTimestamp"] = json!(at);
            return event;
        }
        let regarding = &self.regarding;
        let key = self.key();
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": &*key.name, "namespace": &*key.namespace, "uid": uid, "creationTimestamp": at},
            "involvedObject": {
                "apiVersion": regarding.api_version,
                "kind": regarding.kind,
                "namespace": regarding.namespace,
                "name": regarding.name,
                "uid": regarding.uid,
            },
            "type": self.event_type(),
            "reason": self.reason,
            "message": cut(&self.message, MESSAGE_MAX),
            "source": {"component": self.component},
            "reportingComponent": self.component,
            "reportingInstance": "",
            "firstTimestamp": at,
            "lastTimestamp": at,
            "count": times,
        })
    }

    /// The stored form of a new [event](Self::event), serialized without building a value. `key` is [`Self::key`], `times`
    /// is positive, and `at` is the formatted time.
    pub(super) fn new_object(&self, key: &Key, times: i64, at: &str, uid: &str) -> Result<Object, objects::Error> {
        let regarding = &self.regarding;
        // In the order of the kind's selectable fields.
        let selectable: [(&str, &str); 9] = [
            ("involvedObject.kind", regarding.kind.as_str()),
            ("involvedObject.namespace", regarding.namespace.as_str()),
            ("involvedObject.name", regarding.name.as_str()),
            ("involvedObject.uid", regarding.uid.as_str()),
            ("involvedObject.apiVersion", regarding.api_version.as_str()),
            ("reason", self.reason.as_str()),
            ("reportingComponent", self.component),
            ("source", self.component),
            ("type", self.event_type()),
        ];
        let mut fields = Vec::from(selectable.map(|(path, text)| (path, Cow::Borrowed(text))));
        fields.retain(|(path, text)| *path == "reportingComponent" || *path == "source" || !text.is_empty());
        // The canonical form has sorted keys and omits empty strings, except those about the reporter.
        let involved = [
            ("apiVersion", regarding.api_version.as_str()),
            ("kind", regarding.kind.as_str()),
            ("name", regarding.name.as_str()),
            ("namespace", regarding.namespace.as_str()),
            ("uid", regarding.uid.as_str()),
        ];
        let metadata = [("creationTimestamp", at), ("name", &*key.name), ("namespace", &*key.namespace), ("uid", uid)];
        let source = [("component", self.component)];
        let members = [
            ("apiVersion", Member::Text("v1")),
            ("count", Member::Number(times)),
            ("firstTimestamp", Member::Text(at)),
            ("involvedObject", Member::Map(&involved)),
            ("kind", Member::Text("Event")),
            ("lastTimestamp", Member::Text(at)),
            ("message", Member::Text(cut(&self.message, MESSAGE_MAX))),
            ("metadata", Member::Map(&metadata)),
            ("reason", Member::Text(&self.reason)),
            ("reportingComponent", Member::Text(self.component)),
            ("reportingInstance", Member::Text("")),
            ("source", Member::Map(&source)),
            ("type", Member::Text(self.event_type())),
        ];
        let members = members
            .into_iter()
            .filter(|(key, member)| key.starts_with("reporting") || !matches!(member, Member::Text("")));
        let meta = IndexedMeta { uid: uid.into(), fields: FieldValues::new(&fields), ..IndexedMeta::default() };
        Object::assemble(meta, members, |out, _, member| match member {
            Member::Text(text) => serde_json::to_writer(out, text),
            Member::Number(number) => serde_json::to_writer(out, &number),
            Member::Map(pairs) => {
                let present = pairs.iter().copied().filter(|(_, text)| !text.is_empty());
                serde_json::Serializer::new(out).collect_map(present)
            }
        })
    }
}

/// The value of a top-level field of an Event.
enum Member<'a> {
    Text(&'a str),
    Number(i64),
    Map(&'a [(&'a str, &'a str)]),
}

/// The longest head of `text` with at most `max` bytes that ends at a character.
fn cut(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn note(name: &str, message: &str) -> Note {
        let regarding = Regarding {
            api_version: "v1".into(),
            kind: "Pod".into(),
            namespace: "default".into(),
            name: name.into(),
            uid: format!("uid-{name}"),
        };
        Note { regarding, warning: true, reason: "FailedScheduling".into(), message: message.into(), component: "test" }
    }

    #[test]
    fn identical_events_are_aggregated_and_counted() {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let first = note("a", "m").event(None, 1, now, "u");
        assert_eq!((&first["count"], &first["type"]), (&json!(1), &json!("Warning")));
        let later = Timestamp::from_second(1_800_000_060).unwrap();
        let second = note("a", "m").event(Some(&first), 2, later, "other");
        assert_eq!(second["count"], 3);
        assert_eq!(second["firstTimestamp"], first["firstTimestamp"]);
        assert_eq!(second["lastTimestamp"], "2027-01-15T08:01:00Z");
        assert_eq!(second["metadata"], first["metadata"]);
        assert_ne!(note("a", "m").key(), note("a", "n").key());
        assert_ne!(note("a", "m").key(), note("b", "m").key());
    }

    #[test]
    fn directly_serialized_event_equals_the_canonical_form_of_its_value() {
        let (kind, now) = (objects::kind::by_kind("v1", "Event").unwrap(), Timestamp::UNIX_EPOCH);
        let mut sparse = Note { warning: false, reason: String::new(), component: "", ..note("a", "") };
        sparse.regarding.namespace.clear();
        sparse.regarding.api_version.clear();
        for note in [note("a", "say \"m\"\n"), note(&"ä".repeat(200), &"ö".repeat(2000)), sparse] {
            let mut value = note.event(None, 3, now, "u");
            objects::canonical::canonicalize(kind, &mut value).unwrap();
            let direct = note.new_object(&note.key(), 3, &time::format(now), "u").unwrap();
            assert_eq!(direct, Object::new(kind, &value).unwrap());
        }
    }

    #[test]
    fn long_names_and_messages_are_truncated_at_character_boundaries() {
        let long = note(&"ä".repeat(200), &"ö".repeat(2000));
        let event = long.event(None, 1, Timestamp::UNIX_EPOCH, "u");
        assert!(event["message"].as_str().unwrap().len() <= MESSAGE_MAX);
        assert!(long.key().name.len() <= 253);
    }
}

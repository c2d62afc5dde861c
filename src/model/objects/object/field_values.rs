//! The values of an object's selectable fields, packed into two allocations. They are encoded as a list of pairs of path
//! and value.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The paths of pods and Events, the most numerous objects. Their positions are used only in memory.
const COMMON_PATHS: &[&str] = &[
    "spec.nodeName",
    "spec.restartPolicy",
    "spec.schedulerName",
    "spec.serviceAccountName",
    "status.phase",
    "status.podIP",
    "involvedObject.kind",
    "involvedObject.namespace",
    "involvedObject.name",
    "involvedObject.uid",
    "involvedObject.apiVersion",
    "involvedObject.resourceVersion",
    "involvedObject.fieldPath",
    "reason",
    "reportingComponent",
    "source",
    "type",
];

/// Values by dotted path, in the order in which they were given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldValues {
    /// For each field its path, unless that is a common one, and then its value.
    text: Box<str>,
    spans: Box<[Span]>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Span {
    /// A position in [`COMMON_PATHS`], or the length of that list plus the length of the path.
    path: usize,
    value_len: usize,
}

/// A string that borrows from the decoder's input where possible.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl FieldValues {
    /// Packs pairs of path and value.
    pub fn new(pairs: &[(&str, Cow<'_, str>)]) -> Self {
        let mut pieces: Vec<&str> = Vec::with_capacity(2 * pairs.len());
        let mut spans = Vec::with_capacity(pairs.len());
        for (path, value) in pairs {
            let common = COMMON_PATHS.iter().position(|common| common == path);
            if common.is_none() {
                pieces.push(path);
            }
            pieces.push(value);
            spans.push(Span { path: common.unwrap_or(COMMON_PATHS.len() + path.len()), value_len: value.len() });
        }
        Self { text: pieces.concat().into_boxed_str(), spans: spans.into_boxed_slice() }
    }

    pub(super) fn get(&self, path: &str) -> Option<&str> {
        self.pairs().find(|(known, _)| *known == path).map(|(_, value)| value)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut rest: &str = &self.text;
        self.spans.iter().map(move |span| {
            let (path, after_path) = match COMMON_PATHS.get(span.path) {
                Some(common) => (*common, rest),
                None => rest.split_at(span.path - COMMON_PATHS.len()),
            };
            let (value, after_value) = after_path.split_at(span.value_len);
            rest = after_value;
            (path, value)
        })
    }
}

impl Serialize for FieldValues {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.pairs())
    }
}

impl<'de> Deserialize<'de> for FieldValues {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = Vec::<(Text<'de>, Text<'de>)>::deserialize(deserializer)?;
        let pairs: Vec<(&str, Cow<'_, str>)> =
            texts.iter().map(|(path, value)| (&*path.0, Cow::Borrowed(&*value.0))).collect();
        Ok(Self::new(&pairs))
    }
}

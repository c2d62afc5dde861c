//! Filters of watches, and the topics by which a change finds the watches that it concerns.

use std::sync::Arc;

use state::{Event, Stored, Term};

/// A hash of a namespace, a property, or both. Topics can collide, so watches check [`Filter::concerns`].
pub(crate) type Topic = u64;

/// Selects objects by namespace and by one property. The default selects all objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// The namespace; empty for all.
    pub namespace: Arc<str>,
    /// What the objects must have.
    pub property: Property,
}

/// A property that a [`Filter`] requires.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Property {
    /// Any object.
    #[default]
    Any,
    /// This name.
    Name(String),
    /// This value in a field that the state indexes (see [`Term::field`]).
    Field(&'static str, String),
    /// A label with this key and one of these values.
    Label(String, Vec<String>),
}

impl Filter {
    /// Whether the object matches before or after a change.
    pub(crate) fn concerns(&self, event: &Event) -> bool {
        self.matches(&event.current) || event.previous.as_ref().is_some_and(|previous| self.matches(previous))
    }

    fn matches(&self, stored: &Stored) -> bool {
        (self.namespace.is_empty() || stored.key.namespace == self.namespace)
            && match &self.property {
                Property::Any => true,
                Property::Name(name) => *stored.key.name == **name,
                Property::Field(path, value) => stored.meta().field(path) == value.as_str(),
                Property::Label(key, values) => {
                    stored.meta().label(key).is_some_and(|found| values.iter().any(|value| value == found))
                }
            }
    }

    /// The topics to subscribe to; `None` when the filter selects all objects.
    pub(crate) fn topics(&self) -> Option<Vec<Topic>> {
        let scope = namespace_topic(&self.namespace);
        Some(match &self.property {
            Property::Any if self.namespace.is_empty() => return None,
            Property::Any => vec![scope],
            Property::Name(name) => vec![scope ^ name_topic(name)],
            Property::Field(path, value) => vec![scope ^ Term::Field(path, value).digest()],
            Property::Label(key, values) => {
                values.iter().map(|value| scope ^ Term::Label(key, value).digest()).collect()
            }
        })
    }
}

/// Calls `visit` with the topic of every filter that a change can concern, with some of them twice.
pub(crate) fn for_each_topic(event: &Event, mut visit: impl FnMut(Topic)) {
    let (key, current) = (event.key(), &*event.current);
    let scope = namespace_topic(&key.namespace);
    let previous = event.previous.as_deref().filter(|previous| !Term::all_of(previous).eq(Term::all_of(current)));
    let terms = Term::all_of(current).chain(previous.into_iter().flat_map(Term::all_of));
    for topic in terms.map(|term| term.digest()).chain([name_topic(&key.name)]) {
        visit(topic);
        if !key.namespace.is_empty() {
            visit(scope ^ topic);
        }
    }
    visit(scope);
}

fn namespace_topic(namespace: &str) -> Topic {
    if namespace.is_empty() { 0 } else { Term::Field("metadata.namespace", namespace).digest() }
}

fn name_topic(name: &str) -> Topic {
    Term::Field("metadata.name", name).digest()
}

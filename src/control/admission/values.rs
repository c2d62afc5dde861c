//! Objects of the state as JSON values, and parts of such values.

use std::sync::Arc;

use serde_json::Value;
use state::{State, Stored};
use views::View;

/// The objects of a resource as values; unreadable ones are skipped.
pub(crate) fn objects_in<'a>(
    state: &'a State,
    resource: &str,
    namespace: &str,
) -> impl Iterator<Item = Value> + use<'a> {
    state.list_in(&resource.into(), namespace).filter_map(|stored| value_of(stored))
}

/// The CustomResourceDefinitions of a group as values. Their names end with the group, so no others are decoded.
pub(crate) fn definitions_of<'a>(state: &'a State, group: &'a str) -> impl Iterator<Item = Value> + use<'a> {
    let all = state.list_in(&"customresourcedefinitions.apiextensions.k8s.io".into(), "");
    let own = all.filter(move |stored| stored.key.name.split_once('.').is_some_and(|(_, of)| of == group));
    own.filter_map(|stored| value_of(stored))
}

/// A stored object as a value.
pub(crate) fn value_of(stored: &Stored) -> Option<Value> {
    objects::json::parse(&stored.content().ok()?.bytes()).ok()
}

/// A stored object as `T`, decoded once per revision. For the few objects that every request reads: policies, webhook
/// configurations and classes.
pub(crate) fn cached<T: View + Send + Sync + 'static>(stored: &Stored) -> Option<Arc<T>> {
    struct Cached<T>(Option<Arc<T>>);
    stored.summary(|stored| Cached(stored.decode::<T>().ok().map(Arc::new))).0.clone()
}

/// A cluster-scoped object, by resource and name.
pub(crate) fn cluster_object(state: &State, resource: &str, name: &str) -> Option<Value> {
    state.get(&objects::Key::new(resource, "", name)).and_then(|stored| value_of(stored))
}

/// The elements of a list; none for other values.
pub(crate) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The text of a string; empty for other values.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

/// Several messages as upstream joins them.
pub(crate) fn join_messages(messages: &[String]) -> String {
    match messages {
        [one] => one.clone(),
        many => format!("[{}]", many.join(", ")),
    }
}

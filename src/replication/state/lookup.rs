//! Lookups through the [index](crate::index). Their cost follows the size of the result, not of the state.

use std::sync::Arc;

use objects::selector::Labels;
use objects::{Key, Resource};

use crate::{State, Stored, Term};

impl State {
    /// Objects of all resources that have a term, in key order.
    pub fn find_all<'a>(&'a self, term: Term<'a>) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        let keys = self.index().keys(term.digest(), Arc::new(Key::new("", "", "")));
        keys.filter_map(|key| self.get(key)).filter(move |stored| term.matches(stored.meta()))
    }

    /// Objects of a resource that have a term, in list order. The empty namespace stands for all namespaces.
    pub fn find<'a, 't>(
        &'a self,
        resource: &Resource,
        namespace: &str,
        term: Term<'t>,
    ) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a, 't> {
        let start = Arc::new(Key::new(resource.clone(), namespace, ""));
        let keys = self.index().keys(term.digest(), Arc::clone(&start));
        keys.take_while(move |key| is_within(&start, key))
            .filter_map(|key| self.get(key))
            .filter(move |stored| term.matches(stored.meta()))
    }

    /// Objects of a resource that a label selector selects, in list order. The empty namespace stands for all
    /// namespaces. A selector without any `=` or `in` requirement has to scan.
    pub fn select<'a, 's>(
        &'a self,
        resource: &Resource,
        namespace: &str,
        selector: &'s Labels,
    ) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a, 's> {
        let start = Key::new(resource.clone(), namespace, "");
        let candidates = self.candidates(start.clone(), &Self::terms_of(selector));
        let possible = if selector.is_nothing() { 0 } else { usize::MAX };
        candidates
            .take(possible)
            .take_while(move |stored| is_within(&start, &stored.key))
            .filter(move |stored| selector.matches(&stored.meta().labels))
    }

    /// The groups of terms that a label selector requires, for [`State::candidates`].
    pub fn terms_of(selector: &Labels) -> Vec<Vec<Term<'_>>> {
        selector.required().map(|(key, values)| values.iter().map(|value| Term::Label(key, value)).collect()).collect()
    }

    /// Like [`State::list_from`], but skips objects that do not have at least one term of every group. It may still
    /// return a few of those, so callers apply their own filter.
    pub fn candidates<'a>(
        &'a self,
        start: Key,
        groups: &[Vec<Term<'_>>],
    ) -> Box<dyn Iterator<Item = &'a Arc<Stored>> + Send + 'a> {
        let groups: Vec<Vec<u64>> = groups.iter().map(|group| group.iter().map(Term::digest).collect()).collect();
        let resource = start.resource.clone();
        let keys: Box<dyn Iterator<Item = &'a Arc<Key>> + Send + 'a> = match groups.as_slice() {
            [] => return Box::new(self.list_from(start)),
            [only] if only.len() == 1 => Box::new(self.index().keys(only[0], Arc::new(start))),
            _ => {
                let mut from = Arc::new(start);
                Box::new(std::iter::from_fn(move || {
                    let key = self.index().first_in_all(&groups, &from)?;
                    from = Arc::new(Key { name: format!("{}\0", key.name).into(), ..Key::clone(key) });
                    Some(key)
                }))
            }
        };
        Box::new(keys.take_while(move |key| key.resource == resource).filter_map(|key| self.get(key)))
    }
}

/// Whether `key` is of the resource of `start`, and in its namespace if it has one.
fn is_within(start: &Key, key: &Key) -> bool {
    key.resource == start.resource && (start.namespace.is_empty() || key.namespace == start.namespace)
}

//! What has changed between two views, so that the work of a node follows the change and not the size of the cluster.
//!
//! Successive views share their unchanged objects. Comparing them looks at keys and pointers, and reads no object.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Service, View};

/// Objects of one kind, by their keys in a [`View`].
pub type Objects<T> = BTreeMap<String, Arc<T>>;

/// An object's key, and the object before and after a change.
pub type Difference<'a, T> = (&'a String, Option<&'a Arc<T>>, Option<&'a Arc<T>>);

/// The objects that are not the same in two states.
pub fn differences<'a, T>(old: &'a Objects<T>, new: &'a Objects<T>) -> Vec<Difference<'a, T>> {
    let mut found = Vec::new();
    if std::ptr::eq(old, new) {
        return found;
    }
    let mut before = old.iter().peekable();
    let mut after = new.iter().peekable();
    loop {
        let key = match (before.peek(), after.peek()) {
            (None, None) => return found,
            (Some((key, _)), None) | (None, Some((key, _))) => *key,
            (Some((one, _)), Some((other, _))) => *one.min(other),
        };
        let was = before.next_if(|(other, _)| *other == key).map(|(_, object)| object);
        let is = after.next_if(|(other, _)| *other == key).map(|(_, object)| object);
        if !matches!((was, is), (Some(was), Some(is)) if Arc::ptr_eq(was, is)) {
            found.push((key, was, is));
        }
    }
}

/// Gives a key another object, or none.
pub fn replace<T>(objects: &mut Arc<Objects<T>>, key: &str, object: Option<&Arc<T>>) {
    match object {
        Some(object) => drop(Arc::make_mut(objects).insert(key.to_owned(), Arc::clone(object))),
        None if objects.contains_key(key) => drop(Arc::make_mut(objects).remove(key)),
        None => {}
    }
}

/// The part of a view that concerns a few Services: those Services, their EndpointSlices, and all nodes.
#[derive(Debug)]
pub struct Subset {
    includes: fn(&Service) -> bool,
    /// The view of the last update.
    whole: View,
    part: View,
}

impl Subset {
    /// An empty subset for the Services that `includes` accepts.
    pub fn new(includes: fn(&Service) -> bool) -> Self {
        Self { includes, whole: View::default(), part: View::default() }
    }

    /// The subset of `view`. Only objects that changed since the last call are read, unless a Service joins or leaves
    /// the subset.
    pub fn update(&mut self, view: &View) -> &View {
        let old = std::mem::replace(&mut self.whole, view.clone());
        let View { services, slices, nodes } = &mut self.part;
        *nodes = Arc::clone(&view.nodes);

        let mut has_other_services = false;
        for (key, _, service) in differences(&old.services, &view.services) {
            let included = service.filter(|service| (self.includes)(service));
            has_other_services |= services.contains_key(key) != included.is_some();
            replace(services, key, included);
        }

        if has_other_services {
            let included = view.slices.iter().filter(|(_, slice)| services.contains_key(&slice.service));
            *slices = Arc::new(included.map(|(key, slice)| (key.clone(), Arc::clone(slice))).collect());
        } else if !services.is_empty() {
            for (key, _, slice) in differences(&old.slices, &view.slices) {
                replace(slices, key, slice.filter(|slice| services.contains_key(&slice.service)));
            }
        }
        &self.part
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::view::Slice;

    fn slice_of(service: String) -> Arc<Slice> {
        Arc::new(Slice { service, ..Slice::default() })
    }

    #[test]
    fn subset_equals_a_filter_of_the_whole_view_after_any_changes() {
        let mut random = StdRng::seed_from_u64(0);
        let mut view = View::default();
        let mut subset = Subset::new(|service| service.headless);
        for revision in 0..2_000 {
            for _ in 0..random.random_range(0..3) {
                let key = format!("n/{}", random.random_range(0..5));
                let exists = random.random_bool(0.8);
                if random.random_bool(0.2) {
                    let service =
                        Service { headless: random.random(), floating: random.random(), ..Service::default() };
                    replace(&mut view.services, &key, exists.then(|| Arc::new(service)).as_ref());
                } else {
                    let slice =
                        Slice { revision, service: format!("n/{}", random.random_range(0..5)), ..Slice::default() };
                    replace(&mut view.slices, &key, exists.then(|| Arc::new(slice)).as_ref());
                }
            }
            let mut services = Objects::clone(&view.services);
            services.retain(|_, service| service.headless);
            let mut slices = Objects::clone(&view.slices);
            slices.retain(|_, slice| services.contains_key(&slice.service));
            let part = subset.update(&view);
            assert_eq!((&*part.services, &*part.slices), (&services, &slices), "revision {revision}");
        }
    }

    #[test]
    fn change_of_another_services_slice_reads_no_service_and_leaves_the_subset_shared() {
        static READ: AtomicUsize = AtomicUsize::new(0);
        let mut view = View::default();
        for number in 0..10 {
            let key = format!("n/{number}");
            replace(&mut view.services, &key, Some(&Arc::new(Service { headless: number == 0, ..Service::default() })));
            replace(&mut view.slices, &key, Some(&slice_of(key.clone())));
        }
        let mut subset = Subset::new(|service| {
            READ.fetch_add(1, Ordering::Relaxed);
            service.headless
        });
        let before = subset.update(&view).clone();
        replace(&mut view.slices, "n/5", Some(&slice_of("n/5".to_owned())));
        assert!(subset.update(&view).shares_all(&before));
        assert_eq!(READ.load(Ordering::Relaxed), 10);
    }
}

//! An index of objects by their label selectors.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use super::labels::Labels;
use crate::Key;

/// Finds the objects whose selectors match given labels, without a scan.
#[derive(Debug, Clone, Default)]
pub struct Selectors {
    /// Each object's selector, and the buckets that hold its key.
    selectors: HashMap<Key, (Labels, Vec<u64>)>,
    /// Keys by the [`bucket`] of a label that their selector requires.
    buckets: HashMap<u64, HashSet<Key>>,
}

impl Selectors {
    /// The selector of an object.
    pub fn get(&self, key: &Key) -> Option<&Labels> {
        self.selectors.get(key).map(|(selector, _)| selector)
    }

    /// Sets or removes the selector of an object.
    pub fn set(&mut self, key: &Key, selector: Option<Labels>) {
        if self.get(key) == selector.as_ref() {
            return;
        }
        for id in self.selectors.remove(key).into_iter().flat_map(|(_, buckets)| buckets) {
            if self.buckets.get_mut(&id).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.buckets.remove(&id);
            }
        }
        let Some(selector) = selector.filter(|selector| !selector.is_nothing()) else { return };
        // One requirement is enough to find a selector. The least used one keeps labels that many selectors share, such
        // as `app.kubernetes.io/part-of`, from collecting them all.
        let choices = selector.required().map(|(label, values)| {
            values.iter().map(|value| bucket(&key.namespace, Some((label, value)))).collect::<Vec<u64>>()
        });
        let load = |ids: &Vec<u64>| ids.iter().filter_map(|id| self.buckets.get(id)).map(HashSet::len).sum::<usize>();
        let chosen = choices.min_by_key(load).unwrap_or_else(|| vec![bucket(&key.namespace, None)]);
        for id in &chosen {
            self.buckets.entry(*id).or_default().insert(key.clone());
        }
        self.selectors.insert(key.clone(), (selector, chosen));
    }

    fn candidates<'a>(
        &'a self,
        namespace: &'a str,
        labels: &'a [(Box<str>, Box<str>)],
    ) -> impl Iterator<Item = &'a Key> {
        let labels = labels.iter().map(|(key, value)| Some((&**key, &**value))).chain([None]);
        labels.filter_map(move |label| self.buckets.get(&bucket(namespace, label))).flatten()
    }

    /// The keys of the objects in a namespace whose selectors match the labels, in order.
    pub fn matching(&self, namespace: &str, labels: &[(Box<str>, Box<str>)]) -> Vec<Key> {
        if self.selectors.is_empty() {
            return Vec::new();
        }
        let matches = |key: &&Key| {
            &*key.namespace == namespace && self.selectors.get(*key).is_some_and(|(known, _)| known.matches(labels))
        };
        let mut keys: Vec<Key> = self.candidates(namespace, labels).filter(matches).cloned().collect();
        keys.sort();
        keys.dedup();
        keys
    }
}

/// The bucket of the selectors of a namespace that require a label, or that require none. Collisions only add candidates.
fn bucket(namespace: &str, label: Option<(&str, &str)>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (namespace, label).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_index_finds_what_a_scan_finds() {
        let texts = ["", "a=0", "a=1,b=0", "a in (0,1)", "a", "!b", "a!=0,b=1", "b in (1,2),a=2"];
        let mut state = 7_u64;
        let mut roll = |limit: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % limit
        };
        let (mut entries, mut all) = (Selectors::default(), BTreeMap::new());
        for _ in 0..2000 {
            let key = Key::new("services", &format!("n{}", roll(2)), &format!("s{}", roll(10)));
            let selector = texts.get(roll(10) as usize).map(|text| Labels::parse(text).unwrap());
            entries.set(&key, selector.clone());
            all.insert(key, selector);
            let labels: Vec<(Box<str>, Box<str>)> = [("a", roll(4)), ("b", roll(4))]
                .into_iter()
                .filter(|(_, value)| *value < 3)
                .map(|(key, value)| (key.into(), value.to_string().into()))
                .collect();
            let scanned = all.iter().filter(|(key, selector)| {
                &*key.namespace == "n0" && selector.as_ref().is_some_and(|selector| selector.matches(&labels))
            });
            assert_eq!(entries.matching("n0", &labels), scanned.map(|(key, _)| key.clone()).collect::<Vec<_>>());
        }
        all.keys().for_each(|key| entries.set(key, None));
        assert!(entries.buckets.is_empty() && entries.selectors.is_empty());
    }

    #[test]
    fn label_shared_by_all_selectors_does_not_make_them_all_candidates() {
        let mut entries = Selectors::default();
        for index in 0..100 {
            let selector = Labels::parse(&format!("app=shop,instance=i{index}")).unwrap();
            entries.set(&Key::new("services", "d", &format!("s{index}")), Some(selector));
        }
        let labels = [("app".into(), "shop".into()), ("instance".into(), "i7".into())];
        assert_eq!(entries.candidates("d", &labels).count(), 2);
        assert_eq!(entries.matching("d", &labels), [Key::new("services", "d", "s7")]);
    }
}

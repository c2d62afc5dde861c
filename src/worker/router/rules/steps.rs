//! The way from one content of a table to another, during which no packet goes to a wrong pod.
//!
//! A packet of a Service reads two elements: how many endpoints there are, then the one drawn. So what the second
//! names is added with the first or before it, and removed in a transaction of its own after it.

use super::elements::{ElementGroup, Elements};
use super::table::{Rules, Text};

static NONE: Elements = Elements::NONE;

impl Rules {
    /// Texts for `nft -f -` that turn this content into `to`: each one transaction, to be applied in order. None if the
    /// two are equal.
    pub fn steps(&self, to: &Rules) -> Vec<String> {
        if !self.is_same_kind(to) {
            return vec![to.create()];
        }
        [self.prepare(to), self.switch(to), self.clean(to)].into_iter().filter(|text| !text.is_empty()).collect()
    }

    /// Whether sets and chains of the same name are declared alike; a declaration cannot be changed in place.
    fn is_same_kind(&self, to: &Rules) -> bool {
        (self.family, &self.table) == (to.family, &to.table)
            && self.sets.iter().all(|(name, set)| to.sets.get(name).is_none_or(|new| new.kind == set.kind))
            && self.chains.iter().all(|(name, chain)| to.chains.get(name).is_none_or(|new| new.hook == chain.hook))
    }

    /// Adds sets and chains. A packet on its way through the rules finds a chain of the same transaction empty, hence
    /// a transaction of its own before anything leads there.
    fn prepare(&self, to: &Rules) -> String {
        let mut text = Text::new(to);
        let sets = to.sets.iter().filter(|(name, _)| !self.sets.contains_key(*name));
        let chains = to.chains.iter().filter(|(name, _)| !self.chains.contains_key(*name));
        text.declare(sets, chains.clone());
        for (name, chain) in chains {
            text.rules(name, chain);
        }
        text.finish()
    }

    /// The same for contents that differ in elements only, and in no more than `most` of them.
    pub(crate) fn element_steps<'a>(&'a self, to: &'a Rules, most: usize) -> Option<Vec<Vec<ElementGroup<'a>>>> {
        let same = self.is_same_kind(to) && self.sets.keys().eq(to.sets.keys()) && self.chains == to.chains;
        let steps = same.then(|| [self.switched(to), self.cleaned(to)])?;
        let count: usize = steps.iter().flatten().map(|group| group.elements.len()).sum();
        (count <= most).then(|| steps.into_iter().filter(|step| !step.is_empty()).collect())
    }

    /// The elements that are added, replaced, and removed because packets read them first.
    fn switched<'a>(&'a self, to: &'a Rules) -> Vec<ElementGroup<'a>> {
        let mut groups = Vec::new();
        for (name, new) in &to.sets {
            let changes = self.sets.get(name).map_or(&NONE, |set| &set.elements).changes(&new.elements);
            let replaced = |value: &Option<_>| value.is_some() || !new.kind.is_second();
            let removed = changes.iter().filter(|(_, (_, new))| replaced(new));
            let removed = removed.filter_map(|(key, (old, _))| Some((*key, (*old)?))).collect();
            let added = changes.iter().filter_map(|(key, (_, new))| Some((*key, (*new)?))).collect();
            groups.push(ElementGroup { set: name, adds: false, elements: removed });
            groups.push(ElementGroup { set: name, adds: true, elements: added });
        }
        groups.retain(|group| !group.elements.is_empty());
        groups
    }

    /// The elements that no packet reads any more.
    fn cleaned<'a>(&'a self, to: &'a Rules) -> Vec<ElementGroup<'a>> {
        let mut groups = Vec::new();
        for (name, new) in to.sets.iter().filter(|(_, set)| set.kind.is_second()) {
            if let Some(old) = self.sets.get(name) {
                let changes = old.elements.changes(&new.elements);
                let gone = changes.into_iter().filter(|(_, (_, new))| new.is_none());
                let elements = gone.filter_map(|(key, (old, _))| Some((key, old?))).collect();
                groups.push(ElementGroup { set: name, adds: false, elements });
            }
        }
        groups.retain(|group| !group.elements.is_empty());
        groups
    }

    /// Adds and replaces elements, replaces rules, and removes the elements that packets read first.
    fn switch(&self, to: &Rules) -> String {
        let mut text = Text::new(to);
        text.groups(&self.switched(to));
        for (name, chain) in &to.chains {
            if self.chains.get(name).is_some_and(|old| old != chain) {
                text.flush(name);
                text.rules(name, chain);
            }
        }
        text.finish()
    }

    /// Removes what no packet reads any more.
    fn clean(&self, to: &Rules) -> String {
        let mut text = Text::new(to);
        text.groups(&self.cleaned(to));
        let chains: Vec<&String> = self.chains.keys().filter(|name| !to.chains.contains_key(*name)).collect();
        // Chains can name each other and sets: first all of them are emptied.
        chains.iter().for_each(|name| text.flush(name));
        for (name, set) in self.sets.iter().filter(|(name, _)| !to.sets.contains_key(*name)) {
            text.delete_set(name, set);
        }
        chains.iter().for_each(|name| text.delete_chain(name));
        text.finish()
    }
}

//! Stable sorting that is compiled once.
//!
//! The standard library's sort is compiled again for each closure. These methods sort indexes through a trait object
//! instead, at the cost of an allocation and an indirect call per comparison. Hot paths use the standard library's.

use std::cmp::Ordering;

/// Stable sorts with little code per caller.
pub trait CompactSort<T> {
    /// As [`slice::sort_by`].
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As [`slice::sort_by_cached_key`].
    fn compact_sort_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let order = sorted_indexes(self.len(), &mut |left, right| compare(&self[left], &self[right]));
            permute(order, &mut |left, right| self.swap(left, right));
        }
    }

    fn compact_sort_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        if self.len() > 1 {
            let keys: Vec<K> = self.iter().map(key).collect();
            let order = sorted_indexes(keys.len(), &mut |left, right| keys[left].cmp(&keys[right]));
            permute(order, &mut |left, right| self.swap(left, right));
        }
    }
}

fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|left, right| compare(*left, *right));
    order
}

/// Moves the item at `order[i]` to `i`, one cycle of the permutation at a time.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut target = start;
        loop {
            let source = std::mem::replace(&mut order[target], target);
            if source == start {
                break;
            }
            swap(target, source);
            target = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_sorts_agree_with_the_standard_stable_sort() {
        for len in 0..100_usize {
            let items: Vec<(usize, usize)> = (0..len).map(|at| ((at * at + at * len) % 13, at)).collect();
            let (mut expected, mut by_comparison, mut by_key) = (items.clone(), items.clone(), items);
            expected.sort_by_key(|item| item.0);
            by_comparison.compact_sort_by(|left, right| left.0.cmp(&right.0));
            by_key.compact_sort_by_key(|item| item.0);
            assert_eq!(by_comparison, expected);
            assert_eq!(by_key, expected);
        }
    }
}

//! Pairs of nodes that do not reach each other, in as few words as possible.

use std::collections::{BTreeMap, BTreeSet};

/// Pairs of nodes, each in alphabetical order.
pub type Pairs<'a> = BTreeSet<(&'a str, &'a str)>;

/// Nodes between which something is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut<'a> {
    /// All nodes, from each other.
    All,
    /// One node, from all others.
    Node(&'a str),
    /// Two nodes.
    Pair(&'a str, &'a str),
}

/// Sums up the broken pairs among `count` nodes.
pub fn sum_up<'a>(pairs: &Pairs<'a>, count: usize) -> Vec<Cut<'a>> {
    let mut broken: BTreeMap<&str, usize> = BTreeMap::new();
    for node in pairs.iter().flat_map(|(one, other)| [*one, *other]) {
        *broken.entry(node).or_default() += 1;
    }
    // Of two nodes nobody can tell whose fault it is.
    let alone: BTreeSet<&str> =
        broken.into_iter().filter(|(_, others)| count > 2 && others + 1 == count).map(|(node, _)| node).collect();
    if count > 2 && alone.len() == count {
        return vec![Cut::All];
    }
    let rest = pairs.iter().filter(|(one, other)| !alone.contains(one) && !alone.contains(other));
    let rest = rest.map(|(one, other)| Cut::Pair(one, other));
    alone.iter().map(|node| Cut::Node(node)).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_unreachable_from_all_peers_is_reported_as_one_fault() {
        let all = Pairs::from([("a", "b"), ("a", "c"), ("a", "d"), ("b", "c"), ("b", "d"), ("c", "d")]);
        for (pairs, count, expected) in [
            (Pairs::new(), 3, vec![]),
            (Pairs::from([("a", "b")]), 2, vec![Cut::Pair("a", "b")]),
            (Pairs::from([("a", "b")]), 3, vec![Cut::Pair("a", "b")]),
            (Pairs::from([("a", "b"), ("b", "c")]), 3, vec![Cut::Node("b")]),
            (
                Pairs::from([("a", "b"), ("b", "c"), ("b", "d"), ("c", "d")]),
                4,
                vec![Cut::Node("b"), Cut::Pair("c", "d")],
            ),
            (all, 4, vec![Cut::All]),
        ] {
            assert_eq!(sum_up(&pairs, count), expected, "{pairs:?} of {count}");
        }
    }
}

//! Which entries a follower is asked about before a new leader sends it any. Pure.
//!
//! openraft looks for the end of a follower's log by bisection, and each of its guesses carries up to 1,024 entries.
//! So it would resend much of the log before anything commits. Followers are rarely far behind: they are asked
//! with empty appends for the committed entry, and then for earlier ones in growing steps.

/// By how much the distance from the committed entry grows. A larger factor needs fewer round trips, and resends more.
const GROWTH: u64 = 8;

/// The search for one follower.
#[derive(Debug, Clone, Copy)]
pub struct MatchSearch {
    /// The commit index when it began; `None` once it is over.
    start: Option<u64>,
    distance: u64,
}

impl MatchSearch {
    pub fn new(committed: Option<u64>) -> Self {
        Self { start: committed, distance: 0 }
    }

    /// The index to ask about, if the answer can save an append that ends at `last`.
    pub fn next(&self, last: u64) -> Option<u64> {
        self.start?.checked_sub(self.distance).filter(|index| *index > last)
    }

    /// Records the answer about [`Self::next`].
    pub fn record(&mut self, has_entry: bool) {
        self.start = self.start.filter(|_| !has_entry);
        self.distance = self.distance.max(1).saturating_mul(GROWTH);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_steps_back_until_the_follower_has_an_entry_or_the_append_reaches_it() {
        let asked = |committed, follower_has, append_ends| {
            let mut search = MatchSearch::new(committed);
            let ask = || search.next(append_ends).inspect(|index| search.record(*index <= follower_has));
            std::iter::from_fn(ask).collect::<Vec<u64>>()
        };
        assert_eq!(asked(Some(1_000), 1_000, 500), [1_000]);
        assert_eq!(asked(Some(1_000), 990, 500), [1_000, 992, 936]);
        assert_eq!(asked(Some(1_000), 0, 500), [1_000, 992, 936]);
        assert_eq!(asked(Some(1_000), 0, 10), [1_000, 992, 936, 488]);
        assert_eq!(asked(Some(1_000), 0, 1_000), [0; 0]);
        assert_eq!(asked(None, 0, 0), [0; 0]);
    }
}

//! The epoch of a cluster. A cluster that is rebuilt from one master, or restored from a backup, begins another one.
//!
//! Masters of different epochs refuse each other, and agents and gateways follow the newest epoch that they have seen. So a
//! master that was given up for lost, and comes back, misleads nobody. The number is the time at which the epoch began:
//! of two masters that are rebuilt apart from each other the later one wins. The random part keeps them apart even then.

use jiff::Timestamp;
use std::fmt;
use std::str::FromStr;

/// The header in which the API names its epoch; absent in the first one.
pub const EPOCH_HEADER: &str = "barque-epoch";

/// How far the clocks of machines may differ, in seconds.
const CLOCKS_DIFFER: u64 = 60;
/// Length of the random part.
const MARK_CHARS: usize = 8;

/// An epoch. The first one is that in which the cluster was founded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Epoch {
    /// The second at which it began; 0 for the first one.
    number: u64,
    mark: String,
    /// The second until which the state that it went on from is complete.
    state_of: u64,
}

impl Epoch {
    /// The epoch in the id that the masters of a cluster share.
    pub fn of_cluster(id: &str) -> Self {
        // Text is always an epoch.
        id.split_once('.').and_then(|(_, epoch)| epoch.parse().ok()).unwrap_or_default()
    }

    /// The epoch that begins now, with a state that is complete until the second `state_of`.
    pub fn next(&self, now: Timestamp, state_of: u64) -> Self {
        let second = u64::try_from(now.as_second()).unwrap_or(0);
        Self { number: second.max(self.number + 1), mark: base::random::suffix(MARK_CHARS), state_of }
    }

    /// The id that the masters of the cluster `id` share in this epoch.
    pub fn id_of_cluster(&self, id: &str) -> String {
        let founded = founded_as(id);
        if self.is_first() { founded.to_owned() } else { format!("{founded}.{self}") }
    }

    /// Whether it is the one in which the cluster was founded.
    pub fn is_first(&self) -> bool {
        self.number == 0
    }

    /// Whether it began after another one.
    pub fn is_after(&self, other: &Self) -> bool {
        self.number > other.number
    }

    /// The second since 1970 at which it began, which no other epoch of the cluster has; 0 for the first one.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// When it began; `None` for the first one.
    pub fn began(&self) -> Option<Timestamp> {
        i64::try_from(self.number)
            .ok()
            .filter(|second| *second > 0)
            .and_then(|second| Timestamp::from_second(second).ok())
    }

    /// Whether the state that it went on from may lack what was made at this time.
    pub fn may_lack(&self, made: Timestamp) -> bool {
        !self.is_first() && u64::try_from(made.as_second()).unwrap_or(0) + CLOCKS_DIFFER >= self.state_of
    }
}

/// The id that a cluster was founded with.
pub fn founded_as(id: &str) -> &str {
    id.split_once('.').map_or(id, |(founded, _)| founded)
}

impl fmt::Display for Epoch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}-{}", self.number, self.mark, self.state_of)
    }
}

impl FromStr for Epoch {
    type Err = !;

    /// Whatever is no epoch counts as the first one, which every other one comes after.
    fn from_str(text: &str) -> Result<Self, !> {
        let mut parts = text.splitn(3, '-');
        let mut next = || parts.next();
        let read = (|| {
            let (number, mark, state_of) = (next()?.parse().ok()?, next()?.to_owned(), next()?.parse().ok()?);
            (number > 0).then_some(Self { number, mark, state_of })
        })();
        Ok(read.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn epochs_increase_regardless_of_the_clock() {
        let first = Epoch::of_cluster("6f1e");
        assert!(first.is_first() && first.began().is_none());
        let second = first.next(at(1_800_000_000), 1_700_000_000);
        let third = second.next(at(1_700_000_000), 1_700_000_000);
        assert!(second.is_after(&first) && third.is_after(&second) && !second.is_after(&third));
        let id = third.id_of_cluster("6f1e");
        assert_eq!((Epoch::of_cluster(&id), founded_as(&id)), (third.clone(), "6f1e"));
        assert_eq!(second.id_of_cluster(&id), second.id_of_cluster("6f1e"), "an epoch replaces the one before");
        assert_eq!(first.id_of_cluster(&id), "6f1e");
        assert_eq!(third.began(), Some(at(1_800_000_001)));
        let twin = first.next(at(1_800_000_000), 1_700_000_000);
        assert!(twin != second && !twin.is_after(&second), "they are kept apart by chance");
    }

    #[test]
    fn objects_created_after_the_restored_state_may_be_missing() {
        let epoch = Epoch::default().next(at(1_800_000_000), 1_700_000_000);
        assert_eq!([1_699_999_939, 1_699_999_940].map(|second| epoch.may_lack(at(second))), [false, true]);
        assert!(!Epoch::default().may_lack(at(1)), "nothing was lost yet");
    }

    #[test]
    fn invalid_epoch_is_treated_as_the_first() {
        for text in ["", "-", "x-y-1", "0-abc-1", "-1-abc", "12", "12-a", "12-a-b"] {
            assert_eq!(text.parse(), Ok(Epoch::default()), "{text}");
        }
    }
}

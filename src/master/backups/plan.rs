//! When backups are made, and which are kept. Pure.

/// A backup in a folder: its name, in whose order they were made, and its size.
pub type Kept = (String, u64);

/// What is to be done before another backup is made.
#[derive(Debug, PartialEq, Eq)]
pub struct Room {
    /// Older backups that have to go.
    pub remove: Vec<String>,
    /// Whether there is room for another one then.
    pub suffices: bool,
}

/// Puts backups that are in the order of their names into that of their age, for the one named `newest`. Those with later names are
/// from a time when the clock was ahead, and count as the oldest.
pub fn by_age(mut kept: Vec<Kept>, newest: &str) -> Vec<Kept> {
    let earlier = kept.partition_point(|(name, _)| name.as_str() <= newest);
    kept.rotate_left(earlier);
    kept
}

/// Makes room for a backup of at most `expected` bytes: no more than `most` are kept, and `reserve` bytes of the disk stay
/// free, which the log needs. `kept` is in order of age; the newest stays in any case, and without room for another one only so
/// many go that the log has its own.
pub fn make_room(kept: &[Kept], most: usize, expected: u64, free: u64, reserve: u64) -> Room {
    let newest = kept.len().saturating_sub(1);
    let most_free = kept[..newest].iter().fold(free, |sum, (_, bytes)| sum.saturating_add(*bytes));
    let suffices = most_free >= reserve.saturating_add(expected);
    let needed = if suffices { reserve.saturating_add(expected) } else { reserve };
    let most = if suffices { most.max(1) } else { usize::MAX };
    let (mut free, mut remove) = (free, Vec::new());
    for (position, (name, bytes)) in kept.iter().take(newest).enumerate() {
        if kept.len() - position < most && free >= needed {
            break;
        }
        free = free.saturating_add(*bytes);
        remove.push(name.clone());
    }
    Room { remove, suffices }
}

/// Seconds after which a master that waits for its turn looks at the members again: its turn changes with them.
const REPLAN_AFTER: u64 = 30;

/// What a master does next about its regular backups.
#[derive(Debug, PartialEq, Eq)]
pub struct Step {
    /// Seconds to wait.
    pub wait: u64,
    /// Whether a backup is due then.
    pub then_backup: bool,
}

/// The next step of a master with `position` among `count` members. One that is still joining has none, and no turn.
pub fn next_step(now: u64, every: u64, position: Option<usize>, count: usize) -> Step {
    match position.map(|position| next_in(now, every, position, count)) {
        None => Step { wait: 1, then_backup: false },
        // With room to spare, so that a wait that ends late does not pass the turn.
        Some(wait) if wait > 2 * REPLAN_AFTER => Step { wait: REPLAN_AFTER, then_backup: false },
        Some(wait) => Step { wait, then_backup: true },
    }
}

/// Seconds until the next backup. Masters make theirs in turn: this one has `position` among `count`.
fn next_in(now: u64, every: u64, position: usize, count: usize) -> u64 {
    let every = every.max(1);
    let turn = every * position as u64 / (count.max(1) as u64);
    every - (now + every - turn) % every
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_backups_give_way_and_the_newest_stays() {
        let kept: Vec<Kept> = ["a", "b", "c"].map(|name| (name.to_owned(), 10)).into();
        let room = |most, expected, free| {
            let Room { remove, suffices } = make_room(&kept, most, expected, free, 100);
            (remove.concat(), suffices)
        };
        assert_eq!(room(4, 10, 500), (String::new(), true));
        assert_eq!(room(3, 10, 500), ("a".to_owned(), true));
        assert_eq!(room(1, 10, 500), ("ab".to_owned(), true), "the last one goes once the next is there");
        assert_eq!(room(9, 10, 100), ("a".to_owned(), true), "for lack of room");
        assert_eq!(room(9, 10, 85), ("ab".to_owned(), false), "the log has its own again");
        assert_eq!(room(1, 30, 101), (String::new(), false), "nothing is won by removing any");
        assert_eq!(make_room(&[], 3, 10, 500, 100), Room { remove: Vec::new(), suffices: true });
    }

    #[test]
    fn masters_take_turns() {
        let due = |position| (0..7200).filter(|now| next_in(*now, 3600, position, 3) == 3600).collect::<Vec<_>>();
        assert_eq!([due(0), due(1), due(2)], [[0, 3600], [1200, 4800], [2400, 6000]]);
        assert_eq!((next_in(3599, 3600, 0, 1), next_in(1, 3600, 0, 1)), (1, 3599));
        assert_eq!(next_in(5, 0, 0, 0), 1);
    }

    #[test]
    fn the_first_turn_follows_masters_that_join_meanwhile() {
        // It is added at second 10 as the first of two, and is the second of three from second 100 on.
        let place = |now| match now {
            0..10 => (None, 0),
            10..100 => (Some(0), 2),
            _ => (Some(1), 3),
        };
        let (mut now, mut made) = (1, Vec::new());
        while made.len() < 2 {
            let step = next_step(now, 3600, place(now).0, place(now).1);
            now += step.wait;
            made.extend(step.then_backup.then_some(now));
        }
        assert_eq!(made, [1200, 4800]);
    }
}

//! Compares the retention of a store with a frozen model of it, on seeded random histories.
//!
//! An upgrade must delete no backup that the same settings kept before. Do not adapt the model to a change of the rules.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Retention;

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;

fn newest_ones(retention: Retention, times: &[Timestamp]) -> BTreeSet<usize> {
    (0..times.len()).rev().take(retention.last.max(1).into()).collect()
}

fn firsts_of_periods(retention: Retention, times: &[Timestamp]) -> BTreeSet<usize> {
    let mut kept = BTreeSet::new();
    let firsts = |format: &str, count: u16| {
        let periods: Vec<String> = times.iter().map(|time| time.strftime(format).to_string()).collect();
        (0..times.len()).rev().filter(move |&at| at == 0 || periods[at - 1] != periods[at]).take(count.into())
    };
    let hours_before_newest = |at: usize| times[times.len() - 1].duration_since(times[at]).as_hours();
    kept.extend(firsts("%F %H", retention.hourly).filter(|&at| hours_before_newest(at) < i64::from(retention.hourly)));
    for (format, count) in [("%F", retention.daily), ("%G %V", retention.weekly), ("%Y %m", retention.monthly)] {
        kept.extend(firsts(format, count));
    }
    kept
}

/// Release 0.4.0 assumes that the times ascend.
fn kept_in_0_4_0(retention: Retention, times: &[Timestamp]) -> BTreeSet<usize> {
    &newest_ones(retention, times) | &firsts_of_periods(retention, times)
}

/// Release 0.5.0 applies the same rule on each side of a jump of the clock.
fn kept_in_0_5_0(retention: Retention, times: &[Timestamp]) -> BTreeSet<usize> {
    let newest = times[times.len() - 1];
    let is_jump = |earlier: Timestamp, later: Timestamp| {
        if later > newest {
            return earlier <= newest;
        }
        later.duration_since(earlier).as_secs() > 100 * DAY && newest.duration_since(later).as_secs() < 7 * DAY
    };
    let mut kept = newest_ones(retention, times);
    let mut by_time: Vec<usize> = (0..times.len()).collect();
    by_time.sort_by_key(|&position| times[position]);
    for positions in by_time.chunk_by(|&earlier, &later| !is_jump(times[earlier], times[later])) {
        let sorted: Vec<Timestamp> = positions.iter().map(|&position| times[position]).collect();
        kept.extend(firsts_of_periods(retention, &sorted).into_iter().map(|at| positions[at]));
    }
    kept
}

fn random_retention(random: &mut SmallRng) -> Retention {
    if random.random_bool(0.2) {
        return Retention::default();
    }
    let [last, hourly, daily, weekly, monthly] = [(); 5].map(|()| random.random_range(0..5));
    Retention { last, hourly, daily, weekly, monthly }
}

/// The seconds until the next backup: mostly the interval, sometimes a burst, an outage or a jump of the clock.
fn random_step(random: &mut SmallRng, interval: i64) -> i64 {
    match random.random_range(0..30) {
        0..3 => random.random_range(0..3),
        3 => *[7 * DAY, 100 * DAY, 100 * DAY + 1].choose(random).unwrap(),
        4 => random.random_range(-2 * DAY..2 * DAY),
        5 => random.random_range(-400 * DAY..400 * DAY),
        _ => interval,
    }
}

#[test]
fn no_backup_expires_that_released_settings_keep() {
    for seed in 0..200 {
        let mut random = SmallRng::seed_from_u64(seed);
        let retention = random_retention(&mut random);
        let interval = *[600, HOUR, 6 * HOUR, DAY, 7 * DAY].choose(&mut random).unwrap();
        let may_go_back = seed % 2 == 0;
        let mut now = Timestamp::from_second(1_800_000_000 + random.random_range(0..365 * DAY)).unwrap();
        let mut times = Vec::new();
        for _ in 0..80 {
            let step = random_step(&mut random, interval);
            now += SignedDuration::from_secs(if may_go_back { step } else { step.abs() });
            times.push(now);
            // Several backups may be made between two prunes.
            if random.random_bool(0.5) {
                continue;
            }

            let kept = retention.kept(&times);
            assert_eq!(kept, kept_in_0_5_0(retention, &times), "seed {seed}");
            if times.is_sorted() {
                assert!(kept.is_superset(&kept_in_0_4_0(retention, &times)), "seed {seed}: {times:?}");
            }
            times = kept.into_iter().map(|position| times[position]).collect();
        }
    }
}

//! Compares the retention of local backups with a frozen model of it, on seeded random histories.
//!
//! An upgrade must delete no backup that the same settings kept before. Do not adapt the model to a change of the rules.

use std::collections::BTreeMap;

use jiff::Timestamp;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{BackupFile, Retention, names, oldest_first};

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;
/// The first Monday of 1970.
const MONDAY: i64 = 4 * DAY;
const EXPIRED: usize = 0;

/// Whether the clock may have jumped between two successive names. The third name is that of the newest backup.
type IsJump = fn(&str, &str, &str) -> bool;

fn second(name: &str) -> i64 {
    names::created_at(name).unwrap().as_second()
}

/// Release 0.4.0 notices only backups from the future.
fn is_jump_in_0_4_0(earlier: &str, later: &str, _newest: &str) -> bool {
    earlier > later
}

fn is_jump_in_0_5_0(earlier: &str, later: &str, newest: &str) -> bool {
    let is_recent = (0..DAY).contains(&(second(newest) - second(later)));
    earlier > later || (is_recent && second(later) - second(earlier) > WEEK)
}

/// All names but the newest, with their ranks, in the order of deletion.
fn model(retention: Retention, files: &[BackupFile], is_jump: IsJump) -> Vec<(usize, &str)> {
    let mut ranked = Vec::new();
    for (position, file) in files.iter().enumerate() {
        let rank = if files.len() - position <= retention.latest { 1 } else { EXPIRED };
        ranked.push((rank, file.name.as_str()));
    }
    let newest = &files.last().unwrap().name;
    for run in ranked.chunk_by_mut(|(_, earlier), (_, later)| !is_jump(earlier, later, newest)) {
        for (rank, length, count) in
            [(2, HOUR, retention.hourly), (3, DAY, retention.daily), (4, WEEK, retention.weekly)]
        {
            let mut firsts = BTreeMap::new();
            for (position, (_, name)) in run.iter().enumerate() {
                firsts.entry((second(name) - MONDAY).div_euclid(length)).or_insert(position);
            }
            for position in firsts.into_values().rev().take(count) {
                run[position].0 = rank;
            }
        }
    }
    ranked.pop();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked
}

fn expired_in_model(retention: Retention, files: &[BackupFile], is_jump: IsJump) -> Vec<&str> {
    let ranked = model(retention, files, is_jump).into_iter();
    ranked.filter(|(rank, _)| *rank == EXPIRED).map(|(_, name)| name).collect()
}

fn random_retention(random: &mut SmallRng) -> Retention {
    if random.random_bool(0.2) {
        return Retention::default();
    }
    let [hourly, daily, weekly] = [(); 3].map(|()| random.random_range(0..6));
    Retention { latest: random.random_range(1..4), hourly, daily, weekly }
}

/// The seconds until the next backup: mostly the interval, sometimes a burst, an outage or a jump of the clock.
fn random_step(random: &mut SmallRng, interval: i64) -> i64 {
    match random.random_range(0..30) {
        0..3 => random.random_range(0..3),
        3 => *[DAY, WEEK, WEEK + 1].choose(random).unwrap(),
        4 => random.random_range(-2 * DAY..2 * DAY),
        5 => random.random_range(-50 * WEEK..50 * WEEK),
        _ => interval,
    }
}

#[test]
fn no_backup_expires_that_released_settings_keep() {
    for seed in 0..200 {
        let mut random = SmallRng::seed_from_u64(seed);
        let retention = random_retention(&mut random);
        let interval = *[60, 1_200, HOUR, 6 * HOUR, DAY].choose(&mut random).unwrap();
        let mut now = MONDAY + 2_930 * WEEK + random.random_range(0..WEEK);
        let mut files: Vec<BackupFile> = Vec::new();
        for _ in 0..80 {
            now += random_step(&mut random, interval);
            // The backups of a renamed master can have the same second.
            let master = ["a", "b"].choose(&mut random).unwrap();
            let name = names::file_name(Timestamp::from_second(now).unwrap(), "c", master);
            files.push(BackupFile { name: name.clone(), bytes: 1 });
            files.sort();
            files.dedup();
            files = oldest_first(files, &name);

            let expired = retention.expired(&files);
            let expired_in_0_4_0 = expired_in_model(retention, &files, is_jump_in_0_4_0);
            assert!(expired.iter().all(|name| expired_in_0_4_0.contains(name)), "seed {seed}: {files:?}");
            assert_eq!(expired, expired_in_model(retention, &files, is_jump_in_0_5_0), "seed {seed}");

            let order: Vec<&str> = retention.deletion_order(&files).iter().map(|(_, file)| &*file.name).collect();
            let expected: Vec<&str> =
                model(retention, &files, is_jump_in_0_5_0).iter().map(|(_, name)| *name).collect();
            assert_eq!(order, expected, "seed {seed}");

            let expired: Vec<String> = expired.into_iter().map(str::to_owned).collect();
            files.retain(|file| !expired.contains(&file.name));
        }
    }
}

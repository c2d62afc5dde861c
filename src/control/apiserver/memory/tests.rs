//! Tests of shares, the queue and evictions.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;

use super::rules::{Claim, SMALL_BYTES, victims};
use super::*;
use crate::metrics::Metrics;

const MIB: usize = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(5);

fn account(budget: &Arc<Budget>, caller: &str) -> Account {
    budget.account(caller, budget.connect())
}

/// As many reservations of one size as the account gets.
fn fill(account: &Account, bytes: usize) -> Vec<Reservation> {
    std::iter::from_fn(|| account.try_reserve(bytes)).collect()
}

#[test]
fn caller_gets_half_of_the_free_memory_over_all_its_connections() {
    let budget = Budget::new(64 * MIB);
    let held = ["a", "a", "b"].map(|caller| fill(&account(&budget, caller), MIB));
    assert_eq!(held.each_ref().map(Vec::len), [32, 0, 16]);
    drop(held);
    assert_eq!(budget.used(), 0);
}

#[test]
fn twenty_heavy_callers_leave_room_for_a_large_write_of_another() {
    let budget = Budget::new(112 * MIB);
    let heavy: Vec<_> = (0..20).map(|number| account(&budget, &format!("viewer-{number}"))).collect();
    let _held: Vec<_> = heavy.iter().cycle().take(1_000).map(|caller| caller.try_reserve(MIB)).collect();
    assert!(account(&budget, "light").try_reserve(16 * MIB).is_some());
}

#[test]
fn small_reservations_pass_large_ones_and_light_callers_get_them_from_an_empty_budget() {
    let budget = Budget::new(64 * MIB);
    let heavy = account(&budget, "heavy");
    let _large = fill(&heavy, MIB);
    let _small = fill(&heavy, SMALL_BYTES);
    assert_eq!(budget.used() / MIB, 42);
    let _excess = heavy.charge(24 * MIB);
    let light = account(&budget, "light");
    assert!(light.try_reserve(SMALL_BYTES).is_some());
    assert!(light.try_reserve(MIB).is_none());
}

#[test]
fn requests_larger_than_the_budget_run_one_at_a_time() {
    assert_eq!(fill(&account(&Budget::new(64 * MIB), "a"), 100 * MIB).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn lightest_waiter_is_served_first_and_smaller_requests_of_heavier_callers_do_not_pass_it() {
    let budget = Budget::new(64 * MIB);
    let mut others: Vec<_> = (0..63).map(|_| account(&budget, "others").charge(MIB)).collect();
    let heavy = account(&budget, "heavy");
    let light = account(&budget, "light");
    let _held = heavy.charge(1024);
    let mut earlier = Box::pin(heavy.reserve(MIB, PATIENCE));
    let mut later = Box::pin(light.reserve(8 * MIB, PATIENCE));
    for _ in 0..8 {
        assert!((&mut earlier).now_or_never().is_none());
        assert!((&mut later).now_or_never().is_none());
        assert!(heavy.try_reserve(MIB).is_none());
        others.pop();
    }
    let _granted = later.await.unwrap();
    assert!(earlier.await.is_none());
    assert_eq!(budget.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn requests_that_all_need_more_than_they_reserved_all_finish() {
    let budget = Budget::new(64 * MIB);
    let caller = account(&budget, "a");
    let request = async |_| {
        let first = caller.reserve(8 * MIB, PATIENCE).await.unwrap();
        tokio::task::yield_now().await;
        let _second = first.exchange(20 * MIB, MIB, PATIENCE).await.unwrap();
        tokio::task::yield_now().await;
    };
    join_all((0..100).map(request)).await;
    assert_eq!(budget.used(), 0);
}

#[test]
fn heaviest_callers_lose_connections_first_and_only_as_many_as_are_needed() {
    let claim = |caller: &str, caller_held, bytes| Claim { caller: caller.into(), caller_held, bytes };
    let stalled = vec![(claim("light", 2, 2), 'a'), (claim("heavy", 9, 4), 'b'), (claim("heavy", 9, 5), 'c')];
    assert!(victims(stalled.clone(), &[]).is_empty());
    assert_eq!(victims(stalled.clone(), &[claim("new", 0, 5)]), ['c']);
    assert_eq!(victims(stalled.clone(), &[claim("heavy", 10, 100)]), ['c', 'b']);
    assert_eq!(victims(stalled, &[claim("new", 0, 100)]), ['c', 'b', 'a']);
}

#[tokio::test(start_paused = true)]
async fn only_stalled_connections_are_evicted_and_only_while_a_request_waits() {
    let budget = Budget::new(8 * MIB);
    let metrics = Metrics::default();
    let connections = [(); 4].map(|()| budget.connect());
    let [stalled, slow, committing, idle] = &connections;
    let mut held =
        [stalled, slow, committing].map(|connection| budget.account("a", Arc::clone(connection)).charge(MIB));
    held[2].set_awaits_client(false);
    let slow_link = async {
        let mut packets = tokio::time::interval(Duration::from_millis(100));
        loop {
            slow.count_transfer(3_000);
            packets.tick().await;
        }
    };
    let requests = async {
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(!stalled.is_evicted());
        budget.account("a", Arc::clone(idle)).reserve(3 * MIB, PATIENCE).await;
    };
    tokio::select! {
        () = evict_stalled_clients(&budget, &metrics) => {}
        () = slow_link => {}
        () = requests => {}
    }
    assert_eq!(connections.map(|connection| connection.is_evicted()), [true, false, false, false]);
}

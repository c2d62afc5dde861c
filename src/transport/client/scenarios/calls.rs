//! Tests of calls: which master answers, what is repeated, and what errors say.

use crate::fake::{FakeMaster, client, client_tls, json, server_tls_of};
use crate::{Call, Client, Endpoints, Error, Options, PatchKind};
use http::Method;
use identity::Authority;
use serde_json::json as value;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Longer than any failover, shorter than a test's patience.
const SOON: Duration = Duration::from_secs(8);

#[tokio::test]
async fn calls_share_one_connection_to_one_master() {
    let (one, two) = (FakeMaster::ready("one").await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    let calls = (0..20).map(|number| {
        let client = client.clone();
        async move { client.get(&format!("/{number}")).await.unwrap() }
    });
    for answer in futures::future::join_all(calls).await {
        assert_eq!(answer["master"], "one");
    }
    assert_eq!((one.connections(), one.calls().len(), two.calls().len()), (1, 20, 0));
}

#[tokio::test]
async fn reads_and_writes_fail_over_from_a_dead_master() {
    let (one, two) = (FakeMaster::ready("one").await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    assert_eq!(client.get("/x").await.unwrap()["master"], "one");
    one.kill().await;
    // Nothing was sent, so even a write may go elsewhere.
    assert_eq!(client.create("/x", &value!({})).await.unwrap()["master"], "two");
    assert_eq!(client.get("/x").await.unwrap()["master"], "two");
    assert_eq!(client.endpoints().current(), two.address);
}

#[tokio::test]
async fn read_fails_over_from_a_frozen_master_within_seconds() {
    let (one, two) = (FakeMaster::ready("one").await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    client.get("/x").await.unwrap();
    one.freeze();
    let started = Instant::now();
    assert_eq!(client.get("/x").await.unwrap()["master"], "two");
    assert!(started.elapsed() < Duration::from_secs(6), "{:?}", started.elapsed());
    let started = Instant::now();
    assert_eq!(client.get("/x").await.unwrap()["master"], "two");
    assert!(started.elapsed() < Duration::from_secs(1), "the choice did not stick");
}

#[tokio::test]
async fn first_call_fails_over_from_an_already_frozen_master() {
    let (one, two) = (FakeMaster::ready("one").await, FakeMaster::ready("two").await);
    one.freeze();
    let client = client(&[&one, &two]);
    assert_eq!(client.create("/x", &value!({})).await.unwrap()["master"], "two");
    let view = client.endpoints().view();
    assert!(view.switched_because.unwrap().contains("connected, but no response"));
}

#[tokio::test]
async fn unanswered_write_has_an_unknown_outcome_and_is_not_retried() {
    let (one, two) = (FakeMaster::start(|_| None).await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    let call = Call::new(Method::POST, "/x?dry=1").json(&value!({"a": 1})).deadline(Duration::from_millis(300));
    let error = client.json(call.clone()).await.unwrap_err();
    assert!(matches!(&error, Error::Unknown { what, .. } if what == "POST /x"), "{error}");
    assert_eq!((one.calls().len(), two.calls().len()), (1, 0));
    assert_eq!(one.calls()[0].body, "{\"a\":1}");
    // The master is under suspicion now: the next call goes elsewhere.
    assert_eq!(client.json(call.deadline(SOON)).await.unwrap()["master"], "two");
}

#[tokio::test]
async fn write_to_a_master_that_freezes_is_retried_only_if_marked_repeatable() {
    for repeatable in [false, true] {
        let (one, two) = (FakeMaster::start(|_| None).await, FakeMaster::ready("two").await);
        let client = client(&[&one, &two]);
        let call = Call::new(Method::PUT, "/x").json(&value!({})).deadline(SOON);
        let call = if repeatable { call.repeatable() } else { call };
        let asking = tokio::spawn({
            let client = client.clone();
            async move { client.json(call).await }
        });
        crate::fake::eventually("the call arrives", || one.calls().len() == 1).await;
        one.freeze();
        let outcome = asking.await.unwrap();
        if repeatable {
            assert_eq!(outcome.unwrap()["master"], "two");
        } else {
            assert!(outcome.unwrap_err().is_unknown());
            assert_eq!(two.calls().len(), 0);
        }
    }
}

#[tokio::test]
async fn unavailable_master_makes_reads_fail_over_and_writes_return_the_error() {
    let busy = |_| Some(json(503, &value!({"kind": "Status", "reason": "ServiceUnavailable", "message": "no leader"})));
    let (one, two) = (FakeMaster::start(busy).await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    let error = client.create("/x", &value!({})).await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("no leader"), "{error}");
    assert_eq!(client.get("/x").await.unwrap()["master"], "two");
}

#[tokio::test]
async fn server_error_is_returned_when_all_masters_are_unavailable() {
    let busy = |_| Some(json(503, &value!({"message": "the quorum is lost"})));
    let one = FakeMaster::start(busy).await;
    let error = client(&[&one]).json(Call::get("/x").deadline(Duration::from_millis(700))).await.unwrap_err();
    assert!(error.to_string().contains("the quorum is lost"), "{error}");
    assert!(one.calls().len() > 1, "it was not tried again");
}

#[tokio::test]
async fn unreachable_error_lists_each_master_with_its_cause() {
    let (dead, foreign) = (
        FakeMaster::ready("dead").await,
        FakeMaster::start_with(server_tls_of(&Authority::generate("other").unwrap()), |_| None).await,
    );
    let client = client(&[&dead, &foreign]);
    let dead_address = dead.address.to_string();
    dead.kill().await;
    let call = Call::new(Method::POST, "/x").deadline(Duration::from_millis(500));
    let Err(Error::Unreachable { reasons, .. }) = client.request(call).await else { panic!("it was reached") };
    assert!(reasons.contains(&dead_address) && reasons.contains("refused"), "{reasons}");
    assert!(reasons.contains("another authority"), "{reasons}");
    assert_eq!(foreign.calls().len(), 0);
}

#[tokio::test]
async fn not_found_responses_are_decoded_and_not_retried() {
    let refusing =
        |_| Some(json(404, &value!({"kind": "Status", "reason": "NotFound", "message": "pods \"a\" not found"})));
    let one = FakeMaster::start(refusing).await;
    let client = client(&[&one]);
    assert!(client.get("/x").await.unwrap_err().is_not_found());
    assert!(client.delete("/x", Some(&value!({"gracePeriodSeconds": 0}))).await.unwrap_err().is_not_found());
    assert!(client.patch("/x", PatchKind::Apply, &value!({})).await.unwrap_err().is_not_found());
    let methods: Vec<String> = one.calls().into_iter().map(|call| call.method).collect();
    assert_eq!(methods, ["GET", "DELETE", "PATCH"]);
}

#[tokio::test]
async fn write_is_retried_after_the_retry_after_delay_of_a_429() {
    let count = AtomicUsize::new(0);
    let one = FakeMaster::start(move |_| {
        Some(if count.fetch_add(1, Ordering::SeqCst) == 0 {
            let mut response = json(429, &value!({"message": "slow down"}));
            // Longer than the delay without the header, which is one second.
            response.headers_mut().insert("retry-after", "2".parse().unwrap());
            response
        } else {
            json(201, &value!({"ok": true}))
        })
    })
    .await;
    let client = client(&[&one]);
    let start = Instant::now();
    assert_eq!(client.create("/x", &value!({})).await.unwrap()["ok"], true);
    let waited = start.elapsed();
    assert!(waited >= Duration::from_secs(2), "retried after {waited:?}");
    assert_eq!(one.calls().len(), 2);
}

#[tokio::test]
async fn lists_are_joined_from_their_pages() {
    let one = FakeMaster::start(|call| {
        let page = if call.path.contains("continue=a%2Fb") {
            value!({"metadata": {"resourceVersion": "7"}, "items": [3]})
        } else {
            value!({"metadata": {"resourceVersion": "7", "continue": "a/b", "remainingItemCount": 1}, "items": [1, 2]})
        };
        Some(json(200, &page))
    })
    .await;
    let list = client(&[&one]).list("/pods?labelSelector=a").await.unwrap();
    assert_eq!(list, value!({"metadata": {"resourceVersion": "7"}, "items": [1, 2, 3]}));
    assert!(one.calls()[0].path.starts_with("/pods?labelSelector=a&limit="));
}

#[tokio::test]
async fn response_size_is_limited() {
    let one = FakeMaster::start(|_| Some(json(200, &value!({"data": "x".repeat(5000)})))).await;
    let endpoints = Endpoints::in_order([one.address.clone()]).unwrap();
    let options = Options { answer_bytes_max: 1000, ..Options::default() };
    let client = Client::with_options(endpoints, client_tls(), options);
    let error = client.get("/x").await.unwrap_err();
    assert!(matches!(error, Error::Answer { .. }), "{error}");
    assert_eq!(one.calls().len(), 1);
}

#[tokio::test]
async fn call_can_target_a_single_master() {
    let (one, two) = (FakeMaster::ready("one").await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    let response = client.request_to(&two.address, Call::get("/x")).await.unwrap();
    assert_eq!(response.json("").unwrap()["master"], "two");
    let address = one.address.clone();
    one.kill().await;
    let outcome = client.request_to(&address, Call::get("/x").deadline(SOON)).await;
    assert!(matches!(outcome, Err(Error::Unreachable { .. })));
}

#[tokio::test]
async fn server_side_timeout_leaves_the_write_outcome_unknown() {
    let late = |_| Some(json(504, &value!({"reason": "Timeout", "message": "no quorum in time"})));
    let (one, two) = (FakeMaster::start(late).await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    let error = client.create("/x", &value!({})).await.unwrap_err();
    assert!(error.is_unknown() && !error.is_transient());
    assert_eq!(client.get("/x").await.unwrap()["master"], "two");
}

#[tokio::test]
async fn conditional_update_is_retried_and_an_unconditional_one_is_not() {
    let (one, two) = (FakeMaster::start(|_| None).await, FakeMaster::ready("two").await);
    let client = client(&[&one, &two]);
    let guarded = tokio::spawn({
        let client = client.clone();
        async move { client.update("/x", &value!({"metadata": {"resourceVersion": "7"}})).await }
    });
    let blind = tokio::spawn(async move { client.update("/x", &value!({"metadata": {}})).await });
    crate::fake::eventually("both calls arrive", || one.calls().len() == 2).await;
    one.kill().await;
    assert_eq!(guarded.await.unwrap().unwrap()["master"], "two");
    assert!(blind.await.unwrap().unwrap_err().is_unknown());
}

#[tokio::test]
async fn call_after_reconnect_opens_a_new_connection() {
    let one = FakeMaster::ready("one").await;
    let client = client(&[&one]);
    client.get("/x").await.unwrap();
    client.reconnect();
    client.get("/x").await.unwrap();
    assert_eq!(one.connections(), 2);
}

#[tokio::test]
async fn client_works_with_an_http1_only_server() {
    let tls = crate::fake::server_tls().with_http_1_only();
    let one = FakeMaster::start_with(tls, |call| Some(json(200, &value!({"path": call.path})))).await;
    let client = client(&[&one]);
    for _ in 0..2 {
        assert_eq!(client.get("/x?y").await.unwrap()["path"], "/x?y");
    }
}

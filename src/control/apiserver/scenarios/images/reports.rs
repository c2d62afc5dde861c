//! The requests of agents: what they may claim, learn and fetch, and what that costs.

use image_model::api::{FailedAssignment, Transfer};
use image_model::starts::SHORT_LIVED_MAX;
use image_model::{Assignment, Holding, Purpose};
use objects::sealing;

use super::*;

/// A site with the nodes `a`, `b` and `c`, which have no agents.
async fn three_nodes() -> Site {
    let site = Site::new().await;
    for name in ["a", "b", "c"] {
        site.add_node(name, 1);
    }
    site
}

fn last_run(resolution: Resolution) -> Option<Image> {
    match resolution {
        Resolution::LastRun { image, .. } => Some(image),
        Resolution::Unknown => None,
        other => panic!("{other:?}"),
    }
}

fn transfer(receiver: &str, image: &Image, question: Option<Question>) -> Value {
    json!(Transfer { receiver: receiver.to_owned(), digest: image.digest.clone(), question })
}

fn assign(site: &Site, node: &str, image: &Image) {
    let assignment = Assignment { node: node.to_owned(), image: image.clone(), name: app(), purpose: Purpose::Standby };
    site.put_record(assignment.key(), assignment.object());
}

#[tokio::test]
async fn reported_image_is_offered_to_the_owners_next_pod_and_a_repeated_report_writes_nothing() {
    let site = three_nodes().await;
    let one = image("1");
    let first = site.add_pod("d", "web-1", "a", "web");
    let before = site.version("a").await;
    let report = async || site.report("a", &[&one, &image("unused")], vec![start(&first, &one, pulled(&[]), 1)]).await;
    let instructions = report().await;
    assert_eq!(instructions.referenced, std::slice::from_ref(&one.digest));
    assert_eq!(image_state::holdings_of_node(&site.state(), "a").len(), 1);
    assert_ne!(instructions.version, before);
    assert_eq!(instructions.version, site.version("a").await);
    let revision = site.state().revision();
    assert_eq!(report().await, instructions);
    assert_eq!(site.state().revision(), revision);

    site.report("c", &[&one], Vec::new()).await;
    site.make_unready("a");
    let next = site.add_pod("d", "web-2", "b", "web");
    let Resolution::LastRun { image, sources, .. } = site.resolve("b", &next, &[]).await else { panic!("unknown") };
    assert_eq!(image, one);
    assert_eq!(json!(sources.peers), json!([{"node": "c", "address": "127.0.0.1:1"}]));
    assert_eq!(sources.unavailable_nodes, ["a"]);
}

#[tokio::test]
async fn standby_is_told_the_registrys_digest_only_of_a_public_image() {
    let manifest = Digest::of(b"manifest");
    let private = Access::Logins(BTreeSet::new());
    for (access, expected) in [(Access::Public, Some(app().with_digest(&manifest))), (private, None)] {
        let site = three_nodes().await;
        let one = image("1");
        let pod = site.add_pod("d", "web-1", "a", "web");
        let origin = Origin::Registry { manifest: Some(manifest.clone()), access };
        site.report("a", &[&one], vec![start(&pod, &one, origin, 1)]).await;
        assign(&site, "b", &one);
        let (_, sources) = site.report("b", &[], Vec::new()).await.assignments.remove(0);
        assert_eq!(sources.public_name, expected);
    }
}

#[tokio::test]
async fn node_that_cannot_save_an_image_is_no_source_until_it_can() {
    let site = three_nodes().await;
    let one = image("1");
    let pod = site.add_pod("d", "web-1", "a", "web");
    let held = vec![one.digest.clone()];
    let started = vec![start(&pod, &one, pulled(&[]), 1)];
    let report = Report { node_uid: "a".to_owned(), held: held.clone(), unsendable: held, started, failed: Vec::new() };
    site.send_report("a", &report).await;
    assign(&site, "b", &one);
    let peers = async || site.report("b", &[], Vec::new()).await.assignments[0].1.peers.len();
    assert!(image_state::holds(&site.state(), &one.digest, "a"));
    assert_eq!([peers().await, image_state::ready_holders(&site.state(), &one.digest).count()], [0, 0]);
    site.report("a", &[&one], Vec::new()).await;
    assert_eq!(peers().await, 1);
}

#[tokio::test]
async fn false_claims_and_questions_of_a_node_change_and_reveal_nothing() {
    let site = three_nodes().await;
    let one = image("1");
    let own = site.add_pod("d", "own", "a", "own");
    let foreign = site.add_pod("d", "foreign", "b", "foreign");
    let other_name: Reference = "other:1".parse().unwrap();
    let earlier_pod = PodId { uid: "earlier".to_owned(), ..own.clone() };
    let revision = site.state().revision();

    let claims = vec![
        start(&foreign, &one, pulled(&["login"]), 1),
        start(&earlier_pod, &one, pulled(&[]), 1),
        Started { reference: other_name.clone(), ..start(&own, &one, pulled(&[]), 1) },
        start(&own, &Image { architecture: "arm64".to_owned(), ..one.clone() }, pulled(&[]), 1),
    ];
    site.report("a", &[&one], claims).await;
    let of_earlier_node = Report { node_uid: "earlier".to_owned(), ..Report::default() };
    site.call(node("a"), "POST", api::REPORT, &json!(of_earlier_node)).await.expect(409);
    assert_eq!(site.state().revision(), revision);

    let unnamed = Question { reference: other_name, ..question(&own, &[]) };
    for question in [question(&foreign, &[]), question(&earlier_pod, &[]), unnamed] {
        assert_refused(&site.call(node("a"), "POST", api::RESOLVE, &json!(question)).await, 403, "has no such pod");
    }
}

#[tokio::test]
async fn report_of_an_older_container_does_not_replace_a_usage() {
    let site = three_nodes().await;
    let old_pod = site.add_pod("d", "web-1", "a", "web");
    let new_pod = site.add_pod("d", "web-2", "b", "web");
    for _ in 0..2 {
        site.report("b", &[], vec![start(&new_pod, &image("new"), pulled(&[]), 2)]).await;
        site.report("a", &[], vec![start(&old_pod, &image("old"), pulled(&[]), 1)]).await;
        assert_eq!(last_run(site.resolve("a", &old_pod, &[]).await), Some(image("new")));
    }
    let in_the_year_5000 = 95_000_000_000;
    site.report("a", &[], vec![start(&old_pod, &image("early"), pulled(&[]), in_the_year_5000)]).await;
    assert!(image_state::usages(&site.state())[0].time <= base::clock::now());
}

#[tokio::test]
async fn concurrent_report_of_the_same_owner_is_merged_after_the_conflict() {
    let site = three_nodes().await;
    let pod = site.add_pod("d", "web-1", "a", "web");
    site.report("a", &[], vec![start(&pod, &image("1"), pulled(&[]), 1)]).await;
    let mut newer = image_state::usages(&site.state())[0].as_ref().clone();
    newer.image = image("3");
    newer.time = jiff::Timestamp::from_second(3).unwrap();
    site.world.direct.before_next_proposal(move |direct| {
        direct.write(vec![Change::Put { key: newer.key(), object: Arc::new(newer.object().unwrap()) }]);
    });
    site.report("a", &[], vec![start(&pod, &image("2"), pulled(&[]), 2)]).await;
    assert_eq!(last_run(site.resolve("a", &pod, &[]).await), Some(image("3")));
}

#[tokio::test]
async fn private_image_needs_an_accepted_login_and_the_state_has_no_plain_hash() {
    let authority = Authority::generate("test").unwrap();
    let keys = Arc::new(authority.data_keys().unwrap());
    let site = Site::over(State::sealed_by(keys.clone()), authority).await;
    site.put_record(sealing::record_key(1), Ok(keys.make(1, base::clock::now()).unwrap()));
    site.add_node("a", 1);
    site.add_node("b", 1);
    let one = image("1");
    let first = site.add_pod("d", "web-1", "a", "web");
    let next = site.add_pod("d", "web-2", "b", "web");
    for login in ["hash-of-ann", "hash-of-bob"] {
        site.report("a", &[&one], vec![start(&first, &one, pulled(&[login]), 1)]).await;
    }

    for (logins, code) in [(&[][..], 403), (&["hash-of-eve"], 403), (&["hash-of-eve", "hash-of-ann"], 200)] {
        let body = transfer("b", &one, Some(question(&next, logins)));
        site.call(node("a"), "POST", api::AUTHORIZE, &body).await.expect(code);
        match site.resolve("b", &next, logins).await {
            Resolution::LastRun { origin, .. } => assert_eq!((code, origin), (200, pulled(&["hash-of-ann"]))),
            other => assert_eq!((code, other), (403, Resolution::Unknown)),
        }
    }

    let state = site.state();
    let usage = image_state::usages(&state).remove(0);
    assert!(!json!(*usage).to_string().contains("hash-of"));
    assert!(state.get(&Key::new("secrets", "kube-system", "barque-image-logins")).unwrap().object.is_sealed());
    // Whoever reads the state cannot present the stored form as a login.
    let Origin::Registry { access: Access::Logins(stored), .. } = &usage.origin else { panic!("{usage:?}") };
    assert_eq!(site.resolve("b", &next, &Vec::from_iter(stored.iter().map(String::as_str))).await, Resolution::Unknown);
}

#[tokio::test]
async fn pod_that_names_the_owner_of_another_namespace_neither_gets_nor_replaces_its_image() {
    let site = three_nodes().await;
    let one = image("1");
    let victim = site.add_pod("d", "web-1", "a", "web");
    site.report("a", &[&one], vec![start(&victim, &one, Origin::Machine, 1)]).await;

    let impostor = site.add_pod("default", "web-1", "b", "web");
    assert_eq!(site.resolve("b", &impostor, &[]).await, Resolution::Unknown);
    let body = transfer("b", &one, Some(question(&impostor, &[])));
    site.call(node("a"), "POST", api::AUTHORIZE, &body).await.expect(403);
    site.report("b", &[], vec![start(&impostor, &image("2"), Origin::Machine, 2)]).await;
    assert_eq!(last_run(site.resolve("a", &victim, &[]).await), Some(one));
}

#[tokio::test]
async fn transfer_needs_a_holder_and_a_pod_or_assignment_of_the_receiver() {
    let site = three_nodes().await;
    let one = image("1");
    let two = image("2");
    let first = site.add_pod("d", "web-1", "a", "web");
    let other = site.add_pod("default", "other", "a", "");
    site.report("a", &[&one, &two], vec![start(&first, &one, pulled(&[]), 1), start(&other, &two, pulled(&[]), 1)])
        .await;
    let next = Some(question(&site.add_pod("d", "web-2", "b", "web"), &[]));
    assign(&site, "c", &two);

    // The test cluster has no backup store, so a permitted request for it gets 404.
    for (caller, path, body, code) in [
        ("a", api::AUTHORIZE, transfer("b", &one, next.clone()), 200),
        ("a", api::AUTHORIZE, transfer("c", &two, None), 200),
        ("a", api::AUTHORIZE, transfer("b", &one, None), 403),
        ("a", api::AUTHORIZE, transfer("b", &two, next.clone()), 403),
        ("a", api::AUTHORIZE, transfer("c", &one, next.clone()), 403),
        ("c", api::AUTHORIZE, transfer("b", &one, next.clone()), 403),
        ("b", api::FROM_BACKUP, transfer("b", &one, next.clone()), 404),
        ("c", api::FROM_BACKUP, transfer("c", &two, None), 404),
        ("b", api::FROM_BACKUP, transfer("b", &two, next.clone()), 403),
        ("b", api::FROM_BACKUP, transfer("c", &two, None), 403),
    ] {
        assert_eq!(site.call(node(caller), "POST", path, &body).await.code, code, "{caller} {path} {body}");
    }
}

#[tokio::test]
async fn later_node_of_the_same_name_is_no_holder_until_it_reports() {
    let site = three_nodes().await;
    let one = image("1");
    let pod = site.add_pod("d", "web-1", "a", "web");
    site.report("a", &[&one], vec![start(&pod, &one, pulled(&[]), 1)]).await;
    site.edit_node("a", |node| node["metadata"]["uid"] = json!("later"));
    assert_eq!(image_state::holders(&site.state(), &one.digest).count(), 0);
    let report = Report { node_uid: "later".to_owned(), held: vec![one.digest.clone()], ..Report::default() };
    site.call(node("a"), "POST", api::REPORT, &json!(report)).await.expect(200);
    assert!(image_state::holds(&site.state(), &one.digest, "a"));
}

#[tokio::test]
async fn failed_assignment_is_recorded_once_and_until_the_image_arrives() {
    let site = three_nodes().await;
    let one = image("1");
    let fail = async |reason: &str| {
        let failed = vec![FailedAssignment { digest: one.digest.clone(), reason: reason.to_owned() }];
        let report = Report { node_uid: "a".to_owned(), failed, ..Report::default() };
        decoded::<Instructions>(&site.call(node("a"), "POST", api::REPORT, &json!(report)).await)
    };
    let recorded = || image_state::failure(&site.state(), &one.digest, "a").map(|failure| failure.reason.clone());
    let before = fail("never assigned").await;
    assert_eq!(recorded(), None);

    assign(&site, "a", &one);
    assert_ne!(site.version("a").await, before.version);
    assert_eq!(site.version("b").await, before.version);
    assert_eq!(fail("3 MiB free").await.assignments.len(), 1);
    fail("2 MiB free").await;
    assert_eq!(recorded().as_deref(), Some("3 MiB free"));
    site.report("a", &[&one], Vec::new()).await;
    assert_eq!(recorded(), None);
}

#[tokio::test]
async fn large_report_is_applied_whole_and_keeps_only_the_newest_usages_of_single_pods() {
    let site = three_nodes().await;
    let mut starts = Vec::new();
    for second in 0..300 {
        let owned = site.add_pod("d", &format!("owned-{second}"), "a", &format!("owner-{second}"));
        starts.push(start(&owned, &image(second.to_string()), pulled(&[]), second));
    }
    for second in 0..100 {
        starts.push(start(&site.add_pod("d", &format!("single-{second}"), "a", ""), &image("0"), pulled(&[]), second));
    }
    let images: Vec<Image> = starts.iter().map(|start| start.image.clone()).collect();
    let held = Vec::from_iter(&images);
    site.report("a", &held, starts[..380].to_vec()).await;
    site.report("a", &held, starts.clone()).await;

    let state = site.state();
    assert_eq!(image_state::holdings_of_node(&state, "a").len(), 300);
    let (single, owned): (Vec<_>, Vec<_>) =
        image_state::usages(&state).into_iter().partition(|usage| usage.owner.kind == "Pod");
    assert_eq!((single.len(), owned.len()), (SHORT_LIVED_MAX, 300));
    assert_eq!(single.iter().map(|usage| usage.time.as_second()).min(), Some(100 - SHORT_LIVED_MAX as i64));
    site.report("a", &held, starts).await;
    assert_eq!(site.state().revision(), state.revision());
}

#[tokio::test]
async fn requests_of_an_agent_cost_the_same_in_a_cluster_ten_times_as_large() {
    let costs = async |size: usize| {
        let site = three_nodes().await;
        let one = image("1");
        // Every node has the image, and runs it in a namespace of its own.
        for number in 0..size {
            let name = format!("n{number}");
            site.add_node(&name, 1);
            let pod = site.add_pod(&name, "p", &name, "");
            site.report(&name, &[&one], vec![start(&pod, &one, pulled(&[]), 1)]).await;
        }
        let holding = Holding {
            node: "b".to_owned(),
            node_uid: "b".to_owned(),
            digest: one.digest.clone(),
            is_unsendable: false,
        };
        site.put_record(holding.key(), holding.object());
        let pod = site.add_pod("d", "web-1", "a", "web");
        let started = vec![start(&pod, &one, pulled(&[]), 1)];
        let report = Report { node_uid: "a".to_owned(), held: vec![one.digest.clone()], started, ..Report::default() };

        let mut costs = Vec::new();
        for (caller, path, body) in [
            ("a", api::RESOLVE, json!(question(&pod, &["login"]))),
            ("a", api::REPORT, json!(report)),
            ("a", api::RESOLVE, json!(question(&pod, &[]))),
            ("b", api::AUTHORIZE, transfer("a", &one, Some(question(&pod, &[])))),
        ] {
            let before = site.state().visits();
            site.call(node(caller), "POST", path, &body).await.expect(200);
            costs.push(site.state().visits() - before);
        }
        // Only this part of a heartbeat, which also counts the nodes every few seconds.
        let before = site.state().visits();
        image_state::version_for(&site.state(), "a");
        costs.push(site.state().visits() - before);
        costs
    };
    assert_eq!(costs(10).await, costs(100).await);
}

#[tokio::test]
async fn questions_are_answered_while_other_reads_of_nodes_are_at_their_limit() {
    let site = three_nodes().await;
    let pod = site.add_pod("d", "web-1", "a", "web");
    let mut permits = Vec::new();
    for number in 0..site.world.api.options.reads_max {
        let reader = node(&format!("n{number}"));
        permits.push(site.world.api.acquire(crate::api::RequestClass::Read, &reader).await.unwrap());
    }
    // All these questions have begun, and wait for their bodies.
    let mut senders = Vec::new();
    let mut answers = Vec::new();
    for _ in 0..300 {
        let (sender, receiver) = tokio::sync::oneshot::channel::<Bytes>();
        let frame = async { receiver.await.map(hyper::body::Frame::data).map_err(io::Error::other) };
        let body = http_body_util::StreamBody::new(futures::stream::once(frame)).boxed_unsync();
        let request = Request::post(api::RESOLVE).body(body).unwrap();
        let from = ([127, 0, 0, 1], 50_000).into();
        let mut answer = Box::pin(router::answer(Arc::clone(&site.world.api), from, node("a"), request));
        assert!(futures::poll!(&mut answer).is_pending());
        senders.push(sender);
        answers.push(answer);
    }
    for (sender, answer) in senders.into_iter().zip(answers) {
        sender.send(json!(question(&pod, &[])).to_string().into()).unwrap();
        assert_eq!(answer.await.status(), 200);
    }
}

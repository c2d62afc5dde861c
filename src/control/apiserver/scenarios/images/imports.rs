//! The commands of users: plans, commits, the list and removals.

use image_model::api::{Committed, ListedSource, Listing, Removed, UploadPlan};

use super::*;

/// A site with the nodes `a` and `b`, whose agents have these images.
async fn site_with(images: &[&Image]) -> Site {
    let site = Site::new().await;
    for name in ["a", "b"] {
        site.add_agent(name).await.images.lock().unwrap().extend(images.iter().map(|image| image.digest.clone()));
    }
    site
}

fn removal(force: bool) -> Value {
    json!({"name": "app:1", "force": force})
}

fn user(name: &str) -> Caller {
    Caller::authenticated(name, [])
}

/// The method, path and body of each request of a user, in an order in which they all succeed.
fn commands(image: &Image) -> [(&'static str, String, Value); 5] {
    [
        ("POST", api::UPLOAD_PLAN.to_owned(), json!(image)),
        ("PUT", format!("{}?digest={}&sizeBytes=1&nodes=a", api::UPLOAD, image.digest), json!(1)),
        ("POST", api::IMAGES.to_owned(), json!({"names": ["app:1"], "images": [[image, ["a", "b"]]]})),
        ("DELETE", api::IMAGES.to_owned(), removal(true)),
        ("GET", api::IMAGES.to_owned(), Value::Null),
    ]
}

#[tokio::test]
async fn commands_need_the_cluster_wide_right_to_the_path() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    let world = &site.world;
    let tenant = binding("tenant", "ClusterRole", "cluster-admin", "tenant");
    world.post(&format!("{}/rolebindings", rbac_in("d")), &tenant).await.expect(201);
    let editor = binding("editor", "ClusterRole", "edit", "editor");
    world.post(&format!("{RBAC}/clusterrolebindings"), &editor).await.expect(201);
    let rules = json!([{"verbs": ["get", "post", "delete"], "nonResourceURLs": [api::IMAGES]}]);
    world.grant("builder", "", "builder", rules).await;
    world.grant("reader", "", "reader", json!([{"verbs": ["get"], "nonResourceURLs": [api::IMAGES]}])).await;

    for (method, path, body) in commands(&one) {
        for caller in [user("tenant"), user("editor"), node("a")] {
            assert_refused(&site.call(caller, method, &path, &body).await, 403, "use an administrator's kubeconfig");
        }
        site.call(user("reader"), method, &path, &body).await.expect(if method == "GET" { 200 } else { 403 });
        site.call(user("builder"), method, &path, &body).await.expect(200);
    }
    for path in [api::RESOLVE, api::REPORT, api::AUTHORIZE, api::FROM_BACKUP] {
        assert_refused(&site.call(admin(), "POST", path, &json!({})).await, 403, "cannot post path");
    }
}

#[tokio::test]
async fn nothing_is_written_before_the_upgrade_is_finished() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    site.set_level(state::level::IMAGES - 1);
    let revision = site.state().revision();
    for (method, path, body) in commands(&one).into_iter().filter(|(method, ..)| *method != "GET") {
        assert_refused(&site.call(admin(), method, &path, &body).await, 409, "barque upgrade finish");
    }
    let report = Report { node_uid: "a".to_owned(), ..Report::default() };
    assert_refused(&site.call(node("a"), "POST", api::REPORT, &json!(report)).await, 409, "barque upgrade finish");
    assert_eq!(site.version("a").await, Value::Null);
    assert_eq!(site.state().revision(), revision);
}

#[tokio::test]
async fn plan_names_confirmed_holders_and_the_nodes_that_can_take_the_image() {
    let one = image("1");
    let site = Site::new().await;
    let plan = async |image: &Image| site.call(admin(), "POST", api::UPLOAD_PLAN, &json!(image)).await;
    assert_refused(&plan(&one).await, 409, "Join a node");

    let agent = site.add_agent("a").await;
    let only_node = UploadPlan { holders: Vec::new(), candidates: vec!["a".to_owned()], needed: 1 };
    assert_eq!(decoded::<UploadPlan>(&plan(&one).await), only_node);
    let foreign = Image { architecture: "arm64".to_owned(), ..one.clone() };
    assert_refused(&plan(&foreign).await, 409, "built for arm64, but the nodes are amd64");
    agent.images.lock().unwrap().insert(one.digest.clone());
    site.commit(&one, &["a"]).await.expect(200);

    for name in ["down", "full", "old", "other"] {
        site.add_agent(name).await;
    }
    site.make_unready("down");
    let pressure = json!([{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": "True"}]);
    site.edit_node("full", |node| node["status"]["conditions"] = pressure);
    site.edit_node("old", |node| node["metadata"]["annotations"] = json!({}));
    site.edit_node("other", |node| node["metadata"]["labels"]["kubernetes.io/arch"] = json!("arm64"));
    let reasons = "node down: it is not Ready; node full: its disk is nearly full; node old: its agent is too old.";
    assert_refused(&plan(&one).await, 409, reasons);

    site.add_agent("b").await;
    let UploadPlan { holders, candidates, needed } = decoded(&plan(&one).await);
    assert_eq!(json!([holders, candidates, needed]), json!([["a"], ["b"], 2]));
    // The state still has the holding of a node that has lost the image.
    agent.images.lock().unwrap().clear();
    let UploadPlan { holders, candidates, .. } = decoded(&plan(&one).await);
    assert_eq!(json!([holders, candidates]), json!([[], ["b", "a"]]));
}

#[tokio::test]
async fn commit_needs_two_distinct_nodes_that_have_the_image() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    site.add_agent("empty").await;
    assert_refused(&site.commit(&one, &["a", "empty"]).await, 409, "node empty: it does not have the image");
    assert_refused(&site.commit(&one, &["a", "a", "unknown"]).await, 409, "must be on 2 nodes");
    assert!(image_state::imports(&site.state()).is_empty());

    site.commit(&one, &["a", "b", "empty"]).await.expect(200);
    site.make_unready("b");
    let Listing { items } = decoded(&site.world.get(api::IMAGES).await);
    let [item] = items.as_slice() else { panic!("{items:?}") };
    assert_eq!((&item.name, &item.image, item.source), (&app(), &one, ListedSource::Import));
    assert_eq!(json!([item.nodes, item.unavailable_nodes]), json!([["a"], ["b"]]));
    assert!(site.state().journal().entries().all(|entry| entry.key.resource.group() != "barque"));
}

#[tokio::test]
async fn malformed_commits_are_refused() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    let held = json!([one, ["a", "b"]]);
    for (names, images, words) in [
        (json!([]), json!([held]), "names"),
        (json!(["App"]), json!([held]), "is not an image name"),
        (json!([format!("app@{}", one.digest)]), json!([held]), "use a name with a tag"),
        (json!(["images.barque.invalid/a:1"]), json!([held]), "is reserved"),
        (json!(["app:1"]), json!([]), "architectures"),
        (json!(["app:1"]), json!([held, [image("2"), ["a", "b"]]]), "exactly one image"),
    ] {
        assert_refused(&site.world.post(api::IMAGES, &json!({"names": names, "images": images})).await, 400, words);
    }
}

#[tokio::test]
async fn import_of_another_image_changes_what_the_name_resolves_to_and_a_repeated_one_writes_nothing() {
    let one = image("1");
    let two = image("2");
    let site = site_with(&[&one, &two]).await;
    site.add_node("c", 1);
    let pod = site.add_pod("d", "web-1", "c", "web");
    site.report("c", &[&one], vec![start(&pod, &one, Origin::Machine, 1)]).await;

    let first: Committed = decoded(&site.commit(&one, &["a", "b"]).await);
    assert_eq!(first, Committed::default(), "the pod runs that image already");
    assert_eq!(image_state::usages(&site.state()).len(), 1, "`status` would take the pod for outdated");
    let revision = site.state().revision();
    site.commit(&Image { size_bytes: 7, ..one.clone() }, &["a", "b"]).await.expect(200);
    assert_eq!(site.state().revision(), revision);

    let version = site.version("c").await;
    let second: Committed = decoded(&site.commit(&two, &["a", "b"]).await);
    assert_eq!(second.replaced, [app()]);
    assert!(image_state::usages(&site.state()).is_empty());
    assert_eq!(json!(second.outdated), json!([{"namespace": "d", "kind": "ReplicaSet", "name": "web"}]));
    assert_ne!(site.version("c").await, version);
    let Resolution::Imported { image, sources } = site.resolve("c", &pod, &[]).await else { panic!("not imported") };
    assert_eq!(image, two);
    assert_eq!(Vec::from_iter(sources.peers.iter().map(|peer| peer.node.as_str())), ["a", "b"]);

    site.edit_node("c", |node| node["metadata"]["labels"]["kubernetes.io/arch"] = json!("arm64"));
    let for_others = Resolution::ImportedForOthers { architectures: vec!["amd64".to_owned()] };
    assert_eq!(site.resolve("c", &pod, &[]).await, for_others);
}

#[tokio::test]
async fn name_in_use_is_removed_only_by_force() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    site.commit(&one, &["a", "b"]).await.expect(200);
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "u", "controller": true});
    site.store(&json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"name": "web-x", "namespace": "d", "uid": "web-x", "ownerReferences": [owner]}}));
    let pod = site.add_pod("d", "web-x-1", "a", "web-x");
    for (name, image) in [("nightly", "docker.io/library/app:1"), ("unrelated", "app:2")] {
        let template = json!({"spec": {"containers": [{"name": "main", "image": image}]}});
        site.store(&json!({"apiVersion": "batch/v1", "kind": "CronJob",
            "metadata": {"name": name, "namespace": "d", "uid": name},
            "spec": {"jobTemplate": {"spec": {"template": template}}}}));
    }

    let refused = site.call(admin(), "DELETE", api::IMAGES, &removal(false)).await;
    assert_refused(&refused, 409, "used by CronJob d/nightly, Deployment d/web. ");
    let Removed { used_by } = decoded(&site.call(admin(), "DELETE", api::IMAGES, &removal(true)).await);
    assert_eq!(used_by.len(), 2);
    assert_eq!(site.resolve("a", &pod, &[]).await, Resolution::Unknown);
    assert!(site.report("a", &[&one], Vec::new()).await.referenced.is_empty());
    assert!(!image_state::holds(&site.state(), &one.digest, "a"));
    assert_refused(&site.call(admin(), "DELETE", api::IMAGES, &removal(false)).await, 404, "is not imported");
}

#[tokio::test]
async fn name_is_in_use_while_a_failed_release_would_roll_back_to_it() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    site.commit(&one, &["a", "b"]).await.expect(200);
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "u", "controller": true});
    let store_revision = |revision: &str, image: &str, proven: &str| {
        let name = format!("web-{revision}");
        site.store(&json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
            "metadata": {"name": name, "namespace": "d", "uid": name, "ownerReferences": [owner],
                "annotations": {"deployment.kubernetes.io/revision": revision}},
            "spec": {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}},
            "status": {"conditions": [{"type": "Proven", "status": proven}]}}));
    };

    store_revision("8", "app:1", "True");
    store_revision("9", "app:2", "Unknown");
    assert_refused(
        &site.call(admin(), "DELETE", api::IMAGES, &removal(false)).await,
        409,
        "used by Deployment d/web. ",
    );
    store_revision("10", "app:3", "True");
    site.call(admin(), "DELETE", api::IMAGES, &removal(false)).await.expect(200);
}

#[tokio::test]
async fn right_to_import_does_not_reveal_the_workloads_of_other_namespaces() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    site.world.grant("builder", "", "builder", json!([{"verbs": ["*"], "nonResourceURLs": [api::IMAGES]}])).await;
    site.world.grant("builder", "d", "pods", json!([rule(&["list"], &["pods"])])).await;
    for namespace in ["d", "default"] {
        let pod = site.add_pod(namespace, "p", "a", "");
        site.report("a", &[], vec![start(&pod, &image(namespace), pulled(&[]), 1)]).await;
    }
    let Listing { items } = decoded(&site.call(user("builder"), "GET", api::IMAGES, &Value::Null).await);
    assert_eq!(Vec::from_iter(items.into_iter().map(|item| item.image)), [image("d")]);
    assert_eq!(decoded::<Listing>(&site.world.get(api::IMAGES).await).items.len(), 2);

    site.commit(&one, &["a", "b"]).await.expect(200);
    let refused = site.call(user("builder"), "DELETE", api::IMAGES, &removal(false)).await;
    assert_refused(&refused, 409, "used by Pod d/p, 1 other workload. ");
}

#[tokio::test]
async fn commit_succeeds_if_the_store_fails_after_the_name_is_bound() {
    let one = image("1");
    let site = site_with(&[&one]).await;
    let pod = site.add_pod("d", "web-1", "a", "web");
    site.report("a", &[], vec![start(&pod, &image("pulled"), pulled(&[]), 1)]).await;
    let usages = || image_state::usages_of_reference(&site.state(), &app()).len();

    site.world.direct.before_next_proposal(|direct| direct.fail(Some(store::Error::Unavailable("no leader".into()))));
    site.commit(&one, &["a", "b"]).await.expect(200);
    assert!(image_state::import(&site.state(), &app()).is_some());
    assert_eq!(usages(), 1);

    site.world.direct.fail(None);
    site.commit(&one, &["a", "b"]).await.expect(200);
    assert_eq!(usages(), 0);
}

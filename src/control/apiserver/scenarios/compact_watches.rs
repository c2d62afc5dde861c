//! The compact watches of agents.

use network_model::view::compact::{PARAMETER, VERSION, decode_node, decode_slice};
use network_model::view::{Node, Slice};
use tokio::time::Instant;

use super::*;

const NODES: &str = "/api/v1/nodes";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/d/endpointslices";

/// A watch for the changes from now on.
async fn watch(world: &World, path: &str, query: &str) -> Lines {
    let revision = world.api.store.current().revision();
    let path = format!("{path}?watch=1&resourceVersion={revision}&{query}");
    Lines::of(world.open(admin(), "GET", &path, &[], b"").await)
}

fn compact() -> String {
    format!("{PARAMETER}={VERSION}")
}

fn slice(endpoints: u8) -> Value {
    let endpoints: Vec<Value> = (1..=endpoints).map(|host| json!({"addresses": [format!("10.0.0.{host}")]})).collect();
    json!({"metadata": {"name": "s"}, "addressType": "IPv4", "endpoints": endpoints})
}

async fn resize(world: &World, endpoints: u8) -> Value {
    world.patch(&format!("{SLICES}/s"), "merge-patch", &slice(endpoints)).await.expect(200)
}

#[tokio::test]
async fn compact_watch_sends_only_the_changed_endpoints() {
    let world = World::new().await;
    let mut lines = watch(&world, SLICES, &compact()).await;
    let created = world.post(SLICES, &slice(100)).await.expect(201);
    let known = decode_slice(&lines.next().await.unwrap()["object"], None).unwrap();
    assert_eq!(known, Slice::read(&created));

    let changed = resize(&world, 101).await;
    let event = lines.next().await.unwrap();
    assert!(event.to_string().len() < 400, "{event}");
    assert_eq!(decode_slice(&event["object"], Some(&known)), Ok(Slice::read(&changed)));

    world.delete(&format!("{SLICES}/s")).await.expect(200);
    let revision = world.api.store.current().revision().to_string();
    let metadata = json!({"namespace": "d", "name": "s", "resourceVersion": revision});
    assert_eq!(lines.next().await.unwrap(), json!({"type": "DELETED", "object": {"metadata": metadata}}));
}

#[tokio::test]
async fn watch_is_plain_for_an_unknown_version_or_another_resource() {
    let world = World::new().await;
    let config_maps = "/api/v1/namespaces/d/configmaps";
    for (path, query, object) in
        [(SLICES, format!("{PARAMETER}=0"), slice(1)), (config_maps, compact(), config_map("c"))]
    {
        let mut lines = watch(&world, path, &query).await;
        let created = world.post(path, &object).await.expect(201);
        assert_eq!(lines.next().await.unwrap()["object"], created);
    }
}

#[tokio::test]
async fn compact_watch_omits_unused_changes_of_a_node_but_not_that_it_enters_or_leaves_the_selection() {
    let world = World::new().await;
    let mut lines = watch(&world, NODES, &format!("labelSelector=%21hidden&{}", compact())).await;
    world.post(NODES, &json!({"metadata": {"name": "a"}})).await.expect(201);
    let label = async |key: &str, value: Value| {
        world
            .patch(&format!("{NODES}/a"), "merge-patch", &json!({"metadata": {"labels": {key: value}}}))
            .await
            .expect(200)
    };
    label("unused", json!("x")).await;
    label("hidden", json!("x")).await;
    label("topology.kubernetes.io/zone", json!("first")).await;
    label("hidden", Value::Null).await;
    let moved = label("topology.kubernetes.io/zone", json!("second")).await;
    for expected in ["ADDED a", "DELETED a", "ADDED a"] {
        assert_eq!(lines.short().await, expected);
    }
    let event = lines.next().await.unwrap();
    assert!(event["object"].get("spec").is_none(), "{event}");
    assert_eq!(decode_node(&event["object"]), Ok(Node::read(&moved)));
}

/// Agents take this field of any event or list item for its compact form.
#[tokio::test]
async fn users_cannot_store_the_field_of_the_compact_form() {
    let world = World::new().await;
    let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}]}});
    let node = json!({"metadata": {"name": "a"}});
    for (path, mut object) in [("/api/v1/namespaces/d/services", service), (SLICES, slice(1)), (NODES, node)] {
        object["compact"] = json!({"name": "other"});
        assert_eq!(world.post(path, &object).await.expect(201).get("compact"), None, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn compact_watch_sends_a_first_change_at_once_and_later_ones_in_one_batch() {
    let world = World::new().await;
    for number in 0..50 {
        world.post(NODES, &json!({"metadata": {"name": format!("n{number}")}})).await.expect(201);
        let hollow = json!({"name": format!("h{number}"), "labels": {identity::node_labels::HOLLOW: "h"}});
        world.post(NODES, &json!({"metadata": hollow})).await.expect(201);
    }
    let mut lines = watch(&world, SLICES, &compact()).await;
    world.post(SLICES, &slice(1)).await.expect(201);
    let began = Instant::now();
    assert_eq!(lines.short().await, "ADDED s");
    assert_eq!(began.elapsed(), Duration::ZERO);

    let changing = async {
        for endpoints in 2..=4 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            resize(&world, endpoints).await;
        }
    };
    let (first, ()) = tokio::join!(lines.short(), changing);
    assert_eq!((first.as_str(), lines.rest.lines().count()), ("MODIFIED s", 2));
    assert_eq!(began.elapsed(), Duration::from_millis(50));
}

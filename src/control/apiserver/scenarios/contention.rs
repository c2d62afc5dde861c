//! Writes that conflict with other writes.

use super::*;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/d/deployments";

fn key() -> Key {
    Key::new("deployments.apps", "d", "x")
}

/// Changes the Deployment just before each of the next proposals.
fn interfere(direct: &DirectProposer, times: usize) {
    direct.before_next_proposal(move |direct| {
        let mut value = direct.replica.current().get(&key()).unwrap().to_value().unwrap();
        value["metadata"]["labels"]["left"] = json!(times.to_string());
        let object = Arc::new(Object::new(kind::by_kind("apps/v1", "Deployment").unwrap(), &value).unwrap());
        direct.write(vec![Change::Put { key: key(), object }]);
        if times > 1 {
            interfere(direct, times - 1);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn unconditional_writes_are_retried_until_the_deadline() {
    let world = World::new().await;
    world.post(DEPLOYMENTS, &deployment("x", 1)).await.expect(201);
    for (method, suffix, media, body, code) in [
        ("PATCH", "?timeout=20ms", "merge-patch+json", json!({"spec": {"replicas": 2}}), 504),
        ("PATCH", "", "merge-patch+json", json!({"spec": {"replicas": 2}}), 200),
        ("PATCH", "?fieldManager=m&force=true", "apply-patch+yaml", deployment("x", 3), 200),
        ("PUT", "", "json", deployment("x", 4), 200),
        ("PATCH", "/status", "merge-patch+json", json!({"status": {"replicas": 2}}), 200),
        ("PATCH", "/scale", "merge-patch+json", json!({"spec": {"replicas": 5}}), 200),
        ("PUT", "/scale", "json", json!({"spec": {"replicas": 6}}), 200),
        ("DELETE", "", "json", json!({}), 200),
    ] {
        interfere(&world.direct, 20);
        let (path, media) = (format!("{DEPLOYMENTS}/x{suffix}"), format!("application/{media}"));
        let answer = world.send(admin(), method, &path, &[("content-type", &media)], body.to_string().as_bytes()).await;
        assert_eq!(answer.code, code, "{method} {path}: {}", answer.text);
    }
}

#[tokio::test]
async fn apply_creates_an_object_that_was_deleted_after_it_was_read() {
    let world = World::new().await;
    let path = format!("{DEPLOYMENTS}/x?fieldManager=m");
    world.patch(&path, "apply-patch", &deployment("x", 1)).await.expect(201);
    world.direct.before_next_proposal(|direct| drop(direct.write(vec![Change::Delete { key: key() }])));
    world.patch(&path, "apply-patch", &deployment("x", 2)).await.expect(201);
}

//! Sealed Secrets: clients read them as usual, until a key is missing.

use identity::DataKeys;
use objects::{sealing, time};

use super::*;

const SECRETS: &str = "/api/v1/namespaces/d/secrets";
const KEYS: &str = "/barque/v1/keys";

async fn world() -> (World, Arc<DataKeys>) {
    let keys = Arc::new(Authority::generate("test").unwrap().data_keys().unwrap());
    let world = World::over(State::sealed_by(keys.clone()), Options::default(), Stopping::never(), plain_tls()).await;
    // As the leader does.
    make(&world, &keys, 1);
    (world, keys)
}

fn make(world: &World, keys: &DataKeys, number: u32) {
    let record = Arc::new(keys.make(number, base::clock::now()).unwrap());
    world.direct.write(vec![Change::Put { key: sealing::record_key(number), object: record }]);
}

fn secret(name: &str, data: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"l": name}}, "type": "helm.sh/release.v1", "stringData": {"k": data}})
}

#[tokio::test]
async fn encrypted_secret_behaves_like_any_other_object() {
    let (world, _) = world().await;
    let path = format!("{SECRETS}/a");
    let mut lines = Lines::of(world.open(admin(), "GET", &format!("{SECRETS}?watch=1"), &[], b"").await);
    let made = world.post(SECRETS, &secret("a", "one")).await.expect(201);
    assert_eq!(made["data"], json!({"k": "b25l"}));
    assert_eq!(world.get(&path).await.expect(200), made);
    assert_eq!(lines.next().await.unwrap()["object"], made);
    let stored = Arc::clone(world.direct.replica.current().get(&Key::new("secrets", "d", "a")).unwrap());
    assert!(stored.object.is_sealed() && !stored.object.bytes().windows(4).any(|part| part == b"b25l"));

    // What changes nothing gets no revision, whatever the seal looks like.
    for (kind, patch) in [("merge-patch", json!({"data": {"k": "b25l"}})), ("strategic-merge-patch", json!({}))] {
        assert_eq!(world.patch(&path, kind, &patch).await.expect(200), made, "{kind}");
    }
    assert_eq!(world.put(&path, &made).await.expect(200), made);
    let tried = world.patch(&format!("{path}?dryRun=All"), "merge-patch", &json!({"data": {"k": "dHdv"}})).await;
    assert_eq!(tried.expect(200)["data"]["k"], "dHdv");
    let applied = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "data": {"x": "eA=="}});
    let applied = world.patch(&format!("{path}?fieldManager=m"), "apply-patch", &applied).await.expect(200);
    assert_eq!(applied["data"], json!({"k": "b25l", "x": "eA=="}));
    let old = world.put(&path, &made).await;
    assert_eq!((old.code, &old.value()["reason"]), (409, &json!("Conflict")));

    world.post(SECRETS, &secret("b", &"x".repeat(1_000_000))).await.expect(201);
    for (query, found) in [
        ("fieldSelector=type%3Dhelm.sh/release.v1", 2),
        ("fieldSelector=type%3DOpaque", 0),
        ("labelSelector=l%3Da", 1),
        ("limit=1", 1),
    ] {
        let list = world.get(&format!("{SECRETS}?{query}")).await.expect(200);
        assert_eq!(list["items"].as_array().unwrap().len(), found, "{query}");
    }
    let revision = made["metadata"]["resourceVersion"].as_str().unwrap();
    let then = world.get(&format!("{SECRETS}?resourceVersion={revision}&resourceVersionMatch=Exact")).await.expect(200);
    assert_eq!(then["items"][0]["data"], made["data"]);
    world.delete(&path).await.expect(200);
    assert_eq!((lines.short().await, lines.short().await), ("MODIFIED a".into(), "ADDED b".into()));
    assert_eq!(lines.next().await.unwrap()["object"]["data"], applied["data"], "the last sight of it");
}

#[tokio::test]
async fn undecryptable_secret_returns_an_error_that_names_it() {
    let (world, _) = world().await;
    world.post(SECRETS, &secret("good", "one")).await.expect(201);
    world.post(SECRETS, &secret("lost", "two")).await.expect(201);
    let mut lines = Lines::of(world.open(admin(), "GET", &format!("{SECRETS}?watch=1"), &[], b"").await);
    assert_eq!((lines.short().await, lines.short().await), ("ADDED good".into(), "ADDED lost".into()));
    // As if another object's bytes, or those of a key that is gone, were put in its place on a disk.
    let key = Key::new("secrets", "d", "lost");
    let lost = Arc::clone(world.direct.replica.current().get(&key).unwrap());
    let text = lost.object.sealed().unwrap().1.to_vec();
    let of =
        |number: u32| vec![Change::Put { key: key.clone(), object: Arc::new(lost.object.under_seal(number, &text)) }];
    world.direct.write(of(7));
    let why = "Internal error occurred: unable to transform key \"/registry/secrets/d/lost\": data key 7 not found";
    for path in [format!("{SECRETS}/lost"), SECRETS.to_owned(), "/api/v1/secrets?limit=500".to_owned()] {
        for accept in ["application/json", "application/json;as=Table;v=v1;g=meta.k8s.io"] {
            let status = world.accepting(&path, accept).await.expect(500);
            assert_eq!((&status["reason"], &status["message"]), (&json!("InternalError"), &json!(why)), "{path}");
        }
    }
    let event = lines.next().await.unwrap();
    assert_eq!((&event["type"], &event["object"]["message"]), (&json!("ERROR"), &json!(why)));
    assert!(lines.next().await.is_none(), "the watch is over");
    world.get(&format!("{SECRETS}/good")).await.expect(200);
    world.get(&format!("{SECRETS}?labelSelector=l%3Dgood")).await.expect(200);
    // With its key it is there again.
    world.direct.write(of(1));
    assert_eq!(world.get(&format!("{SECRETS}/lost")).await.expect(200)["data"]["k"], "dHdv");
}

#[tokio::test]
async fn policy_with_undecryptable_params_fails_closed() {
    let (world, _) = world().await;
    world.post(SECRETS, &secret("p", "one")).await.expect(201);
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let spec = json!({"paramKind": {"apiVersion": "v1", "kind": "Secret"}, "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "object.data.a == params.data.k"}]});
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    world.post(&format!("{group}/validatingadmissionpolicies"), &policy).await.expect(201);
    let reference = json!({"name": "p", "parameterNotFoundAction": "Allow"});
    let binding = json!({"metadata": {"name": "p"},
        "spec": {"policyName": "p", "validationActions": ["Deny"], "paramRef": reference}});
    world.post(&format!("{group}/validatingadmissionpolicybindings"), &binding).await.expect(201);
    let map = |name: &str, a: &str| json!({"metadata": {"name": name}, "data": {"a": a}});
    let maps = "/api/v1/namespaces/d/configmaps";
    world.post(maps, &map("right", "b25l")).await.expect(201);
    world.post(maps, &map("wrong", "x")).await.expect(422);
    // Under a key that is gone the Secret is there and says nothing: that is not as if there were none.
    let key = Key::new("secrets", "d", "p");
    let stored = Arc::clone(world.direct.replica.current().get(&key).unwrap());
    let lost = Arc::new(stored.object.under_seal(7, stored.object.sealed().unwrap().1));
    world.direct.write(vec![Change::Put { key: key.clone(), object: lost }]);
    let refused = world.post(maps, &map("late", "b25l")).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("secrets/d/p cannot be read"), "{refused}");
    world.direct.write(vec![Change::Delete { key }]);
    world.post(maps, &map("free", "x")).await.expect(201);
}

#[tokio::test]
async fn administrators_list_and_retire_encryption_keys() {
    let (world, keys) = world().await;
    world.post(SECRETS, &secret("a", "one")).await.expect(201);
    let shown = world.get(KEYS).await.expect(200);
    assert_eq!((&shown["keys"][0]["number"], &shown["keys"][0]["secrets"]), (&json!(1), &json!(1)));
    assert!(
        time::parse(shown["keys"][0]["made"].as_str().unwrap()).is_ok() && !shown.to_string().contains("sealed\":\"")
    );
    for (method, body) in [("GET", Value::Null), ("POST", json!({"number": 1}))] {
        assert_eq!(world.by("eve", method, KEYS, &body).await.code, 403, "{method}");
    }
    assert_eq!(world.post(KEYS, &json!({"key": "1"})).await.code, 400);
    assert_eq!(world.get(KEYS).await.expect(200), shown);
    for _ in 0..2 {
        assert_eq!(
            world.post(KEYS, &json!({"number": 1})).await.expect(200)["keys"][0]["seals"],
            false,
            "also repeated"
        );
    }
    make(&world, &keys, 2);
    world.post(SECRETS, &secret("b", "two")).await.expect(201);
    let found = world.get(KEYS).await.expect(200);
    assert_eq!((&found["keys"][0]["secrets"], &found["keys"][1]["secrets"]), (&json!(1), &json!(1)));
}

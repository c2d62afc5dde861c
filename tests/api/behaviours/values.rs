//! Values of fields: validation, sizes, numbers, times and encodings, and a Lease that several clients write.

use std::collections::BTreeMap;

use nix::sys::signal::Signal;
use objects::kind;
use serde_json::{Value, json};

use crate::behaviours::masters::{
    Door, Masters, Shared, config_map, define, definition, deployment, pod, revision, secret,
};
use crate::behaviours::protobuf;

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

pub async fn validation_errors_name_each_field() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let mut web = deployment("web", 0);
        let container = &mut web["spec"]["template"]["spec"]["containers"][0];
        container["ports"] = json!([{"containerPort": 0}]);
        container["name"] = json!("Main");
        web["spec"]["template"]["metadata"]["labels"] = json!({"app": "other"});
        web["spec"]["replicas"] = json!(-1);
        let status = at.post(&at.of("apps/v1", "deployments"), &web).await.refused(
            422,
            "Invalid",
            "Deployment.apps \"web\" is invalid: [",
        );
        let causes = status["details"]["causes"].as_array().expect("causes");
        let mut fields: Vec<&str> = causes.iter().map(|cause| cause["field"].as_str().expect("a field")).collect();
        fields.sort_unstable();
        let wanted = [
            "spec.replicas",
            "spec.template.metadata.labels",
            "spec.template.spec.containers[0].name",
            "spec.template.spec.containers[0].ports[0].containerPort",
        ];
        assert_eq!(fields, wanted, "{status}");

        // What may not change: which object, what is tried, and what is said about which field.
        let job = json!({"metadata": {"name": "a"}, "spec": {"suspend": true, "template": {"spec": {
            "restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}}});
        let claim = json!({"metadata": {"name": "a"}, "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "fast",
            "resources": {"requests": {"storage": "1Gi"}}}});
        let sealed = |mut value: Value| {
            value["immutable"] = json!(true);
            value
        };
        for (group, plural, object, change, field, message) in [
            (
                "apps/v1",
                "deployments",
                deployment("a", 0),
                json!({"spec": {"selector": {"matchLabels": {"b": "c"}}}}),
                "spec.selector",
                "field is immutable",
            ),
            (
                "v1",
                "services",
                json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}}),
                json!({"spec": {"clusterIP": "10.96.0.77", "clusterIPs": ["10.96.0.77"]}}),
                "spec.clusterIPs[0]",
                "may not change once set",
            ),
            (
                "v1",
                "persistentvolumeclaims",
                claim,
                json!({"spec": {"storageClassName": "slow"}}),
                "spec",
                "spec is immutable after creation",
            ),
            (
                "batch/v1",
                "jobs",
                job,
                json!({"spec": {"completionMode": "Indexed", "completions": 1}}),
                "spec.completionMode",
                "field is immutable",
            ),
            (
                "v1",
                "configmaps",
                sealed(config_map("a")),
                json!({"data": {"a": "2"}}),
                "data",
                "field is immutable when `immutable` is set",
            ),
            (
                "v1",
                "secrets",
                sealed(secret("a")),
                json!({"data": {"a": "Mg=="}}),
                "data",
                "field is immutable when `immutable` is set",
            ),
            (
                "v1",
                "secrets",
                sealed(secret("b")),
                json!({"immutable": false}),
                "immutable",
                "field is immutable when `immutable` is set",
            ),
        ] {
            let made = at.post(&at.of(group, plural), &object).await.expect(201);
            let path = at.of(group, &format!("{plural}/{}", made["metadata"]["name"].as_str().expect("a name")));
            let refused = at.patch("merge", &path, &change).await;
            let status = refused.refused(422, "Invalid", message);
            let causes = status["details"]["causes"].as_array().expect("causes");
            assert!(causes.iter().any(|cause| cause["field"] == field), "{plural}: {status}");
        }
    }
}

pub async fn helm_releases_fit_in_secrets_and_are_found_by_label() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        let release = |version: u8, status: &str, letter: char, bytes: usize| {
            // Three bytes are four letters of base64.
            let data = letter.to_string().repeat(bytes / 3 * 4);
            json!({"metadata": {"name": format!("sh.helm.release.v1.web.v{version}"),
                "labels": {"owner": "helm", "name": "web", "status": status, "version": version.to_string()}},
                "type": "helm.sh/release.v1", "data": {"release": data}})
        };
        // As much as a Secret may hold, and a little more.
        at.post(&path, &release(1, "deployed", 'A', 1 << 20)).await.expect(201);
        let large = at.post(&path, &release(2, "deployed", 'A', (1 << 20) + 6)).await;
        large.refused(422, "Invalid", "data: Too long: may not be more than 1048576 bytes");
        at.post(&path, &release(1, "deployed", 'B', 9)).await.refused(409, "AlreadyExists", "already exists");
        at.post(&path, &release(2, "pending-upgrade", 'B', 9)).await.expect(201);
        let find = async |status: &str| -> Vec<String> {
            let selector = format!("owner%3Dhelm%2Cname%3Dweb%2Cstatus%3D{status}");
            let found = at.get(&format!("{path}?labelSelector={selector}")).await.expect(200);
            let items = found["items"].as_array().expect("a list");
            items
                .iter()
                .map(|one| one["metadata"]["labels"]["version"].as_str().expect("a version").to_owned())
                .collect()
        };
        assert_eq!(find("deployed").await, ["1"]);
        let first = format!("{path}/sh.helm.release.v1.web.v1");
        let old = at.get(&first).await.expect(200);
        let mut superseded = old.clone();
        superseded["metadata"]["labels"]["status"] = json!("superseded");
        at.put(&first, &superseded).await.expect(200);
        at.put(&first, &old).await.refused(409, "Conflict", "the object has been modified");
        let mut deployed = release(2, "deployed", 'B', 9);
        deployed["metadata"]["resourceVersion"] = json!("0");
        at.put(&format!("{path}/sh.helm.release.v1.web.v2"), &deployed).await.expect(200);
        assert_eq!((find("deployed").await, find("superseded").await), (vec!["2".into()], vec!["1".into()]));
    }
}

pub async fn values_round_trip_unchanged() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        let secret =
            json!({"metadata": {"name": "a"}, "data": {"a": "MQ==", "b": "Mg=="}, "stringData": {"b": "3", "c": "4"}});
        let made = at.post(&at.of("v1", "secrets"), &secret).await.expect(201);
        assert_eq!(made["data"], json!({"a": "MQ==", "b": "Mw==", "c": "NA=="}));
        assert!(made["stringData"].is_null());

        // More than a double can hold, in a built-in kind and in a custom one, through every patch.
        let big = 9_007_199_254_740_993_i64;
        let group = format!("{}.example.com", at.namespace);
        let spec = json!({"type": "object", "properties": {"size": {"type": "integer", "format": "int64"}}});
        define(at, &definition(&group, "ships", "Ship", spec)).await;
        let revised = json!({"metadata": {"name": "a"}, "revision": 1, "data": {"size": big}});
        let ship = json!({"metadata": {"name": "a"}, "spec": {"size": big}});
        for (group, plural, object, place) in [
            ("apps/v1".to_owned(), "controllerrevisions", revised, "/data/size"),
            (format!("{group}/v1"), "ships", ship, "/spec/size"),
        ] {
            let path = at.of(&group, &format!("{plural}/a"));
            at.post(&at.of(&group, plural), &object).await.expect(201);
            at.patch("merge", &path, &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
            at.patch("json", &path, &json!([{"op": "remove", "path": "/metadata/labels/a"}])).await.expect(200);
            let answer = at.get(&path).await;
            assert!(answer.text().contains("\"size\":9007199254740993"), "{}", answer.text());
            assert_eq!(answer.value().pointer(place), Some(&json!(big)));
        }

        let mut pod = pod("a", "true");
        pod["spec"]["containers"][0]["resources"] =
            json!({"requests": {"cpu": "0.5", "memory": "1024Mi"}, "limits": {"cpu": 2, "memory": "1.5Gi"}});
        let made = at.post(&at.of("v1", "pods"), &pod).await.expect(201);
        let wanted = json!({"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"cpu": "2", "memory": "1536Mi"}});
        assert_eq!(made["spec"]["containers"][0]["resources"], wanted);
        let ports =
            json!([{"name": "a", "port": 80, "targetPort": "http"}, {"name": "b", "port": 81, "targetPort": 8081}]);
        let service = json!({"metadata": {"name": "a"}, "spec": {"ports": ports}});
        let made = at.post(&at.of("v1", "services"), &service).await.expect(201);
        let target = |index: usize| made["spec"]["ports"][index]["targetPort"].clone();
        assert_eq!((target(0), target(1)), (json!("http"), json!(8081)));
    }
}

pub async fn timestamps_have_the_precision_strict_parsers_expect() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let made = at.post(&at.of("v1", "configmaps"), &config_map("a")).await.expect(201);
        let seconds = |value: &Value| {
            let shape: String =
                value.as_str().unwrap_or("").chars().map(|one| if one.is_ascii_digit() { '0' } else { one }).collect();
            assert_eq!(shape, "0000-00-00T00:00:00Z", "{value}");
        };
        seconds(&made["metadata"]["creationTimestamp"]);
        seconds(&made["metadata"]["managedFields"][0]["time"]);
        let lease = json!({"metadata": {"name": "a"}, "spec": {
            "acquireTime": "2026-07-24T08:00:00.000000Z", "renewTime": "2026-07-24T10:00:00.123456+02:00"}});
        let made = at.post(&at.of("coordination.k8s.io/v1", "leases"), &lease).await.expect(201);
        let times = (&made["spec"]["acquireTime"], &made["spec"]["renewTime"]);
        assert_eq!(times, (&json!("2026-07-24T08:00:00.000000Z"), &json!("2026-07-24T08:00:00.123456Z")));
        let event = json!({"metadata": {"name": "a"}, "involvedObject": {"kind": "Pod", "namespace": at.namespace, "name": "a"},
            "firstTimestamp": "2026-07-24T08:00:00.9Z", "eventTime": "2026-07-24T08:00:00.500000Z", "reason": "A", "action": "A",
            "reportingComponent": "a", "reportingInstance": "a", "type": "Normal"});
        let made = at.post(&at.of("v1", "events"), &event).await.expect(201);
        seconds(&made["firstTimestamp"]);
        assert_eq!(made["eventTime"], "2026-07-24T08:00:00.500000Z");
        // The other group has the same event, in its own words.
        let path = at.of("events.k8s.io/v1", "events/a");
        let same = at.get(&path).await.expect(200);
        assert_eq!((&same["metadata"]["uid"], &same["eventTime"]), (&made["metadata"]["uid"], &made["eventTime"]));
        assert_eq!((&same["regarding"], &same["reportingController"]), (&made["involvedObject"], &json!("a")));
        seconds(&same["deprecatedFirstTimestamp"]);
        at.delete(&path, &Value::Null).await.expect(200);
        at.get(&at.of("v1", "events/a")).await.expect(404);
    }
}

/// How often each candidate takes the lease over.
const TERMS: usize = 6;

pub async fn a_lease_has_one_holder_at_a_time() {
    let masters = Masters::for_failover().await;
    let at = masters.follower();
    let all = at.of("coordination.k8s.io/v1", "leases");
    let made =
        at.post(&all, &json!({"metadata": {"name": "election"}, "spec": {"leaseTransitions": 0}})).await.expect(201);
    let mut lines = at.watch(&format!("{all}?resourceVersion={}", revision(&made))).await;
    let candidates: Vec<_> = (0..6)
        .map(|number| {
            let mut doors = masters.all().to_vec();
            doors.rotate_left(number % 3);
            tokio::spawn(run_for_office(doors, format!("{all}/election"), format!("candidate-{number}")))
        })
        .collect();
    // Every change of the holder builds on the one before, also when the masters' own leader dies in the middle.
    let mut holders: BTreeMap<String, u64> = BTreeMap::new();
    let mut next = async |holders: &mut BTreeMap<String, u64>| {
        let event = lines.event().await.expect("an event");
        let spec = &event["object"]["spec"];
        assert_eq!(spec["leaseTransitions"].as_u64(), Some(holders.len() as u64 + 1), "{event}");
        let before =
            holders.insert(spec["holderIdentity"].as_str().expect("a holder").to_owned(), revision(&event["object"]));
        assert_eq!(before, None, "nobody holds the same term twice");
    };
    for _ in 0..TERMS {
        next(&mut holders).await;
    }
    masters.signal_leader(Signal::SIGKILL);
    let (mut won, mut conflicts) = (BTreeMap::new(), 0);
    for candidate in candidates {
        let (terms, lost) = candidate.await.expect("the candidate ends");
        won.extend(terms);
        conflicts += lost;
    }
    assert_eq!(won.len(), 6 * TERMS);
    assert!(conflicts > 0, "nobody was in anybody's way");
    let last = at.get(&format!("{all}/election")).await.expect(200);
    while holders.len() < last["spec"]["leaseTransitions"].as_u64().expect("a number") as usize {
        next(&mut holders).await;
    }
    // What is not among the won terms was written, and its answer was lost with the leader.
    assert!(won.iter().all(|(holder, at)| holders.get(holder) == Some(at)), "{won:?} {holders:?}");
}

/// Takes a lease over until it has held it often enough; gives the terms with their versions, and how often others were faster.
async fn run_for_office(mut doors: Vec<Door>, path: String, name: String) -> (BTreeMap<String, u64>, usize) {
    let (mut won, mut conflicts, mut attempt) = (BTreeMap::new(), 0, 0);
    while won.len() < TERMS {
        attempt += 1;
        let holder = format!("{name}-{attempt}");
        let Some(mut lease) = doors[0]
            .try_send("GET", &path, &[], "")
            .await
            .ok()
            .filter(|answer| answer.code == 200)
            .map(|answer| answer.value())
        else {
            doors.rotate_left(1);
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            continue;
        };
        let transitions = lease["spec"]["leaseTransitions"].as_u64().expect("a number");
        lease["spec"] = json!({"holderIdentity": holder, "leaseTransitions": transitions + 1});
        match doors[0].try_send("PUT", &path, &[], lease.to_string()).await {
            Ok(answer) if answer.code == 200 => drop(won.insert(holder, revision(&answer.value()))),
            Ok(answer) if answer.code == 409 => {
                answer.refused(409, "Conflict", "the object has been modified");
                conflicts += 1;
            }
            Ok(answer) => assert!(matches!(answer.code, 503 | 504), "{answer:?}"),
            Err(_) => doors.rotate_left(1),
        }
    }
    (won, conflicts)
}

pub async fn protobuf_requests_get_json_responses() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        let maps = at.of("v1", "configmaps");
        let kind = kind::by_kind("v1", "ConfigMap").expect("served");
        let typed = [("content-type", PROTOBUF), ("accept", "application/vnd.kubernetes.protobuf,application/json")];
        let answer = at.send("POST", &maps, &typed, protobuf::body(kind, &config_map("a"))).await;
        assert_eq!(
            (&answer.expect(201)["data"], answer.header("content-type")),
            (&json!({"a": "1"}), "application/json")
        );
        let changed = json!({"metadata": {"name": "a"}, "data": {"a": "2"}});
        let answer = at.send("PUT", &format!("{maps}/a"), &typed, protobuf::body(kind, &changed)).await;
        assert_eq!(answer.expect(200)["data"]["a"], "2");
        // A field that this release does not know is never dropped in silence.
        let newer = protobuf::newer(kind, &config_map("b"), 15);
        for validation in ["", "?fieldValidation=Warn", "?fieldValidation=Ignore"] {
            let answer = at.send("POST", &format!("{maps}{validation}"), &typed, newer.clone()).await;
            answer.refused(400, "BadRequest", "strict decoding error: unknown field \"#15\"");
        }
        for (accept, code) in [
            ("*/*", 200),
            ("application/vnd.kubernetes.protobuf, */*", 200), // Prometheus
            ("application/vnd.kubernetes.protobuf", 406),
            ("text/html", 406),
        ] {
            let answer = at.accepting(&maps, accept).await;
            assert_eq!((answer.code, answer.header("content-type")), (code, "application/json"), "{accept}");
        }
        let other = json!({"preconditions": {"uid": "other"}});
        let guarded = at.send("DELETE", &format!("{maps}/a"), &typed, protobuf::delete_options(&other)).await;
        guarded.refused(409, "Conflict", "other");
        let options = protobuf::delete_options(&json!({"gracePeriodSeconds": 0}));
        at.send("DELETE", &format!("{maps}/a"), &typed, options).await.expect(200);

        let group = format!("{}.example.com", at.namespace);
        define(at, &definition(&group, "ships", "Ship", json!({"type": "object"}))).await;
        let ships = at.of(&format!("{group}/v1"), "ships");
        let answer = at.send("POST", &ships, &typed, protobuf::body(kind, &config_map("a"))).await;
        answer.refused(415, "UnsupportedMediaType", "application/json");
    }
}

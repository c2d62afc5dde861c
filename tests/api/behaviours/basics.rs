//! What every client needs first: discovery, tables, errors and resource versions.

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::behaviours::masters::{
    Door, Lines, Masters, Shared, config_map, deployment, pod, revision, secret, short, until,
};

const JSON: &str = "application/json";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const AGGREGATED_OLD: &str = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";
const TABLE: &str =
    "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";

pub async fn aggregated_discovery_has_its_own_media_type() {
    let masters = Masters::shared(Shared::Steady).await;
    let mut tags = Vec::new();
    for at in masters.doors() {
        for path in ["/api", "/apis"] {
            for (accept, media) in [
                (AGGREGATED.to_owned(), AGGREGATED),
                (format!("{AGGREGATED},{AGGREGATED_OLD},{JSON}"), AGGREGATED), // kubectl 1.32
                (format!("{AGGREGATED},{JSON}"), AGGREGATED),                  // kubectl 1.37
                (AGGREGATED_OLD.to_owned(), AGGREGATED_OLD),
                (JSON.to_owned(), JSON),
            ] {
                let answer = at.accepting(path, &accept).await;
                let list = answer.expect(200);
                assert_eq!(answer.header("content-type"), media, "{path} for {accept}");
                assert_eq!(list["kind"] == "APIGroupDiscoveryList", media != JSON, "{path} for {accept}");
                tags.push(answer.header("etag").to_owned());
            }
        }
        let groups = at.accepting("/apis", AGGREGATED).await.expect(200);
        let apps = list(&groups["items"]).iter().find(|group| group["metadata"]["name"] == "apps").expect("apps");
        let resources = list(&apps["versions"][0]["resources"]);
        let deployments = resources.iter().find(|one| one["resource"] == "deployments").expect("deployments");
        assert_eq!(deployments["responseKind"], json!({"group": "apps", "version": "v1", "kind": "Deployment"}));
        assert_eq!((&deployments["scope"], &deployments["shortNames"]), (&json!("Namespaced"), &json!(["deploy"])));
        assert!(list(&deployments["subresources"]).iter().any(|one| one["subresource"] == "scale"), "{deployments}");
        // A client that has the document is not sent it again, whichever master it asks.
        let known = [("accept", AGGREGATED), ("if-none-match", tags[5].as_str())];
        assert_eq!(at.send("GET", "/apis", &known, "").await.code, 304);
    }
    let (leaders, followers) = tags.split_at(tags.len() / 2);
    assert_eq!(leaders, followers, "all masters have the same tags");
}

pub async fn plain_accept_header_gets_legacy_discovery() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        for (path, kind) in [
            ("/api", "APIVersions"),
            ("/apis", "APIGroupList"),
            ("/apis/apps", "APIGroup"),
            ("/apis/apps/v1", "APIResourceList"),
            ("/api/v1", "APIResourceList"),
        ] {
            for path in [path.to_owned(), format!("{path}/")] {
                for headers in [&[][..], &[("accept", "*/*")], &[("accept", JSON)]] {
                    let answer = at.send("GET", &path, headers, "").await;
                    assert_eq!(answer.expect(200)["kind"], kind, "{path} {headers:?}");
                    assert_eq!(answer.header("content-type"), JSON, "{path} {headers:?}");
                }
            }
        }
        // What kopf and the Python client look things up by.
        assert_eq!(at.get("/api").await.expect(200)["versions"], json!(["v1"]));
        let groups = at.get("/apis").await.expect(200);
        let batch = list(&groups["groups"]).iter().find(|group| group["name"] == "batch").expect("batch");
        let version = json!({"groupVersion": "batch/v1", "version": "v1"});
        assert_eq!((&batch["preferredVersion"], &batch["versions"]), (&version, &json!([version])));
        let core = at.get("/api/v1").await.expect(200);
        assert_eq!(core["groupVersion"], "v1");
        let named = |name: &str| list(&core["resources"]).iter().find(|one| one["name"] == name).expect(name);
        let pods = named("pods");
        let told = [&pods["kind"], &pods["singularName"], &pods["namespaced"], &pods["shortNames"]];
        assert_eq!(told, [&json!("Pod"), &json!("pod"), &json!(true), &json!(["po"])]);
        assert_eq!(named("pods/status")["verbs"], json!(["get", "patch", "update"]));
    }
}

pub async fn openapi_v2_is_served_as_protobuf_or_json() {
    let masters = Masters::shared(Shared::Steady).await;
    let mut tags = Vec::new();
    for at in masters.doors() {
        // Upstream answers to the old spelling of the media type, which clients send, with the new one.
        let asked = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
        let answer = at.accepting("/openapi/v2", asked).await;
        let media = answer.header("content-type");
        assert!([asked, &asked.replace('@', ".")].contains(&media), "{media}");
        assert_eq!(answer.code, 200);
        // The document's first field is the text `2.0`; the definitions are far behind it.
        assert!(answer.body.starts_with(b"\x0a\x032.0"), "{:?}", &answer.body[..answer.body.len().min(20)]);
        let holds = |text: &str| answer.body.windows(text.len()).any(|window| window == text.as_bytes());
        assert!(holds("io.k8s.api.apps.v1.Deployment") && holds("x-kubernetes-group-version-kind"));
        tags.push(answer.header("etag").to_owned());
        for accept in [JSON, "*/*"] {
            let answer = at.accepting("/openapi/v2", accept).await;
            let document = answer.expect(200);
            assert_eq!((answer.header("content-type"), &document["swagger"]), (JSON, &json!("2.0")));
            assert!(document["definitions"]["io.k8s.api.core.v1.Pod"]["properties"]["spec"].is_object());
            assert!(document["paths"]["/api/v1/namespaces/{namespace}/pods/{name}"]["patch"].is_object());
        }
    }
    assert!(!tags[0].is_empty() && tags[0] == tags[1], "all masters have the same tag: {tags:?}");
}

pub async fn openapi_v3_describes_how_each_kind_is_patched() {
    let masters = Masters::shared(Shared::Steady).await;
    let mut indexes = Vec::new();
    for at in masters.doors() {
        let index = at.get("/openapi/v3").await.expect(200);
        for (name, entry) in index["paths"].as_object().expect("paths") {
            let url = entry["serverRelativeURL"].as_str().expect("a URL");
            let (_, hash) = url.split_once("?hash=").expect("a hash");
            let answer = at.get(url).await;
            let document = answer.expect(200);
            assert!(answer.header("etag").contains(hash), "{name}: {:?}", answer.headers);
            for (path, operations) in document["paths"].as_object().expect("paths") {
                let patch = &operations["patch"];
                // Proxies pass patches on, whatever they are.
                if patch.is_null() || path.contains("/proxy") {
                    continue;
                }
                let parameters: Vec<&Value> = list(&patch["parameters"]).iter().map(|one| &one["name"]).collect();
                for wanted in ["dryRun", "fieldManager", "fieldValidation"] {
                    assert!(parameters.contains(&&json!(wanted)), "{path} lacks {wanted}");
                }
                let media = patch["requestBody"]["content"].as_object().expect("media types");
                // Of custom resources nobody knows which lists merge, the preinstalled ones included.
                let is_custom = ["/apis/snapshot.storage.k8s.io/", "/apis/network.barque/"]
                    .iter()
                    .any(|group| path.starts_with(group));
                for kind in ["json-patch+json", "merge-patch+json", "strategic-merge-patch+json", "apply-patch+yaml"] {
                    let offered = media.contains_key(&format!("application/{kind}"));
                    assert!(offered != (is_custom && kind.starts_with("strategic")), "{path} and {kind}");
                }
                let gvk = &patch["x-kubernetes-group-version-kind"];
                let schemas = document["components"]["schemas"].as_object().expect("schemas");
                let described = |schema: &Value| list(&schema["x-kubernetes-group-version-kind"]).contains(gvk);
                assert!(schemas.values().any(described), "{path}: no component of {gvk}");
            }
        }
        let core = at.get("/openapi/v3/api/v1").await.expect(200);
        let properties = |component: &str| core["components"]["schemas"][component]["properties"].clone();
        let spec = properties("io.k8s.api.core.v1.PodSpec");
        for (field, key) in [("containers", "name"), ("hostAliases", "ip"), ("imagePullSecrets", "name")] {
            let told = (&spec[field]["x-kubernetes-patch-merge-key"], &spec[field]["x-kubernetes-patch-strategy"]);
            assert_eq!(told, (&json!(key), &json!("merge")), "{field}");
        }
        assert_eq!(properties("io.k8s.api.core.v1.ServiceSpec")["ports"]["x-kubernetes-patch-merge-key"], "port");
        indexes.push(index);
    }
    assert_eq!(indexes[0], indexes[1], "all masters have the same hashes");
}

pub async fn tables_have_upstream_columns() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        at.post(&at.of("v1", "pods"), &pod("p", "sleep infinity")).await.expect(201);
        at.post(&at.of("apps/v1", "deployments"), &deployment("d", 0)).await.expect(201);
        // Those behind the bar are shown by `-o wide`.
        for (group, plural, columns, wide) in [
            ("v1", "pods", "Name Ready Status Restarts Age", "IP Node Nominated-Node Readiness-Gates"),
            ("v1", "services", "Name Type Cluster-IP External-IP Port(s) Age", "Selector"),
            ("v1", "configmaps", "Name Data Age", ""),
            ("v1", "secrets", "Name Type Data Age", ""),
            ("v1", "serviceaccounts", "Name Age", ""),
            ("apps/v1", "deployments", "Name Ready Up-to-date Available Age", "Containers Images Selector"),
            ("apps/v1", "replicasets", "Name Desired Current Ready Age", "Containers Images Selector"),
            ("apps/v1", "statefulsets", "Name Ready Age", "Containers Images"),
            ("batch/v1", "jobs", "Name Status Completions Duration Age", "Containers Images Selector"),
            ("policy/v1", "poddisruptionbudgets", "Name Min-Available Max-Unavailable Allowed-Disruptions Age", ""),
        ] {
            let table = at.accepting(&at.of(group, plural), TABLE).await.expect(200);
            assert_eq!((&table["kind"], &table["apiVersion"]), (&json!("Table"), &json!("meta.k8s.io/v1")));
            let shown = |of_wide: bool| -> String {
                let all = list(&table["columnDefinitions"]).iter();
                let chosen = all.filter(|column| (column["priority"] != 0) == of_wide);
                let names: Vec<String> = chosen.map(|column| text(&column["name"]).replace(' ', "-")).collect();
                names.join(" ")
            };
            assert_eq!((shown(false).as_str(), shown(true).as_str()), (columns, wide), "{plural}");
        }
        for (query, wanted) in [
            ("", "PartialObjectMetadata"),
            ("?includeObject=Metadata", "PartialObjectMetadata"),
            ("?includeObject=Object", "Pod"),
            ("?includeObject=None", ""),
        ] {
            for path in [at.of("v1", "pods"), at.of("v1", "pods/p")] {
                let table = at.accepting(&format!("{path}{query}"), TABLE).await.expect(200);
                let row = &table["rows"][0];
                assert_eq!((text(&row["cells"][0]), text(&row["object"]["kind"])), ("p", wanted), "{path}{query}");
                assert_eq!(row["object"]["spec"].is_object(), wanted == "Pod");
            }
        }
        let mut lines = at.stream(&format!("{}?watch=1", at.of("v1", "pods")), &[("accept", TABLE)]).await;
        let event = lines.event().await.expect("an event");
        let table = &event["object"];
        assert_eq!(
            (text(&event["type"]), text(&table["kind"]), text(&table["rows"][0]["cells"][0])),
            ("ADDED", "Table", "p")
        );
        assert_eq!(list(&table["columnDefinitions"]).len(), 9);
    }
}

pub async fn errors_are_complete_status_objects() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let (maps, deployments) = (at.of("v1", "configmaps"), at.of("apps/v1", "deployments"));
        let made = at.post(&maps, &config_map("x")).await.expect(201);
        at.post(&deployments, &deployment("x", 0)).await.expect(201);
        let status = at.get(&at.of("v1", "pods/x")).await.refused(404, "NotFound", "pods \"x\" not found");
        assert_eq!(status["details"], json!({"name": "x", "kind": "pods"}));
        let taken = at.post(&deployments, &deployment("x", 0)).await;
        let status = taken.refused(409, "AlreadyExists", "deployments.apps \"x\" already exists");
        assert_eq!(status["details"], json!({"name": "x", "group": "apps", "kind": "deployments"}));
        let nameless = at.post(&deployments, &json!({"metadata": {"name": "A"}, "spec": {}})).await;
        let status = nameless.refused(422, "Invalid", "Deployment.apps \"A\" is invalid: ");
        let details = &status["details"];
        assert_eq!([&details["name"], &details["group"], &details["kind"]], ["A", "apps", "Deployment"]);
        for cause in list(&details["causes"]) {
            assert!(["reason", "message", "field"].iter().all(|key| !text(&cause[*key]).is_empty()), "{cause}");
        }
        at.get("/api/v1/nonsense").await.refused(404, "NotFound", "the server could not find the requested resource");
        let everywhere = at.delete("/api/v1/configmaps", &Value::Null).await;
        everywhere.refused(405, "MethodNotAllowed", "the server does not allow this method on the requested resource");
        at.post(&maps, &json!([])).await.refused(400, "BadRequest", "ConfigMap");
        let other = json!({"preconditions": {"uid": "other"}});
        let reborn = at.delete(&format!("{maps}/x"), &other).await;
        reborn.refused(409, "Conflict", "Operation cannot be fulfilled on configmaps \"x\": ");
        at.accepting(&maps, "text/html").await.refused(406, "NotAcceptable", "application/json");
        let late = at.get(&format!("{maps}?resourceVersion={}", revision(&made) + 1_000_000)).await;
        let status = late.refused(504, "Timeout", "Too large resource version");
        assert_eq!((&status["details"]["retryAfterSeconds"], late.header("retry-after")), (&json!(1), "1"));
        let done = at.delete(&format!("{maps}/x"), &Value::Null).await.expect(200);
        assert_eq!(done["details"]["uid"], made["metadata"]["uid"]);
    }
}

pub async fn empty_lists_are_never_null() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        // Sent as Go clients send what they never filled in.
        let endpoints = json!({"metadata": {"name": "e"}, "subsets": null});
        let slice = json!({"metadata": {"name": "s"}, "addressType": "IPv4", "endpoints": null, "ports": null});
        at.post(&at.of("v1", "endpoints"), &endpoints).await.expect(201);
        at.post(&at.of("discovery.k8s.io/v1", "endpointslices"), &slice).await.expect(201);
        at.post(&at.of("v1", "pods"), &pod("p", "sleep infinity")).await.expect(201);
        let mut collections = Vec::new();
        let groups = at.get("/apis").await.expect(200);
        let versions = list(&groups["groups"]).iter().flat_map(|group| list(&group["versions"]));
        let mut roots: Vec<String> = versions.map(|one| format!("/apis/{}", text(&one["groupVersion"]))).collect();
        roots.push("/api/v1".into());
        for root in roots {
            let resources = at.get(&root).await.expect(200);
            let listed =
                list(&resources["resources"]).iter().filter(|one| list(&one["verbs"]).contains(&json!("list")));
            collections.extend(listed.map(|one| format!("{root}/{}", text(&one["name"]))));
        }
        assert!(collections.len() > 50, "{collections:?}");
        for path in collections {
            let all = at.get(&path).await.expect(200);
            assert!(all["items"].is_array(), "{path}: {all}");
            let mut nulls = Vec::new();
            nulls_in(&all["items"], String::new(), &mut nulls);
            assert_eq!(nulls, Vec::<String>::new(), "{path}");
        }
    }
}

/// Where a value is null and should not be. Times may be: clients read that as "never".
fn nulls_in(value: &Value, place: String, found: &mut Vec<String>) {
    match value {
        Value::Null if !place.ends_with("Timestamp") && !place.ends_with("Time") => found.push(place),
        Value::Array(all) => all.iter().for_each(|one| nulls_in(one, format!("{place}[]"), found)),
        Value::Object(map) => map.iter().for_each(|(key, one)| nulls_in(one, format!("{place}.{key}"), found)),
        _ => {}
    }
}

pub async fn watch_delivers_every_change_once_and_in_order() {
    let masters = Masters::for_failover().await;
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        let from = revision(&at.get(&path).await.expect(200));
        assert!(from > 0);
        let mut lines = at.watch(&format!("{path}?resourceVersion={from}")).await;
        let mut wanted = Vec::new();
        for (number, by) in masters.all().iter().cycle().take(9).enumerate() {
            let name = format!("n{number}");
            let made = by.post(&path, &secret(&name)).await.expect(201);
            let changed = by.patch("merge", &format!("{path}/{name}"), &json!({"data": {"a": null}})).await.expect(200);
            by.delete(&format!("{path}/{name}"), &Value::Null).await.expect(200);
            wanted.extend(
                [("ADDED", Some(made)), ("MODIFIED", Some(changed)), ("DELETED", None)]
                    .map(|(ty, object)| (ty, name.clone(), object)),
            );
        }
        let mut last = from;
        for (ty, name, object) in wanted {
            let event = lines.event().await.expect("an event");
            assert_eq!(short(&event), format!("{ty} {name}"));
            assert!(object.is_none_or(|object| object == event["object"]), "{event}");
            assert!(revision(&event["object"]) > last, "in order");
            last = revision(&event["object"]);
        }
    }

    // The same while the leader dies: a living master's stream goes on, a dead one's is taken up elsewhere.
    let at = masters.follower();
    let path = at.of("v1", "secrets");
    let from = revision(&at.get(&path).await.expect(200));
    let since = format!("{path}?resourceVersion={from}");
    let (mut unbroken, mut broken) = (at.watch(&since).await, masters.leader().watch(&since).await);
    for number in 0..30 {
        if number == 10 {
            masters.signal_leader(Signal::SIGKILL);
        }
        write_surely(at, &path, &format!("n{number}")).await;
    }
    let (mut seen, mut last) = (Vec::new(), from);
    while let Ok(Some(line)) = broken.try_line().await {
        let event: Value = serde_json::from_str(&line).expect("an event");
        last = revision(&event["object"]);
        seen.push(short(&event));
    }
    assert!(seen.len() <= 10, "the dead master told of what came after it: {seen:?}");
    let mut taken_up = at.watch(&format!("{path}?resourceVersion={last}")).await;
    while seen.len() < 30 {
        seen.push(taken_up.short().await);
    }
    let wanted: Vec<String> = (0..30).map(|number| format!("ADDED n{number}")).collect();
    assert_eq!(seen, wanted);
    for event in wanted {
        assert_eq!(unbroken.short().await, event);
    }
}

/// Creates a secret through a change of leader: until it is there, which a repeat finds out.
pub async fn write_surely(at: &Door, path: &str, name: &str) {
    until(&format!("{name} to be written"), async || {
        let answer = at.try_send("POST", path, &[], secret(name).to_string()).await.ok()?;
        matches!(answer.code, 201 | 409).then_some(())
    })
    .await;
}

pub async fn resource_versions_increase_and_match_on_every_master() {
    let masters = Masters::for_failover().await;
    let mut last = 0;
    let mut paths = Vec::new();
    for at in masters.doors() {
        let lease = json!({"metadata": {"name": "a"}, "spec": {}});
        for (group, plural, body) in [
            ("v1", "configmaps", config_map("a")),
            ("coordination.k8s.io/v1", "leases", lease),
            ("apps/v1", "deployments", deployment("a", 0)),
            ("v1", "secrets", secret("a")),
        ] {
            let made = at.post(&at.of(group, plural), &body).await.expect(201);
            assert!(revision(&made) > last, "{made}");
            last = revision(&made);
            paths.push(at.of(group, &format!("{plural}/a")));
        }
    }
    let survivor = masters.all()[2].clone();
    for path in paths.iter().filter(|path| !path.contains("deployments")) {
        let everywhere =
            [masters.leader().get(path).await, masters.follower().get(path).await, survivor.get(path).await];
        assert!(everywhere.iter().all(|answer| answer.code == 200 && answer.body == everywhere[0].body), "{path}");
    }
    let before = survivor.get(&paths[0]).await;
    let at = masters.without_leader().await;
    assert_eq!(at.get(&paths[0]).await.body, before.body, "a change of leader changes no object");
    let newest = revision(&at.get(&at.of("v1", "secrets")).await.expect(200));
    let made = at.post(&at.of("v1", "secrets"), &secret("later")).await.expect(201);
    assert!(revision(&made) > newest && newest >= last);
}

pub async fn watch_events_are_json_lines_flushed_immediately() {
    let masters = Masters::for_failover().await;
    let mut open = Vec::new();
    for at in masters.doors() {
        let path = at.of("v1", "secrets");
        // Compression would hold events back until there is enough to compress.
        let headers = [("accept-encoding", "gzip, deflate")];
        let mut lines = at.stream(&format!("{path}?watch=1"), &headers).await;
        let header = |name: &str| lines.headers.get(name).map(|value| value.to_str().expect("text").to_owned());
        assert_eq!(header("content-type").as_deref(), Some(JSON));
        assert_eq!((header("content-encoding"), header("content-length")), (None, None));
        for number in 0..5 {
            told_at_once(&mut lines, at, &format!("n{number}")).await;
        }
        open.push(lines);
    }
    // No event of a follower comes by way of the leader.
    let mut lines = open.pop().expect("the follower's");
    masters.without_leader().await;
    for number in 5..10 {
        told_at_once(&mut lines, masters.follower(), &format!("n{number}")).await;
    }
}

/// The event of a write comes before anything else is written.
async fn told_at_once(lines: &mut Lines, at: &Door, name: &str) {
    write_surely(at, &at.of("v1", "secrets"), name).await;
    let line = lines.try_line().await.expect("a living stream").expect("an event");
    assert!(line.starts_with("{\"type\":\"ADDED\",\"object\":{") && line.ends_with("}\n"), "{line:?}");
    assert!(line.contains(&format!("\"name\":\"{name}\"")), "{line}");
}

pub async fn compacted_resource_version_gets_410() {
    let masters = Masters::for_failover().await;
    let at = masters.leader();
    let old = revision(&at.post(&at.of("v1", "secrets"), &secret("a")).await.expect(201));
    let secrets = at.of("v1", "secrets");
    at.post(&secrets, &secret("b")).await.expect(201);
    forget(&masters, "configmaps", old).await;
    for at in masters.doors() {
        // Only the kind with the heavy writes has expired.
        let then = at.get(&format!("{secrets}?resourceVersion={old}&resourceVersionMatch=Exact")).await.expect(200);
        assert_eq!(then["items"].as_array().map(Vec::len), Some(1));
        let event = at.watch(&format!("{secrets}?resourceVersion={old}")).await.event().await.expect("an event");
        assert_eq!(event["object"]["metadata"]["name"], "b");
        gone(at, old).await;
    }
    gone(masters.without_leader().await, old).await;
}

async fn gone(at: &Door, old: u64) {
    let path = "/api/v1/configmaps";
    let exact = at.get(&format!("{path}?resourceVersion={old}&resourceVersionMatch=Exact")).await;
    exact.refused(410, "Expired", "too old");
    let mut lines = at.watch(&format!("{path}?resourceVersion={old}")).await;
    let event = lines.event().await.expect("never an empty stream");
    let status = &event["object"];
    assert_eq!([&event["type"], &status["kind"], &status["reason"]], ["ERROR", "Status", "Expired"]);
    assert_eq!(status["code"], 410);
    assert_eq!(lines.event().await, None, "nothing comes after it");
}

/// Writes until every master has compacted this revision of ConfigMaps or Secrets: history is bounded by its bytes.
pub async fn forget(masters: &Masters, resource: &str, old: u64) {
    let at = masters.leader();
    let path = at.of("v1", resource);
    let large =
        |letter: char| json!({"metadata": {"name": "large"}, "data": {"a": letter.to_string().repeat(1_000_000)}});
    at.post(&path, &large('a')).await.expect(201);
    for number in 0..70 {
        let letter = if number % 2 == 0 { 'b' } else { 'c' };
        at.put(&format!("{path}/large"), &large(letter)).await.expect(200);
    }
    at.delete(&format!("{path}/large"), &Value::Null).await.expect(200);
    let past = format!("/api/v1/{resource}?limit=1&resourceVersion={old}&resourceVersionMatch=Exact");
    for at in masters.doors() {
        until("the revision to be compacted", async || (at.get(&past).await.code == 410).then_some(())).await;
    }
}

pub async fn future_resource_version_waits_and_then_gets_504() {
    let masters = Masters::for_failover().await;
    for at in masters.doors() {
        ahead(at).await;
    }
    // A follower that is behind waits until it has caught up, and never shows what was.
    let (leader, at) = (masters.leader(), masters.follower());
    let path = at.of("v1", "configmaps/a");
    at.post(&at.of("v1", "configmaps"), &config_map("a")).await.expect(201);
    masters.cluster.signal(at.pid, Signal::SIGSTOP).expect("it stops");
    let changed = leader.patch("merge", &path, &json!({"data": {"a": "2"}})).await.expect(200);
    masters.cluster.signal(at.pid, Signal::SIGCONT).expect("it goes on");
    let read = at.get(&format!("{path}?resourceVersion={}", revision(&changed))).await.expect(200);
    assert_eq!(read, changed);
    ahead(masters.without_leader().await).await;
}

async fn ahead(at: &Door) {
    let path = at.of("v1", "secrets");
    let made = at.post(&path, &json!({"metadata": {"generateName": "a-"}})).await.expect(201);
    let (name, far) = (text(&made["metadata"]["name"]), revision(&made) + 1_000_000);
    let paths = [format!("{path}?resourceVersion={far}"), format!("{path}/{name}?resourceVersion={far}")];
    let (all, one) = tokio::join!(at.get(&paths[0]), at.get(&paths[1]));
    for answer in [all, one] {
        let status = answer.refused(504, "Timeout", &format!("Too large resource version: {far}, current: "));
        assert_eq!(status["details"]["causes"][0]["reason"], "ResourceVersionTooLarge");
    }
}

pub async fn version_endpoint_is_parsable() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let version = at.get("/version").await.expect(200);
        for part in ["major", "minor"] {
            assert!(text(&version[part]).parse::<u16>().is_ok(), "{version}");
        }
        // MAJOR.MINOR.PATCH, and behind a plus sign dotted identifiers (semver.org, 2.0.0, 10).
        let (core, build) = text(&version["gitVersion"]).split_once('+').expect("Barque's own version");
        let numbers: Vec<&str> = core.strip_prefix('v').expect("v").split('.').collect();
        assert_eq!(numbers[..2], [text(&version["major"]), text(&version["minor"])]);
        assert!(numbers.len() == 3 && numbers.iter().all(|number| number.parse::<u16>().is_ok()), "{core}");
        let identifier =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        assert!(build.split('.').all(identifier), "{build}");
    }
}

pub async fn stale_resource_version_is_a_conflict() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "configmaps/a");
        let old = at.post(&at.of("v1", "configmaps"), &config_map("a")).await.expect(201);
        at.patch("merge", &path, &json!({"data": {"a": "2"}})).await.expect(200);
        let message = "Operation cannot be fulfilled on configmaps \"a\": the object has been modified; please apply your \
                       changes to the latest version and try again";
        at.put(&path, &old).await.refused(409, "Conflict", message);
        for kind in ["merge", "strategic-merge"] {
            at.patch(kind, &path, &old).await.refused(409, "Conflict", message);
        }
        for unconditional in [Value::Null, json!("0")] {
            let mut new = old.clone();
            new["metadata"]["resourceVersion"] = unconditional;
            assert_eq!(at.put(&path, &new).await.expect(200)["data"]["a"], "1");
        }
        // These kinds want to be told what is replaced.
        let budget = json!({"metadata": {"name": "a"}, "spec": {"minAvailable": 1, "selector": {}}});
        for (group, plural, mut body) in [
            ("coordination.k8s.io/v1", "leases", json!({"metadata": {"name": "a"}, "spec": {}})),
            ("policy/v1", "poddisruptionbudgets", budget),
        ] {
            let made = at.post(&at.of(group, plural), &body).await.expect(201);
            let path = at.of(group, &format!("{plural}/a"));
            body["metadata"]["labels"] = json!({"a": "b"});
            let blind = at.put(&path, &body).await;
            blind.refused(
                422,
                "Invalid",
                "metadata.resourceVersion: Invalid value: 0x0: must be specified for an update",
            );
            // A controller writes the status of a new budget.
            masters.settle();
            let settled = at.get(&path).await.expect(200);
            body["metadata"]["resourceVersion"] = settled["metadata"]["resourceVersion"].clone();
            assert_eq!(at.put(&path, &body).await.expect(200)["metadata"]["uid"], made["metadata"]["uid"]);
        }
    }
}

pub async fn no_op_write_keeps_resource_version_and_sends_no_event() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let service = json!({"ports": [{"port": 80}], "selector": {"app": "a"}});
        let policy = json!({"podSelector": {"matchLabels": {"app": "a"}}});
        // Only the second has a generation.
        for (group, plural, kind, spec, place, generations) in [
            ("v1", "services", "Service", service, "/spec/selector/app", [Value::Null, Value::Null]),
            (
                "networking.k8s.io/v1",
                "networkpolicies",
                "NetworkPolicy",
                policy,
                "/spec/podSelector/matchLabels/app",
                [json!(1), json!(2)],
            ),
        ] {
            let (all, path) = (at.of(group, plural), at.of(group, &format!("{plural}/a")));
            let object = json!({"apiVersion": group, "kind": kind, "metadata": {"name": "a"}, "spec": spec});
            let applied = format!("{path}?fieldManager=me");
            let made = at.patch("apply", &applied, &object).await.expect(201);
            assert_eq!(made["metadata"]["generation"], generations[0], "{kind}");
            let mut lines = at.watch(&format!("{all}?resourceVersion={}", revision(&made))).await;
            let replace = |value: &str| json!([{"op": "replace", "path": place, "value": value}]);
            let same = [
                at.put(&path, &made).await,
                at.patch("merge", &path, &json!({ "spec": spec })).await,
                at.patch("strategic-merge", &path, &json!({ "spec": spec })).await,
                at.patch("json", &path, &replace("a")).await,
                at.patch("apply", &applied, &object).await,
            ];
            for answer in same {
                let metadata = &answer.expect(200)["metadata"];
                for key in ["resourceVersion", "generation", "managedFields"] {
                    assert_eq!(metadata[key], made["metadata"][key], "{kind}: {key}");
                }
            }
            at.patch("json", &path, &replace("b")).await.expect(200);
            let object = lines.event().await.expect("an event")["object"].take();
            assert_eq!(object.pointer(place), Some(&json!("b")), "the first event is that of the first change");
            assert_eq!(object["metadata"]["generation"], generations[1]);
        }
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

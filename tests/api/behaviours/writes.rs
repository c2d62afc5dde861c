//! Writes: patches, server-side apply, ownership of fields, validation, defaults.

use serde_json::{Value, json};

use crate::behaviours::masters::{
    Answer, Door, Masters, Shared, config_map, define, definition, deployment, pod, revision,
};

pub async fn strategic_patches_merge_by_key() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        // A list that merges keeps what the patch does not name; one that does not is replaced.
        let template = |spec: Value| json!({"metadata": {"name": "t"}, "template": {"metadata": {}, "spec": spec}});
        let container = json!({"name": "a", "image": "i"});
        let constraint = |key: &str| json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule"});
        let volumes = json!([{"name": "v", "emptyDir": {}}]);
        for (place, first, second, merges) in [
            ("containers", container.clone(), json!({"name": "b", "image": "i"}), true),
            ("initContainers", json!({"name": "c", "image": "i"}), json!({"name": "d", "image": "i"}), true),
            ("volumes", json!({"name": "v", "emptyDir": {}}), json!({"name": "w", "emptyDir": {}}), true),
            ("imagePullSecrets", json!({"name": "s"}), json!({"name": "t"}), true),
            ("hostAliases", json!({"ip": "1.1.1.1"}), json!({"ip": "1.1.1.2"}), true),
            ("topologySpreadConstraints", constraint("a"), constraint("b"), true),
            (
                "tolerations",
                json!({"key": "a", "operator": "Exists"}),
                json!({"key": "b", "operator": "Exists"}),
                false,
            ),
            ("containers/0/ports", json!({"containerPort": 80}), json!({"containerPort": 81}), true),
            ("containers/0/env", json!({"name": "A"}), json!({"name": "B"}), true),
            (
                "containers/0/volumeMounts",
                json!({"name": "v", "mountPath": "/a"}),
                json!({"name": "v", "mountPath": "/b"}),
                true,
            ),
            ("containers/0/args", json!("a"), json!("b"), false),
        ] {
            let with = |element: &Value| match place.strip_prefix("containers/0/") {
                Some(field) => json!({"containers": [{"name": "a", field: [element]}]}),
                None => json!({place: [element]}),
            };
            let mut old = json!({"containers": [container], "volumes": volumes});
            json_patch::merge(&mut old, &with(&first));
            old["containers"][0]["image"] = json!("i");
            let (all, path) = (at.of("v1", "podtemplates"), at.of("v1", "podtemplates/t"));
            at.post(&all, &template(old)).await.expect(201);
            let patched =
                at.patch("strategic-merge", &path, &json!({"template": {"spec": with(&second)}})).await.expect(200);
            let found = patched.pointer(&format!("/template/spec/{place}")).and_then(Value::as_array).map(Vec::len);
            assert_eq!(found, Some(if merges { 2 } else { 1 }), "{place}: {patched}");
            at.delete(&path, &Value::Null).await.expect(200);
        }

        let mut web = deployment("web", 0);
        web["metadata"]["finalizers"] = json!(["example.com/a", "example.com/b"]);
        web["spec"]["template"]["spec"]["containers"] =
            json!([{"name": "a", "image": "a"}, {"name": "b", "image": "b"}, {"name": "c", "image": "c"}]);
        at.post(&at.of("apps/v1", "deployments"), &web).await.expect(201);
        let path = at.of("apps/v1", "deployments/web");
        let images = async |patch: Value| -> String {
            let patch = json!({"spec": {"template": {"spec": patch}}});
            let patched = at.patch("strategic-merge", &path, &patch).await.expect(200);
            let containers = patched["spec"]["template"]["spec"]["containers"].as_array().expect("containers").clone();
            let shown = containers.iter().map(|one| format!("{}={}", text(&one["name"]), text(&one["image"])));
            shown.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(images(json!({"containers": [{"name": "b", "image": "b2"}]})).await, "a=a b=b2 c=c");
        let order = json!([{"name": "c"}, {"name": "a"}, {"name": "b"}]);
        let ordered = json!({"$setElementOrder/containers": order, "containers": [{"name": "a", "image": "a2"}]});
        assert_eq!(images(ordered).await, "c=c a=a2 b=b2");
        assert_eq!(images(json!({"containers": [{"name": "a", "$patch": "delete"}]})).await, "c=c b=b2");
        let replaced = json!({"containers": [{"name": "z", "image": "z"}, {"$patch": "replace"}]});
        assert_eq!(images(replaced).await, "z=z");
        let kept = json!({"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}});
        let patched = at.patch("strategic-merge", &path, &kept).await.expect(200);
        assert_eq!(patched["spec"]["strategy"], json!({"type": "Recreate"}));
        let fewer = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["example.com/a"]}});
        let patched = at.patch("strategic-merge", &path, &fewer).await.expect(200);
        assert_eq!(patched["metadata"]["finalizers"], json!(["example.com/b"]));
        let whole = json!({"spec": {"template": {"metadata": {"labels": {"$patch": "replace", "app": "web"}}}}});
        let patched = at.patch("strategic-merge", &path, &whole).await.expect(200);
        assert_eq!(patched["spec"]["template"]["metadata"]["labels"], json!({"app": "web"}));

        let group = format!("{}.example.com", at.namespace);
        define(at, &definition(&group, "ships", "Ship", json!({"type": "object"}))).await;
        let ships = at.of(&format!("{group}/v1"), "ships");
        at.post(&ships, &json!({"metadata": {"name": "a"}})).await.expect(201);
        let refused = at.patch("strategic-merge", &format!("{ships}/a"), &json!({})).await;
        refused.refused(415, "UnsupportedMediaType", "application/merge-patch+json");
    }
}

pub async fn merge_and_json_patches_follow_their_rfcs() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "configmaps/a");
        at.post(&at.of("v1", "configmaps"), &config_map("a")).await.expect(201);
        let merged = at.patch("merge", &path, &json!({"data": {"a": null, "b": "2"}})).await.expect(200);
        assert_eq!(merged["data"], json!({"b": "2"}));
        let in_order = json!([
            {"op": "test", "path": "/data/b", "value": "2"}, {"op": "add", "path": "/data/c", "value": "3"},
            {"op": "copy", "from": "/data/c", "path": "/data/d"}, {"op": "replace", "path": "/data/c", "value": "4"},
            {"op": "move", "from": "/data/b", "path": "/data/e"}, {"op": "remove", "path": "/data/c"}]);
        let patched = at.patch("json", &path, &in_order).await.expect(200);
        assert_eq!(patched["data"], json!({"d": "3", "e": "2"}));
        for bad in [
            json!([{"op": "add", "path": "/data/x", "value": "1"}, {"op": "test", "path": "/data/d", "value": "9"}]),
            json!([{"op": "remove", "path": "/data/none"}]),
            json!([{"op": "replace", "path": "/none/at/all", "value": "1"}]),
        ] {
            at.patch("json", &path, &bad).await.refused(422, "Invalid", "");
        }
        assert_eq!(at.get(&path).await.expect(200), patched, "a patch that fails changes nothing");
    }
}

/// Applies a ConfigMap with this data.
async fn apply(at: &Door, name: &str, query: &str, data: Value) -> Answer {
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
    at.patch("apply", &at.of("v1", &format!("configmaps/{name}?{query}")), &config).await
}

pub async fn server_side_apply_creates_detects_conflicts_and_forces_ownership() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let nobody = apply(at, "a", "", json!({"a": "1"})).await;
        nobody.refused(422, "Invalid", "fieldManager: Required value: is required for apply patch");
        let made = apply(at, "a", "fieldManager=one", json!({"a": "1", "b": "1"})).await.expect(201);
        assert_eq!(made["data"], json!({"a": "1", "b": "1"}));
        let conflict = apply(at, "a", "fieldManager=two", json!({"a": "2", "c": "2"})).await;
        let status = conflict.refused(409, "Conflict", "Apply failed with 1 conflict: conflict with \"one\": .data.a");
        let cause = json!({"reason": "FieldManagerConflict", "message": "conflict with \"one\"", "field": ".data.a"});
        assert_eq!(status["details"]["causes"], json!([cause]));
        let forced = apply(at, "a", "fieldManager=two&force=true", json!({"a": "2", "c": "2"})).await.expect(200);
        assert_eq!(forced["data"], json!({"a": "2", "b": "1", "c": "2"}));
        // The same value is no conflict: then both own it, and it goes with the last owner.
        apply(at, "a", "fieldManager=three", json!({"c": "2"})).await.expect(200);
        let fewer = apply(at, "a", "fieldManager=two", json!({"a": "2"})).await.expect(200);
        assert_eq!(fewer["data"], json!({"a": "2", "b": "1", "c": "2"}), "another owner is left");
        let fewer = apply(at, "a", "fieldManager=three", json!({})).await.expect(200);
        assert_eq!(fewer["data"], json!({"a": "2", "b": "1"}), "the last owner dropped it");
        let fewer = apply(at, "a", "fieldManager=one", json!({})).await.expect(200);
        assert_eq!(fewer["data"], json!({"a": "2"}), "what was taken over stays");
    }
}

pub async fn managed_fields_track_every_writer() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let (all, path) = (at.of("apps/v1", "deployments"), at.of("apps/v1", "deployments/a"));
        let agent =
            [("user-agent", "kubectl/v1.32.9 (linux/amd64) kubernetes/abc"), ("content-type", "application/json")];
        let made = at.send("POST", &all, &agent, deployment("a", 0).to_string()).await.expect(201);
        let entry = |object: &Value, manager: &str| -> Value {
            let all = object["metadata"]["managedFields"].as_array().expect("entries");
            all.iter().find(|one| one["manager"] == manager).unwrap_or_else(|| panic!("{manager}: {all:?}")).clone()
        };
        let own = entry(&made, "kubectl");
        assert_eq!([&own["operation"], &own["apiVersion"], &own["fieldsType"]], ["Update", "apps/v1", "FieldsV1"]);
        assert!(own["fieldsV1"]["f:spec"]["f:selector"].is_object() && own["time"].is_string(), "{own}");
        // The controller writes the status meanwhile, under a name of its own or none.
        let named = format!("{path}?fieldManager=scaler");
        let scaled = at.patch("merge", &named, &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
        let wanted = json!({"f:metadata": {"f:labels": {".": {}, "f:a": {}}}});
        assert_eq!(entry(&scaled, "scaler")["fieldsV1"], wanted);
        let status = format!("{path}/status?fieldManager=watcher");
        let condition = json!({"type": "Seen", "status": "True"});
        let seen =
            at.patch("strategic-merge", &status, &json!({"status": {"conditions": [condition]}})).await.expect(200);
        assert_eq!(entry(&seen, "watcher")["subresource"], "status");

        // What `kubectl apply --server-side` does with an object that was applied by the client before: it moves the entry of
        // the client-side manager to the one that applies, and guards that by the version.
        let maps = at.of("v1", "configmaps");
        let manager = format!("{maps}?fieldManager=kubectl-client-side-apply");
        let old = at.post(&manager, &config_map("m")).await.expect(201);
        let mut entries = old["metadata"]["managedFields"].clone();
        entries[0]["manager"] = json!("kubectl");
        entries[0]["operation"] = json!("Apply");
        let migration = json!([{"op": "replace", "path": "/metadata/managedFields", "value": entries},
            {"op": "replace", "path": "/metadata/resourceVersion", "value": old["metadata"]["resourceVersion"]}]);
        let moved = at.patch("json", &format!("{maps}/m"), &migration).await.expect(200);
        assert_eq!(entry(&moved, "kubectl")["operation"], "Apply");
        let dropped = apply(at, "m", "fieldManager=kubectl", json!({"b": "2"})).await.expect(200);
        assert_eq!(dropped["data"], json!({"b": "2"}), "the fields of old are owned, and go");
        at.patch("json", &format!("{maps}/m"), &migration).await.refused(
            409,
            "Conflict",
            "the object has been modified",
        );
    }
}

pub async fn unknown_and_duplicate_fields_follow_field_validation() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("apps/v1", "deployments");
        let mut odd = deployment("a", 0);
        odd["spec"]["replica"] = json!(1);
        odd["spec"]["template"]["spec"]["containers"][0]["imagee"] = json!("x");
        let odd = odd.to_string().replacen("\"replicas\":0", "\"replicas\":0,\"replicas\":0", 1);
        let json = [("content-type", "application/json")];
        let strict = at.send("POST", &format!("{path}?fieldValidation=Strict"), &json, odd.clone()).await;
        let status = strict.refused(
            400,
            "BadRequest",
            "Deployment in version \"v1\" cannot be handled as a Deployment: strict decoding error: ",
        );
        let faults = [
            "unknown field \"spec.replica\"",
            "unknown field \"spec.template.spec.containers[0].imagee\"",
            "duplicate field \"spec.replicas\"",
        ];
        for fault in faults {
            assert!(text(&status["message"]).contains(fault), "{fault}: {status}");
        }
        let warned = at.send("POST", &format!("{path}?fieldValidation=Warn&dryRun=All"), &json, odd.clone()).await;
        warned.expect(201);
        let mut warnings = warned.warnings();
        warnings.sort_unstable();
        let mut wanted = faults.map(|fault| format!("299 - \"{}\"", fault.replace('"', "\\\"")));
        wanted.sort_unstable();
        assert_eq!(warnings, wanted);
        let silent = at.send("POST", &format!("{path}?fieldValidation=Ignore"), &json, odd).await;
        assert!(silent.expect(201)["spec"]["replica"].is_null());
        assert_eq!(silent.warnings(), Vec::<&str>::new());
        let loose = at.post(&format!("{path}?fieldValidation=Loose"), &deployment("b", 0)).await;
        loose.refused(422, "Invalid", "fieldValidation: Unsupported value: \"Loose\"");
    }
}

pub async fn dry_run_persists_nothing() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let (services, maps) = (at.of("v1", "services"), at.of("v1", "configmaps"));
        let kept = at.post(&maps, &config_map("kept")).await.expect(201);
        let from = revision(&kept);
        let mut events = at.watch(&format!("{maps}?resourceVersion={from}")).await;
        // Defaults, admission and validation are those of a real write.
        let node_port = json!({"metadata": {"name": "s"}, "spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}});
        let tried = at.post(&format!("{services}?dryRun=All"), &node_port).await.expect(201);
        assert_eq!(
            (&tried["spec"]["ports"][0]["protocol"], &tried["spec"]["sessionAffinity"]),
            (&json!("TCP"), &json!("None"))
        );
        let bad = at.post(&format!("{services}?dryRun=All"), &json!({"metadata": {"name": "S"}, "spec": {}})).await;
        bad.refused(422, "Invalid", "metadata.name: Invalid value: \"S\"");
        at.post(&format!("{maps}?dryRun=All"), &config_map("kept")).await.refused(
            409,
            "AlreadyExists",
            "already exists",
        );
        let path = format!("{maps}/kept");
        let change = json!({"data": {"a": "2"}});
        let mut whole = kept.clone();
        whole["data"] = change["data"].clone();
        for changed in [
            at.put(&format!("{path}?dryRun=All"), &whole).await,
            at.patch("merge", &format!("{path}?dryRun=All"), &change).await,
            at.patch(
                "json",
                &format!("{path}?dryRun=All"),
                &json!([{"op": "replace", "path": "/data/a", "value": "2"}]),
            )
            .await,
            apply(at, "kept", "fieldManager=x&force=true&dryRun=All", json!({"a": "2"})).await,
        ] {
            assert_eq!(changed.expect(200)["data"]["a"], "2");
        }
        assert_eq!(
            apply(at, "new", "fieldManager=x&dryRun=All", json!({})).await.expect(201)["metadata"]["name"],
            "new"
        );
        at.delete(&format!("{path}?dryRun=All"), &Value::Null).await.expect(200);
        at.delete(&path, &json!({"dryRun": ["All"]})).await.expect(200);
        at.delete(&format!("{maps}?dryRun=All"), &Value::Null).await.expect(200);
        at.post(&format!("{maps}?dryRun=Some"), &config_map("x")).await.refused(
            422,
            "Invalid",
            "dryRun: Unsupported value: \"Some\"",
        );
        at.delete(&format!("{path}?dryRun=Some"), &Value::Null).await.refused(
            422,
            "Invalid",
            "dryRun: Unsupported value: \"Some\"",
        );
        assert_eq!(at.get(&path).await.expect(200), kept);
        at.get(&format!("{services}/s")).await.expect(404);
        // Neither the address nor the port is taken.
        let address = text(&tried["spec"]["clusterIP"]).to_owned();
        let mut real = node_port.clone();
        if !matches!(&*address, "" | "None") {
            real["spec"]["clusterIP"] = json!(address);
        }
        at.post(&services, &real).await.expect(201);
        at.delete(&format!("{services}/s"), &Value::Null).await.expect(200);
        at.post(&maps, &config_map("real")).await.expect(201);
        assert_eq!(events.short().await, "ADDED real", "nothing that was only tried is told");
    }
}

pub async fn defaults_match_upstream() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let made = at
            .post(
                &at.of("apps/v1", "deployments"),
                &json!({"metadata": {"name": "a"}, "spec": {
            "selector": {"matchLabels": {"app": "a"}}, "template": {"metadata": {"labels": {"app": "a"}}, "spec": {
                "containers": [{"name": "main", "image": "web", "ports": [{"containerPort": 80}],
                    "livenessProbe": {"httpGet": {"port": 80}}}]}}}}),
            )
            .await
            .expect(201);
        let mut spec = made["spec"].clone();
        spec["template"]["metadata"].as_object_mut().expect("metadata").remove("creationTimestamp");
        assert_eq!(
            spec,
            json!({
                "progressDeadlineSeconds": 600, "replicas": 1, "revisionHistoryLimit": 10,
                "selector": {"matchLabels": {"app": "a"}},
                "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}},
                "template": {"metadata": {"labels": {"app": "a"}}, "spec": {
                    "containers": [{
                        "name": "main", "image": "web", "imagePullPolicy": "Always", "resources": {},
                        "ports": [{"containerPort": 80, "protocol": "TCP"}],
                        "livenessProbe": {"httpGet": {"path": "/", "port": 80, "scheme": "HTTP"}, "failureThreshold": 3,
                            "periodSeconds": 10, "successThreshold": 1, "timeoutSeconds": 1},
                        "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File"}],
                    "dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "schedulerName": "default-scheduler",
                    "securityContext": {}, "terminationGracePeriodSeconds": 30}},
            })
        );
        let service = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}});
        let made = at.post(&at.of("v1", "services"), &service).await.expect(201);
        let address = &made["spec"]["clusterIP"];
        assert_eq!(
            made["spec"],
            json!({
                "clusterIP": address, "clusterIPs": [address], "internalTrafficPolicy": "Cluster", "ipFamilies": ["IPv4"],
                "ipFamilyPolicy": "SingleStack", "ports": [{"port": 80, "protocol": "TCP", "targetPort": 80}],
                "sessionAffinity": "None", "type": "ClusterIP",
            })
        );

        // So nothing differs from a manifest that was just applied.
        let file = masters.cluster.dir().join("manifest.yaml");
        std::fs::write(&file, MANIFEST).expect("the manifest is written");
        let file = file.display().to_string();
        let place = ["--context", &at.master, "-n", &at.namespace, "-f", &file];
        // What the client has applied before is somebody else's: the server's way has to take it over first.
        let over = ["apply", "--server-side", "--force-conflicts"];
        for way in [&["apply"][..], &["diff"], &over, &["diff", "--server-side"]] {
            let done = masters.cluster.kubectl(&[way, &place].concat()).expect("no difference");
            assert!(way[0] == "apply" || done.is_empty(), "{done}");
        }
    }
}

/// One of each kind that people write by hand, as short as it can be.
const MANIFEST: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: m}
data: {a: "1"}
---
apiVersion: v1
kind: Service
metadata: {name: m}
spec: {selector: {app: m}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: m}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: m}
spec:
  replicas: 0
  serviceName: m
  selector: {matchLabels: {app: m}}
  template: {metadata: {labels: {app: m}}, spec: {containers: [{name: c, image: "i:1", resources: {limits: {cpu: "0.5", memory: 1024Mi}}}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: m}
spec:
  selector: {matchLabels: {app: d}}
  template: {metadata: {labels: {app: d}}, spec: {containers: [{name: c, image: "i:1", volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, hostPath: {path: /v}}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: m}
spec: {schedule: "0 0 1 1 *", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: m}
spec: {rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: m, port: {number: 80}}}}]}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: m}
spec: {podSelector: {}, ingress: [{ports: [{port: 80}]}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: m}
spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: m}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: m}
spec: {minAvailable: 1, selector: {matchLabels: {app: m}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: m}
rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
"#;

pub async fn controllers_set_observed_generation() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        let path = at.of("apps/v1", "deployments/a");
        let made = at.post(&at.of("apps/v1", "deployments"), &deployment("a", 2)).await.expect(201);
        assert_eq!(made["metadata"]["generation"], 1);
        // As `kubectl rollout status` and `helm --wait` read it.
        let rolled_out = |generation: i64, replicas: i64| {
            move |object: &Value| {
                let status = &object["status"];
                let condition = |name: &str| {
                    let all = status["conditions"].as_array().into_iter().flatten();
                    let found = all.into_iter().find(|one| one["type"] == name);
                    found.map(|one| (text(&one["status"]).to_owned(), text(&one["reason"]).to_owned()))
                };
                let counts = ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"];
                let yes = |reason: &str| Some(("True".to_owned(), reason.to_owned()));
                status["observedGeneration"] == generation
                    && counts.iter().all(|count| status[*count] == replicas)
                    && condition("Available") == yes("MinimumReplicasAvailable")
                    && condition("Progressing") == yes("NewReplicaSetAvailable")
            }
        };
        at.until("the first rollout", &path, rolled_out(1, 2)).await;
        let labelled = at.patch("merge", &path, &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
        assert_eq!(labelled["metadata"]["generation"], 1, "only the spec counts");
        let more = at.patch("merge", &path, &json!({"spec": {"replicas": 3}})).await.expect(200);
        assert_eq!(more["metadata"]["generation"], 2);
        at.until("three replicas", &path, rolled_out(2, 3)).await;
    }
}

pub async fn status_is_written_only_through_its_subresource() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        let group = format!("{}.example.com", at.namespace);
        define(
            at,
            &definition(
                &group,
                "ships",
                "Ship",
                json!({"type": "object", "properties": {"replicas": {"type": "integer"}}}),
            ),
        )
        .await;
        let quota =
            json!({"metadata": {"name": "a"}, "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"a": "b"}}}});
        let ship = json!({"metadata": {"name": "a"}, "spec": {"replicas": 1}});
        for (group, plural, body, field) in [
            ("policy/v1".to_owned(), "poddisruptionbudgets", quota, "maxUnavailable"),
            (format!("{group}/v1"), "ships", ship, "replicas"),
        ] {
            let path = at.of(&group, &format!("{plural}/a"));
            let made = at.post(&at.of(&group, plural), &body).await.expect(201);
            let both = |number: i64| json!({"spec": {field: number}, "status": {"expectedPods": number}});
            let through_status = at.patch("merge", &format!("{path}/status"), &both(7)).await.expect(200);
            assert_eq!(
                (&through_status["spec"][field], &through_status["status"]["expectedPods"]),
                (&json!(1), &json!(7))
            );
            assert!(revision(&through_status) > revision(&made));
            let through_main = at.patch("merge", &path, &both(9)).await.expect(200);
            assert_eq!(through_main["spec"][field], 9, "{plural}");
            assert_ne!(through_main["status"]["expectedPods"], 9, "{plural}");
            assert!(revision(&through_main) > revision(&through_status));
            // The same by PUT. Only the custom resource has no controller that writes its status at the same time.
            if plural == "ships" {
                let mut whole = through_main;
                (whole["spec"][field], whole["status"]["expectedPods"]) = (json!(3), json!(4));
                let stored = at.put(&format!("{path}/status"), &whole).await.expect(200);
                assert_eq!((&stored["spec"][field], &stored["status"]["expectedPods"]), (&json!(9), &json!(4)));
            }
        }
    }
}

pub async fn concurrent_patches_do_not_conflict() {
    let masters = Masters::shared(Shared::Steady).await;
    let all = masters.all();
    all[0].post(&all[0].of("v1", "configmaps"), &json!({"metadata": {"name": "a"}})).await.expect(201);
    let path = &all[0].of("v1", "configmaps/a");
    let clients = all.iter().cycle().take(50).enumerate().map(|(client, at)| async move {
        for round in 0..3 {
            at.patch("merge", path, &json!({"data": {format!("{client}-{round}"): "x"}})).await.expect(200);
        }
    });
    futures::future::join_all(clients).await;
    assert_eq!(all[0].get(path).await.expect(200)["data"].as_object().map(serde_json::Map::len), Some(150));
}

pub async fn duplicate_name_is_already_exists() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let path = at.of("v1", "configmaps");
        at.post(&path, &config_map("a")).await.expect(201);
        for by in masters.all() {
            by.post(&path, &config_map("a")).await.refused(409, "AlreadyExists", "configmaps \"a\" already exists");
        }
        let long = "x".repeat(80);
        for prefix in ["a-", &long] {
            let made = at.post(&path, &json!({"metadata": {"generateName": prefix}})).await.expect(201);
            let name = text(&made["metadata"]["name"]);
            let (kept, drawn) = name.split_at(name.len() - 5);
            assert!(prefix.starts_with(kept) && (kept == prefix || name.len() == 63), "{name}");
            // Upstream's letters: without vowels and what looks alike.
            assert!(drawn.bytes().all(|letter| b"bcdfghjklmnpqrstvwxz2456789".contains(&letter)), "{name}");
        }
        // Many at once for one name: one of them gets it.
        let (all, race) = (masters.all(), config_map("race"));
        let (one, two, three) =
            tokio::join!(all[0].post(&path, &race), all[1].post(&path, &race), all[2].post(&path, &race));
        let mut codes = [one.code, two.code, three.code];
        codes.sort_unstable();
        assert_eq!(codes, [201, 409, 409]);
    }
}

pub async fn objects_need_an_active_namespace() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let missing = at.post("/api/v1/namespaces/none/configmaps", &config_map("a")).await;
        missing.refused(404, "NotFound", "namespaces \"none\" not found");
        let mut held = config_map("held");
        held["metadata"]["finalizers"] = json!(["example.com/hold"]);
        at.post(&at.of("v1", "configmaps"), &held).await.expect(201);
        let own = format!("/api/v1/namespaces/{}", at.namespace);
        at.delete(&own, &Value::Null).await.expect(200);
        for by in masters.all() {
            let message = format!(
                "configmaps \"late\" is forbidden: unable to create new content in namespace {} because it is being terminated",
                at.namespace
            );
            let late = by.post(&at.of("v1", "configmaps"), &config_map("late")).await;
            let status = late.refused(403, "Forbidden", &message);
            assert_eq!(status["details"]["causes"][0]["reason"], "NamespaceTerminating");
        }
        let freed = json!({"metadata": {"finalizers": null}});
        at.patch("merge", &at.of("v1", "configmaps/held"), &freed).await.expect(200);
        at.until_gone(&own).await;
    }
}

pub async fn body_that_mismatches_the_path_is_rejected() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        // `kubectl create --raw` sends a file as it is, and says nothing of what it is.
        let yaml = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n";
        let raw = at.send("POST", "/api/v1/namespaces", &[], yaml).await;
        raw.refused(400, "BadRequest", "the object provided is unrecognized (must be of type Namespace)");
        let other = at.post("/api/v1/namespaces", &pod("a", "true")).await;
        other.refused(400, "BadRequest", "Pod in version \"v1\" cannot be handled as a Namespace");
        let maps = at.of("v1", "configmaps");
        let made = at.post(&maps, &config_map("a")).await.expect(201);
        let renamed = at.put(&format!("{maps}/a"), &config_map("b")).await;
        renamed.refused(400, "BadRequest", "the name of the object (b) does not match the name on the URL (a)");
        let mut elsewhere = config_map("c");
        elsewhere["metadata"]["namespace"] = json!("default");
        let message = "the namespace of the provided object does not match the namespace sent on the request";
        at.post(&maps, &elsewhere).await.refused(400, "BadRequest", message);
        let mut moved = made.clone();
        moved["metadata"]["namespace"] = json!("default");
        at.put(&format!("{maps}/a"), &moved).await.refused(400, "BadRequest", "the namespace of the ");
        let newer = json!({"apiVersion": "v2", "kind": "ConfigMap", "metadata": {"name": "d"}});
        at.post(&maps, &newer).await.refused(400, "BadRequest", "does not match the expected API version");
        assert_eq!(at.get(&format!("{maps}/a")).await.expect(200), made);
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

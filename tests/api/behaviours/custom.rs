//! Custom resources and aggregated API groups: definitions, their objects, and groups that other servers serve.

use serde_json::{Value, json};

use crate::behaviours::masters::{Door, Masters, Shared, definition};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

pub async fn crd_is_served_and_removed_on_every_master() {
    let masters = Masters::for_failover().await;
    for at in masters.doors() {
        let group = format!("{}.example.com", at.namespace);
        at.post(DEFINITIONS, &definition(&group, "ships", "Ship", json!({"type": "object"}))).await.expect(201);
        for by in masters.all() {
            served(by, &group, &at.of(&format!("{group}/v1"), "ships")).await;
        }
        at.post(&at.of(&format!("{group}/v1"), "ships"), &json!({"metadata": {"name": "a"}})).await.expect(201);
        let path = format!("{DEFINITIONS}/ships.{group}");
        at.delete(&path, &Value::Null).await.expect(200);
        for by in masters.all() {
            by.until_gone(&path).await;
            ended(by, &group, &at.of(&format!("{group}/v1"), "ships")).await;
        }
        // Of the same name, it begins without the objects of old.
        at.post(DEFINITIONS, &definition(&group, "ships", "Ship", json!({"type": "object"}))).await.expect(201);
        let all = at.until("the new definition", &at.of(&format!("{group}/v1"), "ships"), |_| true).await;
        assert_eq!(all["items"], json!([]));
    }
    let fleet = definition("late.example.com", "ships", "Ship", json!({"type": "object"}));
    masters.leader().post(DEFINITIONS, &fleet).await.expect(201);
    let at = masters.without_leader().await;
    let path = at.of("late.example.com/v1", "ships");
    for by in &masters.all()[1..] {
        served(by, "late.example.com", &path).await;
    }
    at.delete(&format!("{DEFINITIONS}/ships.late.example.com"), &Value::Null).await.expect(200);
    for by in &masters.all()[1..] {
        by.until_gone(&path).await;
        ended(by, "late.example.com", &path).await;
    }
}

/// Waits until a master serves the resource, and says so in all its documents.
async fn served(at: &Door, group: &str, collection: &str) {
    let path = format!("{DEFINITIONS}/ships.{group}");
    let definition = at.until("the definition's conditions", &path, |definition| {
        let conditions = definition["status"]["conditions"].as_array().into_iter().flatten();
        let of = |name: &str| conditions.clone().any(|one| one["type"] == name && one["status"] == "True");
        of("NamesAccepted") && of("Established")
    });
    assert_eq!(definition.await["status"]["acceptedNames"]["kind"], "Ship");
    at.until("the collection", collection, |list| list["kind"] == "ShipList").await;
    let resources = at.get(&format!("/apis/{group}/v1")).await.expect(200);
    let names: Vec<&Value> =
        resources["resources"].as_array().expect("a list").iter().map(|one| &one["name"]).collect();
    assert_eq!(names, ["ships", "ships/scale", "ships/status"]);
    assert!(at.get("/apis").await.text().contains(&format!("\"{group}\"")));
    let index = at.get("/openapi/v3").await.expect(200);
    let url = index["paths"][format!("apis/{group}/v1")]["serverRelativeURL"].as_str().expect("a URL").to_owned();
    let document = at.get(&url).await.text();
    assert!(document.contains("\"kind\":\"Ship\""), "{document}");
}

async fn ended(at: &Door, group: &str, collection: &str) {
    for path in [collection, &format!("/apis/{group}/v1"), &format!("/apis/{group}")] {
        at.get(path).await.refused(404, "NotFound", "the server could not find the requested resource");
    }
    assert!(!at.get("/apis").await.text().contains(&format!("\"{group}\"")));
    assert!(!at.get("/openapi/v3").await.text().contains(&format!("apis/{group}/")));
}

pub async fn custom_resources_are_pruned_defaulted_and_validated() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        let group = format!("{}.example.com", at.namespace);
        let mut ships = definition(
            &group,
            "ships",
            "Ship",
            json!({
                "type": "object",
                "x-kubernetes-validations": [{"rule": "self.masts >= 3 || self.oars > 0", "message": "nothing moves it"}],
                "properties": {
                    "masts": {"type": "integer", "default": 3}, "oars": {"type": "integer", "default": 0},
                    "replicas": {"type": "integer"}, "draft": {"x-kubernetes-int-or-string": true},
                    "cargo": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                    "boat": {"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true},
                },
            }),
        );
        ships["spec"]["versions"][0]["additionalPrinterColumns"] =
            json!([{"name": "Masts", "type": "integer", "jsonPath": ".spec.masts"}]);
        crate::behaviours::masters::define(at, &ships).await;
        let all = at.of(&format!("{group}/v1"), "ships");
        let boat =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "b", "odd": 1}, "spec": {"any": "thing"}});
        let ship = json!({"metadata": {"name": "a"}, "odd": 1, "spec": {"odd": {"a": 1}, "draft": "5%", "cargo": {"tea": [1, "x"]}, "boat": boat}});
        let made = at.post(&format!("{all}?fieldValidation=Ignore"), &ship).await.expect(201);
        let kept = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "b"}, "spec": {"any": "thing"}});
        assert_eq!(
            made["spec"],
            json!({"masts": 3, "oars": 0, "draft": "5%", "cargo": {"tea": [1, "x"]}, "boat": kept})
        );
        assert!(made["odd"].is_null());
        let path = format!("{all}/a");
        assert_eq!(at.patch("merge", &path, &json!({"spec": {"draft": 5}})).await.expect(200)["spec"]["draft"], 5);
        for (spec, words) in [
            (json!({"masts": 1}), "nothing moves it"),
            (
                json!({"masts": "many"}),
                "spec.masts: Invalid value: \"string\": spec.masts in body must be of type integer",
            ),
            (json!({"boat": {"apiVersion": null}}), "spec.boat.apiVersion: Required value"),
        ] {
            let refused = at.patch("merge", &path, &json!({"spec": spec})).await;
            refused.refused(422, "Invalid", words);
        }
        let table = at.accepting(&all, "application/json;as=Table;v=v1;g=meta.k8s.io").await.expect(200);
        let names: Vec<&Value> =
            table["columnDefinitions"].as_array().expect("columns").iter().map(|one| &one["name"]).collect();
        assert_eq!((names, &table["rows"][0]["cells"]), (vec![&json!("Name"), &json!("Masts")], &json!(["a", 3])));
        let scaled = at.patch("merge", &format!("{path}/scale"), &json!({"spec": {"replicas": 4}})).await.expect(200);
        assert_eq!((&scaled["kind"], &scaled["spec"]["replicas"]), (&json!("Scale"), &json!(4)));

        // A default that comes later is there when old objects are read.
        let later = json!([{"op": "add", "path": "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/flag",
            "value": {"type": "string", "default": "white"}}]);
        at.patch("json", &format!("{DEFINITIONS}/ships.{group}"), &later).await.expect(200);
        for by in masters.all() {
            by.until("the new default", &path, |ship| ship["spec"]["flag"] == "white").await;
            assert_eq!(by.get(&all).await.expect(200)["items"][0]["spec"]["flag"], "white");
        }
    }
}

pub async fn unavailable_aggregated_group_does_not_affect_others() {
    let masters = Masters::start().await;
    for at in masters.doors() {
        let group = format!("{}.dead.example.com", at.namespace);
        let service = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": format!("v1.{group}")},
            "spec": {"group": group, "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10,
                "insecureSkipTLSVerify": true, "service": {"namespace": at.namespace, "name": "none"}}});
        let path = "/apis/apiregistration.k8s.io/v1/apiservices";
        at.post(path, &service).await.expect(201);
        at.until("its condition", &format!("{path}/v1.{group}"), |service| {
            let conditions = service["status"]["conditions"].as_array().into_iter().flatten();
            conditions
                .into_iter()
                .any(|one| one["type"] == "Available" && one["status"] == "False" && one["reason"] == "ServiceNotFound")
        })
        .await;
        for by in masters.all() {
            for accept in ["application/json", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"] {
                let answer = by.accepting("/apis", accept).await;
                answer.expect(200);
                assert!(answer.text().contains("\"deployments\"") || accept == "application/json");
                assert!(answer.text().contains("\"apps\""));
            }
            by.get("/openapi/v3").await.expect(200);
            by.get(&at.of("apps/v1", "deployments")).await.expect(200);
            by.get(&format!("/apis/{group}/v1")).await.refused(503, "ServiceUnavailable", "");
            let place = ["--context", by.master.as_str(), "get", "deployments,pods", "-n", &at.namespace];
            masters.cluster.kubectl(&place).expect("kubectl finds the rest");
        }
    }
}

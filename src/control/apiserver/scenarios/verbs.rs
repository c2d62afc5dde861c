//! Discovery, OpenAPI and routing offer the verbs that upstream has, for all kinds and subresources.

use std::collections::BTreeSet;

use super::*;

const UPSTREAM: &str = include_str!("verbs.tsv");
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// Resources that are newer than the recorded discovery.
const NEWER: [&str; 5] = [
    "clustertrustbundles",
    "devicetaintrules",
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "podcertificaterequests",
];

/// Group and version, name, scope and verbs of each resource that is served.
fn upstream() -> impl Iterator<Item = [&'static str; 4]> {
    let rows = UPSTREAM.lines().filter(|line| !line.starts_with('#') && !line.contains("componentstatuses"));
    rows.map(|line| <[&str; 4]>::try_from(line.split('\t').collect::<Vec<_>>()).unwrap())
}

fn root(version: &str) -> String {
    if version == "v1" { "/api/v1".into() } else { format!("/apis/{version}") }
}

#[tokio::test]
async fn discovery_lists_upstreams_verbs() {
    let world = World::new().await;
    let mut served = BTreeSet::new();
    let mut versions: BTreeSet<String> = upstream().map(|[version, ..]| version.to_owned()).collect();
    versions.extend(kind::all().iter().map(|kind| kind.api_version()));
    for version in versions {
        for resource in world.get(&root(&version)).await.expect(200)["resources"].as_array().unwrap() {
            let name = resource["name"].as_str().unwrap();
            let verbs: Vec<&str> = resource["verbs"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
            let scope = if resource["namespaced"] == true { "Namespaced" } else { "Cluster" };
            if !NEWER.contains(&name.split('/').next().unwrap()) {
                served.insert([&version, name, scope, &verbs.join(",")].join(" "));
            }
        }
    }
    let expected: BTreeSet<String> = upstream().map(|row| row.join(" ")).collect();
    let different: Vec<&String> = served.symmetric_difference(&expected).collect();
    assert!(different.is_empty(), "{different:#?}");
}

#[tokio::test]
async fn exactly_the_listed_verbs_are_routed_and_described() {
    let world = World::new().await;
    let mut document = ("", Value::Null);
    for [version, name, scope, verbs] in upstream() {
        if document.0 != version {
            document = (version, world.get(&format!("/openapi/v3{}", root(version))).await.expect(200));
        }
        let (plural, subresource) = name.split_once('/').map_or((name, None), |(plural, below)| (plural, Some(below)));
        let place = if scope == "Namespaced" { "/namespaces/{namespace}" } else { "" };
        let collection = format!("{}{place}/{plural}", root(version));
        let item = format!("{collection}/{{name}}{}", subresource.map(|below| format!("/{below}")).unwrap_or_default());
        let mut requests = Vec::new();
        if subresource.is_none() {
            requests.extend(
                [("list", "GET"), ("create", "POST"), ("deletecollection", "DELETE")].map(|one| (one, &collection)),
            );
        } else {
            requests.push((("create", "POST"), &item));
        }
        // Reviews have no names.
        if subresource.is_some() || verbs != "create" {
            requests.extend(
                [("get", "GET"), ("update", "PUT"), ("patch", "PATCH"), ("delete", "DELETE")].map(|one| (one, &item)),
            );
        }
        for ((verb, method), template) in requests {
            let exists = verbs.split(',').any(|listed| listed == verb);
            let path =
                template.replace("{namespace}", "d").replace("{name}", "none") + "?dryRun=All&labelSelector=none";
            let answer = world.send(admin(), method, &path, &[], b"").await;
            assert_eq!(answer.code != 405, exists, "{method} {path}: {}", answer.text);
            assert_eq!(document.1["paths"][template][method.to_lowercase()].is_object(), exists, "{method} {template}");
        }
    }
}

#[tokio::test]
async fn namespaces_cannot_be_deleted_as_a_collection() {
    let world = World::new().await;
    assert_eq!(world.delete("/api/v1/namespaces").await.expect(405)["reason"], "MethodNotAllowed");
    assert_eq!(world.get("/api/v1/namespaces/d").await.expect(200)["status"]["phase"], "Active");
}

#[tokio::test]
async fn a_client_that_accepts_only_tables_gets_a_table_or_406() {
    let world = World::new().await;
    world.post("/api/v1/namespaces/d/pods", &pod("p")).await.expect(201);
    for (method, path, code) in [
        ("POST", "namespaces/d/serviceaccounts/default/token", 406),
        ("POST", "namespaces/d/pods/p/eviction", 406),
        ("POST", "namespaces/d/pods/p/binding", 406),
        ("GET", "namespaces/d/pods/p/resize", 406),
        ("GET", "namespaces/d/pods/p/ephemeralcontainers", 406),
        ("GET", "", 406),
        ("GET", "namespaces/d/pods/p/status", 200),
        ("DELETE", "namespaces/d/pods", 200),
    ] {
        let answer = world.send(admin(), method, &format!("/api/v1/{path}"), &[("accept", TABLE)], b"{}").await;
        assert_eq!(answer.expect(code)["kind"], if code == 200 { "Table" } else { "Status" }, "{path}");
    }
}

//! OpenAPI over HTTP: both versions in every form, with custom resources.

use super::*;

const V2: &str = "/openapi/v2";
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const ASKED_BY_KUBECTL: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

/// Go clients drop empty fields when they encode a document again.
fn assert_no_empty_fields(value: &Value) {
    for (key, field) in value.as_object().into_iter().flatten() {
        assert!(![json!([]), json!({}), json!(false), Value::Null].contains(field), "{key} of {value}");
        assert_no_empty_fields(field);
    }
    value.as_array().into_iter().flatten().for_each(assert_no_empty_fields);
}

#[tokio::test]
async fn openapi_v2_is_served_in_each_format_with_etag_revalidation() {
    let world = World::new().await;
    let plain = world.accepting(V2, "application/json, */*").await;
    assert_eq!(plain.headers["content-type"], "application/json");
    assert_eq!(plain.expect(200)["swagger"], "2.0");
    for asked in [ASKED_BY_KUBECTL, PROTOBUF] {
        let answer = world.open(admin(), "GET", V2, &[("accept", asked)], b"").await;
        assert_eq!(answer.status(), 200);
        assert_eq!(answer.headers()["content-type"], PROTOBUF);
        let tag = answer.headers()["etag"].to_str().unwrap().to_owned();
        let bytes = answer.into_body().collect().await.unwrap().to_bytes();
        // Document{swagger: "2.0", …}
        assert!(bytes.len() > 1_000_000 && bytes.starts_with(b"\x0a\x032.0"));
        let known = [("accept", asked), ("if-none-match", &*tag)];
        let again = world.send(admin(), "GET", V2, &known, b"").await;
        assert_eq!((again.code, again.text.as_str(), again.headers["etag"].to_str().unwrap()), (304, "", &*tag));
        let packed = world.open(admin(), "GET", V2, &[("accept", asked), ("accept-encoding", "gzip")], b"").await;
        assert_eq!(packed.headers()["content-encoding"], "gzip");
        assert!(packed.into_body().collect().await.unwrap().to_bytes().len() * 4 < bytes.len());
    }
    world.accepting(V2, "text/html").await.expect(406);
    world.by("nobody", "GET", V2, &json!(null)).await.expect(403);
}

#[tokio::test]
async fn custom_resources_in_openapi_v2_are_readable_by_kubectl() {
    let world = World::new().await;
    let definition = |plural: &str, kind: &str, schema: Value| {
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.example.com")},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}})
    };
    let bars = json!({"type": "object", "properties": {
        "port": {"x-kubernetes-int-or-string": true},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": {"type": "string"}}},
        "none": {"type": "array", "nullable": true, "items": {"type": "string"}},
    }});
    let before = world.get(V2).await;
    assert!(!before.text.contains("com.example.v1"));
    world.define(&definition("bars", "Bar", bars)).await;
    let anything = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    world.define(&definition("foos", "Foo", anything)).await;
    let after = world.get(V2).await;
    assert_ne!(before.headers["etag"], after.headers["etag"]);
    let document = after.expect(200);
    assert_no_empty_fields(&document["paths"]);
    for group in ["api/v1", "apis/example.com/v1"] {
        assert_no_empty_fields(&world.get(&format!("/openapi/v3/{group}")).await.expect(200));
    }
    let gvk = |kind: &str| json!([{"group": "example.com", "version": "v1", "kind": kind}]);
    let definitions = &document["definitions"];
    assert_eq!(
        definitions["com.example.v1.Foo"],
        json!({"type": "object", "x-kubernetes-group-version-kind": gvk("Foo")}),
        "fields here would be taken for all there are"
    );
    let bar = &definitions["com.example.v1.Bar"];
    assert_eq!(bar["x-kubernetes-group-version-kind"], gvk("Bar"));
    assert_eq!(bar["properties"]["metadata"]["$ref"], "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
    assert_eq!(bar["properties"]["port"], json!({"x-kubernetes-int-or-string": true}));
    assert_eq!(bar["properties"]["free"], json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}));
    assert_eq!(bar["properties"]["none"], json!({}));
    assert!(document["paths"]["/apis/example.com/v1/namespaces/{namespace}/foos/{name}"]["patch"].is_object());
    world.delete("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/foos.example.com").await.expect(200);
    // A master that has seen none of this happen has the same documents.
    let other = world.beside(Options::default());
    let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    for (path, accept) in [
        ("/apis", aggregated),
        ("/apis", "application/json"),
        ("/apis/example.com/v1", "application/json"),
        ("/openapi/v3", "application/json"),
        ("/openapi/v3/apis/example.com/v1", "application/json"),
        (V2, "application/json"),
        (V2, ASKED_BY_KUBECTL),
    ] {
        let tag = async |world: &World| world.accepting(path, accept).await.headers["etag"].clone();
        assert_eq!(tag(&world).await, tag(&other).await, "{path}");
    }
}

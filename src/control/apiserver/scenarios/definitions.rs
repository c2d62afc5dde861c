//! CRDs with odd parts that upstream accepts.

use objects::records::level;
use state::Change;

use super::*;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const THINGS: &str = "/apis/example.com/v1/things";

fn definition(spec_schema: Value) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec_schema}}});
    json!({"metadata": {"name": "things.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"kind": "Thing", "plural": "things"},
        "conversion": {"strategy": "None", "webhook": {}},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    }})
}

#[tokio::test]
async fn unsupported_paths_give_warnings_once_all_masters_can_read_them() {
    let world = World::new().await;
    let mut definition = definition(json!({"type": "object"}));
    let version = &mut definition["spec"]["versions"][0];
    version["additionalPrinterColumns"] = json!([{"name": "A", "type": "string", "jsonPath": ".spec.a | length"}]);
    version["subresources"]["scale"] = json!({"specReplicasPath": ".spec.a[0].n", "statusReplicasPath": ".status.n"});
    let refused = world.post(DEFINITIONS, &definition).await;
    assert!(refused.code == 422 && refused.text.contains("barque upgrade finish"), "{}", refused.text);

    let record = level::record(state::level::UNSUPPORTED_COLUMNS, "u", base::clock::now()).unwrap();
    world.direct.write(vec![Change::Put { key: level::record_key(), object: Arc::new(record) }]);
    let accepted = world.post(&format!("{DEFINITIONS}?dryRun=All"), &definition).await;
    assert_eq!(accepted.warnings().iter().filter(|warning| warning.contains("finds no value")).count(), 2);
    assert_eq!(accepted.expect(201)["spec"]["conversion"], json!({"strategy": "None"}));
    world.define(&definition).await;
    world.post(THINGS, &json!({"metadata": {"name": "a"}})).await.expect(201);
}

#[tokio::test]
async fn alternative_of_a_schema_may_have_external_docs_and_forbid_all_properties() {
    let world = World::new().await;
    let alternatives = json!([{"additionalProperties": false}, {"required": ["a"], "externalDocs": {"url": "docs"}}]);
    let properties = json!({"a": {"type": "string"}, "b": {"type": "string"}});
    world.define(&definition(json!({"type": "object", "properties": properties, "anyOf": alternatives}))).await;
    for (spec, code) in [(json!({}), 201), (json!({"a": "x"}), 201), (json!({"b": "x"}), 422)] {
        world.post(THINGS, &json!({"metadata": {"generateName": "a"}, "spec": spec})).await.expect(code);
    }
}

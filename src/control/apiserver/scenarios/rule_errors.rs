//! Validation rules of custom resources whose evaluation fails.

use super::*;

#[tokio::test]
async fn failed_rules_have_upstream_messages_and_only_cost_limits_end_validation() {
    let costly = "self.numbers.all(a, self.numbers.all(b, a <= b))";
    let explained = |expression: &str| json!({"rule": "false", "message": "fixed", "messageExpression": expression});
    for (rule, words, continues) in [
        (json!({"rule": costly}), "call cost exceeds limit for rule: self.numbers", false),
        (explained(&format!("{costly} ? 'a' : 'b'")), "call cost exceeds limit for messageExpression", false),
        (json!({"rule": "self.port > 1"}), "did not match a supported operator", true),
        (explained("self.text"), "Invalid value: fixed", true),
        (explained("oldSelf.text"), "Invalid value: fixed", true),
    ] {
        let world = World::new().await;
        let spec = json!({"type": "object", "x-kubernetes-validations": [rule, {"rule": "false", "message": "later"}],
            "properties": {"numbers": {"type": "array", "maxItems": 800, "items": {"type": "integer"}},
                "port": {"x-kubernetes-int-or-string": true}, "text": {"type": "string"}}});
        let definition = json!({"metadata": {"name": "bags.example.com"}, "spec": {"group": "example.com",
            "scope": "Cluster", "names": {"plural": "bags", "kind": "Bag"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}}]}});
        world.define(&definition).await;
        let bag = json!({"apiVersion": "example.com/v1", "kind": "Bag", "metadata": {"name": "b"},
            "spec": {"numbers": vec![1; 800], "port": "http", "text": "x".repeat(6000)}});
        let refusal = world.post("/apis/example.com/v1/bags", &bag).await.expect(422)["message"].to_string();
        assert!(refusal.contains(words) && refusal.contains("later") == continues, "{rule}: {refusal}");
    }
}

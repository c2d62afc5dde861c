//! Commands about a cluster's rules: roles, definitions of custom resources, quotas.

use super::{Shell, WEB};

pub fn rbac_is_enforced_and_permissions_can_be_queried(shell: &Shell) {
    shell.does(&[
        ("create role reader --verb=get,list --resource=pods", "created"),
        ("create rolebinding readers --role=reader --user=ann", "created"),
        ("create rolebinding editors --clusterrole=edit --user=ed", "created"),
    ]);
    // The gateway may lead to another master next.
    shell.settle();
    shell.does(&[
        ("get pods --as=ann", "No resources found"),
        ("create configmap settings --as=ed", "created"),
        ("auth can-i list pods --as=ann", "=yes"),
        ("auth can-i --list --as=ann", "pods|[get list]|selfsubjectreviews|[/healthz]"),
        ("auth whoami --as=bob --as-group=staff", "bob|[staff system:authenticated]"),
    ]);
    let secrets = "Error from server (Forbidden)|secrets is forbidden: User \"ann\" cannot list resource \"secrets\"";
    shell.refuses("get secrets --as=ann", "", secrets);
    shell.refuses("get pods --as=ann -n default", "", "Forbidden");
    // It ends with 1 where the answer is no.
    shell.refuses("auth can-i list secrets --as=ann", "", "no");
    // Who may bind roles may not bind more than they hold.
    shell.does(&[
        ("create role binder --verb=create --resource=rolebindings.rbac.authorization.k8s.io", "created"),
        ("create rolebinding binders --role=binder --user=ann", "created"),
    ]);
    let more = "is attempting to grant RBAC permissions not currently held|APIGroups:[\"*\"], Resources:[\"*\"], Verbs:[\"*\"]";
    shell.until("create rolebinding all --clusterrole=cluster-admin --user=ann --as=ann", more);
}

/// A definition in a group of its own; `GROUP` is to be replaced.
const SHIPS: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ships.GROUP}
spec:
  group: GROUP
  scope: Namespaced
  names: {plural: ships, singular: ship, kind: Ship, shortNames: [sh]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
    additionalPrinterColumns: [{name: Masts, type: integer, jsonPath: .spec.masts}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: "self.masts >= 3", message: "three masts or more"}]
            properties: {masts: {type: integer, default: 3}, replicas: {type: integer, default: 1}}
          status: {type: object, properties: {replicas: {type: integer}}}
"#;

pub fn custom_resources_work_like_built_in_kinds(shell: &Shell) {
    let group = format!("{}.example.com", shell.namespace);
    let ship = |name: &str, spec: &str| {
        format!("apiVersion: {group}/v1\nkind: Ship\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
    };
    shell.reads("apply -f -", &SHIPS.replace("GROUP", &group), "created");
    shell.does(&[("wait --for=condition=Established crd/ships.NS.example.com --timeout=60s", "condition met")]);
    shell.settle();
    shell.reads("apply -f -", &ship("argo", "replicas: 1"), "created");
    shell.reads("apply -f -", &ship("argo", "replicas: 1"), "unchanged");
    shell.does(&[
        ("get sh argo", "MASTS|3"),
        ("scale ship argo --replicas=2", "scaled"),
        ("get ships -o jsonpath={.items[*].spec.replicas}", "=2"),
        ("explain ship.spec.masts", "FIELD: masts <integer>"),
        ("describe ship argo", "Masts:"),
    ]);
    shell.refuses("apply -f -", &ship("brig", "masts: 2"), "three masts or more");
    shell.refuses("create -f -", &ship("typo", "mast: 3"), "unknown field \"spec.mast\"");
    shell.does(&[("delete crd ships.NS.example.com --timeout=60s", "deleted")]);
    shell.refuses("get --raw /apis/NS.example.com/v1/ships", "", "NotFound");
}

pub fn quotas_are_enforced_and_kinds_without_a_controller_warn(shell: &Shell) {
    shell.does(&[("create quota small --hard=pods=1", "created")]);
    shell.settle();
    shell.reads("apply -f -", WEB, "deployment.apps/web created");
    shell.until("get pods -o name", "pod/web-");
    shell.until("describe replicaset -l app=web", "FailedCreate|exceeded quota: small");
    shell.does(&[("get pods -o jsonpath={.items[*].metadata.labels.app}", "=web")]);
    let full = "exceeded quota: small, requested: pods=1, used: pods=1, limited: pods=1";
    shell.refuses("run one-more --image=web:1", "", full);
    shell.does(&[
        ("delete quota small", "deleted"),
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
    ]);
    let template = "apiVersion: v1\nkind: PodTemplate\nmetadata: {name: unused}\n\
                    template: {spec: {containers: [{name: main, image: 'web:1'}]}}\n";
    // It fails where the server warns.
    shell.refuses("create --warnings-as-errors -f -", template, "does not act on them");
}

pub fn only_administrators_write_address_pools(shell: &Shell) {
    let pool = |range: &str| {
        let name = shell.namespace;
        format!(
            "apiVersion: network.barque/v1\nkind: AddressPool\nmetadata: {{name: {name}}}\nspec: {{addresses: [{range}], autoAssign: false}}"
        )
    };
    shell.until("get floatingaddresses", "No resources found");
    shell.refuses("apply -f -", &pool("lan"), "is invalid|spec.addresses[0]");
    shell.reads("apply -f -", &pool("192.0.2.9-192.0.2.1"), "created");
    shell.until("describe addresspool NS", "InvalidRange|write 192.0.2.1-192.0.2.9");
    shell.reads("apply -f -", &pool("192.0.2.1-192.0.2.9"), "configured");
    shell.until("describe addresspool NS", "NoNodeOnNetwork");
    shell.does(&[
        ("get addresspool NS", "ADDRESSES|READY|192.0.2.1-192.0.2.9|false|False"),
        ("create rolebinding tenants --clusterrole=admin --user=tenant", "created"),
    ]);
    shell.until("auth can-i create services --as=tenant", "yes");
    for who in ["--as=tenant", "--as=system:node:node-1 --as-group=system:nodes"] {
        shell.refuses(&format!("delete addresspool NS {who}"), "", "Forbidden");
        shell.refuses(&format!("patch addresspool NS --type=merge -p {{}} {who}"), "", "Forbidden");
        let record = r#"{"apiVersion": "network.barque/v1", "kind": "FloatingAddress", "metadata": {"name": "192.0.2.1"},
            "spec": {"address": "192.0.2.1"}, "status": {"holder": "node-1"}}"#;
        shell.refuses(&format!("create --validate=false -f - {who}"), record, "Forbidden|floatingaddresses");
    }
    shell.does(&[("delete addresspool NS", "deleted")]);
}

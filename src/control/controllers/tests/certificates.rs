//! Tests of CertificateSigningRequests: automatic approvals, and what is never signed.

use identity::{KeyRequest, signers};

use super::*;

const GROUP: &str = "rbac.authorization.k8s.io";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_allow_the_automatic_approval_of_node_certificates() {
    let world = World::start(&[]).await;
    // As kubeadm configures it for machines that join with a bootstrap token.
    let role = "system:certificates.k8s.io:certificatesigningrequests:nodeclient";
    let there = Key::new(RbacKind::ClusterRole.resource(), "", role);
    world.until("the role is there", |world| world.value(&there).is_some()).await;
    world.create(json!({"apiVersion": format!("{GROUP}/v1"), "kind": "ClusterRoleBinding", "metadata": {"name": "b"},
        "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": GROUP, "kind": "Group", "name": "system:bootstrappers"}]}));
    let request = KeyRequest::named("system:node:n9", Some("system:nodes"), Vec::new()).unwrap();
    let write = |key: &Key, value: &Value| {
        let kind = kind::by_resource(&key.resource).unwrap();
        world.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, value).unwrap()) }]);
    };
    let ask = |name: &str, group: &str| {
        let key = world.create(json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": name}, "spec": {"request": STANDARD.encode(request.request_pem()),
                "signerName": signers::KUBELET_CLIENT, "usages": ["digital signature", "client auth"]}}));
        // The API server sets the user of a request.
        let mut value = world.value(&key).unwrap();
        value["spec"]["username"] = json!("u");
        value["spec"]["groups"] = json!([group]);
        write(&key, &value);
        key
    };
    let (strangers, known) = (ask("a", "staff"), ask("b", "system:bootstrappers"));
    world.until("it is approved", |world| world.condition(&known, "Approved") == "True").await;
    // An old request is deleted only if it is not approved: that shows how the one of the other group was decided.
    let mut old = world.value(&strangers).unwrap();
    old["metadata"]["creationTimestamp"] = json!("2020-01-01T00:00:00Z");
    write(&strangers, &old);
    world.until("the stranger's is given up", |world| world.value(&strangers).is_none()).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_certificate_cannot_include_the_kubernetes_service_ip() {
    let world = World::start(&[]).await;
    let ask = |name: &str, address: &str| {
        let request = KeyRequest::named("system:node:n9", Some("system:nodes"), vec![address.to_owned()]).unwrap();
        let mut value = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": name}, "spec": {"request": STANDARD.encode(request.request_pem()),
                "signerName": signers::KUBELET_SERVING, "usages": ["digital signature", "server auth"]}});
        let now = time::format(base::clock::now());
        value["metadata"]["uid"] = json!(name);
        value["metadata"]["creationTimestamp"] = json!(now);
        let approved = json!({"type": "Approved", "status": "True", "reason": "R", "lastUpdateTime": now});
        value["status"]["conditions"] = json!([approved]);
        let kind = kind::by_kind("certificates.k8s.io/v1", "CertificateSigningRequest").unwrap();
        let key = Key::new(kind.resource(), "", name);
        world.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &value).unwrap()) }]);
        key
    };
    let (own, of_api) = (ask("own", "10.0.0.9"), ask("api", "10.96.0.1"));
    world.until("its own is signed", |world| world.value(&own).unwrap()["status"]["certificate"].is_string()).await;
    world.until("the other is refused", |world| world.condition(&of_api, "Failed") == "True").await;
    assert!(world.value(&of_api).unwrap()["status"].get("certificate").is_none());
    world.stop().await;
}

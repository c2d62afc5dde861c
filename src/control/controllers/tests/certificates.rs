//! Tests of CertificateSigningRequests: automatic approvals, and what is never signed.

use access_model::Revocation;
use identity::{KeyRequest, signers};
use registry::access::records;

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_from_around_a_revocation_are_not_signed_and_expired_revocations_are_deleted() {
    let (world, now, minutes) = (World::start(&[]).await, base::clock::now(), Duration::from_mins);
    let (user, at) = ("system:node:n9", now - minutes(10));
    let revocation = |user: &str, expires| Revocation { user: user.into(), at, expires, ..Revocation::default() };
    let level = objects::records::level::record(state::level::ACCESS_RECORDS, "u", now).unwrap();
    world.put(vec![
        Change::Put { key: objects::records::level::record_key(), object: Arc::new(level) },
        records::put(&revocation(user, now + minutes(60))).unwrap(),
        records::put(&revocation("gone", now)).unwrap(),
    ]);
    let kind = kind::by_kind("certificates.k8s.io/v1", "CertificateSigningRequest").unwrap();
    for (name, created, is_signed) in
        [("before", at - minutes(1), false), ("lagging", at + Duration::from_secs(5), false), ("later", now, true)]
    {
        let request = STANDARD.encode(KeyRequest::for_agent("n9", false).unwrap().request_pem());
        let value = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": name, "uid": name, "creationTimestamp": time::format(created)},
            "spec": {"request": request, "signerName": signers::KUBELET_CLIENT, "username": user,
                "groups": ["system:nodes"], "usages": ["digital signature", "client auth"]}});
        let key = Key::new(kind.resource(), "", name);
        world.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &value).unwrap()) }]);
        let has_certificate = |world: &World| world.value(&key).unwrap()["status"]["certificate"].is_string();
        world.until(name, |world| has_certificate(world) || world.condition(&key, "Failed") == "True").await;
        assert_eq!(has_certificate(&world), is_signed, "{name}");
    }
    let exists =
        |world: &World, user| world.value(&records::key::<Revocation>(&Revocation::name_of(user, None))).is_some();
    world.until("the expired revocation is deleted", |world| !exists(world, "gone")).await;
    assert!(exists(&world, user));
    world.stop().await;
}

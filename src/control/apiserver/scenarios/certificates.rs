//! CertificateSigningRequests: creation, approval and signing.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::{KeyRequest, signers};

use super::refusal_table::{FORBIDDEN, INVALID, JSON, refuse, row};
use super::*;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";

fn request(name: &str, signer: &str, user: &str, group: &str) -> Value {
    let key = KeyRequest::named(user, Some(group), Vec::new()).unwrap();
    json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name},
        "spec": {"signerName": signer, "usages": ["client auth"], "request": STANDARD.encode(key.request_pem()),
            "username": "somebody else", "groups": ["system:masters"], "extra": {"forged": ["1"]}}})
}

fn approval(kind: &str) -> Value {
    json!({"status": {"conditions": [{"type": kind, "status": "True", "reason": "r", "message": "m"}]}})
}

#[tokio::test]
async fn csr_requestor_is_set_by_the_server() {
    let world = World::new().await;
    let body = request("a", signers::API_CLIENT, "jane", "dev");
    let made = world.post(REQUESTS, &body).await.expect(201);
    let spec = &made["spec"];
    assert_eq!(
        (&spec["username"], &spec["groups"]),
        (&json!("admin"), &json!(["system:masters", "system:authenticated"]))
    );
    assert_eq!((spec.get("extra"), spec.get("uid")), (None, None));
    let create = json!([{"verbs": ["create"], "apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests"]}]);
    world.grant("bob", "", "bob-asks", create).await;
    let headers = [
        ("impersonate-user", "bob"),
        ("impersonate-group", "b"),
        ("impersonate-group", "a"),
        ("impersonate-extra-s", "1"),
    ];
    let body = request("b", signers::API_CLIENT, "jane", "dev").to_string();
    let made = world.send(admin(), "POST", REQUESTS, &headers, body.as_bytes()).await.expect(201);
    let spec = &made["spec"];
    assert_eq!((&spec["username"], &spec["groups"]), (&json!("bob"), &json!(["b", "a", "system:authenticated"])));
    assert_eq!(spec["extra"], json!({"s": ["1"]}));
}

#[tokio::test]
async fn invalid_csrs_are_rejected() {
    let world = World::new().await;
    let masters = request("m", signers::API_CLIENT, "eve", "system:masters").to_string();
    let ours = request("m", signers::LEGACY_UNKNOWN, "master:1", "barque:masters").to_string();
    let mut damaged = request("m", "example.com/s", "jane", "dev");
    let pem = "-----BEGIN CERTIFICATE REQUEST-----\nMA==\n-----END CERTIFICATE REQUEST-----\n";
    damaged["spec"]["request"] = json!(STANDARD.encode(pem));
    let damaged = damaged.to_string();
    refuse(
        &world,
        vec![
            row("POST", REQUESTS, JSON, &masters, FORBIDDEN, "signer with system:masters group is not allowed"),
            row("POST", REQUESTS, JSON, &ours, FORBIDDEN, "signer with barque:masters group is not allowed"),
            row(
                "POST",
                REQUESTS,
                JSON,
                &damaged,
                INVALID,
                "spec.request: Invalid value: \"\": the certificate signing",
            ),
        ],
    )
    .await;
    for (signer, user, code) in [
        (signers::KUBELET_CLIENT, "system:node:n2", 403),
        (signers::KUBELET_SERVING, "admin", 403),
        (signers::KUBELET_CLIENT, "system:node:n1", 201),
        ("example.com/s", "whoever", 201),
    ] {
        let name = format!("{}-{code}", user.replace(':', "-"));
        let body = request(&name, signer, user, "system:nodes").to_string();
        let answer = world.send(node("n1"), "POST", REQUESTS, &[], body.as_bytes()).await;
        assert_eq!(answer.code, code, "{signer} {user}: {}", answer.text);
        assert!(code == 201 || answer.text.contains("can only create a node CSR with CN=system:node:n1"));
    }
}

#[tokio::test]
async fn csr_approval_and_signing_need_permission_for_the_signer() {
    let world = World::new().await;
    let resources = json!([{"verbs": ["get", "update", "patch"], "apiGroups": ["certificates.k8s.io"],
        "resources": ["certificatesigningrequests", "certificatesigningrequests/approval", "certificatesigningrequests/status"]}]);
    let signer = |verb: &str, name: &str| json!([{"verbs": [verb], "apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": [name]}]);
    for user in ["ann", "bob", "cat"] {
        world.grant(user, "", &format!("{user}-writes"), resources.clone()).await;
    }
    world.grant("ann", "", "ann-approves", signer("approve", "example.com/s")).await;
    world.grant("bob", "", "bob-signs", signer("sign", "example.com/*")).await;
    world.post(REQUESTS, &request("a", "example.com/s", "jane", "dev")).await.expect(201);
    let (approve, sign) = (format!("{REQUESTS}/a/approval"), format!("{REQUESTS}/a/status"));

    let refused = world.by("cat", "PATCH", &approve, &approval("Approved")).await.expect(403);
    let words = "certificatesigningrequests.certificates.k8s.io \"a\" is forbidden: user not permitted to approve requests with \
                 signerName \"example.com/s\"";
    assert_eq!(refused["message"], words);
    assert_eq!(world.by("bob", "PATCH", &approve, &approval("Approved")).await.code, 403);
    let approved = world.by("ann", "PATCH", &approve, &approval("Approved")).await.expect(200);
    let condition = &approved["status"]["conditions"][0];
    assert!(condition["lastUpdateTime"].is_string() && condition["lastTransitionTime"].is_string(), "{condition}");

    // Whoever approves may note on the request why: everything but its metadata and conditions stays.
    let mut noted = approved.clone();
    noted["metadata"]["labels"] = json!({"ticket": "7"});
    noted["metadata"]["annotations"] = json!({"why": "known"});
    noted["spec"]["username"] = json!("other");
    noted["status"]["certificate"] = json!("AA==");
    let noted = world.by("ann", "PUT", &approve, &noted).await.expect(200);
    assert_eq!(
        (&noted["metadata"]["labels"]["ticket"], &noted["metadata"]["annotations"]["why"]),
        (&json!("7"), &json!("known"))
    );
    assert_eq!((&noted["spec"], &noted["status"]), (&approved["spec"], &approved["status"]));

    // A status decides nothing, and what was decided stays.
    let denied = world.by("bob", "PATCH", &sign, &approval("Denied")).await.expect(422);
    assert!(denied["message"].as_str().unwrap().contains("updates may not add a condition of type \"Denied\""));
    let pem = Authority::generate("c").unwrap().clients().unwrap().pem().to_owned();
    let issued = json!({"status": {"certificate": STANDARD.encode(pem)}});
    assert_eq!(world.by("ann", "PATCH", &sign, &issued).await.code, 403);
    let issued = world.by("bob", "PATCH", &sign, &issued).await.expect(200);
    assert_eq!(issued["status"]["conditions"], approved["status"]["conditions"]);
    let both = world.by("ann", "PATCH", &approve, &json!({"status": {"conditions": null}})).await.expect(422);
    assert!(both["message"].as_str().unwrap().contains("updates may not remove a condition of type \"Approved\""));
}

#[tokio::test]
async fn trust_bundle_needs_permission_for_its_signer() {
    let world = World::new().await;
    let write =
        json!([{"verbs": ["create"], "apiGroups": ["certificates.k8s.io"], "resources": ["clustertrustbundles"]}]);
    world.grant("ann", "", "ann-writes", write).await;
    let pem = Authority::generate("c").unwrap().clients().unwrap().pem().to_owned();
    let bundle = |name: &str, signer: &str| json!({"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": pem}});
    let refused = world.by("ann", "POST", BUNDLES, &bundle("example.com:s:b", "example.com/s")).await.expect(403);
    assert!(
        refused["message"].as_str().unwrap().ends_with("user not permitted to attest for signerName \"example.com/s\"")
    );
    world.by("ann", "POST", BUNDLES, &bundle("plain", "")).await.expect(201);
    let attest = json!([{"verbs": ["attest"], "apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": ["example.com/s"]}]);
    world.grant("ann", "", "ann-attests", attest).await;
    world.by("ann", "POST", BUNDLES, &bundle("example.com:s:b", "example.com/s")).await.expect(201);
}

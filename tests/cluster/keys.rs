//! Encryption of Secrets and certificates: no file of a master holds a Secret's value in clear text; certificates are
//! requested, approved and shown, and an agent renews its own.

use std::path::Path;
use std::time::Duration;

use identity::{Authority, Credential, KeyRequest, SigningRequest, signers};
use serde_json::{Value, json};

use crate::deployed::{Place, Running, barque, kubectl, until};

/// What must never be found, and what must be: else the search sees nothing.
const CANARY: &str = "canary-of-the-deepest-mine";
const LANTERN: &str = "lantern-of-the-deepest-mine";

/// Standard base64, as a Secret's data has it.
fn encoded(text: &str) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    // Whole groups of three bytes only: the last letters depend on what follows.
    let groups =
        text.as_bytes().as_chunks::<3>().0.iter().map(|group| u32::from_be_bytes([0, group[0], group[1], group[2]]));
    groups.flat_map(|bits| [18, 12, 6, 0].map(|by| char::from(LETTERS[(bits >> by & 63) as usize]))).collect()
}

/// All of a text in base64: padded with line ends, which PEM may have any number of.
fn encoded_whole(pem: &str) -> String {
    encoded(&format!("{pem}{}", "\n".repeat((3 - pem.len() % 3) % 3)))
}

/// Files below a folder in which the text stands, plain or encoded.
fn holding(folder: &Path, text: &str) -> Vec<String> {
    let (plain, encoded, mut found) = (text.as_bytes(), encoded(text), Vec::new());
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(holding(&path, text));
            continue;
        }
        // Such as the socket for device plugins.
        if !path.is_file() {
            continue;
        }
        let bytes = std::fs::read(&path).expect("a file");
        let holds = |part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        if holds(plain) || holds(encoded.as_bytes()) {
            found.push(path.display().to_string());
        }
    }
    found
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a name")
}

#[test]
fn no_master_stores_a_secret_in_plaintext_on_disk() {
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    let (config, token) = (here.join("kubeconfig"), here.join("token"));
    let first = Place::make(here, "master-1", "127.0.0.51", None);
    first.edit("snapshotEvery: 10000", "snapshotEvery: 40");
    let mut leader = first.start_ready();
    first.kubeconfig(&config, &[&first.api]);
    let ok = |line: &str| kubectl(&config, line).unwrap_or_else(|error| panic!("kubectl {line}: {error}"));

    // Written, applied (which keeps it in an annotation as well), changed and deleted.
    ok(&format!("create secret generic made --from-literal=a={CANARY}"));
    let manifest = here.join("applied.yaml");
    let applied = format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: applied}}\nstringData: {{a: {CANARY}}}\n");
    std::fs::write(&manifest, applied).expect("a file");
    ok(&format!("apply -f {}", text(&manifest)));
    ok(&format!("patch secret made -p {{\"stringData\":{{\"b\":\"{CANARY}-more\"}}}}"));
    ok(&format!("create secret generic gone --from-literal=a={CANARY}"));
    ok("delete secret gone");
    ok(&format!("create configmap open --from-literal=a={LANTERN}"));
    let caller = first.caller();
    for number in 0..120 {
        assert!(caller.create(&format!("filler-{number}"), 10));
    }
    let snapshots = |place: &Place| std::fs::read_dir(place.dir.join("data/snapshots")).map_or(0, Iterator::count);
    until("a snapshot", || (snapshots(&first) > 0).then_some(()));

    // Another key, under which everything lies from then on.
    let rotated = barque(&["keys", "rotate", "-o", "json", "--kubeconfig", text(&config)]);
    let rotated: Value = serde_json::from_str(&rotated).expect("JSON");
    assert!(rotated["key"] == 2 && rotated["secrets"].as_u64() >= Some(2), "{rotated}");
    assert!(barque(&["keys", "show", "--kubeconfig", text(&config)]).lines().any(|line| line.starts_with("2 ")));

    // A master that joins gets the state, and the keys over the peers' own channel.
    std::fs::write(&token, barque(&["token", "create", "--role", "master", "--kubeconfig", text(&config)]))
        .expect("a file");
    let second = Place::make(here, "master-2", "127.0.0.52", Some((&first.api, &token)));
    second.edit("snapshotEvery: 10000", "snapshotEvery: 40");
    let mut follower = second.start_ready();
    let read = |place: &Place| {
        let (code, body) = place.caller().get("/api/v1/namespaces/default/secrets/made")?;
        (code == 200).then(|| serde_json::from_str::<Value>(&body).expect("JSON")["data"]["a"].clone())
    };
    let value = until("the Secret on the second master", || read(&second));
    assert!(value.as_str().is_some_and(|value| value.starts_with(&encoded(CANARY))), "{value}");
    ok(&format!("create secret generic late --from-literal=a={CANARY}"));

    follower.stop();
    leader.stop();
    for place in [&first, &second] {
        assert!(!holding(&place.dir, LANTERN).is_empty(), "the search finds what lies open in {}", place.dir.display());
        assert_eq!(holding(&place.dir, CANARY), Vec::<String>::new());
        let log = std::fs::read_to_string(place.log()).expect("a log");
        assert!(!log.contains(CANARY) && !log.contains(&encoded(CANARY)), "{log}");
    }

    // All of it opens again after a restart.
    let (mut leader, mut follower) = (first.start(), second.start());
    first.ready(&mut leader);
    second.ready(&mut follower);
    for place in [&first, &second] {
        assert_eq!(until("the Secret after a restart", || read(place)), value);
    }
}

/// Lays certificates into a node's folder that live on for minutes, and are due to be renewed.
fn age(master: &Place, node: &Path, name: &str) {
    let authority = Authority::load(&master.dir.join("pki")).expect("a file").expect("the authorities");
    for (file, serving) in [("client.json", false), ("serving.json", true)] {
        let (signer, usage) =
            if serving { (signers::KUBELET_SERVING, "server auth") } else { (signers::KUBELET_CLIENT, "client auth") };
        let key = KeyRequest::for_agent(name, serving).expect("a key");
        let request = SigningRequest::parse(key.request_pem().as_bytes()).expect("a request");
        let issued = base::clock::now() - Duration::from_secs(50 * 60);
        let certificate = authority.sign_request(signer, &request, &["digital signature", usage], Some(3600), issued);
        let credential = key.complete(certificate.expect("a certificate")).expect("they belong together");
        assert!(credential.needs_renewal(base::clock::now()) && credential.not_after() > base::clock::now());
        credential.save(&node.join(file)).expect("a file");
    }
}

#[test]
fn approved_csr_is_issued_and_an_agent_renews_its_expiring_certificates() {
    let folder = tempfile::tempdir().expect("a folder");
    let (here, config) = (folder.path(), folder.path().join("kubeconfig"));
    let master = Place::make(here, "master-1", "127.0.0.53", None);
    let _master = master.start_ready();
    master.kubeconfig(&config, &[&master.api]);
    let ok = |line: &str| kubectl(&config, line).unwrap_or_else(|error| panic!("kubectl {line}: {error}"));

    // A user requests a certificate, an administrator approves it, and the certificate names the user.
    let ask = |name: &str| {
        let key = KeyRequest::named(name, Some("dev"), Vec::new()).expect("a key");
        let file = here.join(format!("{name}.json"));
        let spec = json!({"signerName": signers::API_CLIENT, "usages": ["client auth"], "expirationSeconds": 3600,
            "request": encoded_whole(key.request_pem())});
        let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": name}, "spec": spec});
        std::fs::write(&file, request.to_string()).expect("a file");
        ok(&format!("create -f {}", text(&file)));
        key
    };
    let key = ask("jane");
    ask("eve");
    ok("certificate approve jane");
    ok("certificate deny eve");
    until("jane's certificate", || ok("get csr jane").contains("Approved,Issued").then_some(()));
    assert!(ok("get csr eve").contains("Denied"));
    let issued = here.join("issued");
    std::fs::write(&issued, ok("get csr jane -o go-template={{.status.certificate|base64decode}}")).expect("a file");
    let credential = key.complete(std::fs::read_to_string(&issued).expect("a file")).expect("hers");
    let secret = here.join("secret");
    std::fs::write(&secret, credential.key_pem()).expect("a file");
    let files = format!("--client-certificate={} --client-key={}", text(&issued), text(&secret));
    ok(&format!("config set-credentials jane {files}"));
    let who = ok("--user=jane auth whoami -o jsonpath={.status.userInfo.username}/{.status.userInfo.groups}");
    assert_eq!(who, r#"jane/["dev","system:authenticated"]"#);

    // An agent whose certificates are about to end.
    let token = barque(&["token", "create", "--role", "node", "--kubeconfig", text(&config)]);
    let (dir, log) = (here.join("n1"), here.join("n1.log"));
    let arguments = ["node", "--masters", &master.api, "--token", token.trim(), "--name", "n1", "--dir", text(&dir)];
    let arguments = [&arguments[..], &["--address", "127.0.0.54", "--runtime", "sim"]].concat();
    let ready = || {
        let look = "get node n1 -o jsonpath={.status.conditions[?(@.type=='Ready')].status}";
        until("a ready node", || kubectl(&config, look).is_ok_and(|status| status == "True").then_some(()));
    };
    let mut agent = Running::barque(&arguments, &log);
    ready();
    agent.stop();
    age(&master, &dir, "n1");
    let mut agent = Running::barque(&arguments, &log);
    for file in ["client.json", "serving.json"] {
        until(&format!("another {file}"), || {
            let credential = Credential::load(&dir.join(file)).expect("a file").expect("a credential");
            (!credential.needs_renewal(base::clock::now())).then_some(())
        });
    }
    // Masters reach it under the new one, and it them.
    ready();
    ok("create deployment web --image=sim");
    ok("rollout status deployment web --timeout=60s");
    ok("logs deployment/web");

    // What it hands to pods stays between it and them, also where a pod cannot be started.
    ok(&format!("create secret generic taken --from-literal=a={CANARY}"));
    ok(&format!("create configmap open --from-literal=a={LANTERN}"));
    let pods = here.join("pods.yaml");
    std::fs::write(&pods, PODS).expect("a file");
    ok(&format!("apply -f {}", text(&pods)));
    until("a pod that has them", || ok("get pod taker").contains("Running").then_some(()));
    until("a pod that lacks one", || ok("get pod stuck").contains("CreateContainerConfigError").then_some(()));
    assert!(!ok("get events,pods -o yaml").contains(CANARY));
    agent.stop();
    assert!(!agent.log().contains(CANARY) && !agent.log().contains(&encoded(CANARY)), "{}", agent.log());
    // The engine's own folder is left out: it keeps the environment of what it runs, as Docker does.
    let own = |found: Vec<String>| found.into_iter().filter(|file| !file.contains("/sim/")).collect::<Vec<_>>();
    assert!(!own(holding(&dir, LANTERN)).is_empty(), "the search finds what lies open");
    assert_eq!(own(holding(&dir, CANARY)), Vec::<String>::new());
    // Its pods were not ended, and have their volumes in this machine's memory.
    let record: Value = serde_json::from_slice(&std::fs::read(dir.join("node.json")).expect("a file")).expect("JSON");
    volumes::delete_memory_volumes(record["cluster"].as_str().expect("a cluster")).expect("they can be deleted");
}

/// One pod takes a Secret in every way; one asks for an entry that it does not have.
const PODS: &str = "\
apiVersion: v1
kind: Pod
metadata: {name: taker}
spec:
  containers:
  - name: c
    image: sim
    env: [{name: A, valueFrom: {secretKeyRef: {name: taken, key: a}}}]
    envFrom: [{secretRef: {name: taken}}]
    volumeMounts: [{name: secret, mountPath: /secret}, {name: open, mountPath: /open}]
  volumes: [{name: secret, secret: {secretName: taken}}, {name: open, configMap: {name: open}}]
---
apiVersion: v1
kind: Pod
metadata: {name: stuck}
spec:
  containers:
  - name: c
    image: sim
    env:
    - {name: A, valueFrom: {secretKeyRef: {name: taken, key: a}}}
    - {name: B, valueFrom: {secretKeyRef: {name: taken, key: b}}}
";

//! Each kind of caller against each path, and what the audit log says about them.

use client::{Call, Client, Endpoints, Kubeconfig};
use harness::Cluster;
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue, Method};
use identity::{Credential, names};
use maintenance_model::api;
use package_archive::testing::sha256;
use serde_json::{Value, json};
use testkit::until;

use super::{RELEASE, package_path, sample, upload};
use crate::team::person::{cluster, read_json, send, stranger, url};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

/// A client of the first master, and the headers of its requests.
struct Caller {
    name: &'static str,
    client: Client,
    headers: Vec<(HeaderName, String)>,
}

impl Caller {
    fn with_certificate(cluster: &Cluster, name: &'static str, credential: Option<Credential>) -> Self {
        let mut file = Kubeconfig::load(&cluster.kubeconfig()).expect("a kubeconfig");
        file.credential = credential.or(file.credential);
        let client = file.client(Endpoints::parse(&url(cluster, "master-1")).expect("an address")).expect("a client");
        Self { name, client, headers: Vec::new() }
    }

    fn administrator(cluster: &Cluster) -> Self {
        Self::with_certificate(cluster, "administrator", None)
    }

    /// An administrator who acts as a user in a group.
    fn impersonating(cluster: &Cluster, name: &'static str, user: String, group: &str) -> Self {
        let headers = vec![
            (HeaderName::from_static("impersonate-user"), user),
            (HeaderName::from_static("impersonate-group"), group.to_owned()),
        ];
        Self { name, headers, ..Self::administrator(cluster) }
    }

    /// A new service account with one rule, which a binding of the kind `binding` gives it.
    fn account(cluster: &Cluster, name: &'static str, binding: &str, rule: &Value) -> Self {
        let administrator = Self::administrator(cluster);
        let create = |path: &str, object: Value| {
            let (code, body) = administrator.send(post(path, &object));
            assert_eq!(code, 201, "{body}");
            serde_json::from_str::<Value>(&body).expect("JSON")
        };
        let metadata = json!({"name": name});
        create(ACCOUNTS, json!({"metadata": metadata}));
        create(&format!("{RBAC}/clusterroles"), json!({"metadata": metadata, "rules": [rule]}));
        let subjects = json!([{"kind": "ServiceAccount", "namespace": "default", "name": name}]);
        let role = json!({"kind": "ClusterRole", "name": name});
        create(&format!("{RBAC}/{binding}"), json!({"metadata": metadata, "roleRef": role, "subjects": subjects}));

        let issued = create(&format!("{ACCOUNTS}/{name}/token"), json!({"spec": {}}));
        let bearer = format!("Bearer {}", issued["status"]["token"].as_str().expect("a token"));
        Self { name, client: stranger(cluster), headers: vec![(AUTHORIZATION, bearer)] }
    }

    fn send(&self, mut call: Call) -> (u16, String) {
        for (name, value) in &self.headers {
            call = call.header(name.clone(), HeaderValue::from_str(value).expect("a header"));
        }
        send(&self.client, call)
    }
}

fn post(path: &str, body: &Value) -> Call {
    Call::new(Method::POST, path).json(body)
}

fn everything() -> Value {
    json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]})
}

fn callers(cluster: &Cluster) -> Vec<Caller> {
    let folder = cluster.dir().join("master-1");
    let (authority, _) = master::administrator(&folder).expect("an authority");
    let id = read_json(&folder.join("master.json"))["id"].as_u64().expect("an id");
    let of_node = Credential::load(&cluster.dir().join("node-1/client.json")).expect("a file").expect("a credential");
    let on_path = |verb: &str, path: &str| json!({"verbs": [verb], "nonResourceURLs": [path]});
    let almost =
        json!({"verbs": ["get", "create", "update", "patch", "delete"], "apiGroups": ["*"], "resources": ["*"]});
    vec![
        Caller::administrator(cluster),
        Caller::with_certificate(cluster, "master", Some(authority.master_client(id).expect("a credential"))),
        Caller::with_certificate(cluster, "node", Some(of_node)),
        Caller::impersonating(cluster, "as-master", names::master_user(id), names::GROUP_MASTERS),
        Caller::impersonating(cluster, "as-node", names::node_user("node-1"), names::GROUP_NODES),
        Caller::account(cluster, "all-resources", "clusterrolebindings", &everything()),
        Caller::account(cluster, "all-paths", "clusterrolebindings", &on_path("*", "*")),
        Caller::account(cluster, "rebooter", "clusterrolebindings", &on_path("post", api::REBOOT)),
        Caller::account(cluster, "monitor", "clusterrolebindings", &on_path("get", "/barque/v1/status")),
        Caller::account(cluster, "most-verbs", "clusterrolebindings", &almost),
        Caller::account(cluster, "one-namespace", "namespaces/default/rolebindings", &everything()),
    ]
}

#[test]
fn each_path_admits_only_its_callers() {
    let cluster = cluster(1, 1);
    let callers = callers(&cluster);
    let file = sample().deb();
    let path = package_path(&file);
    let cancel = json!({"operation": "none", "change": {"kind": "cancel"}});

    let upgraders = ["administrator", "master", "as-master", "all-resources"];
    let rebooters = [&upgraders[..], &["all-paths", "rebooter"]].concat();
    let readers = [&rebooters[..], &["monitor"]].concat();
    let rows: [(&str, Call, &[&str], u16); 10] = [
        ("status", Call::get(api::STATUS), &readers, 200),
        ("reboot", post(api::REBOOT, &json!({"all": true, "dryRun": true})), &rebooters, 200),
        ("schedule", post(api::SCHEDULE, &json!({"schedule": null})), &rebooters, 200),
        ("control of a reboot", post(api::REBOOT_CONTROL, &cancel), &rebooters, 409),
        ("upgrade", post(api::UPGRADE, &json!({"installed": true, "dryRun": true})), &upgraders, 200),
        ("control of an upgrade", post(api::UPGRADE_CONTROL, &cancel), &upgraders, 409),
        ("upload", upload(&path, &file), &upgraders, 200),
        ("download", Call::get(&path), &upgraders, 200),
        ("order", Call::get(api::ORDER), &["node"], 200),
        ("report", post(api::MASTER_REPORT, &json!({})), &["master"], 200),
    ];
    let anonymous = stranger(&cluster);
    for (what, call, admitted, admitted_code) in rows {
        assert_eq!(send(&anonymous, call.clone()).0, 401, "{what}");
        for caller in &callers {
            let (code, body) = caller.send(call.clone());
            let expected = if admitted.contains(&caller.name) { admitted_code } else { 403 };
            assert_eq!(code, expected, "{what} by {}: {body}", caller.name);
        }
    }
}

/// The URI of an audit event, without the timeout that the client appends.
fn path_of(event: &Value) -> &str {
    let uri = event["requestURI"].as_str().expect("a URI");
    uri.split_once('?').map_or(uri, |(path, _)| path)
}

#[test]
fn the_default_audit_policy_records_user_and_digest() {
    let cluster = cluster(1, 0);
    let root = Caller::account(&cluster, "root", "clusterrolebindings", &everything());
    let tenant = Caller::account(&cluster, "tenant", "namespaces/default/rolebindings", &everything());
    let file = sample().deb();
    let path = package_path(&file);

    assert_eq!(root.send(Call::get(api::STATUS)).0, 200);
    assert_eq!(tenant.send(upload(&path, &file)).0, 403);
    let (_, stored) = root.send(upload(&path, &file));
    let package: Value = serde_json::from_str(&stored).unwrap();
    assert_eq!(root.send(post(api::UPGRADE, &json!({"packages": [package], "dryRun": true}))).0, 200);

    let events = until("the event of the upgrade", || {
        let log = std::fs::read_to_string(cluster.dir().join("master-1/audit.log")).unwrap();
        let parsed = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let is_of_account = |event: &Value| event["user"]["username"].to_string().contains("system:serviceaccount:");
        let events: Vec<Value> = parsed.filter(is_of_account).collect();
        events.iter().any(|event| path_of(event) == api::UPGRADE).then_some(events)
    });
    let expected = [("tenant", &*path, "forbid"), ("root", &*path, "allow"), ("root", api::UPGRADE, "allow")];
    assert_eq!(events.len(), expected.len(), "reads of the status are not logged: {events:#?}");
    for (event, (account, uri, decision)) in events.iter().zip(expected) {
        assert_eq!(event["user"]["username"], format!("system:serviceaccount:default:{account}"));
        assert_eq!(path_of(event), uri);
        assert_eq!(event["annotations"]["authorization.k8s.io/decision"], decision);
        assert_eq!(event["annotations"]["maintenance.barque/digests"], sha256(&file));
    }
    assert_eq!(events[2]["annotations"]["maintenance.barque/release"], RELEASE);
}

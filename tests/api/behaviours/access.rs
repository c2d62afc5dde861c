//! Authentication, impersonation, access reviews, the objects of a new cluster, and errors of masters that cannot
//! answer.

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;

use crate::behaviours::masters::{Door, Masters, Shared, config_map, secret, until};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

pub async fn reviews_are_answered_and_not_stored() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let reads = json!({"verb": "list", "resource": "pods", "namespace": at.namespace});
        let (authentication, authorization) = ("/apis/authentication.k8s.io/v1", "/apis/authorization.k8s.io/v1");
        let ask = async |plural: &str, spec: Value| {
            at.post(&format!("{authorization}/{plural}"), &json!({ "spec": spec })).await.expect(201)
        };
        assert_eq!(
            ask("selfsubjectaccessreviews", json!({"resourceAttributes": reads})).await["status"]["allowed"],
            true
        );
        let of_ann = json!({"spec": {"user": "ann", "resourceAttributes": reads}});
        let local = format!("{authorization}/namespaces/{}/localsubjectaccessreviews", at.namespace);
        for path in [format!("{authorization}/subjectaccessreviews"), local] {
            let review = at.post(&path, &of_ann).await.expect(201);
            assert_eq!((&review["status"]["allowed"], &review["spec"]["user"]), (&json!(false), &json!("ann")));
        }
        let rules = ask("selfsubjectrulesreviews", json!({"namespace": at.namespace})).await;
        assert!(
            rules["status"]["resourceRules"]
                .as_array()
                .is_some_and(|rules| rules.iter().any(|rule| rule["verbs"] == json!(["*"])))
        );
        let own = at.post(&format!("{authentication}/selfsubjectreviews"), &json!({})).await.expect(201);
        assert!(own["status"]["userInfo"]["groups"].as_array().expect("groups").contains(&json!("system:masters")));

        at.until("the account", &at.of("v1", "serviceaccounts/default"), |_| true).await;
        let request = json!({"spec": {"audiences": [], "expirationSeconds": 600}});
        let token = at.post(&at.of("v1", "serviceaccounts/default/token"), &request).await.expect(201);
        assert!(token["status"]["expirationTimestamp"].is_string());
        let token = token["status"]["token"].as_str().expect("a token");
        let review =
            at.post(&format!("{authentication}/tokenreviews"), &json!({"spec": {"token": token}})).await.expect(201);
        let user = format!("system:serviceaccount:{}:default", at.namespace);
        assert_eq!(
            (&review["status"]["authenticated"], &review["status"]["user"]["username"]),
            (&json!(true), &json!(user))
        );
        let bad =
            at.post(&format!("{authentication}/tokenreviews"), &json!({"spec": {"token": "a.b.c"}})).await.expect(201);
        assert_ne!(bad["status"]["authenticated"], true);
        for path in [format!("{authorization}/subjectaccessreviews"), format!("{authentication}/tokenreviews")] {
            at.get(&path).await.refused(405, "MethodNotAllowed", "does not allow this method");
        }
    }
}

/// Creates a cluster role with one rule and gives it to a user.
async fn grant(at: &Door, user: &str, name: &str, rule: Value) {
    at.post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": name}, "rules": [rule]})).await.expect(201);
    let binding = json!({"metadata": {"name": name}, "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}]});
    at.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.expect(201);
}

pub async fn impersonation_works_for_authorized_users() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let headers = [
            ("impersonate-user", "ann"),
            ("impersonate-group", "staff"),
            ("impersonate-group", "night"),
            ("impersonate-uid", "7"),
            ("impersonate-extra-example.com%2Fshift", "late"),
        ];
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let seen = at.send("POST", path, &headers, "{}").await.expect(201)["status"]["userInfo"].clone();
        let groups = ["staff", "night", "system:authenticated"];
        let extra = json!({"example.com/shift": ["late"]});
        let wanted = json!({"username": "ann", "uid": "7", "groups": groups, "extra": extra});
        assert_eq!(seen, wanted);

        // A user without a certificate, who may impersonate one other user only.
        at.until("the account", &at.of("v1", "serviceaccounts/default"), |_| true).await;
        let token = at.post(&at.of("v1", "serviceaccounts/default/token"), &json!({})).await.expect(201);
        let robot = at.bearing(token["status"]["token"].as_str());
        let user = format!("system:serviceaccount:{}:default", at.namespace);
        let message = format!(
            "users \"ann\" is forbidden: User \"{user}\" cannot impersonate resource \"users\" in API group \"\" at the cluster scope"
        );
        robot.send("POST", path, &headers[..1], "{}").await.refused(403, "Forbidden", &message);
        let name = format!("be-ann-{}", at.namespace);
        grant(
            at,
            &user,
            &name,
            json!({"apiGroups": [""], "resources": ["users"], "resourceNames": ["ann"], "verbs": ["impersonate"]}),
        )
        .await;
        let now = robot.send("POST", path, &headers[..1], "{}").await.expect(201);
        assert_eq!(now["status"]["userInfo"]["username"], "ann");
        robot.send("POST", path, &headers[..2], "{}").await.refused(
            403,
            "Forbidden",
            "cannot impersonate resource \"groups\"",
        );
        robot.send("POST", path, &[("impersonate-user", "bob")], "{}").await.refused(
            403,
            "Forbidden",
            "users \"bob\" is forbidden",
        );
    }
}

pub async fn unauthenticated_gets_401_and_unauthorized_gets_403() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        for token in [None, Some("a.b.c"), Some("nonsense")] {
            at.bearing(token).get(&at.of("v1", "pods")).await.refused(401, "Unauthorized", "Unauthorized");
        }
        let ann = at.acting_as("ann", &[]);
        let here = format!("in the namespace \"{}\"", at.namespace);
        for (path, what, wish, place) in [
            (at.of("v1", "pods"), "pods", r#"list resource "pods" in API group """#, &*here),
            (at.of("v1", "pods/a/log"), r#"pods "a""#, r#"get resource "pods/log" in API group """#, &here),
            (
                at.of("apps/v1", "deployments/a"),
                r#"deployments.apps "a""#,
                r#"get resource "deployments" in API group "apps""#,
                &here,
            ),
            ("/api/v1/nodes".into(), "nodes", r#"list resource "nodes" in API group """#, "at the cluster scope"),
        ] {
            let status = ann.get(&path).await.refused(403, "Forbidden", "");
            assert_eq!(status["message"], format!(r#"{what} is forbidden: User "ann" cannot {wish} {place}"#));
        }
        let status = ann.get("/metrics").await.refused(403, "Forbidden", "");
        assert_eq!(status["message"], r#"forbidden: User "ann" cannot get path "/metrics""#);
        // Who may write roles may not write more into them than they hold.
        let name = format!("roles-{}", at.namespace);
        grant(
            at,
            "ann",
            &name,
            json!({"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"], "verbs": ["create"]}),
        )
        .await;
        let roles = at.of("rbac.authorization.k8s.io/v1", "roles");
        let role = |group: &str, resource: &str| {
            let rule = json!({"apiGroups": [group], "resources": [resource], "verbs": ["create"]});
            json!({"metadata": {"name": "r"}, "rules": [rule]})
        };
        let more = ann.post(&roles, &role("", "secrets")).await;
        more.refused(403, "Forbidden", "is attempting to grant RBAC permissions not currently held");
        ann.post(&roles, &role("rbac.authorization.k8s.io", "roles")).await.expect(201);
    }
}

pub async fn new_cluster_has_upstream_default_objects() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        for name in ["default", "kube-system", "kube-public", "kube-node-lease"] {
            let namespace = format!("/api/v1/namespaces/{name}");
            assert_eq!(at.get(&namespace).await.expect(200)["status"]["phase"], "Active");
            at.until("its account", &format!("{namespace}/serviceaccounts/default"), |_| true).await;
            let root = at.until("its certificate", &format!("{namespace}/configmaps/kube-root-ca.crt"), |_| true).await;
            assert!(root["data"]["ca.crt"].as_str().is_some_and(|text| text.contains("BEGIN CERTIFICATE")));
        }
        // Who changes the certificate, or takes it away, has it back.
        let path = at.of("v1", "configmaps/kube-root-ca.crt");
        let is_there = |root: &Value| root["data"]["ca.crt"].as_str().is_some_and(|text| text.contains("BEGIN"));
        at.until("its certificate", &path, is_there).await;
        at.patch("merge", &path, &json!({"data": {"ca.crt": "mine"}})).await.expect(200);
        at.until("the certificate as it was", &path, is_there).await;
        at.delete(&path, &Value::Null).await.expect(200);
        at.until("another certificate", &path, is_there).await;
        let default = "/api/v1/namespaces/default";
        let service = at.until("the Service", &format!("{default}/services/kubernetes"), |_| true).await;
        let port = &service["spec"]["ports"][0];
        assert_eq!((&port["name"], &port["port"], &port["protocol"]), (&json!("https"), &json!(443), &json!("TCP")));
        // Every master is behind it, in both forms.
        at.until("its endpoints", &format!("{default}/endpoints/kubernetes"), |one| {
            let subsets = one["subsets"].as_array().into_iter().flatten();
            subsets
                .map(|subset| {
                    subset["addresses"].as_array().map_or(0, Vec::len) * subset["ports"].as_array().map_or(0, Vec::len)
                })
                .sum::<usize>()
                == 3
        })
        .await;
        let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io%2Fservice-name%3Dkubernetes";
        at.until("its slices", slices, |all| all["items"].as_array().is_some_and(|all| !all.is_empty())).await;
        for role in [
            "cluster-admin",
            "admin",
            "edit",
            "view",
            "system:node",
            "system:discovery",
            "system:basic-user",
            "system:kube-scheduler",
        ] {
            let role = at.get(&format!("{RBAC}/clusterroles/{role}")).await.expect(200);
            assert_eq!(role["metadata"]["labels"]["kubernetes.io/bootstrapping"], "rbac-defaults");
        }
        let admin = at.get(&format!("{RBAC}/clusterrolebindings/cluster-admin")).await.expect(200);
        assert_eq!(admin["subjects"][0]["name"], "system:masters");
    }
}

/// Upstream's limit of writes under way, which is Barque's too.
const WRITES: usize = 200;
/// So many more are tried, for those that come too early or too late.
const SPARE: usize = 20;

pub async fn overload_leader_loss_and_oversized_bodies_return_a_status() {
    let masters = Masters::for_failover().await;
    for at in masters.doors() {
        let path = at.of("v1", "configmaps");
        let mut large = config_map("large");
        large["data"]["a"] = json!("x".repeat(3 << 20));
        at.post(&path, &large).await.refused(413, "RequestEntityTooLarge", "limit is 3145728");
        // Writes whose bodies never end take all the room that there is for writes.
        let head = format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: 99\r\n\r\n{{");
        let mut dialing = JoinSet::new();
        for _ in 0..WRITES + SPARE {
            let (at, head) = (at.clone(), head.clone());
            dialing.spawn(async move {
                let mut stream = at.dial().await.expect("a connection");
                stream.write_all(head.as_bytes()).await.expect("it is sent");
                stream.flush().await.expect("it is sent");
                stream
            });
        }
        let slow = dialing.join_all().await;
        let busy = until("a refusal", async || {
            Some(at.post(&path, &json!({"metadata": {"generateName": "a-"}})).await).filter(|answer| answer.code != 201)
        });
        let busy = busy.await;
        busy.refused(429, "TooManyRequests", "please try again later");
        assert!(busy.header("retry-after").parse::<u32>().is_ok_and(|seconds| seconds > 0));
        at.get(&path).await.expect(200);
        drop(slow);
        until("room", async || (at.post(&path, &config_map("after")).await.code == 201).then_some(())).await;
    }

    // The leader is lost, and then the quorum: whatever is asked, the answer is an object or a whole Status.
    let at = masters.follower();
    let path = at.of("v1", "secrets");
    masters.signal_leader(Signal::SIGKILL);
    let mut numbers = 0..;
    let mut answers = async || {
        let secret = secret(&format!("n{}", numbers.next().expect("a number"))).to_string();
        // At once: each may take as long as a request may.
        let (written, read) = tokio::join!(at.send("POST", &path, &[], secret), at.get(&path));
        for answer in [&written, &read] {
            let told = answer.value();
            let whole = answer.code < 300
                || told["kind"] == "Status" && told["code"] == answer.code && matches!(answer.code, 503 | 504);
            assert!(whole, "{answer:?}");
        }
        (written, read)
    };
    while !matches!(answers().await, (written, read) if (written.code, read.code) == (201, 200)) {}
    masters.cluster.signal(masters.all()[2].pid, Signal::SIGKILL).expect("the second is killed");
    let refused = loop {
        let (_, read) = answers().await;
        if read.code == 503 {
            break read;
        }
    };
    assert!(refused.header("retry-after").parse::<u32>().is_ok(), "{refused:?}");
    refused.refused(503, "ServiceUnavailable", "the cluster is unavailable");
    // What needs no quorum is still answered.
    at.get(&format!("{path}?resourceVersion=0")).await.expect(200);
}

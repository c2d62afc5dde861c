//! What hooks and operators could create is a dependency; what nothing could create is a failure.

use serde_json::{Value, json};

use super::manifests::{annotated, consumer, custom, definition, empowered, file, hooks, plain, rule};
use super::{items, plan, text};
use crate::insight::site::{Site, barque, ingress, merged, object, service, with, workload};

/// `ok`, `needs CREATOR`, `warns CAUSE` or `fails CAUSE`.
fn verdict(site: &Site, first: &[Value], rest: &[Value]) -> String {
    let plan = plan(site, "-f -", (file(first) + &file(rest)).as_bytes());
    println!("{plan}");
    match (items(&plan["dependencies"]).next(), items(&plan["warnings"]).next()) {
        _ if plan["ok"] == false => format!("fails {}", text(&plan["findings"][0]["cause"])),
        (Some(dependency), _) => format!("needs {}", text(&dependency["creator"]["name"])),
        (None, Some(warning)) => format!("warns {}", text(&warning["cause"])),
        (None, None) => "ok".to_owned(),
    }
}

const MISSING: &str = "fails config-missing";

#[test]
fn plan_depends_on_hooks_and_operators_only_for_what_they_could_create() {
    let site = Site::start(1, 1, "sim");
    let rules = [rule("example.com", "databases", "watch"), rule("", "secrets", "create"), rule("", "pods", "create")];
    let class = json!({"apiVersion": "networking.k8s.io/v1", "spec": {"controller": "example.com/edge"}});
    site.apply(
        &[
            vec![definition("Database"), object("IngressClass", "edge", &class)],
            empowered("Deployment", "almighty", "serve", "ClusterRole", &[rule("*", "*", "*")]),
            empowered("Deployment", "keeper", "serve", "ClusterRole", &rules),
        ]
        .concat(),
    );
    site.kubectl("wait --for=condition=Available deployments --all --timeout=60s");
    secrets_of_hooks(&site);
    secrets_of_controllers(&site);
    secrets_of_custom_resources(&site);
    services(&site);
    volumes(&site);
}

fn secrets_of_hooks(site: &Site) {
    let hook =
        |phase, command, verb| hooks(phase, empowered("Job", "certgen", command, "Role", &[rule("", "secrets", verb)]));
    let named = "certgen --secret-name=admission";
    for (phase, command, verb, secret, expected) in [
        ("pre-install", named, "create", "admission", "needs certgen"),
        ("post-install", named, "create", "admission", "needs certgen"),
        ("pre-install", "certgen", "create", "built-in-name", "needs certgen"),
        ("pre-install", named, "create", "password", MISSING),
        ("pre-install", named, "get", "admission", MISSING),
        ("pre-upgrade", named, "create", "admission", MISSING),
        ("test", named, "create", "admission", MISSING),
    ] {
        assert_eq!(
            verdict(site, &hook(phase, command, verb), &[consumer(secret)]),
            expected,
            "{phase} {verb} {secret}"
        );
    }
    let hook = hook("pre-install", named, "create");
    let shown = barque(&site.admin, "plan -f -", (file(&hook) + &file(&[consumer("admission")])).as_bytes());
    assert!(shown.code == 0 && shown.first_line().starts_with("The plan depends on a hook"), "{shown:?}");
    assert!(shown.text.contains("? Secret default/admission does not exist. Job default/certgen could"), "{shown:?}");

    // Only the stand-in lets the first pod start, and so shows that the second one has no place.
    let container = json!({"envFrom": [{"secretRef": {"name": "admission"}}], "ports": [{"containerPort": 80, "hostPort": 10_087}]});
    let pair = with(workload("StatefulSet", "pair", &json!({}), &container), &json!({"replicas": 2}));
    assert_eq!(verdict(site, &hook, &[pair]), "fails host-port");
}

fn secrets_of_controllers(site: &Site) {
    assert_eq!(verdict(site, &[], &[consumer("password")]), MISSING, "wide rights in the cluster excuse nothing");
    let rules = [rule("example.com", "databases", "watch"), rule("", "secrets", "*")];
    let operator = empowered("Deployment", "pool", "serve --members=gossip", "Role", &rules);
    assert_eq!(verdict(site, &operator, &[consumer("gossip")]), "needs pool");
    assert_eq!(verdict(site, &operator, &[object("Secret", "gossip", &json!({})), consumer("gossip")]), "needs pool");
    assert_eq!(verdict(site, &operator, &[consumer("password")]), MISSING);
    let pod = |spec: Value| json!({"template": {"spec": spec}});
    for obstacle in [
        json!({"replicas": 0}),
        pod(json!({"automountServiceAccountToken": false})),
        pod(json!({"volumes": [{"name": "own", "secret": {"secretName": "gossip"}}]})),
    ] {
        let unable = with(operator[3].clone(), &obstacle);
        assert_eq!(verdict(site, &operator[..3], &[unable, consumer("gossip")]), MISSING, "{obstacle}");
    }
    let init = json!({"serviceAccountName": "pool", "initContainers": [{"name": "init", "image": "init", "args": ["gossip"]}]});
    assert_eq!(verdict(site, &operator[..3], &[with(consumer("gossip"), &pod(init))]), "needs web");

    let token = object("Secret", "token", &json!({"type": "kubernetes.io/service-account-token"}));
    let token = annotated(token, &json!({"kubernetes.io/service-account.name": "default"}));
    assert_eq!(verdict(site, &[token], &[consumer("token")]), "ok");
}

fn secrets_of_custom_resources(site: &Site) {
    for (spec, secret, expected) in [
        (json!({"secretName": "login"}), "login", "needs keeper"),
        (json!({"secretName": "login"}), "logni", MISSING),
        (json!({}), "db-app", "needs keeper"),
    ] {
        assert_eq!(verdict(site, &[custom("Database", "db", &spec)], &[consumer(secret)]), expected, "{secret}");
    }
    let backend = [plain("Deployment", "web"), service("web", "web", &json!(80))];
    let secure = || ingress("web", "web", &json!({"tls": [{"secretName": "web-tls"}]}));
    assert_eq!(verdict(site, &backend, &[secure()]), "fails certificate");
    assert_eq!(verdict(site, &backend, &[annotated(secure(), &json!({"keeper.io/issuer": "ca"}))]), "needs keeper");

    site.apply(&[
        object("Namespace", "own", &json!({})),
        custom("Database", "own/ledger", &json!({"secretName": "login"})),
    ]);
    let tenant = site.user("tenant", "--role edit -n own");
    let shown = barque(&tenant, "plan -f - -o json", file(&[consumer("login")]).as_bytes());
    assert!(shown.code == 0 && !shown.text.contains("keeper") && !shown.text.contains("ledger"), "{shown:?}");
}

fn services(site: &Site) {
    let selecting = |app| service("front", app, &json!(80));
    let leader = [with(selecting("store"), &json!({"selector": {"active": "true"}}))];
    let store = |verb| empowered("StatefulSet", "store", "serve", "Role", &[rule("", "pods", verb)]);
    let unmatched = "fails selector-matches-nothing";
    assert_eq!(verdict(site, &store("patch"), &leader), "needs store");
    assert_eq!(verdict(site, &store("get"), &leader), unmatched);
    assert_eq!(verdict(site, &store("*"), &[selecting("stroe")]), unmatched);
    assert_eq!(verdict(site, &[custom("Database", "db", &json!({}))], &[selecting("db")]), "needs keeper");

    let manual = with(service("legacy", "", &json!(80)), &json!({"selector": null}));
    let subsets = json!({"subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]}]});
    assert_eq!(verdict(site, &[manual], &[object("Endpoints", "legacy", &subsets)]), "ok");
    let scraped = with(service("kube-system/etcd", "etcd", &json!(80)), &json!({"clusterIP": "None"}));
    assert!(!verdict(site, &[plain("Deployment", "web")], &[scraped]).starts_with("fails"));
    let (web, spare) = ([plain("Deployment", "web")], [service("metrics", "web", &json!("metrics"))]);
    assert_eq!(verdict(site, &web, &spare), "fails target-port");
    let chart = [hooks("test", vec![plain("Pod", "test")]), web.to_vec()].concat();
    assert_eq!(verdict(site, &chart, &spare), "warns target-port");

    site.apply(&[selecting("keeper"), service("second", "keeper", &json!(80))]);
    let narrowed = file(&[with(selecting("keeper"), &json!({"selector": {"tier": "front"}}))]);
    assert!(text(&plan(site, "-f -", narrowed.as_bytes())["obstacles"][0]).contains("default/front loses its pods"));
}

fn volumes(site: &Site) {
    let class = object(
        "StorageClass",
        "disks",
        &json!({"apiVersion": "storage.k8s.io/v1", "provisioner": "example.com/disks"}),
    );
    let claim = json!({"storageClassName": "disks", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let set = with(
        plain("StatefulSet", "db"),
        &json!({"replicas": 2, "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}),
    );
    let driver = empowered(
        "Deployment",
        "driver",
        "serve example.com/disks",
        "ClusterRole",
        &[rule("", "persistentvolumes", "create")],
    );
    for mode in ["Immediate", "WaitForFirstConsumer"] {
        let users = [merged(class.clone(), &json!({"volumeBindingMode": mode})), set.clone()];
        assert_eq!(verdict(site, &driver, &users), "needs driver", "{mode}");
        assert_eq!(verdict(site, &[], &users), "fails claim-unbound", "{mode}");
    }
}

#[test]
fn service_for_a_custom_resource_without_an_operator_is_a_warning() {
    let site = Site::start(1, 1, "sim");
    site.apply(&[definition("Monitor")]);
    site.kubectl("wait --for=condition=Established crd/monitors.example.com --timeout=60s");
    for (app, instance, expected) in
        [("monitor", "main", "warns"), ("monitor", "mian", "fails"), ("web", "main", "fails")]
    {
        let front = with(service("front", app, &json!(80)), &json!({"selector": {"instance": instance}}));
        let found = verdict(&site, &[custom("Monitor", "main", &json!({}))], &[front]);
        assert_eq!(found, format!("{expected} selector-matches-nothing"), "{app} {instance}");
    }
}

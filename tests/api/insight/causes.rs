//! Stages each cause in a real cluster. The first line of `barque why` must name it, also without events.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::{Wait, require};

use crate::insight::site::{BARQUE, Site, ingress, merged, object, script, service, why, with, workload};
use crate::insight::webhook::Webhook;

/// The arguments of `barque why`, and what its first line must contain.
type Case = (&'static str, &'static str);

const HOSTNAME: &str = "kubernetes.io/hostname";
/// How many nodes get a pod CIDR in a cluster of `barque up`.
const POD_RANGES: usize = 256;
/// It covers two back-offs of a container on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// The cases that are intended or pass by themselves. All others must end with exit code 3.
const NO_PROBLEMS: [&str; 4] = ["job/suspended", "pod/victim", "pod/urgent", "pod/leaving"];

/// Deletions, which are notices for their first half minute.
const DELETIONS: [&str; 4] = ["configmap/held", "namespace/doomed", "persistentvolumeclaim/used", "namespace/range"];

struct Stage {
    site: Site,
    /// A user who cannot read events, which controllers and agents write again right after their deletion.
    blind: PathBuf,
}

impl Stage {
    fn expect(&self, cases: &[Case]) {
        let ask = |kubeconfig: &Path| {
            for (object, words) in cases {
                let named = Wait::new(words).within(PATIENCE).every(Duration::from_millis(500)).poll(|| {
                    let answer = why(kubeconfig, object);
                    let code = if NO_PROBLEMS.contains(object) || words.starts_with("No problem") { 0 } else { 3 };
                    // A workload's events are one of its checks.
                    let words = if kubeconfig == self.blind {
                        words.replace("No problem found with", "for lack of permission; the others pass for")
                    } else {
                        (*words).to_owned()
                    };
                    let is_named =
                        answer.first_line().contains(&words) && (answer.code == code || DELETIONS.contains(object));
                    if is_named { Ok(answer.text) } else { Err(format!("exit code {}: {}", answer.code, answer.text)) }
                });
                let text = named.unwrap_or_else(|error| panic!("why {object} as {}: {error}", kubeconfig.display()));
                println!("$ barque why {object}\n{text}");
            }
        };
        ask(&self.site.admin);
        self.site.kubectl("delete --raw /api/v1/namespaces/default/events");
        self.site.kubectl("delete --raw /api/v1/namespaces/quota/events");
        ask(&self.blind);
    }

    #[track_caller]
    fn shows(&self, object: &str, words: &str) {
        let found = Wait::new(words).poll(|| {
            let answer = why(&self.site.admin, object);
            let text = answer.text.split_whitespace().collect::<Vec<_>>().join(" ");
            if text.contains(words) { Ok(()) } else { Err(answer.text) }
        });
        found.unwrap_or_else(|error| panic!("why {object}: {error}"));
    }
}

fn pod(name: &str, spec: &Value) -> Value {
    workload("Pod", name, spec, &json!({}))
}

fn container(name: &str, container: &Value) -> Value {
    workload("Pod", name, &json!({}), container)
}

fn plain(kind: &str, name: &str) -> Value {
    workload(kind, name, &json!({}), &json!({}))
}

fn claim(name: &str, spec: &Value) -> Value {
    let usual = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}});
    with(object("PersistentVolumeClaim", name, &usual), spec)
}

fn using(claim: &str) -> Value {
    json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]})
}

fn on(node: &str) -> Value {
    json!({"nodeSelector": {HOSTNAME: node}})
}

/// A registry that gives every request this status. Its thread ends with the test's process.
fn registry(status: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let image = format!("{}/shop:1", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let head = "WWW-Authenticate: Basic realm=\"shop\"\r\nContent-Length: 0\r\nConnection: close";
            let _ = write!(stream, "HTTP/1.1 {status}\r\n{head}\r\n\r\n");
        }
    });
    image
}

#[test]
fn first_line_of_why_names_each_staged_cause() {
    let is_possible = testkit::precondition::is_root() && harness::engine_answers();
    require!(is_possible, "root and a Docker engine");
    harness::ensure_image().expect("the test image");
    let site = Site::start(1, 3, "docker");
    let healthy = why(&site.admin, "");
    assert_eq!((healthy.code, healthy.text.as_str()), (0, "No problems found in the cluster.\n"));

    site.apply_text(include_str!("rules.yaml"));
    site.apply_text(include_str!("without_events.yaml"));
    let webhook = Webhook::start();
    site.apply(&[webhook.configuration("denied")]);
    site.kubectl("taint node node-2 team=data:NoSchedule");
    site.cluster.settle().expect("idle controllers");
    let stage = Stage { blind: site.user("blind", "--role without-events"), site };
    // All at once, since most take a while to fail.
    let (objects, cases): (Vec<_>, Vec<_>) =
        [refused(), unscheduled(), volumes(), containers(), workloads(), unreached()].into_iter().unzip();
    stage.site.apply(&objects.concat());
    stage.expect(&cases.concat());
    stage.shows("deployment/crash", "| no database");
    stage.shows("pod/big", "is closest to fitting");
    stage.shows("pod/repelled", "conflicts with Pod default/anchor");
    stage.shows("service/typo", "is the closest match, with app=web");
    stage.shows("statefulset/ordered", "waits for pod ordered-0 to be ready");
    stage.shows("deployment/policy", "not here");

    preemption_and_deletions(&stage);
    a_node_is_drained_and_dies(&stage);
    the_node_returns_without_a_router(&stage);
}

#[test]
fn why_reports_paused_evictions_and_an_exhausted_pod_cidr() {
    let site = Site::start(1, 3, "sim");
    site.apply_text(include_str!("without_events.yaml"));
    let stage = Stage { blind: site.user("blind", "--role without-events"), site };
    let site = &stage.site;
    site.apply(&[pod("stranded", &on("node-2"))]);
    site.kubectl("wait --for=condition=Ready pod/stranded --timeout=60s");
    for node in site.cluster.nodes().expect("nodes").iter().filter(|node| node.name != "node-1") {
        site.cluster.signal(node.pid, Signal::SIGKILL).expect("a signal");
    }
    stage.expect(&[("pod/stranded", "Node node-2 is not Ready: it has stopped reporting, and evictions are held")]);

    // Other Nodes take all ranges before its agent registers again.
    site.kubectl("delete node node-3");
    site.apply(&(0..POD_RANGES).map(|index| object("Node", &format!("gone-{index}"), &json!({}))).collect::<Vec<_>>());
    site.cluster.up().expect("the agents");
    stage.expect(&[("node/node-3", "Node node-3 has no addresses for pods")]);
}

/// Most of these are problems only after half a minute.
#[test]
fn why_explains_jobs_over_quota_unbound_claims_and_blocked_deletions() {
    let site = Site::start(1, 0, "sim");
    site.apply_text(include_str!("without_events.yaml"));
    let stage = Stage { blind: site.user("blind", "--role without-events"), site };
    let site = &stage.site;
    let hard = json!({"spec": {"hard": {"count/pods": "1", "count/jobs.batch": "1", "count/replicasets.apps": "0"}}});
    site.apply(&[object("Namespace", "quota", &json!({})), object("ResourceQuota", "quota/one", &hard)]);
    let uid = site.kubectl("create configmap owner -o jsonpath={.metadata.uid}");
    site.cluster.settle().expect("idle controllers");
    let owner =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid, "blockOwnerDeletion": true});
    let held = json!({"metadata": {"ownerReferences": [owner], "finalizers": ["example.com/backup"]}});
    let job = with(plain("Job", "quota/twice"), &json!({"completions": 2}));
    let nightly = json!({"spec": {"schedule": "0 0 * * *", "jobTemplate": {"spec": job["spec"]}}});
    site.apply(&[
        job,
        plain("Deployment", "quota/web"),
        object("CronJob", "quota/nightly", &nightly),
        object("ConfigMap", "dependent", &held),
        claim("unmatched", &json!({"storageClassName": ""})),
        object("Service", "outside", &json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}})),
    ]);
    site.kubectl("delete configmap/owner --cascade=foreground --wait=false");
    stage.expect(&[("job/twice", "There are no nodes for pods")]);

    let set_status = |name: &str, status: Value| {
        site.kubectl(&format!(
            "-n quota patch {name} --subresource=status --type=merge -p {}",
            json!({"status": status})
        ))
    };
    set_status(site.kubectl("-n quota get pods -o name").trim(), json!({"phase": "Succeeded"}));
    set_status("cronjob/nightly", json!({"lastScheduleTime": "2026-01-01T00:00:00Z"}));
    stage.shows("cronjob/nightly", "The Jobs of CronJob quota/nightly are refused: exceeded quota: one");
    stage.shows("deployment/web", "The ReplicaSet of Deployment quota/web is refused: exceeded quota: one");
    stage.expect(&[
        ("job/twice", "ResourceQuota quota/one is used up"),
        ("configmap/owner", "The finalizer example.com/backup blocks the deletion of ConfigMap default/dependent"),
        ("persistentvolumeclaim/unmatched", "No PersistentVolume matches"),
        ("service/outside", "has no external address"),
    ]);
    stage.shows("configmap/owner", "ConfigMap default/owner waits for its dependents to be deleted");
}

fn refused() -> (Vec<Value>, Vec<Case>) {
    let large = json!({"resources": {"limits": {"memory": "1Gi"}}});
    let objects = vec![
        plain("Deployment", "quota/counted"),
        // Unlike a ReplicaSet, these have no condition for a refusal.
        plain("StatefulSet", "quota/stateful"),
        plain("Job", "quota/job"),
        workload("Deployment", "range/large", &json!({}), &large),
        plain("DaemonSet", "secure/root"),
        plain("Deployment", "webhook"),
        plain("Deployment", "denied"),
        plain("Deployment", "policy"),
        workload("Deployment", "account", &json!({"serviceAccountName": "robot"}), &json!({})),
    ];
    let cases = vec![
        ("deployment/counted", "ResourceQuota quota/small is used up"),
        ("statefulset/stateful", "ResourceQuota quota/small is used up"),
        ("job/job", "ResourceQuota quota/small is used up"),
        ("deployment/large", "refuses the resources of Deployment range/large: maximum memory"),
        ("daemonset/root", "Pod Security level restricted:latest refuses"),
        ("deployment/webhook", "Webhook gone.example.com does not answer"),
        ("deployment/denied", "Webhook deny.example.com refuses"),
        ("deployment/policy", "Admission policy strict refuses"),
        ("deployment/account", "ServiceAccount default/robot does not exist"),
    ];
    (objects, cases)
}

fn unscheduled() -> (Vec<Value>, Vec<Case>) {
    let port = json!({"ports": [{"containerPort": 80, "hostPort": 10_080}]});
    let rule = |kind: &str, app: &str| {
        let term = json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": app}}});
        merged(on("node-1"), &json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}))
    };
    let spread = json!({"maxSkew": 1, "topologyKey": HOSTNAME, "whenUnsatisfiable": "DoNotSchedule",
        "nodeAffinityPolicy": "Ignore", "labelSelector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]}});
    let objects = vec![
        workload("Pod", "anchor", &json!({"nodeName": "node-1"}), &port),
        container("big", &json!({"resources": {"requests": {"memory": "4Ti"}}})),
        container("busy", &json!({"resources": {"requests": {"cpu": "999"}}})),
        pod("intolerant", &on("node-2")),
        pod("picky", &json!({"nodeSelector": {"disk": "ssd"}})),
        workload("Pod", "port", &on("node-1"), &port),
        pod("repelled", &rule("podAntiAffinity", "anchor")),
        pod("lonely", &rule("podAffinity", "nobody")),
        pod("skewed", &merged(on("node-1"), &json!({"topologySpreadConstraints": [spread]}))),
        pod("gated", &json!({"schedulingGates": [{"name": "example.com/approval"}]})),
        pod("foreign", &json!({"schedulerName": "volcano"})),
    ];
    let cases = vec![
        ("pod/big", "No node has 4Ti of memory free"),
        ("pod/busy", "No node has 999 CPU free"),
        ("pod/intolerant", "does not tolerate the taint team=data:NoSchedule of Node node-2"),
        ("pod/picky", "No node matches the node selector disk=ssd"),
        ("pod/port", "Host port 10080/TCP"),
        ("pod/repelled", "pod anti-affinity"),
        ("pod/lonely", "pod affinity of Pod default/lonely finds no matching pod"),
        ("pod/skewed", "The spread constraint"),
        ("pod/gated", "scheduling gate example.com/approval"),
        ("pod/foreign", "another scheduler, \"volcano\""),
    ];
    (objects, cases)
}

fn volumes() -> (Vec<Value>, Vec<Case>) {
    let mount = json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let objects = vec![
        pod("claimless", &using("absent")),
        workload(
            "Pod",
            "unmounted",
            &json!({"volumes": [{"name": "data", "hostPath": {"path": "/absent", "type": "Directory"}}]}),
            &mount,
        ),
        claim("classless", &json!({"storageClassName": "gp3"})),
        pod("classless", &using("classless")),
        claim("huge", &json!({"resources": {"requests": {"storage": "900Ti"}}})),
        pod("huge", &using("huge")),
        claim("exclusive", &json!({"accessModes": ["ReadWriteOncePod"]})),
        workload("Deployment", "exclusive", &merged(on("node-3"), &using("exclusive")), &mount),
    ];
    let cases = vec![
        ("pod/claimless", "PersistentVolumeClaim default/absent does not exist"),
        ("pod/unmounted", "A volume of Pod default/unmounted does not mount"),
        ("pod/classless", "StorageClass gp3 does not exist"),
        ("pod/huge", "No node has enough disk space"),
        ("deployment/exclusive", "No problem found with Deployment default/exclusive: 1 of 1 pod ready"),
    ];
    (objects, cases)
}

fn containers() -> (Vec<Value>, Vec<Case>) {
    let variable = |source: Value| json!({"env": [{"name": "SIZE", "valueFrom": source}]});
    let init = merged(json!({"name": "migrate", "image": harness::IMAGE}), &script("exit 4"));
    let hog = merged(script("busybox tail /dev/zero; exit 137"), &json!({"resources": {"limits": {"memory": "16Mi"}}}));
    let probe = json!({"tcpSocket": {"port": 1}, "periodSeconds": 1, "failureThreshold": 2});
    let scratch = json!({"restartPolicy": "Never", "volumes": [{"name": "tmp", "emptyDir": {"sizeLimit": "1Mi"}}]});
    let fill = merged(
        script("busybox dd if=/dev/zero of=/scratch/file bs=1M count=4; sleep 1000000"),
        &json!({"volumeMounts": [{"name": "tmp", "mountPath": "/scratch"}]}),
    );
    let objects = vec![
        container("tag", &json!({"image": registry("404 Not Found")})),
        container("login", &json!({"image": registry("401 Unauthorized")})),
        container("offline", &json!({"image": "127.0.0.1:1/shop:1"})),
        container("name", &json!({"image": "Shop:1"})),
        container("secret", &variable(json!({"secretKeyRef": {"name": "password", "key": "size"}}))),
        container("key", &variable(json!({"configMapKeyRef": {"name": "settings", "key": "size"}}))),
        pod("mount", &json!({"volumes": [{"name": "config", "configMap": {"name": "setings"}}]})),
        container("command", &json!({"command": ["serve"]})),
        workload("Deployment", "crash", &json!({}), &script("echo no database; exit 3")),
        pod("init", &json!({"initContainers": [init]})),
        workload("Pod", "hog", &json!({"restartPolicy": "Never"}), &hog),
        container("probed", &json!({"livenessProbe": probe})),
        container(
            "polite",
            &merged(script("trap 'exit 0' TERM; sleep 1000000 & wait"), &json!({"startupProbe": probe})),
        ),
        container("unready", &json!({"readinessProbe": probe})),
        pod("gate", &json!({"readinessGates": [{"conditionType": "example.com/registered"}]})),
        workload("Pod", "filler", &scratch, &fill),
    ];
    let cases = vec![
        ("pod/tag", "the registry has no such name or tag"),
        ("pod/login", "the registry requires a login"),
        ("pod/offline", "the registry is unreachable"),
        ("pod/name", "its name is invalid"),
        ("pod/secret", "Secret default/password does not exist"),
        ("pod/key", "ConfigMap default/settings has no key \"size\""),
        ("pod/mount", "ConfigMap default/setings does not exist"),
        ("pod/command", "its command \"serve\" is not in the image"),
        ("deployment/crash", "Container \"main\" of Deployment default/crash exits with code 3"),
        ("pod/init", "Init container \"migrate\" of Pod default/init exits with code 4"),
        ("pod/hog", "exceeds its memory limit of 16Mi"),
        ("pod/probed", "killed because its liveness probe fails"),
        ("pod/polite", "killed because its startup probe fails"),
        ("pod/unready", "its readiness probe fails"),
        ("pod/gate", "readiness gate example.com/registered"),
        ("pod/filler", "evicted for lack of disk space"),
    ];
    (objects, cases)
}

fn workloads() -> (Vec<Value>, Vec<Case>) {
    let stuck = |kind, name| workload(kind, name, &json!({"nodeSelector": {"disk": "ssd"}}), &json!({}));
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let objects = vec![
        with(plain("Deployment", "paused"), &json!({"paused": true})),
        with(plain("Job", "suspended"), &json!({"suspend": true})),
        with(stuck("Job", "late"), &json!({"activeDeadlineSeconds": 1})),
        with(stuck("Deployment", "slow"), &json!({"progressDeadlineSeconds": 1})),
        with(stuck("StatefulSet", "ordered"), &json!({"replicas": 3})),
        object("HorizontalPodAutoscaler", "web", &json!({"spec": {"scaleTargetRef": target, "maxReplicas": 2}})),
    ];
    let cases = vec![
        ("deployment/paused", "is paused"),
        ("job/suspended", "is suspended"),
        ("job/late", "ran past its deadline of 1 s"),
        // The deadline and the order are only consequences.
        ("deployment/slow", "No node matches"),
        ("statefulset/ordered", "No node matches"),
        ("hpa/web", "container \"main\" of Deployment default/web has no cpu request"),
    ];
    (objects, cases)
}

fn unreached() -> (Vec<Value>, Vec<Case>) {
    let servers = script("httpd -p 127.0.0.1:9000; httpd -p 8081; httpd -f -p 8080");
    let balanced = |name| {
        // Node ports could collide with those of the shared site of the network tests.
        let spec = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false,
            "ports": [{"port": 10_081, "targetPort": 8080}]});
        with(service(name, "web", &json!(8080)), &spec)
    };
    let policy = json!({"podSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"ports": [{"port": 8080}, {"port": 9000}]}]});
    let objects = vec![
        workload("Deployment", "web", &on("node-1"), &servers),
        object("NetworkPolicy", "front", &json!({"spec": policy})),
        service("web", "web", &json!(8080)),
        service("typo", "wbe", &json!(8080)),
        service("unready", "unready", &json!(8080)),
        service("number", "web", &json!(80)),
        service("named", "web", &json!("http")),
        service("loopback", "web", &json!(9000)),
        service("closed", "web", &json!(8081)),
        with(service("datagram", "web", &json!(8080)), &json!({"ports": [{"port": 8080, "protocol": "UDP"}]})),
        balanced("first"),
        balanced("second"),
        ingress("class", "web", &json!({"ingressClassName": "nginx"})),
        ingress("backend", "absent", &json!({})),
        ingress("tls", "web", &json!({"tls": [{"secretName": "shop-tls"}]})),
        ingress("deep", "unready", &json!({})),
    ];
    let cases = vec![
        ("service/typo", "The selector of Service default/typo matches no pod"),
        ("service/unready", "its readiness probe fails"),
        ("service/number", "nothing listens on port 80"),
        ("service/named", "\"http\" is not the name of a port"),
        ("service/datagram", "has the protocol UDP, but its pods listen on port 8080 with TCP"),
        ("service/loopback", "listen on loopback only"),
        ("service/closed", "NetworkPolicy default/front lets no client reach port 8081/TCP"),
        ("service/web", "No problem found"),
        ("service/second", "port 10081 is taken by Service default/first"),
        ("ingress/class", "IngressClass nginx does not exist"),
        ("ingress/backend", "Service default/absent, a backend of"),
        ("ingress/tls", "Secret default/shop-tls does not exist"),
        ("ingress/deep", "its readiness probe fails"),
    ];
    (objects, cases)
}

fn preemption_and_deletions(stage: &Stage) {
    let site = &stage.site;
    let (slow, port) =
        (json!({"terminationGracePeriodSeconds": 600}), json!({"ports": [{"containerPort": 80, "hostPort": 10_082}]}));
    site.apply(&[
        workload("Pod", "victim", &merged(on("node-1"), &slow), &port),
        pod("leaving", &merged(on("node-1"), &slow)),
        workload(
            "Deployment",
            "turn",
            &merged(on("node-1"), &slow),
            &json!({"ports": [{"containerPort": 80, "hostPort": 10_085}]}),
        ),
    ]);
    site.kubectl("wait --for=condition=Ready pod/victim pod/leaving --timeout=60s");
    site.apply(&[workload("Pod", "urgent", &merged(on("node-1"), &json!({"priorityClassName": "urgent"})), &port)]);
    site.kubectl("scale deployment/exclusive --replicas=2");
    site.kubectl("rollout status deployment/turn --timeout=60s");
    site.kubectl("delete --wait=false pods -l app=turn");
    site.kubectl("delete --wait=false pod/leaving namespace/doomed");
    stage.expect(&[
        ("pod/victim", "was preempted by one of higher priority"),
        ("pod/urgent", "has preempted other pods"),
        ("pod/leaving", "within its grace period"),
        ("deployment/exclusive", "is in use by another pod"),
        ("configmap/held", "The finalizer example.com/backup blocks"),
        ("namespace/doomed", "The finalizer example.com/backup blocks the deletion of ConfigMap doomed/held"),
    ]);
    stage.shows("deployment/turn", "A new pod of Deployment default/turn waits for an old one to stop");
    stage.shows("namespace/doomed", "Namespace doomed waits for its content to be deleted");
    stage.shows("configmap/held", "It was set by \"kubectl-client-side-apply\"");
    let web = site.kubectl("get pods -l app=web -o name");
    stage.shows(web.trim(), "if it is deleted, Deployment default/web replaces it");
}

fn a_node_is_drained_and_dies(stage: &Stage) {
    let site = &stage.site;
    let budget = json!({"spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}});
    site.kubectl("scale deployment/exclusive --replicas=1");
    site.apply(&[object("PodDisruptionBudget", "web", &budget), claim("used", &json!({}))]);
    site.apply(&[pod("user", &merged(on("node-1"), &using("used"))), pod("stranded", &on("node-3"))]);
    site.kubectl("wait --for=condition=Ready pod/user pod/stranded --timeout=60s");
    site.kubectl("cordon node-1");
    site.apply(&[pod("cordoned", &on("node-1"))]);
    let nodes = site.cluster.nodes().expect("nodes");
    site.cluster.kill_node(nodes.iter().find(|node| node.name == "node-3").expect("a node")).expect("a dead node");
    site.apply(&[pod("after", &using("exclusive"))]);
    site.kubectl("delete --wait=false pod/stranded persistentvolumeclaim/used");
    let server = json!({"group": "shop.example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
        "insecureSkipTLSVerify": true, "service": {"namespace": "default", "name": "gone"}});
    site.apply(&[object("APIService", "v1.shop.example.com", &json!({"spec": server}))]);
    // As the leader has noted it of a server that has answered once.
    site.kubectl("wait --for=condition=Available=False apiservice/v1.shop.example.com --timeout=60s");
    let keeps = json!([{"op": "add", "path": "/status/conditions/-", "value": {"type": "KeepsNamespacedObjects", "status": "True"}}]);
    site.kubectl(&format!("patch apiservice v1.shop.example.com --subresource=status --type=json -p {keeps}"));
    site.kubectl("delete --raw /api/v1/namespaces/range");
    stage.expect(&[
        ("node/node-1", "PodDisruptionBudget default/web allows no eviction"),
        ("pod/cordoned", "is cordoned: Node node-1"),
        ("persistentvolumeclaim/used", "is not deleted while it is used by Pod default/user"),
        ("namespace/range", "an aggregated API server is unavailable"),
        ("node/node-3", "Node node-3 is not Ready: it has stopped reporting"),
        ("pod/stranded", "Node node-3 is not Ready"),
        ("pod/after", "is only on Node node-3, which is down"),
    ]);
    stage.shows("", "The finalizer example.com/backup blocks");
    let all = why(&site.admin, "");
    println!("{}", all.text);
    assert_eq!((all.code, all.text.matches("ResourceQuota quota/small is used up").count()), (3, 1), "{}", all.text);
}

fn the_node_returns_without_a_router(stage: &Stage) {
    let programs = tempfile::tempdir().expect("a folder");
    std::os::unix::fs::symlink("/bin/false", programs.path().join("nft")).expect("a link");
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH").expect("a PATH"));
    let mut up = Command::new(BARQUE);
    up.args(["up", "--detach", "--dir"]).arg(stage.site.cluster.dir()).env("PATH", path);
    harness::fixture::run(&mut up).expect("an agent whose nft fails");
    stage.expect(&[("node/node-3", "Node node-3 has no router")]);
}

//! Subresources: streams into containers, logs, scales, evictions, proxies.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::behaviours::masters::{Answer, Door, Masters, PATIENCE, Shared, define, definition, deployment, pod, until};
use crate::behaviours::socket::Socket;

/// Creates a pod and waits until it runs.
async fn running(at: &Door, pod: &Value) -> String {
    at.post(&at.of("v1", "pods"), pod).await.expect(201);
    let path = at.of("v1", &format!("pods/{}", pod["metadata"]["name"].as_str().expect("a name")));
    at.until("a running pod", &path, |pod| pod["status"]["phase"] == "Running").await;
    path
}

/// Everything that comes on the channels, up to the end.
async fn heard(socket: &mut Socket) -> [String; 4] {
    let mut heard: [String; 4] = Default::default();
    while let Some((channel, text)) = socket.next().await {
        heard[usize::from(channel)].push_str(&text);
    }
    heard
}

pub async fn exec_and_attach_work_over_websocket_and_spdy() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        let mut copier = pod("p", "cat");
        copier["spec"]["containers"][0]["stdin"] = json!(true);
        let path = running(at, &copier).await;
        let script = "command=sh&command=-c&command=echo%20out%3B%20echo%20err%20%3E%262%3B%20exit%203";
        for protocol in ["v5.channel.k8s.io", "v4.channel.k8s.io"] {
            let mut socket = Socket::open(at, &format!("{path}/exec?{script}&stdout=true&stderr=true"), protocol).await;
            let [_, output, errors, status] = heard(&mut socket).await;
            assert_eq!((output.as_str(), errors.as_str()), ("out\n", "err\n"), "{protocol}");
            let status: Value = serde_json::from_str(&status).expect("a Status");
            assert_eq!([&status["status"], &status["reason"]], ["Failure", "NonZeroExitCode"]);
            assert_eq!(status["details"]["causes"], json!([{"reason": "ExitCode", "message": "3"}]));
            // What is sent to a container's own input comes back from the copier.
            let mut socket = Socket::open(at, &format!("{path}/attach?stdin=true&stdout=true"), protocol).await;
            socket.send(0, b"hello\n").await;
            assert_eq!(socket.next().await, Some((1, "hello\n".into())), "{protocol}");
        }
        // Only v5 can end the input (channel 255 names the one that closes); a terminal's size is channel 4.
        let copy = format!("{path}/exec?command=cat&stdin=true&stdout=true&tty=true");
        let mut socket = Socket::open(at, &copy, "v5.channel.k8s.io").await;
        socket.send(4, br#"{"Width":80,"Height":24}"#).await;
        socket.send(0, b"a").await;
        socket.send(255, &[0]).await;
        let [_, output, _, status] = heard(&mut socket).await;
        let status: Value = serde_json::from_str(&status).expect("a Status");
        assert_eq!((output.as_str(), &status["status"]), ("a", &json!("Success")));
        // kubectl, as it speaks where WebSockets are off.
        let place =
            ["--context", at.master.as_str(), "-n", &at.namespace, "exec", "p", "--", "sh", "-c", "echo out; exit 3"];
        let output = masters
            .cluster
            .kubectl_command(&place)
            .env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false")
            .output()
            .expect("kubectl");
        assert_eq!((output.status.code(), &*output.stdout), (Some(3), &b"out\n"[..]), "{output:?}");
    }
}

/// `kubectl port-forward`, which ends with its owner.
struct Forward {
    child: Child,
    port: u16,
}

impl Forward {
    fn start(masters: &Masters, at: &Door, target: &str, sockets: &str) -> Self {
        let place = ["--context", at.master.as_str(), "-n", &at.namespace, "port-forward", "pod/p", target];
        let mut command = masters.cluster.kubectl_command(&place);
        command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", sockets).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("kubectl starts");
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().expect("piped")).read_line(&mut line).expect("a line");
        // Forwarding from 127.0.0.1:40123 -> 7000
        let port = line.split([':', ' ']).find_map(|word| word.parse().ok()).unwrap_or_else(|| panic!("{line:?}"));
        Self { child, port }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).expect("kubectl listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
        stream
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub async fn port_forward_works_over_spdy_and_websocket() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        running(at, &pod("p", "listen 7000")).await;
        for sockets in ["true", "false"] {
            let forward = Forward::start(&masters, at, ":7000", sockets);
            let mut streams = [forward.connect(), forward.connect(), forward.connect()];
            for (number, stream) in streams.iter_mut().enumerate() {
                write!(stream, "hello {number}").expect("it is sent");
            }
            for (number, stream) in streams.iter_mut().enumerate().rev() {
                let mut heard = [0; 7];
                stream.read_exact(&mut heard).expect("an echo");
                assert_eq!(heard, format!("hello {number}").as_bytes());
            }
            // Where nobody listens, the error stream says why.
            let mut forward = Forward::start(&masters, at, ":7001", sockets);
            let mut stream = forward.connect();
            // Whether it ends or is reset: nothing comes.
            assert_eq!(stream.read(&mut [0; 1]).unwrap_or(0), 0);
            let mut errors = BufReader::new(forward.child.stderr.take().expect("piped"));
            let mut said = String::new();
            while !said.contains("refused") {
                assert_ne!(errors.read_line(&mut said).expect("text"), 0, "{said}");
            }
        }
    }
}

pub async fn logs_honor_their_options() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        let mut two = pod("p", "echo one; echo two; echo three; sleep infinity");
        let mut other = two["spec"]["containers"][0].clone();
        (other["name"], other["image"]) = (json!("late"), json!("missing:1"));
        two["spec"]["containers"].as_array_mut().expect("containers").push(other);
        at.post(&at.of("v1", "pods"), &two).await.expect(201);
        let path = at.of("v1", "pods/p");
        at.until("one to run and one to wait", &path, |pod| {
            let statuses = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
            let mut states =
                statuses.map(|one| (one["state"]["running"].is_object(), one["state"]["waiting"].is_object()));
            states.any(|state| state.0) && pod["status"].to_string().contains("Image")
        })
        .await;
        let log = async |query: &str| -> Answer { at.get(&format!("{path}/log?container=main{query}")).await };
        let whole = until("three lines", async || {
            Some(log("").await).filter(|answer| answer.code == 200 && answer.text().ends_with("one\ntwo\nthree\n"))
        });
        assert_eq!(whole.await.header("content-type"), "text/plain");
        assert_eq!(log("&tailLines=2").await.text(), "two\nthree\n");
        assert_eq!(log("&tailLines=2&limitBytes=5").await.text(), "two\nt");
        assert!(log("&sinceSeconds=3600").await.text().ends_with("three\n"));
        assert_eq!(log("&sinceTime=2100-01-01T00%3A00%3A00Z").await.text(), "");
        let dated = log("&tailLines=1&timestamps=true").await.text();
        let (time, line) = dated.split_once(' ').expect("a time before the line");
        assert!(objects::time::parse(time).is_ok() && line == "three\n", "{dated}");
        let ambiguous = at.get(&format!("{path}/log")).await;
        ambiguous.refused(
            400,
            "BadRequest",
            "a container name must be specified for pod p, choose one of: [main late]",
        );
        let waiting = at.get(&format!("{path}/log?container=late")).await;
        waiting.refused(400, "BadRequest", "container \"late\" in pod \"p\" is waiting to start: ");
        at.get(&format!("{path}/log?container=none")).await.refused(
            400,
            "BadRequest",
            "container none is not valid for pod p",
        );
        log("&tailLines=-1").await.refused(422, "Invalid", "tailLines: Invalid value: -1");
        log("&previous=true").await.refused(
            400,
            "BadRequest",
            "previous terminated container \"main\" in pod \"p\" not found",
        );

        // Followed, a log ends with its container; the last run's can be had afterwards.
        running(at, &pod("short", "echo first; sleep 1; echo last; exit 1")).await;
        let mut lines = at.stream(&at.of("v1", "pods/short/log?follow=true"), &[]).await;
        let mut followed = Vec::new();
        while let Some(line) = lines.try_line().await.expect("a log that ends in order") {
            followed.push(line);
        }
        assert_eq!(followed[followed.len() - 2..], ["first\n", "last\n"]);
        let previous = until("the second run", async || {
            Some(at.get(&at.of("v1", "pods/short/log?previous=true")).await).filter(|answer| answer.code == 200)
        });
        assert!(previous.await.text().ends_with("first\nlast\n"));
    }
}

pub async fn scale_subresource_has_the_same_form_for_all_kinds() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        let group = format!("{}.example.com", at.namespace);
        let spec = json!({"type": "object", "properties": {"replicas": {"type": "integer"}}});
        define(at, &definition(&group, "ships", "Ship", spec)).await;
        let ships = format!("{group}/v1");
        let mut set = deployment("a", 0);
        set["kind"] = json!("ReplicaSet");
        let mut stateful = deployment("a", 0);
        (stateful["kind"], stateful["spec"]["serviceName"]) = (json!("StatefulSet"), json!("a"));
        let mut controller = deployment("a", 0);
        (controller["kind"], controller["apiVersion"]) = (json!("ReplicationController"), json!("v1"));
        controller["spec"]["selector"] = json!({"app": "a"});
        let ship = json!({"metadata": {"name": "a"}, "spec": {"replicas": 0}});
        for (group, plural, object) in [
            ("apps/v1", "deployments", deployment("a", 0)),
            ("apps/v1", "replicasets", set),
            ("apps/v1", "statefulsets", stateful),
            ("v1", "replicationcontrollers", controller),
            (ships.as_str(), "ships", ship),
        ] {
            at.post(&at.of(group, plural), &object).await.expect(201);
            let object = at.of(group, &format!("{plural}/a"));
            if plural == "ships" {
                let seen = json!({"status": {"replicas": 0, "selector": "app=a"}});
                at.patch("merge", &format!("{object}/status"), &seen).await.expect(200);
            }
            let path = format!("{object}/scale");
            let scale = at.get(&path).await.expect(200);
            assert_eq!(
                [&scale["apiVersion"], &scale["kind"], &scale["status"]["selector"]],
                ["autoscaling/v1", "Scale", "app=a"],
                "{plural}"
            );
            let patched = at.patch("merge", &path, &json!({"spec": {"replicas": 2}})).await.expect(200);
            assert_eq!(patched["spec"]["replicas"], 2);
            let metadata = json!({"name": "a", "namespace": at.namespace});
            let whole =
                json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": metadata, "spec": {"replicas": 1}});
            assert_eq!(at.put(&path, &whole).await.expect(200)["spec"]["replicas"], 1, "{plural}");
            assert_eq!(at.get(&object).await.expect(200)["spec"]["replicas"], 1, "{plural}");
            let mut stale = whole;
            stale["metadata"]["resourceVersion"] = json!("1");
            at.put(&path, &stale).await.refused(409, "Conflict", "the object has been modified");
            at.patch("merge", &path, &json!({"spec": {"replicas": -1}})).await.refused(422, "Invalid", "spec.replicas");
            at.patch("merge", &path, &json!({"spec": {"replicas": 0}})).await.expect(200);
        }
    }
}

pub async fn evictions_respect_disruption_budgets() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        let core = at.get("/api/v1").await.expect(200);
        let listed = core["resources"].as_array().expect("a list").iter().find(|one| one["name"] == "pods/eviction");
        let listed = listed.expect("what `kubectl drain` looks for");
        assert_eq!([&listed["kind"], &listed["group"], &listed["version"]], ["Eviction", "policy", "v1"]);
        let path = running(at, &pod("a", "sleep infinity")).await;
        let budget =
            json!({"metadata": {"name": "a"}, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "a"}}}});
        at.post(&at.of("policy/v1", "poddisruptionbudgets"), &budget).await.expect(201);
        let budget = at.of("policy/v1", "poddisruptionbudgets/a");
        at.until("the budget to know its pod", &budget, |budget| budget["status"]["currentHealthy"] == 1).await;
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "a", "namespace": at.namespace}});
        let refused = at.post(&format!("{path}/eviction"), &eviction).await;
        let status = refused.refused(
            429,
            "TooManyRequests",
            "Cannot evict pod as it would violate the pod's disruption budget.",
        );
        let cause = &status["details"]["causes"][0];
        assert_eq!(
            [&cause["reason"], &cause["message"]],
            ["DisruptionBudget", "The disruption budget a needs 1 healthy pods and has 1 currently"]
        );
        at.patch("merge", &budget, &json!({"spec": {"minAvailable": 0}})).await.expect(200);
        at.until("room", &budget, |budget| budget["status"]["disruptionsAllowed"] == 1).await;
        assert_eq!(at.post(&format!("{path}/eviction"), &eviction).await.expect(201)["status"], "Success");
        at.until_gone(&path).await;
    }
}

pub async fn ephemeral_containers_are_added_and_pods_are_bound_once() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        let mut burstable = pod("p", "sleep infinity");
        burstable["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "20m"}});
        let path = running(at, &burstable).await;
        // As `kubectl debug` does.
        let debugger = json!({"spec": {"ephemeralContainers": [{"name": "debugger", "image": "busybox:1", "command": ["sleep", "infinity"],
            "targetContainerName": "main", "stdin": true, "tty": true}]}});
        let patched = at.patch("strategic-merge", &format!("{path}/ephemeralcontainers"), &debugger).await.expect(200);
        assert_eq!(patched["spec"]["ephemeralContainers"][0]["name"], "debugger");
        at.until("the debugger to run", &path, |pod| {
            pod["status"]["ephemeralContainerStatuses"][0]["state"]["running"].is_object()
        })
        .await;
        let removed = json!([{"op": "remove", "path": "/spec/ephemeralContainers/0"}]);
        let refused = at.patch("json", &format!("{path}/ephemeralcontainers"), &removed).await;
        refused.refused(422, "Invalid", "spec.ephemeralContainers");
        let smaller = json!({"spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": "10m"}}}]}});
        at.patch("strategic-merge", &format!("{path}/resize"), &smaller).await.expect(200);
        at.until("the pod to be resized", &path, |pod| {
            pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == "10m"
        })
        .await;
        let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "p"}, "target": {"kind": "Node", "name": "node-1"}});
        let bound = at.post(&format!("{path}/binding"), &binding).await;
        bound.refused(409, "Conflict", "pod p is already assigned to node \"node-1\"");
    }
}

pub async fn proxy_forwards_requests_to_pods_and_services() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        let mut web = pod("web", "web 8080");
        web["spec"]["containers"][0]["ports"] = json!([{"name": "http", "containerPort": 8080}]);
        let path = running(at, &web).await;
        let service = json!({"metadata": {"name": "web", "labels": {"kubernetes.io/cluster-service": "true"}},
            "spec": {"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80, "targetPort": "http"}]}});
        at.post(&at.of("v1", "services"), &service).await.expect(201);
        let endpoints = at.of("v1", "endpoints/web");
        at.until("the Service's endpoint", &endpoints, |one| one["subsets"][0]["addresses"].is_array()).await;
        let by_service = at.of("v1", "services");
        for target in [
            format!("{path}/proxy"),
            format!("{path}:8080/proxy"),
            format!("{by_service}/web/proxy"),
            format!("{by_service}/web:http/proxy"),
        ] {
            for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
                // What listens there answers with the head of what has reached it.
                let answer = at.send(method, &format!("{target}/a/b%20c/?d=e"), &[("x-mine", "1")], "").await;
                assert_eq!(answer.code, 200, "{method} {target}: {}", answer.text());
                assert!(answer.text().starts_with(&format!("{method} /a/b%20c/?d=e HTTP/1.1")), "{}", answer.text());
                assert!(answer.text().to_lowercase().contains("x-mine: 1"), "{}", answer.text());
            }
            let head = at.send("HEAD", &format!("{target}/"), &[], "").await;
            assert_eq!((head.code, head.body.len()), (200, 0), "{target}");
        }
        at.get(&format!("{by_service}/none/proxy/")).await.refused(404, "NotFound", "services \"none\" not found");
        let system = json!({"metadata": {"name": format!("shown-by-{}", at.namespace), "labels": {"kubernetes.io/cluster-service": "true"}},
            "spec": {"ports": [{"port": 80}]}});
        at.post("/api/v1/namespaces/kube-system/services", &system).await.expect(201);
        let told = masters.cluster.kubectl(&["--context", &at.master, "cluster-info"]).expect("kubectl did it");
        assert!(
            told.contains("control plane") && told.contains(&format!("services/shown-by-{}", at.namespace)),
            "{told}"
        );
    }
}

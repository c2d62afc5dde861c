//! `barque ingress` with a real Traefik on three machines, and clients outside the cluster.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use harness::network::{MACHINES, Machines, OUTSIDE, Setup};
use harness::{Error, TRAEFIK_IMAGE, Timers};
use serde_json::{Value, json};
use testkit::require;

use super::pod::{DEADLINE, inside};
use super::{Api, BARQUE, NAMESPACE, SERVER, is_possible, servers, service};

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const FLOATING: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 200);
/// The backends' page with the client's address.
const WHO: &str = "/cgi-bin/who";

/// Three machines with the namespace of the tests. Traefik is not enabled yet.
pub struct Edge {
    pub machines: Machines,
}

impl Edge {
    /// `None` where pods cannot have a network.
    pub fn start() -> Option<Self> {
        if !is_possible() {
            return None;
        }
        harness::ensure_traefik_image().expect("Traefik's image");
        let setup = Setup { timers: Timers::CALM, ipv6: false, external_address: None };
        let machines = Machines::start_with(Path::new(BARQUE), setup).unwrap_or_else(|error| panic!("{error}"));
        let edge = Self { machines };
        edge.kubectl(&format!("create namespace {NAMESPACE}"));
        Some(edge)
    }

    /// Runs `barque ingress`. Returns its output if it succeeded, else its errors.
    pub fn barque(&self, line: &str) -> (bool, String) {
        let mut command = self.machines.tool(Path::new(BARQUE));
        let output = command.arg("ingress").args(line.split(' ')).output().expect("the program");
        let [out, errors] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        eprint!("== barque ingress {line}\n{errors}{out}");
        (output.status.success(), if output.status.success() { out } else { errors })
    }

    /// Enables Traefik, and returns the report.
    pub fn enable(&self) -> Value {
        let (succeeded, output) = self.barque(&format!("enable --image {TRAEFIK_IMAGE} --timeout 3m -o json"));
        assert!(succeeded, "{output}");
        serde_json::from_str(&output).expect("JSON")
    }

    #[track_caller]
    fn assert_fails(&self, line: &str, words: &str) {
        let (succeeded, errors) = self.barque(line);
        assert!(!succeeded && errors.contains(words), "{errors}");
    }

    /// Waits until a request from outside gets this status, and returns the body.
    fn answer(&self, address: Ipv4Addr, host: &str, path: &str, expected: u16) -> String {
        self.eventually(&format!("{expected} for {host}{path} at {address}"), || {
            let answer = inside(&Machines::place(OUTSIDE), || request((address, 80).into(), host, path));
            let (status, body) = answer.map_err(Error::system("request"))?;
            if status == expected { Ok(Some(body)) } else { Err(Error::Answer(format!("{status} {body}"))) }
        })
    }

    /// Waits until the backend is reached, and checks that it learns the client's address.
    fn assert_served(&self, address: Ipv4Addr, host: &str) {
        let body = self.answer(address, host, WHO, 200);
        assert_eq!(body.split_whitespace().nth(1), Some(&*Machines::address(OUTSIDE).to_string()), "{body}");
    }

    /// Waits until an object's status lists exactly these addresses.
    fn assert_published(&self, object: &str, path: &str, addresses: &[Ipv4Addr]) {
        let expected: BTreeSet<String> = addresses.iter().map(Ipv4Addr::to_string).collect();
        self.eventually(&format!("{expected:?} in the status of {object}"), || {
            let shown = self.kubectl(&format!("get {object} -o jsonpath={{.status.{path}}}"));
            let found: BTreeSet<String> = shown.split_whitespace().map(str::to_owned).collect();
            if found == expected { Ok(Some(())) } else { Err(Error::Answer(shown)) }
        });
    }
}

impl Api for Edge {
    fn run_kubectl(&self, arguments: &[&str]) -> Result<String, Error> {
        self.machines.kubectl(arguments)
    }
}

impl Drop for Edge {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return self.machines.forget_logs();
        }
        let logs = "logs -n kube-system -l app.kubernetes.io/name=barque-ingress --prefix --tail=15";
        for line in
            ["get nodes,pods,services,ingresses -A -o wide", "get events -A --field-selector type=Warning", logs]
        {
            let arguments: Vec<&str> = line.split(' ').chain(["--request-timeout=5s"]).collect();
            eprintln!("== kubectl {line}\n{}", self.run_kubectl(&arguments).unwrap_or_else(|error| error.to_string()));
        }
    }
}

/// An Ingress without a class that sends all paths of a host to port 80 of a Service.
pub fn ingress(name: &str, host: &str, service: &str) -> Value {
    let backend = json!({"service": {"name": service, "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"rules": [{"host": host, "http": {"paths": paths}}]}})
}

/// Returns the status and body of a request on a new connection from this thread's network.
pub fn request(address: SocketAddr, host: &str, path: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&address, DEADLINE)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    let parts = status.zip(answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()));
    parts.ok_or_else(|| io::Error::other(format!("an incomplete answer: {answer:?}")))
}

fn list(items: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

fn ingress_class(name: &str, is_default: bool) -> Value {
    let annotations = json!({"ingressclass.kubernetes.io/is-default-class": is_default.to_string()});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": name, "annotations": annotations}, "spec": {"controller": "example.com/other"}})
}

fn nodes() -> Vec<Ipv4Addr> {
    (1..=MACHINES).map(Machines::address).collect()
}

#[test]
fn traefik_is_enabled_serves_ingresses_and_gateways_and_is_removed() {
    require!(let Some(edge) = Edge::start(), "root and a Docker engine");
    // The backend shows X-Forwarded-For, and has a token as cert-manager's solver does.
    let mut web = servers("Deployment", "web", json!({"replicas": 1}));
    let token = "mkdir -p /site/.well-known/acme-challenge; echo proof > /site/.well-known/acme-challenge/token";
    web["spec"]["template"]["spec"]["containers"][0]["command"][2] =
        json!(format!("{token}\n{}", SERVER.replace("$REMOTE_ADDR", "$HTTP_X_FORWARDED_FOR")));
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    let classless = ingress("classless", "classless.test", "web");
    edge.apply(&list(&[web, service("web", json!({"selector": {"app": "web"}, "ports": ports})), classless]));

    foreign_objects_are_left_alone(&edge);
    edge.apply(&ingress_class("other", true));
    a_failed_pull_names_the_remedy(&edge);
    ingresses_are_served_beside_another_default_class(&edge);
    https_is_served_while_challenges_stay_on_http(&edge);
    all_nodes_keep_one_default_certificate(&edge);
    a_deleted_default_certificate_is_reported_and_replaced(&edge);
    edge.kubectl("delete ingressclass other");
    gateways_are_served_once_their_definitions_exist(&edge);
    a_floating_address_keeps_the_client_address(&edge);
    the_startup_probe_needs_loaded_routes(&edge);
    disable_removes_only_its_own_objects(&edge);
}

fn foreign_objects_are_left_alone(edge: &Edge) {
    edge.apply(&ingress_class("traefik", false));
    edge.assert_fails(&format!("enable --image {TRAEFIK_IMAGE}"), "IngressClass traefik already exists");
    assert_eq!(edge.barque("disable -o json").1.trim(), r#"{"enabled":false,"removed":[]}"#);
    assert_eq!(edge.barque("status -o json").1.trim(), r#"{"enabled":false}"#);
    edge.kubectl("delete ingressclass traefik");
}

fn a_failed_pull_names_the_remedy(edge: &Edge) {
    // A registry that has no images. Its thread ends with the test's process.
    let registry = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let image = format!("{}/traefik:missing", registry.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in registry.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
    });
    edge.assert_fails(&format!("enable --image {image}"), &format!("failed to pull {image}"));
    edge.assert_fails("status", "barque ingress enable --image");
}

fn ingresses_are_served_beside_another_default_class(edge: &Edge) {
    let report = edge.enable();
    assert_eq!((&report["isDefaultClass"], &report["gatewayApi"]), (&json!(false), &json!(false)), "{report}");
    assert_eq!(report["ready"], MACHINES, "{report}");
    assert!(!edge.kubectl("get customresourcedefinitions -o name").contains("gateway"));

    let mut named = ingress("named", "named.test", "web");
    named["spec"]["ingressClassName"] = json!("traefik");
    edge.apply(&named);
    for node in nodes() {
        edge.assert_served(node, "named.test");
        edge.answer(node, "classless.test", WHO, 404);
    }
    edge.assert_published("ingress/named", "loadBalancer.ingress[*].ip", &nodes());

    let generations = || edge.kubectl("get daemonsets,deployments -A -o jsonpath={..metadata.generation}");
    let before = generations();
    edge.enable();
    assert_eq!(generations(), before, "repeating the command restarts nothing");
}

fn https_is_served_while_challenges_stay_on_http(edge: &Edge) {
    let folder = tempfile::tempdir().expect("a folder");
    let [certificate, key] = ["tls.crt", "tls.key"].map(|name| folder.path().join(name).display().to_string());
    let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.test \
                -addext subjectAltName=DNS:shop.test";
    let made = Command::new("openssl").args(line.split(' ')).args(["-out", &certificate, "-keyout", &key]).output();
    assert!(made.as_ref().is_ok_and(|output| output.status.success()), "{made:?}");

    let mut shop = ingress("shop", "shop.test", "web");
    shop["spec"]["ingressClassName"] = json!("traefik");
    shop["spec"]["tls"] = json!([{"hosts": ["shop.test"], "secretName": "shop"}]);
    shop["metadata"]["annotations"] =
        json!({"traefik.ingress.kubernetes.io/router.middlewares": "redirect-to-https@file"});
    // As cert-manager does it: a second Ingress for the same host, while the Secret does not exist yet.
    let challenge = "/.well-known/acme-challenge/token";
    let mut solver = ingress("cm-acme-http-solver", "shop.test", "cm-acme-http-solver");
    solver["spec"]["ingressClassName"] = json!("traefik");
    let path = &mut solver["spec"]["rules"][0]["http"]["paths"][0];
    path["path"] = json!(challenge);
    path["pathType"] = json!("Exact");
    path["backend"]["service"]["port"]["number"] = json!(8089);
    let ports = json!([{"name": "http", "port": 8089, "targetPort": 8080}]);
    let backend =
        service("cm-acme-http-solver", json!({"type": "NodePort", "selector": {"app": "web"}, "ports": ports}));
    edge.apply(&list(&[shop, backend, solver]));
    let node = Machines::address(1);
    edge.answer(node, "shop.test", WHO, 301);
    assert_eq!(edge.answer(node, "shop.test", challenge, 200), "proof\n");
    // cert-manager first checks the challenge itself, from a pod.
    let pod = edge.pods("app=web").remove(0);
    for node in nodes() {
        edge.eventually(&format!("the challenge from a pod at {node}"), || {
            let answer = pod.within(|| request((node, 80).into(), "shop.test", challenge));
            Ok((answer.map_err(Error::system("request"))?.0 == 200).then_some(()))
        });
    }

    edge.kubectl(&format!("create secret tls shop --cert={certificate} --key={key}"));
    let body = edge.eventually("a redirect to HTTPS with the Secret's certificate", || {
        let mut curl = edge.machines.tool(Path::new("curl"));
        curl.args(["-fsSL", "--noproxy", "*", "--max-time", "10", "--cacert", &certificate]);
        curl.args(["--connect-to", &format!("shop.test::{node}:"), "http://shop.test/"]);
        let output = curl.output().map_err(Error::system("run curl"))?;
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() { Ok(Some(output.stdout)) } else { Err(Error::Answer(errors)) }
    });
    assert_eq!(body, b"page\n");
}

/// A certificate that differs from the Secret's would be one that Traefik generates at each change.
fn all_nodes_keep_one_default_certificate(edge: &Edge) {
    let secret = "get secret barque-ingress-certificate -o";
    let template = r#"go-template={{index .data "tls.crt" | base64decode}}"#;
    let arguments: Vec<&str> = ["-n", "kube-system"].into_iter().chain(secret.split(' ')).chain([template]).collect();
    let stored = edge.run_kubectl(&arguments).expect("the Secret");
    assert!(stored.contains("BEGIN CERTIFICATE"), "{stored}");
    for node in nodes() {
        edge.eventually(&format!("the Secret's certificate at {node}"), || {
            let mut curl = edge.machines.tool(Path::new("curl"));
            curl.args(["-sSk", "--noproxy", "*", "--max-time", "10", "-w", "%{certs}", &format!("https://{node}/")]);
            let output = curl.output().map_err(Error::system("run curl"))?;
            Ok(String::from_utf8_lossy(&output.stdout).contains(stored.trim()).then_some(()))
        });
    }
}

fn a_deleted_default_certificate_is_reported_and_replaced(edge: &Edge) {
    edge.run_kubectl(&["-n", "kube-system", "delete", "secret", "barque-ingress-certificate"]).expect("a deletion");
    edge.assert_fails("show", "Secret kube-system/barque-ingress-certificate");
    edge.enable();
    all_nodes_keep_one_default_certificate(edge);
}

/// A definition of Gateway API without a schema.
fn definition(kind: &str, plural: &str, version: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {
            "name": format!("{plural}.gateway.networking.k8s.io"),
            "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"},
        },
        "spec": {
            "group": "gateway.networking.k8s.io", "names": {"kind": kind, "plural": plural},
            "scope": if kind == "GatewayClass" { "Cluster" } else { "Namespaced" },
            "versions": [
                {"name": version, "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}},
            ],
        },
    })
}

fn gateways_are_served_once_their_definitions_exist(edge: &Edge) {
    let install = |definitions: &[Value], note: &str| {
        edge.apply(&list(definitions));
        edge.eventually(note, || Ok(edge.barque("status").1.contains(note).then_some(())));
    };
    let older = [
        definition("GatewayClass", "gatewayclasses", "v1"),
        definition("Gateway", "gateways", "v1"),
        definition("HTTPRoute", "httproutes", "v1"),
        definition("GRPCRoute", "grpcroutes", "v1"),
        definition("BackendTLSPolicy", "backendtlspolicies", "v1"),
        definition("ReferenceGrant", "referencegrants", "v1beta1"),
    ];
    install(&older, "Gateway API lacks v1/tlsroutes:");
    install(&[definition("TLSRoute", "tlsroutes", "v1")], "run `barque ingress enable` to serve it");

    let listeners = json!([{"name": "http", "port": 80, "protocol": "HTTP"}]);
    let backend = json!({"group": "", "kind": "Service", "name": "web", "port": 80});
    edge.apply(&list(&[
        json!({"apiVersion": GATEWAY_API, "kind": "Gateway", "metadata": {"name": "web"},
            "spec": {"gatewayClassName": "traefik", "listeners": listeners}}),
        json!({"apiVersion": GATEWAY_API, "kind": "HTTPRoute", "metadata": {"name": "web"}, "spec": {
            "parentRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "web"}],
            "hostnames": ["route.test"],
            "rules": [{"matches": [{"path": {"type": "PathPrefix", "value": "/"}}], "backendRefs": [backend]}],
        }}),
    ]));
    edge.run_kubectl(&["-n", "kube-system", "set", "env", "deployment/barque-ingress-status", "TZ=UTC"]).expect("set");
    let report = edge.enable();
    assert_eq!((&report["isDefaultClass"], &report["gatewayApi"]), (&json!(true), &json!(true)), "{report}");
    assert!(edge.kubectl("get deployments -A -o jsonpath={..env[*].name}").contains("TZ"), "users' variables stay");
    for node in nodes() {
        edge.assert_served(node, "route.test");
        edge.assert_served(node, "classless.test");
    }
    edge.assert_published("gateways.gateway.networking.k8s.io/web", "addresses[*].value", &nodes());
    edge.kubectl("create ingress later --rule=later.test/*=web:80 --warnings-as-errors");
    assert_eq!(edge.get("ingress later")["spec"]["ingressClassName"], "traefik");
}

fn a_floating_address_keeps_the_client_address(edge: &Edge) {
    edge.apply(&json!({"apiVersion": "network.barque/v1", "kind": "AddressPool", "metadata": {"name": "lan"},
        "spec": {"addresses": [FLOATING]}}));
    let annotate = ["-n", "kube-system", "annotate", "service", "barque-ingress", "metallb.io/address-pool=lan"];
    edge.run_kubectl(&annotate).expect("an annotation");
    edge.assert_published("ingress/named", "loadBalancer.ingress[*].ip", &[FLOATING]);
    edge.assert_served(FLOATING, "named.test");
    assert_eq!(edge.enable()["addresses"], json!([FLOATING]));
}

fn the_startup_probe_needs_loaded_routes(edge: &Edge) {
    let selector = "app.kubernetes.io/component=proxy";
    let pods = edge.get(&format!("pods -A -l {selector}"));
    let mut pods = pods["items"].as_array().expect("a list").iter();
    let proxy = pods.find(|pod| pod["metadata"]["deletionTimestamp"].is_null()).expect("a proxy");
    let probe = &proxy["spec"]["containers"][0]["startupProbe"]["httpGet"];
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let url = format!("http://{}:{}{}", text(&proxy["status"]["podIP"]), probe["port"], text(&probe["path"]));
    let client = edge.pods("app=web").remove(0);
    let passes = || {
        let curl = ["-fsSL", "--noproxy", "*", "--max-time", "10", &url];
        client.within(|| Command::new("curl").args(curl).output()).expect("curl").status.success()
    };
    assert!(passes(), "{url}");
    for kind in ["httproutes.gateway.networking.k8s.io", "ingress"] {
        edge.run_kubectl(&["-n", "kube-system", "delete", kind, "barque-ingress-probe"]).expect("a deletion");
        edge.eventually(&format!("a failing probe without the {kind}"), || Ok((!passes()).then_some(())));
        edge.assert_fails("status", "kube-system/barque-ingress-probe");
        edge.enable();
        edge.eventually("a passing probe", || Ok(passes().then_some(())));
    }
}

fn disable_removes_only_its_own_objects(edge: &Edge) {
    assert!(edge.barque("disable").1.starts_with("Removed"));
    let kinds = "daemonsets,deployments,services,secrets,serviceaccounts,clusterroles,clusterrolebindings,ingresses,\
                 ingressclasses,gatewayclasses,gateways,httproutes";
    let names = edge.kubectl(&format!("get {kinds} -A -o name"));
    assert!(!names.contains("barque-ingress") && !names.contains("traefik"), "{names}");
    assert!(names.contains("/named\n") && names.contains("httproute.gateway.networking.k8s.io/web"), "{names}");
    edge.eventually("all pods to terminate", || {
        let pods = edge.get("pods -A -l app.kubernetes.io/name=barque-ingress");
        let mut pods = pods["items"].as_array().expect("a list").iter();
        Ok(pods.all(|pod| !pod["metadata"]["deletionTimestamp"].is_null()).then_some(()))
    });
    assert!(edge.barque("status").1.contains("not enabled"));
}

//! Three masters with a client for each, which shows every header and every byte of an answer.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use client::{Address, Kubeconfig};
use harness::{Cluster, Shape};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use identity::{ReloadableCert, handshake, names, tls};
use nix::sys::signal::Signal;
use rustls::ClientConfig;
use serde_json::{Value, json};

pub use testkit::{PATIENCE, until_async as until};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// The clusters that tests share, by what may be done there to the cluster as a whole. Nobody harms a process of theirs.
#[derive(Debug, Clone, Copy)]
pub enum Shared {
    /// Nobody defines a kind or a node: what the masters say of their API stays the same.
    Steady,
    /// Tests define kinds and nodes of their own.
    Defining,
    /// A simulated node runs pods.
    Running,
}

/// A cluster of three masters.
pub struct Masters {
    pub cluster: Cluster,
    /// The leader at the start, then the followers.
    doors: Vec<Door>,
}

impl Masters {
    /// A cluster of one's own without nodes, for tests that change what all clients see.
    pub async fn start() -> Self {
        Self::of(Cluster::start(Path::new(env!("CARGO_BIN_EXE_barque")), shape(0)).expect("a cluster")).await
    }

    /// The same for tests in which the leader fails.
    pub async fn for_failover() -> Self {
        Self::of(Cluster::for_failover(Path::new(env!("CARGO_BIN_EXE_barque")), shape(0)).expect("a cluster")).await
    }

    /// A cluster that other tests use at the same time.
    pub async fn shared(which: Shared) -> Self {
        let nodes = if matches!(which, Shared::Running) { 1 } else { 0 };
        let name = format!("{which:?}").to_lowercase();
        let joining = move || Cluster::shared(Path::new(env!("CARGO_BIN_EXE_barque")), shape(nodes), &name);
        // It may take as long as a start.
        Self::of(tokio::task::spawn_blocking(joining).await.expect("a thread").expect("a shared cluster")).await
    }

    /// Each test has two new namespaces, one for what it does through either of the first two masters.
    async fn of(cluster: Cluster) -> Self {
        let leader = cluster.leader().expect("a leader").name;
        let file = Kubeconfig::load(&cluster.kubeconfig()).expect("a kubeconfig");
        let own = file.credential.clone().map(|credential| ReloadableCert::new(credential).expect("a certificate"));
        let known = over_http1(&tls::api_client(&file.trust, own).expect("a client's TLS"));
        let stranger = over_http1(&tls::api_client(&file.trust, None).expect("a stranger's TLS"));
        let mut masters = cluster.masters().expect("the masters");
        masters.sort_by_key(|master| master.name != leader);
        let doors = masters.into_iter().zip(["leader", "follower", "third"]).map(|(master, role)| {
            let server = file.servers.iter().find(|server| server.name == master.name).expect("its address");
            Door {
                master: master.name,
                pid: master.pid,
                namespace: format!("{role}-{}", base::random::suffix(5)),
                address: server.address.clone(),
                tls: Arc::clone(&known),
                stranger: Arc::clone(&stranger),
                headers: Vec::new(),
            }
        });
        let masters = Self { cluster, doors: doors.collect() };
        for at in &masters.doors[..2] {
            at.post("/api/v1/namespaces", &json!({"metadata": {"name": at.namespace}})).await.expect(201);
        }
        masters.settle();
        masters
    }

    /// Waits until the controllers are idle and all masters have applied everything.
    pub fn settle(&self) {
        self.cluster.settle().unwrap_or_else(|error| panic!("{error}"));
    }

    /// The leader, and one of the followers: what holds must hold through both.
    pub fn doors(&self) -> impl Iterator<Item = &Door> {
        // Shown with the output of a test that fails.
        self.doors[..2].iter().inspect(|at| eprintln!("through the {} ({})", at.namespace, at.master))
    }

    /// All three masters.
    pub fn all(&self) -> &[Door] {
        &self.doors
    }

    /// The master that led at the start.
    pub fn leader(&self) -> &Door {
        &self.doors[0]
    }

    /// A master that followed at the start.
    pub fn follower(&self) -> &Door {
        &self.doors[1]
    }

    /// Sends the first leader a signal and goes on; nobody waits for a new one.
    pub fn signal_leader(&self, signal: Signal) {
        eprintln!("{} gets {signal}", self.leader().master);
        self.cluster.signal(self.leader().pid, signal).expect("the leader gets the signal");
    }

    /// Kills the first leader and gives a master that lives, as soon as the cluster answers again.
    pub async fn without_leader(&self) -> &Door {
        self.signal_leader(Signal::SIGKILL);
        let at = self.follower();
        until("a new leader", async || {
            at.try_send("GET", "/api/v1/namespaces/default", &[], "").await.ok().filter(|answer| answer.code == 200)
        })
        .await;
        at
    }
}

fn shape(nodes: u8) -> Shape {
    Shape { masters: 3, nodes, runtime: "sim" }
}

/// The same set-up without HTTP/2: each request has a connection to itself, and may upgrade it.
fn over_http1(config: &ClientConfig) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config)
}

/// One master, as one user sees it.
#[derive(Clone)]
pub struct Door {
    /// The master's name, which is its context in the kubeconfig, too.
    pub master: String,
    /// Its process.
    pub pid: i32,
    /// A namespace for what is tried through this master.
    pub namespace: String,
    address: Address,
    tls: Arc<ClientConfig>,
    stranger: Arc<ClientConfig>,
    /// Sent with every request.
    headers: Vec<(String, String)>,
}

impl Door {
    /// The path of something in this master's namespace: `v1` and `pods/a`, `apps/v1` and `deployments`.
    pub fn of(&self, group_version: &str, rest: &str) -> String {
        let root = if group_version.contains('/') { "apis" } else { "api" };
        format!("/{root}/{group_version}/namespaces/{}/{rest}", self.namespace)
    }

    /// The same master for what lies in another namespace.
    pub fn within(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// The same master for another user, whom the administrator impersonates.
    pub fn acting_as(&self, user: &str, groups: &[&str]) -> Self {
        let mut headers = vec![("impersonate-user".to_owned(), user.to_owned())];
        headers.extend(groups.iter().map(|group| ("impersonate-group".to_owned(), (*group).to_owned())));
        Self { headers, ..self.clone() }
    }

    /// The same master for a client with a token, or without credentials.
    pub fn bearing(&self, token: Option<&str>) -> Self {
        let headers = token.map(|token| ("authorization".to_owned(), format!("Bearer {token}"))).into_iter().collect();
        Self { headers, tls: Arc::clone(&self.stranger), ..self.clone() }
    }

    /// A connection on which nothing was said yet.
    ///
    /// # Errors
    /// What broke, in words.
    pub async fn dial(&self) -> Result<TlsStream<TcpStream>, String> {
        let stream = TcpStream::connect((self.address.host(), self.address.port())).await.map_err(said)?;
        // As every client does: else each request waits 40 ms for an acknowledgement of the handshake.
        stream.set_nodelay(true).map_err(said)?;
        let name = names::host_server_name(self.address.host()).map_err(said)?;
        handshake::connect(Arc::clone(&self.tls), name, stream, PATIENCE).await.map_err(said)
    }

    /// Sends a request; the body of the answer is still to be read.
    ///
    /// # Errors
    /// What broke, in words.
    pub async fn try_open(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Response<Incoming>, String> {
        let mut request = Request::builder().method(method).uri(path).header("host", self.address.authority());
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).map_err(|error| error.to_string())?;
        let asking = async {
            let stream = self.dial().await?;
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(said)?;
            tokio::spawn(connection.with_upgrades());
            sender.send_request(request).await.map_err(said)
        };
        tokio::time::timeout(PATIENCE, asking).await.map_err(said)?
    }

    /// Sends a request and reads the whole answer.
    ///
    /// # Errors
    /// What broke, in words.
    pub async fn try_send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Answer, String> {
        let (parts, body) = self.try_open(method, path, headers, body).await?.into_parts();
        let body = tokio::time::timeout(PATIENCE, body.collect()).await.map_err(said)?.map_err(said)?.to_bytes();
        Ok(Answer { asked: format!("{method} {path}"), code: parts.status.as_u16(), headers: parts.headers, body })
    }

    /// As [`Self::try_send`], of a master that must answer.
    pub async fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
        let answer = self.try_send(method, path, headers, body).await;
        answer.unwrap_or_else(|error| panic!("{method} {path} at {}: {error}", self.master))
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &[], "").await
    }

    pub async fn accepting(&self, path: &str, accept: &str) -> Answer {
        self.send("GET", path, &[("accept", accept)], "").await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Answer {
        self.send("POST", path, &[("content-type", "application/json")], body.to_string()).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> Answer {
        self.send("PUT", path, &[("content-type", "application/json")], body.to_string()).await
    }

    /// Null sends no options.
    pub async fn delete(&self, path: &str, options: &Value) -> Answer {
        let body = if options.is_null() { String::new() } else { options.to_string() };
        self.send("DELETE", path, &[("content-type", "application/json")], body).await
    }

    /// `kind` is `merge`, `strategic-merge`, `json` or `apply`.
    pub async fn patch(&self, kind: &str, path: &str, body: &Value) -> Answer {
        let suffix = if kind == "apply" { "yaml" } else { "json" };
        let media = format!("application/{kind}-patch+{suffix}");
        self.send("PATCH", path, &[("content-type", &media)], body.to_string()).await
    }

    /// Watches a collection; `path` may have a query.
    pub async fn watch(&self, path: &str) -> Lines {
        let separator = if path.contains('?') { '&' } else { '?' };
        self.stream(&format!("{path}{separator}watch=1"), &[]).await
    }

    /// An answer that is read line by line.
    pub async fn stream(&self, path: &str, headers: &[(&str, &str)]) -> Lines {
        let response = self.try_open("GET", path, headers, "").await.expect("an answer");
        let (parts, body) = response.into_parts();
        assert_eq!(parts.status, 200, "{path}: {:?}", body.collect().await.map(|body| body.to_bytes()));
        Lines { headers: parts.headers, body, rest: Vec::new() }
    }

    /// Reads an object until it is as it should be.
    pub async fn until(&self, what: &str, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        until(what, async || {
            let answer = self.get(path).await;
            (answer.code == 200).then(|| answer.value()).filter(&wanted)
        })
        .await
    }

    /// Waits until there is no such object.
    pub async fn until_gone(&self, path: &str) {
        until(&format!("the end of {path}"), async || (self.get(path).await.code == 404).then_some(())).await;
    }
}

fn said(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// An answer that was read to its end.
#[derive(Debug)]
pub struct Answer {
    asked: String,
    pub code: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Answer {
    /// A header's text; empty where there is none.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("a header of text"))
    }

    /// The texts of all `Warning` headers.
    pub fn warnings(&self) -> Vec<&str> {
        self.headers.get_all("warning").iter().map(|value| value.to_str().expect("a header of text")).collect()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn value(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{}: {error}: {}", self.asked, self.text()))
    }

    /// The body of an answer that must have this code.
    #[track_caller]
    pub fn expect(&self, code: u16) -> Value {
        assert_eq!(self.code, code, "{}: {}", self.asked, self.text());
        self.value()
    }

    /// The Status of a refusal, which must be whole, and of these words.
    #[track_caller]
    pub fn refused(&self, code: u16, reason: &str, message: &str) -> Value {
        let status = self.expect(code);
        assert_eq!(self.header("content-type"), "application/json", "{}", self.asked);
        let head = [&status["kind"], &status["apiVersion"], &status["status"], &status["reason"], &status["code"]];
        assert_eq!(head, [&json!("Status"), &json!("v1"), &json!("Failure"), &json!(reason), &json!(code)], "{status}");
        let said = status["message"].as_str().unwrap_or("");
        assert!(said.contains(message), "{}: {message:?} is not in {said:?}", self.asked);
        status
    }
}

/// A stream of lines.
pub struct Lines {
    pub headers: HeaderMap,
    body: Incoming,
    rest: Vec<u8>,
}

impl Lines {
    /// The next line as it came, its end included; `None` at the end of the stream.
    ///
    /// # Errors
    /// When the stream breaks off instead of ending.
    pub async fn try_line(&mut self) -> Result<Option<String>, String> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line = self.rest.drain(..=end).collect();
                return String::from_utf8(line).map(Some).map_err(said);
            }
            match tokio::time::timeout(PATIENCE, self.body.frame()).await.map_err(said)? {
                Some(frame) => {
                    let data = frame.map_err(said)?.into_data();
                    self.rest.extend_from_slice(&data.unwrap_or_default());
                }
                None if self.rest.is_empty() => return Ok(None),
                None => return Err(format!("it ends within a line: {}", String::from_utf8_lossy(&self.rest))),
            }
        }
    }

    /// The next event of a watch; `None` at its orderly end.
    pub async fn event(&mut self) -> Option<Value> {
        let line = self.try_line().await.expect("an event or an orderly end")?;
        Some(serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}")))
    }

    /// Type and name of the next event.
    pub async fn short(&mut self) -> String {
        short(&self.event().await.expect("an event"))
    }
}

/// Type and name of an event.
pub fn short(event: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("").to_owned();
    format!("{} {}", text(&event["type"]), text(&event["object"]["metadata"]["name"]))
}

/// The resource version of an object or a list, which must be a plain decimal.
#[track_caller]
pub fn revision(object: &Value) -> u64 {
    let text = object["metadata"]["resourceVersion"].as_str().unwrap_or_else(|| panic!("no version: {object}"));
    let number: u64 = text.parse().unwrap_or_else(|error| panic!("{error}: {text}"));
    assert_eq!(number.to_string(), text, "a plain decimal");
    number
}

pub fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "1"}})
}

/// Of a kind that nothing but the test itself writes in its namespace.
pub fn secret(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": {"a": "MQ=="}})
}

/// One container, which runs what simulated containers understand.
pub fn pod(name: &str, script: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"containers": [{"name": "main", "image": "web:1", "command": ["sh", "-c", script]}]}})
}

pub fn deployment(name: &str, replicas: u8) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "main", "image": "web:1"}]}}}})
}

/// A definition of namespaced custom resources with a status and a scale; `schema` describes their `spec`.
pub fn definition(group: &str, plural: &str, kind: &str, schema: Value) -> Value {
    let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas",
        "labelSelectorPath": ".status.selector"});
    let version = json!({"name": "v1", "served": true, "storage": true, "subresources": {"status": {}, "scale": scale},
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": schema,
            "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}}});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": kind}, "versions": [version]}})
}

/// Creates a definition and waits until its objects are served here.
pub async fn define(at: &Door, definition: &Value) {
    at.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await.expect(201);
    let text = |path: &str| definition.pointer(path).and_then(Value::as_str).expect("a name").to_owned();
    let served = format!("/apis/{}/v1/{}", text("/spec/group"), text("/spec/names/plural"));
    at.until("the new resource", &served, |_| true).await;
}

//! A fake cluster: the part of the API that an agent uses, with objects in memory and real TLS.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use identity::{Authority, ReloadableCert, tls};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio::task::JoinSet;

use super::eventually;
use super::fake_images::FakeImages;

type Body = BoxBody<Bytes, !>;

/// Where agents ask which ConfigMaps and Secrets are unchanged.
pub(super) const CONFIG_CHECK: &str = "/barque/v1/config-check";

/// The authority of all test clusters of this process.
pub(super) static CLUSTER: LazyLock<Authority> = LazyLock::new(|| Authority::generate("scenario").unwrap());

struct Store {
    revision: u64,
    objects: BTreeMap<String, Value>,
    /// Every change so far, as a path and an event of a watch.
    history: Vec<(String, Value)>,
}

/// The objects of the cluster, by path, which all its masters serve.
pub(super) struct Cluster {
    store: Mutex<Store>,
    changes: broadcast::Sender<(String, Value)>,
    /// The received heartbeats.
    pub heartbeats: Mutex<Vec<Value>>,
    /// The masters in the response to a heartbeat.
    pub masters: Mutex<Vec<String>>,
    /// The interval in the response to a heartbeat.
    pub interval_ms: Mutex<Option<u64>>,
    /// Whether the response to a heartbeat says that runtime handlers are enforced.
    pub enforces_handlers: AtomicBool,
    /// The paths of the requests that have read a ConfigMap, or checked ConfigMaps for changes.
    pub config_requests: Mutex<Vec<String>>,
    /// Whether checks of ConfigMaps for changes get no response.
    pub ignores_config_checks: AtomicBool,
    /// Prefixes of paths whose requests get the status 500.
    pub failing_paths: Mutex<Vec<&'static str>>,
    /// How many requests have got it.
    pub failed_requests: AtomicUsize,
    /// Requests for tokens, by path; the n-th is answered with `token-n`.
    pub token_requests: Mutex<Vec<(String, Value)>>,
    /// The specs of token reviews and access reviews. The token `may-X` is that of a user who may get `nodes/X`.
    pub reviews: Mutex<Vec<Value>>,
    /// How long tokens are valid, whatever is requested.
    pub token_seconds: Mutex<u64>,
    /// How long writing a pod's status takes.
    pub status_write: Mutex<Duration>,
    /// The number of received pod statuses, written or not.
    pub statuses: AtomicUsize,
    /// The path of a node that lists the same volumes as the next one that lists any, at the same moment.
    pub rival: Mutex<Option<String>>,
    pub images: Mutex<FakeImages>,
}

impl Cluster {
    /// An empty cluster at a revision.
    pub fn at(revision: u64) -> Arc<Self> {
        Arc::new(Self {
            store: Mutex::new(Store { revision, objects: BTreeMap::new(), history: Vec::new() }),
            changes: broadcast::Sender::new(1024),
            heartbeats: Mutex::default(),
            masters: Mutex::default(),
            interval_ms: Mutex::default(),
            enforces_handlers: AtomicBool::new(false),
            config_requests: Mutex::default(),
            ignores_config_checks: AtomicBool::new(false),
            failing_paths: Mutex::default(),
            failed_requests: AtomicUsize::new(0),
            token_requests: Mutex::default(),
            reviews: Mutex::default(),
            token_seconds: Mutex::new(3607),
            status_write: Mutex::default(),
            statuses: AtomicUsize::new(0),
            rival: Mutex::default(),
            images: Mutex::default(),
        })
    }

    /// Another cluster with the present objects and history of this one, as a snapshot of its masters' disks.
    pub fn snapshot(&self) -> Arc<Self> {
        let (store, copy) = (self.store.lock().unwrap(), Self::at(0));
        *copy.store.lock().unwrap() =
            Store { revision: store.revision, objects: store.objects.clone(), history: store.history.clone() };
        copy
    }

    pub fn get(&self, path: &str) -> Option<Value> {
        self.store.lock().unwrap().objects.get(path).cloned()
    }

    /// Every change from now on, as a path and an event of a watch.
    pub fn changes(&self) -> broadcast::Receiver<(String, Value)> {
        self.changes.subscribe()
    }

    /// All objects whose path contains `part`.
    pub fn all(&self, part: &str) -> Vec<Value> {
        let store = self.store.lock().unwrap();
        store.objects.iter().filter(|(path, _)| path.contains(part)).map(|(_, object)| object.clone()).collect()
    }

    pub fn put(&self, path: &str, object: Value) -> Value {
        self.write(&mut self.store.lock().unwrap(), path, object)
    }

    fn write(&self, store: &mut Store, path: &str, mut object: Value) -> Value {
        if object["metadata"]["uid"].is_null() {
            object["metadata"]["uid"] = json!(base::random::uid());
        }
        let known = store.objects.contains_key(path);
        let object = self.tell(store, path, if known { "MODIFIED" } else { "ADDED" }, object);
        store.objects.insert(path.to_owned(), object.clone());
        object
    }

    /// Gives an object the next revision and sends it to all watches.
    fn tell(&self, store: &mut Store, path: &str, kind: &str, mut object: Value) -> Value {
        store.revision += 1;
        object["metadata"]["resourceVersion"] = json!(store.revision.to_string());
        let change = (path.to_owned(), json!({"type": kind, "object": object}));
        store.history.push(change.clone());
        let _ = self.changes.send(change);
        object
    }

    pub fn change(&self, path: &str, change: impl FnOnce(&mut Value)) {
        let mut store = self.store.lock().unwrap();
        let mut object = store.objects[path].clone();
        change(&mut object);
        self.write(&mut store, path, object);
    }

    /// Merges a patch into an object, with no other write in between.
    fn patch(&self, path: &str, patch: &Value, strategic: bool) -> Response<Body> {
        let mut store = self.store.lock().unwrap();
        let Some(mut object) = store.objects.get(path).cloned() else { return absent() };
        let uid = &patch["metadata"]["uid"];
        let version = &patch["metadata"]["resourceVersion"];
        let is_outdated =
            is_in(path, "leases") && !version.is_null() && *version != object["metadata"]["resourceVersion"];
        if is_outdated || (!uid.is_null() && *uid != object["metadata"]["uid"]) {
            return reply(409, &json!({"reason": "Conflict", "code": 409}));
        }
        if strategic {
            let kind = objects::kind::by_kind("v1", if is_in(path, "pods") { "Pod" } else { "Node" }).unwrap();
            object = objects::patch::strategic(kind, &object, patch).unwrap();
        } else {
            merge(&mut object, patch);
        }
        reply(200, &self.write(&mut store, path, object))
    }

    pub fn remove(&self, path: &str) -> Option<Value> {
        let mut store = self.store.lock().unwrap();
        let object = store.objects.remove(path)?;
        Some(self.tell(&mut store, path, "DELETED", object))
    }

    fn list(&self, collection: &str) -> Value {
        let store = self.store.lock().unwrap();
        let items: Vec<&Value> =
            store.objects.iter().filter(|(path, _)| is_in(path, collection)).map(|(_, object)| object).collect();
        json!({"kind": "List", "metadata": {"resourceVersion": store.revision.to_string()}, "items": items})
    }

    fn watch(&self, collection: String, from: u64) -> Response<Body> {
        // Changes between the list and this watch come first.
        let store = self.store.lock().unwrap();
        if from > store.revision {
            return reply(504, &json!({"reason": "Timeout", "message": "Timeout: Too large resource version"}));
        }
        let receiver = self.changes.subscribe();
        let missed: Vec<Value> = store
            .history
            .iter()
            .filter(|(path, event)| is_in(path, &collection) && revision(&event["object"]) > from)
            .map(|(_, event)| event.clone())
            .collect();
        let state = (missed.into_iter(), receiver, collection, from);
        let frames = futures::stream::unfold(state, |(mut missed, mut receiver, collection, mut reached)| async move {
            let event = match missed.next() {
                Some(event) => event,
                None => loop {
                    let (path, event) = receiver.recv().await.ok()?;
                    if is_in(&path, &collection) && revision(&event["object"]) > reached {
                        break event;
                    }
                },
            };
            reached = reached.max(revision(&event["object"]));
            let line = Bytes::from(format!("{event}\n"));
            Some((Ok::<_, !>(Frame::data(line)), (missed, receiver, collection, reached)))
        });
        Response::new(BodyExt::boxed(StreamBody::new(frames)))
    }

    /// Whether an agent's copy of a ConfigMap or Secret is current.
    fn is_unchanged(&self, cached: &Value) -> bool {
        let [namespace, resource, name] = ["namespace", "resource", "name"].map(|key| cached[key].as_str().unwrap());
        let Some(object) = self.get(&format!("/api/v1/namespaces/{namespace}/{resource}/{name}")) else { return false };
        ["uid", "resourceVersion"].iter().all(|key| object["metadata"][key] == cached[key])
    }

    fn answer(&self, method: &str, path: &str, query: &str, body: Value, strategic: bool) -> Response<Body> {
        if self.failing_paths.lock().unwrap().iter().any(|prefix| path.starts_with(*prefix)) {
            self.failed_requests.fetch_add(1, Ordering::Relaxed);
            return reply(500, &json!({"code": 500}));
        }
        if let Some(answer) = self.images.lock().unwrap().answer(path, &body) {
            return Response::new(Full::new(Bytes::from(answer)).boxed());
        }
        if path == CONFIG_CHECK || is_in(path, "configmaps") {
            self.config_requests.lock().unwrap().push(path.to_owned());
        }
        let (object_path, subresource) = match path.strip_suffix("/status") {
            Some(path) => (path, true),
            None => (path, false),
        };
        match method {
            "POST" if path == "/barque/v1/heartbeat" => {
                self.heartbeats.lock().unwrap().push(body);
                let interval = *self.interval_ms.lock().unwrap();
                let mut answer = json!({"masters": *self.masters.lock().unwrap(), "intervalMs": interval});
                answer["enforcesRuntimeHandlers"] = json!(self.enforces_handlers.load(Ordering::Relaxed));
                answer["checksConfigs"] = json!(true);
                if let Some(version) = self.images.lock().unwrap().version {
                    answer[image_model::api::HEARTBEAT_FIELD] = json!(version.to_string());
                }
                reply(200, &answer)
            }
            "POST" if path == CONFIG_CHECK => {
                let objects = body["objects"].as_array().unwrap().iter();
                reply(200, &json!({"unchanged": Vec::from_iter(objects.map(|cached| self.is_unchanged(cached)))}))
            }
            "POST" if path == image_model::api::AUTHORIZE => reply(403, &json!({"reason": "Forbidden", "code": 403})),
            "GET" if path == "/readyz" => reply(200, &json!("ok")),
            "GET" if query.contains("watch=true") => {
                let from = query.split('&').find_map(|pair| pair.strip_prefix("resourceVersion="));
                self.watch(path.to_owned(), from.and_then(|it| it.parse().ok()).unwrap_or(0))
            }
            "GET" => match self.get(path) {
                Some(object) => reply(200, &object),
                None if query.contains("Selector") || path == "/api/v1/nodes" => reply(200, &self.list(path)),
                None => absent(),
            },
            "POST" if path.ends_with("/token") => {
                let mut requests = self.token_requests.lock().unwrap();
                requests.push((path.to_owned(), body));
                let seconds = *self.token_seconds.lock().unwrap();
                let status = json!({"token": format!("token-{}", requests.len())});
                reply(201, &json!({"spec": {"expirationSeconds": seconds}, "status": status}))
            }
            "POST" if path.ends_with("reviews") => {
                let spec = &body["spec"];
                self.reviews.lock().unwrap().push(spec.clone());
                let status = match (spec["token"].as_str(), spec["resourceAttributes"]["subresource"].as_str()) {
                    (Some("old-master"), _) => return reply(403, &json!({"reason": "Forbidden", "code": 403})),
                    (Some(token), _) if token.starts_with("may-") => {
                        json!({"authenticated": true, "user": {"username": token, "groups": ["scrapers"]}})
                    }
                    (_, Some(subresource)) => json!({"allowed": spec["user"] == format!("may-{subresource}")}),
                    _ => json!({"user": {}}),
                };
                reply(201, &json!({"status": status}))
            }
            "POST" => {
                let name = body["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                reply(201, &self.put(&format!("{path}/{name}"), body))
            }
            "PATCH" => {
                assert!(!subresource || body["spec"].is_null(), "a status is no place for a spec");
                let in_use = &body["status"]["volumesInUse"];
                if let Some(rival) = self.rival.lock().unwrap().take_if(|_| !in_use.is_null()) {
                    self.change(&rival, |node| node["status"]["volumesInUse"] = in_use.clone());
                }
                self.patch(object_path, &body, strategic)
            }
            "DELETE" => match self.get(path) {
                Some(object) if body["preconditions"]["uid"] != object["metadata"]["uid"] => {
                    reply(409, &json!({"reason": "Conflict", "code": 409}))
                }
                _ => self.remove(path).map_or_else(absent, |object| reply(200, &object)),
            },
            _ => reply(405, &json!({"code": 405})),
        }
    }
}

/// Whether an object's path lies in a collection: `/api/v1/pods` holds the pods of all namespaces.
fn is_in(path: &str, collection: &str) -> bool {
    let plural = collection.rsplit('/').next().unwrap_or_default();
    path.rsplit_once('/').is_some_and(|(folder, _)| folder.ends_with(&format!("/{plural}")))
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|it| it.parse().ok()).unwrap_or(0)
}

fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in fields {
        match value {
            Value::Null => {
                target.as_object_mut().unwrap().remove(key);
            }
            value => merge(&mut target[key.as_str()], value),
        }
    }
}

fn absent() -> Response<Body> {
    reply(404, &json!({"kind": "Status", "reason": "NotFound", "code": 404, "message": "not found"}))
}

fn reply(code: u16, value: &Value) -> Response<Body> {
    let body = Full::new(Bytes::from(value.to_string())).boxed();
    Response::builder().status(StatusCode::from_u16(code).unwrap()).body(body).unwrap()
}

/// A master of the cluster. Dropping it closes its port and its connections.
pub(super) struct Master {
    pub address: SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

impl Master {
    pub async fn start(cluster: &Arc<Cluster>) -> Self {
        let [port] = base::ports::for_process().unwrap();
        Self::start_at(cluster, ([127, 0, 0, 1], port).into()).await
    }

    /// Starts at a given address, for a master that comes back.
    pub async fn start_at(cluster: &Arc<Cluster>, address: SocketAddr) -> Self {
        let listener = eventually("the address to be free", async || TcpListener::bind(address).await.ok()).await;
        let address = listener.local_addr().unwrap();
        let own = ReloadableCert::new(CLUSTER.api_serving(1, &[]).unwrap()).unwrap();
        let tls = tls::api_server(&CLUSTER.clients().unwrap(), own).unwrap();
        let cluster = cluster.clone();
        let task = tokio::spawn(async move {
            let mut serving = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (tls, cluster) = (tls.clone(), cluster.clone());
                serving.spawn(async move {
                    let Ok((stream, _)) = identity::handshake::accept(tls, stream).await else { return };
                    let service = service_fn(move |request| handle(cluster.clone(), request));
                    let builder = auto::Builder::new(TokioExecutor::new());
                    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { address, task }
    }

    /// Ends it and waits until its port is free.
    pub async fn kill(mut self) {
        self.task.abort();
        let _cancelled = (&mut self.task).await;
    }
}

impl Drop for Master {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn handle(cluster: Arc<Cluster>, request: Request<Incoming>) -> Result<Response<Body>, !> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let announces_json = head.headers.get("content-type").is_some_and(|it| it.as_bytes().ends_with(b"json"));
    // The agent has cancelled the request between its head and its body.
    if announces_json && body.is_empty() {
        return Ok(reply(400, &json!({"code": 400})));
    }
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let path = head.uri.path();
    if head.method == Method::PATCH && path.contains("/pods/") && path.ends_with("/status") {
        cluster.statuses.fetch_add(1, Ordering::SeqCst);
        let takes = *cluster.status_write.lock().unwrap();
        tokio::time::sleep(takes).await;
    }
    if path == CONFIG_CHECK && cluster.ignores_config_checks.load(Ordering::Relaxed) {
        std::future::pending::<()>().await;
    }
    let strategic = head.headers.get("content-type").is_some_and(|it| it == "application/strategic-merge-patch+json");
    Ok(cluster.answer(head.method.as_str(), head.uri.path(), head.uri.query().unwrap_or_default(), body, strategic))
}

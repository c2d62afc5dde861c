//! Imports, uploads and the requests of agents about images, with fake agents that take the hash of an archive as its digest.

mod imports;
mod reports;
mod uploads;

use std::collections::BTreeSet;
use std::io;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use identity::tls;
use image_model::api::{self, Commit, Instructions, PodId, Question, Report, Resolution, Started};
use image_model::{Access, Digest, Image, Origin, Reference};
use objects::records::level;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::network::own;
use super::*;

/// After how many bytes of an upload a faulty agent fails.
const FAULT_AFTER_BYTES: usize = 1 << 20;

/// What a fake agent does with an upload.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum Conduct {
    #[default]
    Loads,
    RefusesAtOnce,
    RefusesMidway,
    DiesMidway,
    HangsMidway,
}

#[derive(Default)]
struct Agent {
    conduct: Mutex<Conduct>,
    images: Mutex<BTreeSet<Digest>>,
    /// Notified when the agent hangs, or the body of an upload breaks off.
    interrupted: Notify,
}

impl Agent {
    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> io::Result<http::Response<Full<Bytes>>> {
        let respond = |code: u16, text: &'static str| -> io::Result<_> {
            Ok(http::Response::builder().status(code).body(Full::new(Bytes::from(text))).unwrap())
        };
        let digest: Digest = request.uri().path().strip_prefix("/images/").unwrap().parse().unwrap();
        if request.method() != "PUT" {
            let has_image = self.images.lock().unwrap().contains(&digest);
            return if has_image { respond(200, "archive") } else { respond(404, "no such image") };
        }
        let conduct = *self.conduct.lock().unwrap();
        if conduct == Conduct::RefusesAtOnce {
            return respond(507, "the disk has 1 MiB free");
        }
        let mut body = request.into_body();
        let mut archive = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.inspect_err(|_| self.interrupted.notify_one()).map_err(io::Error::other)?;
            archive.extend_from_slice(frame.data_ref().unwrap());
            match conduct {
                _ if archive.len() < FAULT_AFTER_BYTES => {}
                Conduct::RefusesMidway => return respond(507, "the disk is full"),
                Conduct::DiesMidway => return Err(io::Error::other("killed")),
                Conduct::HangsMidway => {
                    self.interrupted.notify_one();
                    std::future::pending::<()>().await;
                }
                Conduct::Loads | Conduct::RefusesAtOnce => {}
            }
        }
        if Digest::of(&archive) != digest {
            return respond(400, "the archive has another image");
        }
        self.images.lock().unwrap().insert(digest);
        respond(200, "")
    }
}

/// A cluster at the level of images, with the built-in roles.
struct Site {
    world: World,
    authority: Authority,
}

impl Site {
    async fn new() -> Self {
        Self::over(State::default(), Authority::generate("test").unwrap()).await
    }

    async fn over(state: State, authority: Authority) -> Self {
        let tls = tls::agent_client(&authority.serving().unwrap(), own(authority.master_client(1).unwrap())).unwrap();
        let site = Self { world: World::over(state, Options::default(), Stopping::never(), tls).await, authority };
        site.world.govern();
        site.set_level(state::level::IMAGES);
        site
    }

    fn state(&self) -> State {
        self.world.api.store.current()
    }

    fn put_record(&self, key: Key, object: Result<Object, objects::Error>) {
        self.world.direct.write(vec![Change::Put { key, object: Arc::new(object.unwrap()) }]);
    }

    fn set_level(&self, number: u32) {
        self.put_record(level::record_key(), level::record(number, "u", base::clock::now()));
    }

    /// Stores an object of a served kind as it is.
    fn store(&self, value: &Value) {
        let kind = kind::by_kind(value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap()).unwrap();
        let text = |field: &str| value["metadata"][field].as_str().unwrap_or("");
        self.put_record(Key::new(kind.resource(), text("namespace"), text("name")), Object::new(kind, value));
    }

    /// Adds a Ready node whose uid is its name. Only a node with an agent is ever dialed.
    fn add_node(&self, name: &str, port: u16) {
        self.store(&json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "uid": name, "labels": {"kubernetes.io/arch": "amd64"},
                "annotations": {api::CAPABLE_ANNOTATION: "true"}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}}));
    }

    async fn add_agent(&self, name: &str) -> Arc<Agent> {
        let agent = Arc::new(Agent::default());
        let served = Arc::clone(&agent);
        let address = agents::start(&self.authority, name, move |stream| {
            let agent = Arc::clone(&served);
            async move {
                let service = service_fn(move |request| Arc::clone(&agent).answer(request));
                // Faulty agents and masters close as they like.
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            }
        });
        self.add_node(name, address.await.port());
        agent
    }

    fn edit_node(&self, name: &str, edit: impl FnOnce(&mut Value)) {
        let mut value = self.state().get(&Key::new("nodes", "", name)).unwrap().to_value().unwrap();
        edit(&mut value);
        self.store(&value);
    }

    fn make_unready(&self, name: &str) {
        self.edit_node(name, |node| node["status"]["conditions"][0]["status"] = json!("Unknown"));
    }

    /// Adds a running pod of the image `app:1`. Its owner is a ReplicaSet whose uid is its name, or none if that is empty.
    fn add_pod(&self, namespace: &str, name: &str, node: &str, owner: &str) -> PodId {
        let uid = format!("{namespace}.{name}");
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "status": {"phase": "Running"},
            "metadata": {"name": name, "namespace": namespace, "uid": uid},
            "spec": {"nodeName": node, "containers": [{"name": "main", "image": "app:1", "imagePullPolicy": "IfNotPresent"}]}});
        if !owner.is_empty() {
            pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true}]);
        }
        self.store(&pod);
        PodId { namespace: namespace.to_owned(), name: name.to_owned(), uid }
    }

    async fn call(&self, caller: Caller, method: &str, path: &str, body: &Value) -> Answer {
        self.world.send(caller, method, path, &[], body.to_string().as_bytes()).await
    }

    /// Commits `app:1` as this image on these nodes.
    async fn commit(&self, image: &Image, nodes: &[&str]) -> Answer {
        let nodes = nodes.iter().map(ToString::to_string).collect();
        let commit = Commit { names: vec![app()], images: vec![(image.clone(), nodes)] };
        self.call(admin(), "POST", api::IMAGES, &json!(commit)).await
    }

    async fn report(&self, name: &str, held: &[&Image], started: Vec<Started>) -> Instructions {
        let held = held.iter().map(|image| image.digest.clone()).collect();
        let report = Report { node_uid: name.to_owned(), held, started, ..Report::default() };
        self.send_report(name, &report).await
    }

    async fn send_report(&self, name: &str, report: &Report) -> Instructions {
        decoded(&self.call(node(name), "POST", api::REPORT, &json!(report)).await)
    }

    async fn resolve(&self, name: &str, pod: &PodId, logins: &[&str]) -> Resolution {
        decoded(&self.call(node(name), "POST", api::RESOLVE, &json!(question(pod, logins))).await)
    }

    /// The version of images in the response to a heartbeat.
    async fn version(&self, name: &str) -> Value {
        let answer = self.call(node(name), "POST", "/barque/v1/heartbeat", &json!({"node": name, "uid": name})).await;
        answer.expect(200)[api::HEARTBEAT_FIELD].clone()
    }
}

fn decoded<T: DeserializeOwned>(answer: &Answer) -> T {
    serde_json::from_value(answer.expect(200)).unwrap()
}

#[track_caller]
fn assert_refused(answer: &Answer, code: u16, words: &str) {
    let status = answer.expect(code);
    assert!(status["message"].as_str().unwrap().contains(words), "{status}");
}

fn app() -> Reference {
    "app:1".parse().unwrap()
}

fn image(archive: impl AsRef<[u8]>) -> Image {
    let archive = archive.as_ref();
    Image { digest: Digest::of(archive), architecture: "amd64".to_owned(), size_bytes: archive.len() as u64 }
}

fn question(pod: &PodId, logins: &[&str]) -> Question {
    Question { pod: pod.clone(), reference: app(), logins: logins.iter().map(ToString::to_string).collect() }
}

/// The origin of an image that was pulled with these logins, or without one.
fn pulled(logins: &[&str]) -> Origin {
    let logins: BTreeSet<String> = logins.iter().map(ToString::to_string).collect();
    Origin::Registry { manifest: None, access: if logins.is_empty() { Access::Public } else { Access::Logins(logins) } }
}

/// The start of a container of `app:1`, some seconds after the epoch.
fn start(pod: &PodId, image: &Image, origin: Origin, second: i64) -> Started {
    let time = jiff::Timestamp::from_second(second).unwrap();
    Started { pod: pod.clone(), reference: app(), image: image.clone(), origin, time }
}

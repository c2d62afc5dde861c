//! A Docker engine for tests, whose answers the test gives: for orders of events that a real one shows by chance only.

use super::convert::container_body;
use super::engine::Docker;
use crate::{ContainerSpec, PodRef, Scope};
use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// The id of its only container.
pub const ID: &str = "c1";

/// What the engine knows.
#[derive(Default)]
pub struct Facts {
    /// The engine's description.
    pub info: Value,
    /// The container's `State`.
    pub state: Value,
    /// Its `State` from the moment in which a client attaches.
    pub state_at_attach: Value,
    /// Its log, in frames.
    pub log: &'static str,
    /// Its memory limit in bytes.
    pub memory_limit: i64,
    /// Its events: the action, and the signal of a `kill`.
    pub events: Vec<(&'static str, &'static str)>,
    /// Whether it has the image that a client asks for.
    pub has_image: bool,
    /// Whether it has that image after a load. Every load fails, as the second of two concurrent ones does.
    pub has_image_after_load: bool,
    /// The bodies of the requests to create the container. The last one is its `Config`.
    pub created: Vec<Value>,
    /// How often it was removed.
    pub removals: usize,
}

pub struct FakeEngine {
    pub docker: Docker,
    pub facts: Arc<Mutex<Facts>>,
    _folder: tempfile::TempDir,
}

impl FakeEngine {
    pub fn start(facts: Facts) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let scope = Scope::new("test", "n1").unwrap();
        let pod = PodRef { namespace: "default".into(), name: "web".into(), uid: "uid".into() };
        let spec = ContainerSpec { pod, name: "app".into(), ..Default::default() };
        let labels = json!(container_body(&scope, &spec).unwrap().1.labels);
        let facts = Arc::new(Mutex::new(facts));
        let shared = facts.clone();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (labels, shared) = (labels.clone(), shared.clone());
            async move {
                let (head, body) = request.into_parts();
                let sent = body.collect().await.unwrap_or_default().to_bytes();
                let response = answer(head.uri.path(), &sent, &labels, &mut shared.lock().unwrap());
                Ok::<_, !>(response)
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(
                    http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()).with_upgrades(),
                );
            }
        });
        let docker = Docker::new(scope, Some(&format!("unix://{}", socket.display()))).unwrap();
        FakeEngine { docker, facts, _folder: folder }
    }
}

fn answer(path: &str, sent: &[u8], labels: &Value, facts: &mut Facts) -> Response<Full<Bytes>> {
    let event = |(action, signal): &(&str, &str)| {
        let mut attributes = labels.clone();
        attributes["signal"] = json!(signal);
        format!("{}\n", json!({"Action": action, "Actor": {"ID": ID, "Attributes": attributes}}))
    };
    let config = facts.created.last().cloned().unwrap_or_else(|| json!({"Labels": labels}));
    // Without the version, a newer engine would answer in its own.
    let path = if path == "/version" { path } else { path.strip_prefix("/v1.41").expect("the negotiated version") };
    let body = match path.replace(ID, "ID").as_str() {
        "/version" => json!({"ApiVersion": "1.41", "Arch": "amd64"}).to_string(),
        "/info" => json!(facts.info.as_object().cloned().unwrap_or_default()).to_string(),
        "/events" => facts.events.iter().map(event).collect(),
        "/containers/json" => json!([{"Id": ID, "State": facts.state["Status"], "Labels": labels}]).to_string(),
        "/containers/ID/json" => json!({"Id": ID, "State": facts.state, "Config": config,
            "HostConfig": {"Memory": facts.memory_limit}})
        .to_string(),
        "/containers/ID/logs" => facts.log.to_owned(),
        "/containers/ID/stats" => format!("{}\n", json!({"memory_stats": {}})),
        "/containers/ID/update" | "/containers/ID/start" => json!({}).to_string(),
        "/containers/create" => {
            facts.created.push(serde_json::from_slice(sent).unwrap());
            json!({"Id": ID, "Warnings": []}).to_string()
        }
        "/containers/ID" => {
            facts.removals += 1;
            String::new()
        }
        "/containers/ID/attach" => {
            facts.state = facts.state_at_attach.clone();
            let upgrade = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
            return upgrade.header(CONNECTION, "Upgrade").header(UPGRADE, "tcp").body(Full::default()).unwrap();
        }
        "/images/load" => {
            facts.has_image = facts.has_image_after_load;
            format!("{}\n", json!({"errorDetail": {"message": "AlreadyExists"}}))
        }
        image if image.starts_with("/images/") => {
            if !facts.has_image {
                let body = json!({"message": "No such image: any"}).to_string();
                return Response::builder().status(StatusCode::NOT_FOUND).body(Full::new(body.into())).unwrap();
            }
            json!({"Id": "sha256:1"}).to_string()
        }
        other => panic!("{other} was not expected"),
    };
    Response::new(Full::new(body.into()))
}

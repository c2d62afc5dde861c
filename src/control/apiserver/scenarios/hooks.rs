//! Fake webhooks: HTTPS servers in this process that record reviews and answer them as a test wants.

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use identity::{handshake, tls};
use tokio::net::TcpListener;

use super::network::own;
use super::*;

/// What a webhook does with a review.
pub(super) enum Reply {
    /// Answers.
    Say(Value),
    /// Answers something else, with this code.
    Babble(u16, Vec<u8>),
    /// Never answers.
    Hang,
}

/// A running webhook.
pub(super) struct Hook {
    /// As a configuration has it.
    pub(super) client: Value,
    seen: Arc<Mutex<Vec<Value>>>,
}

impl Hook {
    /// Starts a webhook.
    pub(super) async fn start(reply: impl Fn(&Value) -> Reply + Send + Sync + 'static) -> Self {
        let authority = Authority::generate("elsewhere").unwrap();
        let credential = own(authority.api_serving(1, &[]).unwrap());
        let config = tls::api_server(&authority.clients().unwrap(), credential).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/review", listener.local_addr().unwrap());
        let (seen, reply) = (Arc::<Mutex<Vec<Value>>>::default(), Arc::new(reply));
        let notes = Arc::clone(&seen);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (config, notes, reply) = (Arc::clone(&config), Arc::clone(&notes), Arc::clone(&reply));
                tokio::spawn(async move {
                    let Ok((stream, _)) = handshake::accept(config, stream).await else { return };
                    let service = service_fn(move |request: Request<Incoming>| {
                        let (notes, reply) = (Arc::clone(&notes), Arc::clone(&reply));
                        async move {
                            let bytes = request.into_body().collect().await.unwrap().to_bytes();
                            let review = objects::json::parse(&bytes).unwrap();
                            notes.lock().unwrap().push(review["request"].clone());
                            let (code, body) = match reply(&review) {
                                Reply::Say(answer) => (200, answer.to_string().into_bytes()),
                                Reply::Babble(code, bytes) => (code, bytes),
                                Reply::Hang => std::future::pending().await,
                            };
                            let body = Full::new(Bytes::from(body));
                            Ok::<_, !>(http::Response::builder().status(code).body(body).unwrap())
                        }
                    });
                    // Whoever asked may have given up.
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        use base64::Engine as _;
        let bundle = base64::engine::general_purpose::STANDARD.encode(authority.serving().unwrap().pem());
        Self { client: json!({"url": url, "caBundle": bundle}), seen }
    }

    /// A webhook that denies whatever `is_bad` says of an object, which may be null.
    pub(super) async fn denying(is_bad: impl Fn(&Value) -> bool + Send + Sync + 'static) -> Self {
        Self::start(move |review| Reply::Say(verdict(review, !is_bad(&review["request"]["object"])))).await
    }

    /// A webhook that wants these changes of every object.
    pub(super) async fn patching(patch: impl Fn(&Value) -> Value + Send + Sync + 'static) -> Self {
        Self::start(move |review| Reply::Say(patched(review, &patch(&review["request"]["object"])))).await
    }

    /// What it was asked since this was called last.
    pub(super) fn asked(&self) -> Vec<Value> {
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}

/// An answer of admission.
pub(super) fn verdict(review: &Value, allowed: bool) -> Value {
    let mut response = json!({"uid": review["request"]["uid"], "allowed": allowed});
    if !allowed {
        response["status"] = json!({"code": 403, "message": "not with me"});
    }
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
}

/// An answer of admission that changes the object.
pub(super) fn patched(review: &Value, operations: &Value) -> Value {
    use base64::Engine as _;
    let mut answer = verdict(review, true);
    answer["response"]["patchType"] = json!("JSONPatch");
    answer["response"]["patch"] =
        json!(base64::engine::general_purpose::STANDARD.encode(operations.to_string().as_bytes()));
    answer
}

/// Where configurations are.
pub(super) const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
pub(super) const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";

/// The configuration of one webhook about `resources` of every group; `rest` is for its other fields.
pub(super) fn configuration(name: &str, client: &Value, resources: &[&str], rest: Value) -> Value {
    let mut hook = json!({"name": format!("{name}.example.com"), "clientConfig": client, "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": resources, "operations": ["*"]}]});
    for (key, value) in rest.as_object().unwrap() {
        hook[key.as_str()] = value.clone();
    }
    json!({"metadata": {"name": name}, "webhooks": [hook]})
}

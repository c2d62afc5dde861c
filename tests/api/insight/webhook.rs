//! An admission webhook on loopback that refuses every pod with its label, and keeps the requests.

use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use identity::{Authority, ReloadableCert, handshake, tls};
use serde_json::{Value, json};

pub struct Webhook {
    client_config: Value,
    requests: Arc<Mutex<Vec<Value>>>,
    _runtime: tokio::runtime::Runtime,
}

impl Webhook {
    pub fn start() -> Self {
        let (runtime, authority) =
            (tokio::runtime::Runtime::new().expect("a runtime"), Authority::generate("webhook").expect("a CA"));
        let own = ReloadableCert::new(authority.api_serving(1, &[]).expect("a certificate")).expect("a key");
        let config = tls::api_server(&authority.clients().expect("a CA"), own).expect("TLS");
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
        let url = format!("https://{}/", listener.local_addr().expect("an address"));
        let requests = Arc::<Mutex<Vec<Value>>>::default();
        let kept = Arc::clone(&requests);
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok((stream, _)) = handshake::accept(Arc::clone(&config), stream).await else { continue };
                let kept = Arc::clone(&kept);
                let service = hyper::service::service_fn(move |request| deny(request, Arc::clone(&kept)));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        let bundle = STANDARD.encode(authority.serving().expect("a CA").pem());
        Self { client_config: json!({"url": url, "caBundle": bundle}), requests, _runtime: runtime }
    }

    /// Its configuration for the pods of this app.
    pub fn configuration(&self, app: &str) -> Value {
        let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "deny"},
            "webhooks": [{"name": "deny.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "NoneOnDryRun",
                "clientConfig": self.client_config, "objectSelector": {"matchLabels": {"app": app}}, "rules": [rule]}]})
    }

    pub fn requests(&self) -> Vec<Value> {
        self.requests.lock().expect("a lock").clone()
    }
}

async fn deny(request: http::Request<Incoming>, kept: Arc<Mutex<Vec<Value>>>) -> Result<http::Response<String>, !> {
    let body = request.into_body().collect().await.expect("a body").to_bytes();
    let request = serde_json::from_slice::<Value>(&body).expect("a review")["request"].take();
    let response = json!({"uid": request["uid"], "allowed": false, "status": {"message": "not signed"}});
    kept.lock().expect("a lock").push(request);
    let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    Ok(http::Response::new(review.to_string()))
}

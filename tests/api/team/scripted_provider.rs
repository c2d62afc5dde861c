//! A provider that misbehaves in ways that a real one cannot be told to.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use access_model::login::{Grant, LOGIN, Verifier, loopback_uri};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::Call;
use http::Method;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use identity::{Authority, ReloadableCert, handshake, tls};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use super::person::{Person, assert_nowhere, cluster, send, stranger};

const DISCOVERY: &str = "/.well-known/openid-configuration";

/// The body for each path, and the number of its requests. An empty body is never sent.
type Script = Arc<Mutex<HashMap<String, (String, usize)>>>;

/// What the provider has seen of requests, and how it judges them. A request's text is its credential and its body.
#[derive(Default)]
struct Requests {
    /// The text of the last request for each path.
    last: HashMap<String, String>,
    /// The client of a request with these words is refused.
    refused: Option<&'static str>,
}

pub(super) struct Provider {
    pub url: String,
    pub ca: String,
    key: EcdsaKeyPair,
    script: Script,
    requests: Arc<Mutex<Requests>>,
    /// Responses wait while a test holds this lock.
    gate: Arc<tokio::sync::Mutex<()>>,
    runtime: tokio::runtime::Runtime,
}

impl Provider {
    pub fn start() -> Result<Self, Box<dyn std::error::Error>> {
        let (runtime, authority, script) =
            (tokio::runtime::Runtime::new()?, Authority::generate("p")?, Script::default());
        let config = tls::api_server(&authority.clients()?, ReloadableCert::new(authority.api_serving(1, &[])?)?)?;
        let (listener, served) = (runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?, Arc::clone(&script));
        let url = format!("https://{}", listener.local_addr()?);
        let gate = Arc::new(tokio::sync::Mutex::new(()));
        let shared_gate = Arc::clone(&gate);
        let requests = Arc::new(Mutex::new(Requests::default()));
        let shared_requests = Arc::clone(&requests);
        let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let mut script = served.lock().expect("a lock");
            let (body, count) = script.entry(request.uri().path().to_owned()).or_default();
            *count += 1;
            let mut response = http::Response::new(body.clone());
            let requests = Arc::clone(&shared_requests);
            let gate = Arc::clone(&shared_gate);
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                let text = format!("{:?} {}", head.headers.get("authorization"), String::from_utf8_lossy(&body));
                if requests.lock().expect("a lock").refused.is_some_and(|words| text.contains(words)) {
                    *response.body_mut() = json!({"error": "invalid_client"}).to_string();
                }
                requests.lock().expect("a lock").last.insert(head.uri.path().to_owned(), text);
                drop(gate.lock().await);
                if response.body().is_empty() { std::future::pending().await } else { Ok::<_, !>(response) }
            }
        });
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok((stream, _)) = handshake::accept(Arc::clone(&config), stream).await else { continue };
                let builder = hyper::server::conn::http1::Builder::new();
                tokio::spawn(builder.serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).expect("a key");
        let key = EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &SystemRandom::new()).expect("a key");
        Ok(Self { url, ca: authority.serving()?.into(), key, script, requests, gate, runtime })
    }

    pub fn refuses_requests_with(&self, words: &'static str) {
        self.requests.lock().expect("a lock").refused = Some(words);
    }

    pub fn last_request(&self, path: &str) -> String {
        self.requests.lock().expect("a lock").last[path].clone()
    }

    /// The number of requests since the path got its answer.
    pub fn requests(&self, path: &str) -> usize {
        self.script.lock().expect("a lock")[path].1
    }

    pub fn answers(&self, path: &str, body: impl ToString) {
        self.script.lock().expect("a lock").insert(path.to_owned(), (body.to_string(), 0));
    }

    pub fn serves_discovery(&self) {
        let url = &self.url;
        let discovery = json!({"issuer": url, "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/auth"), "token_endpoint": format!("{url}/token"),
            "userinfo_endpoint": format!("{url}/userinfo"), "device_authorization_endpoint": format!("{url}/device")});
        self.answers(DISCOVERY, discovery);
    }

    pub fn keys(&self) -> Value {
        let [x, y] = [1..33, 33..65].map(|range| URL_SAFE_NO_PAD.encode(&self.key.public_key().as_ref()[range]));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "1", "x": x, "y": y}]})
    }

    pub fn token(&self, key_id: &str, changes: &Value) -> String {
        let now = base::clock::now().as_second();
        let mut claims = json!({"iss": self.url, "aud": "web", "sub": "carol", "iat": now, "exp": now + 600});
        json_patch::merge(&mut claims, changes);
        let parts = [json!({"alg": "ES256", "kid": key_id}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).expect("a signature");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

#[test]
fn faults_of_a_provider_and_abuse_of_the_login_are_refused_with_their_cause() {
    let (cluster, provider) = (cluster(1, 0), Provider::start().unwrap());
    let (admin, stranger, url) = (Person::administrator(&cluster), stranger(&cluster), &provider.url);
    provider.serves_discovery();
    let issuer = json!({"url": url, "audiences": ["web", "ci"], "audienceMatchPolicy": "MatchAny", "certificateAuthority": provider.ca});
    let mappings = json!({"username": {"claim": "sub", "prefix": ""}, "groups": {"claim": "groups", "prefix": ""}});
    let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": [{"issuer": issuer, "claimMappings": mappings}]});
    admin.write("auth.json", file.to_string());
    let apply = "barque auth apply -f auth.json";
    for (keys, words) in
        [(String::new(), "deadline exceeded"), (" ".repeat(1 << 20), "exceeds"), ("<html>".into(), "key")]
    {
        provider.answers("/keys", keys);
        admin.is_refused(apply, words);
    }
    provider.answers("/keys", provider.keys());
    admin.does(apply, "`barque login` is off");
    assert_eq!(send(&stranger, Call::get(LOGIN)).0, 409, "an issuer for CI gets no sessions");

    let get =
        |token: &str| Call::get("/api").header(http::header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
    let now = base::clock::now().as_second();
    for (claims, expected, words) in [
        (json!({}), 200, "versions"),
        (json!({"groups": ["system:masters"]}), 401, "system:masters"),
        (json!({"sub": "system:node:a"}), 401, "system:"),
        (json!({"exp": now - 60}), 401, "clock"),
        (json!({"nbf": now + 500}), 401, "clock"),
    ] {
        let (status, body) = send(&stranger, get(&provider.token("1", &claims)));
        assert!(status == expected && body.contains(words), "{claims}: {body}");
    }
    let burst = |calls: Vec<Call>| {
        stranger.reconnect();
        let master = &stranger.endpoints().addresses()[0];
        let sending = calls.into_iter().map(|call| stranger.request_to(master, call.deadline(testkit::PATIENCE)));
        let responses = provider.runtime.block_on(futures::future::join_all(sending));
        responses.into_iter().map(|response| response.unwrap().status.as_u16()).collect::<Vec<_>>()
    };
    provider.answers("/keys", provider.keys());
    assert_eq!(burst((2..52).map(|id| get(&provider.token(&id.to_string(), &json!({})))).collect()), [401; 50]);
    assert_eq!(provider.script.lock().unwrap()["/keys"].1, 1, "unknown key IDs share a fetch");

    // This provider ignores PKCE, and redeems a code any number of times.
    admin.does(&format!("{apply} --login-client web"), "barque login https://");
    let (verifier, code, own) = (Verifier::new([7; 32]), "the-authorization-code", loopback_uri(8000));
    let redeem = |uri: &str| {
        let grant = Grant::Code { code: code.into(), verifier: verifier.clone(), redirect_uri: uri.into() };
        Call::new(Method::POST, LOGIN).json(&json!(grant))
    };
    let with = |claims: Value| json!({"id_token": provider.token("1", &claims)});
    let (nonce, own) = (verifier.nonce(), own.as_str());
    for (answer, uri, expected, words) in [
        (with(json!({"nonce": nonce})), "https://other.test/callback", 400, "redirect URI"),
        (with(json!({"nonce": "other"})), own, 401, "nonce"),
        (with(json!({})), own, 401, "nonce"),
        (with(json!({"nonce": nonce, "aud": "ci"})), own, 401, "another issuer or client"),
        (json!({"access_token": "x"}), own, 424, "no ID token"),
        (json!({"error": "invalid_grant", "error_description": format!("bad {code}")}), own, 401, "bad [code]"),
        (with(json!({"nonce": nonce})), own, 200, "barque.session."),
        (with(json!({"nonce": nonce})), own, 401, "already used"),
    ] {
        provider.answers("/token", answer);
        let (status, body) = send(&stranger, redeem(uri));
        assert!(status == expected && body.contains(words), "{words}: {body}");
    }

    // Beyond the limit, a login ends the user's oldest session.
    provider.answers("/token", with(json!({"nonce": nonce})));
    for code in (0..32).map(|number| number.to_string()) {
        let grant = Grant::Code { code, verifier: verifier.clone(), redirect_uri: own.into() };
        assert_eq!(send(&stranger, Call::new(Method::POST, LOGIN).json(&json!(grant))).0, 200);
    }
    let listed: Value = serde_json::from_str(&admin.tries("barque access -o json").unwrap()).unwrap();
    assert_eq!(listed["credentials"].as_array().unwrap().iter().filter(|one| one["user"] == "carol").count(), 32);

    // A flood while the provider hangs.
    provider.answers("/token", "");
    let requests = || provider.script.lock().unwrap()["/token"].1;
    let statuses = std::thread::scope(|scope| {
        let flood = scope.spawn(|| burst(vec![redeem(own); 200]));
        testkit::until("a waiting login", || requests() > 0);
        admin.does("barque access", "carol");
        flood.join().unwrap()
    });
    assert!(requests() <= 64 && statuses.iter().all(|status| [424, 429].contains(status)), "{statuses:?}");
    assert!(burst(vec![Call::new(Method::POST, LOGIN); 200]).contains(&429), "requests that do not wait count too");
    assert_nowhere(&cluster, code);

    admin.does(&format!("barque auth oidc --issuer {url} --client-id web --required-claim hd=example.com"), "accepts");
    assert!(!admin.does("barque access", "admin").contains("carol"), "a new rule ends the sessions");
    admin.does(&format!("barque auth oidc --issuer {url} --client-id next --username-claim sub"), "accepts");
    admin.write("token", provider.token("1", &json!({"aud": "ci", "hd": "example.com"})));
    admin.does("barque auth check < token", "User    carol");
}

#[test]
fn administrator_who_is_revoked_during_discovery_changes_nothing() {
    let (cluster, provider) = (cluster(1, 0), Provider::start().unwrap());
    provider.serves_discovery();
    provider.answers("/keys", provider.keys());
    let admin = Person::administrator(&cluster);
    let eve = Person::with(&admin.tries("barque kubeconfig --user eve --role cluster-admin").unwrap());
    eve.write("ca.pem", &provider.ca);
    let line = format!("barque auth oidc --issuer {} --client-id web --ca-file ca.pem", provider.url);
    std::thread::scope(|scope| {
        let _closed = provider.gate.blocking_lock();
        scope.spawn(|| eve.is_refused(&line, "was revoked"));
        testkit::until("the discovery", || provider.script.lock().unwrap()[DISCOVERY].1 > 0);
        admin.does("barque revoke user/eve", "Revoked");
    });
    admin.does("barque auth show", "OIDC is off");
}

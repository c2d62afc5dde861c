//! The fuzz target for headers: a request's accepted formats, credentials, impersonation and upgrade, and the redirects
//! of servers behind the API.

use std::net::{IpAddr, Ipv4Addr};

use apiserver::decoders::{self, Bearer, Form};
use http::header::{ACCEPT, AUTHORIZATION, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue};

pub const HEADERS: &[&[u8]] = &[
    b"accept: application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
    b"accept: application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1;q=0.5, application/*;q=0.4\naccept: text/html",
    b"accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;q=0.9",
    b"accept: application/com.github.proto-openapi.spec.v2@v1.0+protobuf;q=0.9,application/json;q=0.5",
    b"impersonate-user: system:serviceaccount:a:b\nimpersonate-group: g\nimpersonate-uid: 1\nimpersonate-extra-a.b%2fc: d\nx-remote-user: e",
    b"authorization: Bearer a\nconnection: keep-alive, Upgrade\nupgrade: websocket\nsec-websocket-protocol: v5.channel.k8s.io\ncontent-length: 0",
    b"connection: upgrade, accept\nupgrade: SPDY/3.1\nx-stream-protocol-version: v4.channel.k8s.io\ncontent-type: application/yaml; charset=utf-8",
    // The token is `a.b.c`.
    b"sec-websocket-protocol: base64url.bearer.authorization.k8s.io.YS5iLmM, v5.channel.k8s.io\nx-forwarded-for: 10.0.0.1, ::1\nx-real-ip: 127.0.0.1",
    b"location: http://10.1.0.5:80/login?next=%2F",
];

/// Who is connected.
const CONNECTED: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// A server behind the API, and where clients find it.
const BEHIND: (&str, &str) = ("10.1.0.5:80", "/api/v1/namespaces/a/pods/b/proxy");

/// A header on each line; what no server would take for one is left out.
fn read(data: &[u8]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in data.split(|byte| *byte == b'\n') {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
        let (name, value) = (&line[..colon], line[colon + 1..].trim_ascii());
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value)) {
            // There may be more of them than a server takes.
            let _ = headers.try_append(name, value);
        }
    }
    headers
}

/// Whether headers say who asks, as only the API may say to others.
fn name_somebody(headers: &HeaderMap) -> bool {
    headers.keys().map(HeaderName::as_str).any(|name| name.starts_with("impersonate-") || name.starts_with("x-remote-"))
}

/// What clients accept, who they are and whom they act as, what their connections become: what a client says about who asks
/// reaches nobody behind the API, and no token stays where it was.
pub fn headers(data: &[u8]) {
    let mut headers = read(data);
    accepted(&headers);
    relocated(&headers);
    let _ = (decoders::becomes(&headers), decoders::encoding(&headers));
    let addresses = decoders::addresses(&headers, CONNECTED);
    assert_eq!(addresses.last(), Some(&CONNECTED), "whatever others say, who is connected is named last");
    let passed = decoders::passed(&headers);
    assert!(!name_somebody(&passed) && !passed.contains_key(AUTHORIZATION), "{passed:?}");
    if let Ok(wanted) = decoders::impersonated(&mut headers) {
        assert!(!name_somebody(&headers), "{headers:?}");
        assert!(wanted.is_none_or(|wanted| !wanted.user.is_empty()), "somebody acts as nobody");
    }
    // One that was refused is gone, too.
    let _ = Bearer::take(&mut headers);
    assert!(matches!(Bearer::take(&mut headers), Ok(None)), "there is still a token in {headers:?}");
}

/// A client that accepts plain JSON among other formats gets an answer.
fn accepted(headers: &HeaderMap) {
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    assert!(decoders::discovery("/api", accept, &[], &[]).is_some(), "discovery has a form for {accept:?}");
    let among_others = format!("{},application/json", accept.unwrap_or_default());
    assert!(decoders::openapi(&among_others).is_some(), "{among_others}");
    match decoders::form(headers) {
        Ok(Form::Object) => {}
        Ok(Form::Table(version) | Form::Metadata(version)) => assert!(matches!(version, "v1" | "v1beta1"), "{version}"),
        Err(status) => assert_eq!(status.code, 406),
    }
    let mut content = headers.clone();
    if content.try_append(ACCEPT, HeaderValue::from_static("application/json")).is_ok() {
        assert!(decoders::form(&content).is_ok(), "{content:?}");
    }
}

/// Whom a server behind the API sends to another of its pages finds it behind the API, and is sent there once.
fn relocated(headers: &HeaderMap) {
    let (host, prefix) = BEHIND;
    let links = decoders::Links { prefix: prefix.into(), servers: vec![host.into()], requested_host: None };
    let moved = |location: &str| links.rewrite_url(location);
    if let Some(location) = headers.get(LOCATION).and_then(|value| value.to_str().ok()).and_then(moved) {
        assert!(location.strip_prefix(prefix).is_some_and(|path| path.starts_with('/')), "{location}");
        assert_eq!(moved(&location), None);
    }
}

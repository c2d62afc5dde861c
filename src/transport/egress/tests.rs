//! Connections and requests through proxies on loopback.

use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use http::header::PROXY_AUTHORIZATION;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use identity::{Authority, ReloadableCert, handshake, tls};
use testkit::{Admits, CompanyProxy, PATIENCE};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::route::{self, Route};
use crate::{Error, HttpClient, Limits, Protocol, Proxy, Target, connect};

const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// Nothing listens at this address, so a server is reached under it only through a proxy.
const BEHIND_PROXY: &str = "127.0.0.2";

/// A server on 127.0.0.1 that answers with its status and the URI of the request.
struct Server {
    scheme: &'static str,
    port: u16,
    ca: String,
}

impl Server {
    async fn start(scheme: &'static str, status: StatusCode) -> Self {
        let authority = Authority::generate("test").unwrap();
        let own = authority.api_serving(1, &[BEHIND_PROXY.to_owned()]).unwrap();
        let config = tls::api_server(&authority.clients().unwrap(), ReloadableCert::new(own).unwrap()).unwrap();
        let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if scheme == "http" {
                    tokio::spawn(answer(stream, status));
                } else if let Ok((stream, _)) = handshake::accept(config.clone(), stream).await {
                    tokio::spawn(answer(stream, status));
                }
            }
        });
        Self { scheme, port, ca: authority.serving().unwrap().into() }
    }

    async fn get(&self, host: &str, routes: &[Route]) -> Result<Response<Bytes>, Error> {
        let limits = Limits { connect_deadline: PATIENCE, deadline: PATIENCE, response_bytes_max: 100 };
        let client = HttpClient::new(Some(self.ca.clone()), limits);
        let request = Request::get(format!("{}://{host}:{}/a?b", self.scheme, self.port)).body(Bytes::new()).unwrap();
        let target = client.target(request.uri()).await.unwrap();
        client.send_by(routes.to_vec(), &target, request).await
    }
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, status: StatusCode) {
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        assert!(!request.headers().contains_key(PROXY_AUTHORIZATION), "the proxy's password reached the server");
        let body = Full::new(Bytes::from(request.uri().to_string()));
        std::future::ready(Ok::<_, !>(Response::builder().status(status).body(body).unwrap()))
    });
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

fn through(url: &str) -> Route {
    Proxy::parse("HTTPS_PROXY", url).map_or_else(Route::InvalidProxy, Route::Proxy)
}

#[tokio::test]
async fn requests_pass_http_and_socks_proxies_with_credentials() {
    let proxy = CompanyProxy::start(LOOPBACK, Admits::Authenticated);
    for (server_scheme, proxy_scheme, method) in [
        ("https", "http", "CONNECT"),
        ("http", "http", "GET"),
        ("https", "socks5", "SOCKS"),
        ("http", "socks5", "SOCKS"),
    ] {
        let server = Server::start(server_scheme, StatusCode::OK).await;
        let response = server.get(BEHIND_PROXY, &[through(&proxy.url(proxy_scheme))]).await.unwrap();
        assert_eq!(response.body(), "/a?b");
        assert_eq!(proxy.take_requests(), [format!("{method} {BEHIND_PROXY}:{}", server.port)]);
    }
}

#[tokio::test]
async fn https_proxy_is_verified() {
    let plain = CompanyProxy::start(LOOPBACK, Admits::Authenticated).address();
    let authority = Authority::generate("proxy").unwrap();
    let own = ReloadableCert::new(authority.api_serving(1, &[]).unwrap()).unwrap();
    let config = tls::api_server(&authority.clients().unwrap(), own).unwrap();
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let url = format!("https://{}@{}", CompanyProxy::CREDENTIALS, listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            if let Ok((client, _)) = handshake::accept(config.clone(), client).await {
                tokio::spawn(base::relay(client, TcpStream::connect(plain).await.unwrap()));
            }
        }
    });
    let server = Server::start("https", StatusCode::OK).await;
    let message = server.get(BEHIND_PROXY, &[through(&url)]).await.unwrap_err().to_string();
    assert!(message.contains("unknown CA has signed its certificate; add the proxy's CA"), "{message}");
    let trusted = Proxy::parse("proxy-url", &url).unwrap().trusting(authority.serving().unwrap().pem());
    assert_eq!(server.get(BEHIND_PROXY, &[Route::Proxy(trusted)]).await.unwrap().status(), 200);
}

#[tokio::test]
async fn failed_proxy_is_bypassed_or_named_with_its_remedy() {
    let guarded = CompanyProxy::start(LOOPBACK, Admits::Authenticated).address();
    let closed = CompanyProxy::start(LOOPBACK, Admits::Nothing);
    // A port that is bound but does not listen refuses connections.
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.bind((LOOPBACK, 0).into()).unwrap();
    let dead = reserved.local_addr().unwrap();
    let names_dead = format!("proxy http://{dead} of HTTPS_PROXY");
    for (scheme, url, words) in [
        ("https", format!("http://me:proxy-secret@{dead}"), names_dead.as_str()),
        ("https", "ftp://me:proxy-secret@127.0.0.1".to_owned(), "HTTPS_PROXY is not the URL of a proxy"),
        ("https", format!("http://me:proxy-secret@{guarded}"), "407 Proxy Authentication Required; put a valid"),
        ("http", format!("http://me:proxy-secret@{guarded}"), "407 Proxy Authentication Required; put a valid"),
        ("https", format!("socks5://me:proxy-secret@{guarded}"), "SOCKS authentication failed; put a valid"),
        ("https", closed.url("http"), "refused the CONNECT request; check"),
        ("http", closed.url("http"), "403 Forbidden; check"),
    ] {
        let server = Server::start(scheme, StatusCode::OK).await;
        let routes = [through(&url), Route::Direct];
        assert_eq!(server.get("127.0.0.1", &routes).await.unwrap().status(), 200, "{url}");
        let message = server.get(BEHIND_PROXY, &routes).await.unwrap_err().to_string();
        assert!(message.contains(words) && message.contains("without the proxy: Connection refused"), "{message}");
        assert!(!message.contains("proxy-secret"), "{message}");
    }
}

#[tokio::test]
async fn certificate_of_an_unknown_ca_behind_a_proxy_suggests_inspection() {
    let proxy = CompanyProxy::start(LOOPBACK, Admits::All);
    let mut server = Server::start("https", StatusCode::OK).await;
    server.ca = Authority::generate("another").unwrap().serving().unwrap().into();
    let error = server.get(BEHIND_PROXY, &[through(&proxy.url("http")), Route::Direct]).await.unwrap_err();
    assert!(error.is_unknown_authority() && error.to_string().contains("if the proxy inspects TLS"), "{error}");
}

#[tokio::test]
async fn refusal_through_a_tunnel_stands_unless_the_server_answers_directly() {
    // The proxy leads to a server that refuses, as one that inspects TLS does for a blocked site.
    let refusing = Server::start("https", StatusCode::FORBIDDEN).await;
    let proxy = CompanyProxy::start(LOOPBACK, Admits::All);
    let routes = [through(&proxy.url("http")), Route::Direct];
    assert_eq!(refusing.get(BEHIND_PROXY, &routes).await.unwrap().status(), 403);

    let mut serving = Server::start("https", StatusCode::OK).await;
    let direct = TcpListener::bind((BEHIND_PROXY, refusing.port)).await.unwrap();
    let port = std::mem::replace(&mut serving.port, refusing.port);
    tokio::spawn(async move {
        let (client, _) = direct.accept().await.unwrap();
        base::relay(client, TcpStream::connect((LOOPBACK, port)).await.unwrap()).await;
    });
    serving.ca += &refusing.ca;
    assert_eq!(serving.get(BEHIND_PROXY, &routes).await.unwrap().status(), 200);
}

#[tokio::test]
async fn silent_proxy_delays_only_the_first_connection() {
    let silent = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let server = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let address = server.local_addr().unwrap();
    let target = Target { host: LOOPBACK.to_string(), port: address.port(), protocol: Protocol::Tcp };
    let mut routes = vec![through(&silent.local_addr().unwrap().to_string()), Route::Direct];
    // The proxy's own deadline never ends this wait.
    let racing = connect::race(&target, routes.clone(), Duration::from_hours(1));
    let stream = tokio::time::timeout(PATIENCE, racing).await.unwrap().unwrap();
    assert_eq!(stream.socket().peer_addr().unwrap(), address);
    route::prefer_recent_fallback(&target, &mut routes);
    assert_eq!(routes[0], Route::Direct);
}

//! The authorization code flow, with a redirect to this computer (RFC 8252).

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use access_model::login::{LOOPBACK_PORTS, Outcome, Provider, Verifier, loopback_uri};
use client::Client;
use explain::text::printable;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};

use crate::Error;
use crate::access::request::redeem;

/// Browsers open connections that they never use.
const CONNECTIONS_MAX: usize = 32;
const READ_DEADLINE: Duration = Duration::from_secs(30);

pub async fn run(client: &Client, provider: &Provider) -> Result<Outcome, Error> {
    let (listener, redirect_uri) = listen().await?;
    let verifier = Verifier::new(base::random::bytes());
    let url = verifier.authorization_url(provider, &redirect_uri);
    eprintln!("Log in with a browser on this computer; without one, use --device:\n  {}", printable(&url));
    open(&url);
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                let (stream, _) = accepted.map_err(|error| Error::Access(format!("failed to accept the browser: {error}")))?;
                connections.push(Box::pin(serve(stream, client, &verifier, &redirect_uri)));
            }
            Some(served) = connections.next() => if let Some(outcome) = served {
                return outcome;
            },
        }
    }
}

async fn listen() -> Result<(TcpListener, String), Error> {
    for port in LOOPBACK_PORTS {
        // A browser would prefer a program that listens on ::1.
        let on_ipv6 = TcpListener::bind((std::net::Ipv6Addr::LOCALHOST, port)).await.err().map(|error| error.kind());
        if on_ipv6 != Some(std::io::ErrorKind::AddrInUse)
            && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await
        {
            return Ok((listener, loopback_uri(port)));
        }
    }
    Err(Error::Access(format!("the ports {LOOPBACK_PORTS:?} of localhost are in use: free one, or use --device")))
}

/// Starts a browser, if there is one. The URL was printed in any case.
fn open(url: &str) {
    let browser = std::env::var_os("BROWSER").filter(|name| !name.is_empty()).unwrap_or_else(|| "xdg-open".into());
    if url.starts_with("https://") {
        let _ = Command::new(browser).arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    }
}

/// Answers one request. Returns the result of the login, if it was the provider's redirect.
async fn serve(stream: TcpStream, client: &Client, verifier: &Verifier, uri: &str) -> Option<Result<Outcome, Error>> {
    let result = OnceLock::new();
    let answer = async |query: String| {
        let outcome = match verifier.grant(&query, uri) {
            None => return text(StatusCode::BAD_REQUEST, "This request does not belong to the running login.".into()),
            Some(Ok(grant)) => redeem(client, &grant).await,
            Some(Err(reason)) => Err(Error::Access(printable(&reason))),
        };
        match result.get_or_init(|| outcome) {
            Ok(_) => text(StatusCode::OK, "You are logged in to Barque. You can close this tab.".into()),
            Err(error) => text(StatusCode::FORBIDDEN, format!("The login has failed: {error}")),
        }
    };
    let service = service_fn(|request: Request<Incoming>| {
        let answering = answer(request.uri().query().unwrap_or_default().to_owned());
        async { Ok::<_, Infallible>(answering.await) }
    });
    let mut builder = http1::Builder::new();
    // The login completes even if the tab is closed.
    builder.timer(TokioTimer::new()).header_read_timeout(READ_DEADLINE).keep_alive(false).half_close(true);
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
    result.into_inner()
}

fn text(status: StatusCode, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

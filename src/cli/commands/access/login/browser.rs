//! The login with a browser on this computer: OAuth's authorization code flow with a loopback redirect (RFC 8252).
//!
//! [`run`] listens on localhost, and opens the provider's login page. The provider redirects the browser to that
//! listener with a code, which this file passes to a master in exchange for a session.
//!
//! After a revocation, the master refuses a login for which the provider has not asked for the password. The listener
//! then sends the browser back to the provider once, with a request to ask for it.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::OnceLock;
use std::time::Duration;

use access_model::login::{LOOPBACK_PORTS, Outcome, Prompt, Provider, Verifier, loopback_uri};
use client::Client;
use explain::text::printable;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{CONTENT_TYPE, LOCATION, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};

use crate::Error;
use crate::access::request::{needs_reauthentication, redeem};

/// The listener serves several connections at once, because browsers open some that they never use.
const CONNECTIONS_MAX: usize = 32;
const READ_DEADLINE: Duration = Duration::from_secs(30);

/// A login that waits for the provider's redirect.
struct Login<'a> {
    client: &'a Client,
    provider: &'a Provider,
    redirect_uri: String,
    /// The PKCE code verifier of the first attempt. The attempt's OAuth `state` is derived from it.
    first: Verifier,
    /// The verifier of the second attempt, which asks for the password.
    second: Verifier,
}

/// The way in which the person gets to the provider's login page.
#[derive(Clone, Copy)]
pub enum Launch {
    OpenBrowser,
    PrintLinkOnly,
}

/// Prints the login URL, and waits until a redirect from the provider ends the login.
pub async fn run(client: &Client, provider: &Provider, prompt: Prompt, launch: Launch) -> Result<Outcome, Error> {
    let (listener, redirect_uri) = listen().await?;
    let first = Verifier::new(base::random::bytes());
    let second = Verifier::new(base::random::bytes());
    let login = Login { client, provider, redirect_uri, first, second };

    let url = login.first.authorization_url(provider, &login.redirect_uri, prompt);
    eprintln!("Log in with a browser on this computer; without one, use --device:\n  {}", printable(&url));
    match launch {
        Launch::OpenBrowser => super::launcher::open(&url),
        Launch::PrintLinkOnly => eprintln!(
            "No browser was opened, because the last login was not completed. Open the link, or run `barque login`."
        ),
    }

    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                let (stream, _) = accepted.map_err(|error| Error::Access(format!("failed to accept the browser: {error}")))?;
                connections.push(Box::pin(serve(stream, &login)));
            }
            Some(served) = connections.next() => if let Some(outcome) = served {
                return outcome;
            },
        }
    }
}

/// Listens on the first free one of the ports that the provider allows. Returns the listener and its redirect URI.
async fn listen() -> Result<(TcpListener, String), Error> {
    for port in LOOPBACK_PORTS {
        // If another program listens on ::1, a browser would send the code for `localhost` to that program.
        let is_taken_on_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, port))
            .await
            .is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        if !is_taken_on_ipv6 && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
            return Ok((listener, loopback_uri(port)));
        }
    }
    Err(Error::Access(format!("the ports {LOOPBACK_PORTS:?} of localhost are in use: free one, or use --device")))
}

/// Serves one connection, which carries one request. Returns the result of the login if that request has ended it.
async fn serve(stream: TcpStream, login: &Login<'_>) -> Option<Result<Outcome, Error>> {
    let result = OnceLock::new();
    let service = service_fn(|request: Request<Incoming>| {
        let query = request.uri().query().unwrap_or_default().to_owned();
        let response = answer_redirect(login, query, &result);
        async { Ok::<_, !>(response.await) }
    });
    let mut builder = http1::Builder::new();
    // With `half_close`, the login completes even if the tab is closed.
    builder.timer(TokioTimer::new()).header_read_timeout(READ_DEADLINE).keep_alive(false).half_close(true);
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
    result.into_inner()
}

/// Has a master exchange the code in the query of a redirect for a session, and returns the page for the browser. Sets
/// `result` if the login is over.
async fn answer_redirect(
    login: &Login<'_>,
    query: String,
    result: &OnceLock<Result<Outcome, Error>>,
) -> Response<String> {
    // `grant` extracts the code. It returns `None` if the `state` in the query is not that of the verifier's attempt.
    let first_attempt_grant = login.first.grant(&query, &login.redirect_uri);
    let is_first_attempt = first_attempt_grant.is_some();
    let outcome = match first_attempt_grant.or_else(|| login.second.grant(&query, &login.redirect_uri)) {
        Some(Ok(grant)) => redeem(login.client, &grant).await,
        Some(Err(reason)) => Err(Error::Access(printable(&reason))),
        None => return text(StatusCode::BAD_REQUEST, "This request does not belong to the running login.".into()),
    };

    if is_first_attempt && needs_reauthentication(&outcome) {
        let url = login.second.authorization_url(login.provider, &login.redirect_uri, Prompt::Reauthenticate);
        eprintln!("After a revocation, you must authenticate again. The browser continues at:\n  {}", printable(&url));
        return redirect(&url);
    }
    match result.get_or_init(|| outcome) {
        Ok(_) => text(StatusCode::OK, "You are logged in to Barque. You can close this tab.".into()),
        Err(error) => text(StatusCode::FORBIDDEN, format!("The login has failed: {error}")),
    }
}

fn redirect(url: &str) -> Response<String> {
    let mut response = text(StatusCode::SEE_OTHER, format!("Continue at {url}"));
    if let Ok(location) = HeaderValue::from_str(url) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

fn text(status: StatusCode, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

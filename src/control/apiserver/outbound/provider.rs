//! Requests to OIDC providers: only by HTTPS, without redirects, and within limits of time and size.

use std::time::Duration;

use access_model::IssuerDocuments;
use bytes::Bytes;
use http::header::{ACCEPT, USER_AGENT};
use http::{Request, Response, Uri, request};
use oidc::{Discovery, Issuer, KeySet};
use tokio::time::Instant;

use super::{Backend, IfUnresolved, Outbound};

/// How long a provider may take to answer.
const DEADLINE: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// Fetches and checks an issuer's discovery document and keys.
///
/// # Errors
/// What has failed, with the URL.
pub async fn documents(outbound: &Outbound, issuer: &Issuer) -> Result<IssuerDocuments, String> {
    let discovery = Discovery::parse(&get(outbound, issuer, &issuer.discovery_url()).await?, issuer.url())?;
    let keys = get(outbound, issuer, &discovery.jwks_uri).await?;
    KeySet::parse(&keys)?;
    let keys = String::from_utf8_lossy(&keys).into_owned();
    Ok(IssuerDocuments { issuer: issuer.url().to_owned(), discovery: serde_json::json!(discovery), keys })
}

async fn get(outbound: &Outbound, issuer: &Issuer, url: &str) -> Result<Bytes, String> {
    match send(outbound, issuer, url, Request::builder(), Bytes::new()).await? {
        response if response.status() == 200 => Ok(response.into_body()),
        response => Err(format!("Get {url:?}: the provider answered {}", response.status())),
    }
}

/// Sends a request to a URL of an issuer.
///
/// # Errors
/// Why there is no response.
pub async fn send(
    outbound: &Outbound,
    issuer: &Issuer,
    url: &str,
    request: request::Builder,
    body: Bytes,
) -> Result<Response<Bytes>, String> {
    let uri: Uri = url.parse().map_err(|error| format!("invalid URL {url:?}: {error}"))?;
    let authorities = issuer.certificate_authority().map(str::to_owned);
    let tls = base::blocking(move || identity::tls::internet_client(authorities.as_deref())).await?;
    let request = request.uri(uri.path_and_query().map_or("/", |path| path.as_str()));
    let request = request.header(ACCEPT, "application/json").header(USER_AGENT, "barque");
    let request = request.body(body).map_err(|error| error.to_string())?;
    let (backend, deadline) = (Backend::Url(uri), Instant::now() + DEADLINE);
    outbound.call(&backend, tls, IfUnresolved::Warn, request, RESPONSE_BYTES_MAX, deadline).await.map_err(|fault| {
        match fault.to_string() {
            reason if reason.contains(identity::handshake::UNKNOWN_AUTHORITY) => {
                format!("an unknown CA has signed the certificate of {url}: set --ca-file or certificateAuthority")
            }
            reason => reason,
        }
    })
}

//! TLS configurations, one for each kind of connection in a cluster.
//!
//! All of them name their cryptography explicitly, take certificates through [`ReloadableCert`], and keep no sessions:
//! a resumed session would outlive the certificate that it was opened with.

use crate::ca_bundle::{CaBundle, parse_chain};
pub use crate::cryptography::provider;
use crate::trust::{ReloadableTrust, Trust};
use crate::verify::{AcceptedServers, CallerVerifier, ServerVerifier, TrustAnchor};
use crate::{Error, ReloadableCert, system_authorities};
use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::sync::Arc;

/// The protocols offered where HTTP/2 and HTTP/1.1 are both spoken, the preferred one first.
const ALPN_HTTP: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The TLS configuration of a server, and whom it trusts.
#[derive(Debug)]
pub struct ServerTls {
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) trust: Arc<ReloadableTrust>,
}

impl ServerTls {
    /// The same for a server that does not speak HTTP/2.
    pub fn with_http_1_only(&self) -> Arc<Self> {
        let mut config = ServerConfig::clone(&self.config);
        config.alpn_protocols = vec![ALPN_HTTP[1].to_vec()];
        Arc::new(Self { config: Arc::new(config), trust: Arc::clone(&self.trust) })
    }
}

/// For a master's peer port: the caller must show a certificate of the `peers` authority.
///
/// # Errors
/// [`Error::Tls`] or [`Error::Certificate`] when the parts cannot be used.
pub fn peer_server(peers: &impl Trust, own: Arc<ReloadableCert>) -> Result<Arc<ServerTls>, Error> {
    server(caller_verifier(peers, true, false)?, own, &[])
}

/// For calling another master's peer port. Verify it under [`crate::names::peer_server_name`].
///
/// # Errors
/// As [`peer_server`].
pub fn peer_client(peers: &impl Trust, own: Arc<ReloadableCert>) -> Result<Arc<ClientConfig>, Error> {
    client_of(AcceptedServers::Members(peers.reloadable()?), Some(own), &[])
}

/// For a master's API port: client certificates are optional, and must be of the `clients` authority. Offers HTTP/2 and
/// HTTP/1.1.
///
/// # Errors
/// As [`peer_server`].
pub fn api_server(clients: &impl Trust, own: Arc<ReloadableCert>) -> Result<Arc<ServerTls>, Error> {
    server(caller_verifier(clients, false, false)?, own, &ALPN_HTTP)
}

/// For calling the API: accepts any master whose certificate is of the `serving` authority, under
/// whatever name or address it is reached. Prefers HTTP/2.
///
/// # Errors
/// As [`peer_server`].
pub fn api_client(serving: &impl Trust, own: Option<Arc<ReloadableCert>>) -> Result<Arc<ClientConfig>, Error> {
    client_of(AcceptedServers::Masters(TrustAnchor::Authorities(serving.reloadable()?)), own, &ALPN_HTTP)
}

/// For an agent's own port: a client certificate is optional, and must be of the `clients` authority, for a master or a
/// node. The agent's server restricts nodes to sending volumes, and callers without a certificate to metrics.
/// Offers HTTP/2 and HTTP/1.1.
///
/// # Errors
/// As [`peer_server`].
pub fn agent_server(clients: &impl Trust, own: Arc<ReloadableCert>) -> Result<Arc<ServerTls>, Error> {
    server(caller_verifier(clients, false, true)?, own, &ALPN_HTTP)
}

/// For a master or an agent that calls an agent. Verify it under [`crate::names::agent_server_name`]. Speaks
/// HTTP/1.1, which connections that are upgraded (exec, attach, port-forward) need.
///
/// # Errors
/// As [`peer_server`].
pub fn agent_client(serving: &impl Trust, own: Arc<ReloadableCert>) -> Result<Arc<ClientConfig>, Error> {
    client_of(AcceptedServers::Members(serving.reloadable()?), Some(own), &ALPN_HTTP[1..])
}

/// For joining, when only the SHA-256 of the `serving` authority's certificate (64 hex digits) is
/// known: accepts exactly the masters whose authority has it. Prefers HTTP/2.
///
/// # Errors
/// [`Error::TokenMalformed`] when `authority_hash` is not a SHA-256.
pub fn pinned_client(authority_hash: &str) -> Result<Arc<ClientConfig>, Error> {
    let hash = parse_hash(authority_hash).ok_or(Error::TokenMalformed("its hash is not 64 hex digits"))?;
    client_of(AcceptedServers::Masters(TrustAnchor::Pinned(hash)), None, &ALPN_HTTP)
}

/// For calling a server outside of the cluster: a webhook, an aggregated API server. It must show a certificate for the
/// name under which it is called, of an authority in `trust`, or one that is in `trust` itself; without `trust` every
/// server is accepted. `own` is the caller's certificate. Speaks HTTP/1.1, which connections that are upgraded need.
///
/// # Errors
/// As [`peer_server`].
pub fn external_client(trust: Option<&CaBundle>, own: Option<Arc<ReloadableCert>>) -> Result<Arc<ClientConfig>, Error> {
    let accepted = match trust {
        Some(trust) => AcceptedServers::Named { roots: trust.roots()?, listed: trust.certificates()? },
        None => AcceptedServers::Any,
    };
    client_of(accepted, own, &ALPN_HTTP[1..])
}

/// As [`external_client`], with the authorities in `pem`, or else with those of the operating system.
///
/// # Errors
/// Why there are no usable authorities.
pub fn internet_client(pem: Option<&str>) -> Result<Arc<ClientConfig>, String> {
    let Some(pem) = pem else { return system_client(None) };
    let config = CaBundle::from_pem(pem).and_then(|trust| external_client(Some(&trust), None));
    config.map_err(|error| format!("invalid CA certificates: {error}"))
}

/// As [`external_client`], with the authorities of the operating system, of `SSL_CERT_FILE` and `SSL_CERT_DIR`, and
/// those in `more` (PEM). Blocks.
///
/// # Errors
/// Why there are no usable authorities.
pub fn system_client(more: Option<&str>) -> Result<Arc<ClientConfig>, String> {
    let invalid = |error: Error| format!("invalid CA certificates: {error}");
    let mut listed = system_authorities::load();
    if let Some(pem) = more {
        listed.extend(parse_chain(pem).map_err(invalid)?);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());
    if roots.is_empty() {
        return Err("the package ca-certificates is not installed".to_owned());
    }
    client_of(AcceptedServers::Named { roots, listed }, None, &ALPN_HTTP[1..]).map_err(invalid)
}

/// For probes: accepts any server, as `insecure-skip-tls-verify` does. Never send a credential, a token or data over
/// it, and use nothing of an answer but that there is one.
///
/// # Errors
/// [`Error::Tls`] when the parts cannot be used.
pub fn insecure_client() -> Result<Arc<ClientConfig>, Error> {
    client_of(AcceptedServers::Any, None, &ALPN_HTTP)
}

fn server(verifier: CallerVerifier, own: Arc<ReloadableCert>, protocols: &[&[u8]]) -> Result<Arc<ServerTls>, Error> {
    let trust = Arc::clone(&verifier.trust);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(Error::tls)?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(own);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(Arc::new(ServerTls { config: Arc::new(config), trust }))
}

fn caller_verifier(trust: &impl Trust, mandatory: bool, members_only: bool) -> Result<CallerVerifier, Error> {
    Ok(CallerVerifier { trust: trust.reloadable()?, mandatory, members_only, provider: provider() })
}

fn client_builder() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, Error> {
    ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(Error::tls)
}

fn client_of(
    accepted: AcceptedServers,
    own: Option<Arc<ReloadableCert>>,
    protocols: &[&[u8]],
) -> Result<Arc<ClientConfig>, Error> {
    let verifier = Arc::new(ServerVerifier { accepted, provider: provider() });
    let builder = client_builder()?.dangerous().with_custom_certificate_verifier(verifier);
    Ok(finish_client(
        match own {
            Some(own) => builder.with_client_cert_resolver(own),
            None => builder.with_no_client_auth(),
        },
        protocols,
    ))
}

fn finish_client(mut config: ClientConfig, protocols: &[&[u8]]) -> Arc<ClientConfig> {
    config.resumption = Resumption::disabled();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config)
}

fn parse_hash(text: &str) -> Option<[u8; 32]> {
    if text.len() != 64 || !text.is_ascii() {
        return None;
    }
    let mut hash = [0; 32];
    for (byte, digits) in hash.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
        *byte = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
    }
    Some(hash)
}

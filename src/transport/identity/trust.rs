//! Authorities that can be replaced while the TLS configurations that trust them stay in use.

use crate::ca_bundle::{issuer_key, own_key};
use crate::cryptography::provider;
use crate::{CaBundle, Error};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use std::sync::Arc;
use tokio::sync::watch;

/// What a TLS configuration trusts: authorities for good, or some that can be replaced.
pub trait Trust {
    /// The authorities in a form that can be replaced.
    ///
    /// # Errors
    /// [`Error::Certificate`] or [`Error::Tls`] when they cannot be used.
    fn reloadable(&self) -> Result<Arc<ReloadableTrust>, Error>;
}

impl Trust for CaBundle {
    fn reloadable(&self) -> Result<Arc<ReloadableTrust>, Error> {
        ReloadableTrust::new(self)
    }
}

impl Trust for Arc<ReloadableTrust> {
    fn reloadable(&self) -> Result<Arc<ReloadableTrust>, Error> {
        Ok(Arc::clone(self))
    }
}

/// Authorities that new handshakes trust. A connection ends when the authority that issued its client's certificate is
/// no longer among them.
#[derive(Debug)]
pub struct ReloadableTrust {
    current: watch::Sender<Arc<Trusted>>,
}

/// The authorities as rustls takes them.
#[derive(Debug)]
pub(crate) struct Trusted {
    pub(crate) roots: RootCertStore,
    authorities: CaBundle,
    /// Their subject key identifiers.
    keys: Vec<Vec<u8>>,
    /// Those of the authorities in use.
    in_use: Vec<Vec<u8>>,
    pub(crate) callers: Arc<dyn ClientCertVerifier>,
}

impl ReloadableTrust {
    /// Starts with these authorities.
    ///
    /// # Errors
    /// [`Error::Certificate`] or [`Error::Tls`] when they cannot be used.
    pub fn new(authorities: &CaBundle) -> Result<Arc<Self>, Error> {
        Ok(Arc::new(Self { current: watch::Sender::new(Arc::new(Trusted::new(authorities, authorities)?)) }))
    }

    /// Trusts these authorities from the next handshake on. Those `in_use` are what callers know; others may come and go.
    ///
    /// # Errors
    /// As [`new`](Self::new); the former ones stay in use.
    pub fn replace(&self, authorities: &CaBundle, in_use: &CaBundle) -> Result<(), Error> {
        self.current.send_replace(Arc::new(Trusted::new(authorities, in_use)?));
        Ok(())
    }

    /// The authorities that are trusted now.
    pub fn authorities(&self) -> CaBundle {
        self.current().authorities.clone()
    }

    pub(crate) fn current(&self) -> Arc<Trusted> {
        Arc::clone(&self.current.borrow())
    }

    /// Ends when the authority that issued a caller's certificate is no longer trusted; without a certificate, when any is not that
    /// was in use as of `known`: tokens were replaced with it.
    pub(crate) fn revocation(
        &self,
        certificate: Option<&CertificateDer<'_>>,
        known: Arc<Trusted>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (issuer, mut changes) = (certificate.and_then(issuer_key), self.current.subscribe());
        async move {
            loop {
                let now = Arc::clone(&changes.borrow_and_update());
                let is_trusted = match &issuer {
                    Some(issuer) => now.keys.contains(issuer),
                    None => known.in_use.iter().all(|key| now.keys.contains(key)),
                };
                if !is_trusted {
                    return;
                }
                if changes.changed().await.is_err() {
                    std::future::pending().await
                }
            }
        }
    }
}

impl Trusted {
    fn new(authorities: &CaBundle, in_use: &CaBundle) -> Result<Self, Error> {
        let roots = authorities.roots()?;
        let callers = WebPkiClientVerifier::builder_with_provider(Arc::new(roots.clone()), provider()).build();
        let keys = |bundle: &CaBundle| Ok::<_, Error>(bundle.certificates()?.iter().filter_map(own_key).collect());
        Ok(Self {
            roots,
            authorities: authorities.clone(),
            keys: keys(authorities)?,
            in_use: keys(in_use)?,
            callers: callers.map_err(Error::tls)?,
        })
    }
}

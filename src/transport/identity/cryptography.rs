//! The cryptography of every TLS connection: ring.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// What rustls computes with.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

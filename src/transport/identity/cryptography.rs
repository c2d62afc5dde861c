//! The cryptography of every TLS connection: ring.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// What rustls computes with.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but certificates and tokens use it too")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

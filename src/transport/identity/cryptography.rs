//! The cryptography of every TLS connection and of new keys: ring.

use crate::Error;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// What rustls computes with.
#[expect(deprecated, reason = "ring has no post-quantum key exchange; the alternative would be a second library")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A new key. It is always on the curve P-256, because masters of all releases sign requests only with such a CA.
pub(crate) fn generate_key() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(Error::issue)
}

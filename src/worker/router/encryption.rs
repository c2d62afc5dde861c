//! Encryption between machines: the phases of the cluster's switch, and public keys.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

pub use network_model::pod_encryption::{PORT, Phase};

/// A node's public key. As text it is base64, as `wg` prints it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PublicKey([u8; 32]);

/// Text that is not a key. It is not quoted, because it may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid WireGuard key: expected 32 bytes in base64, not all zero")]
pub struct InvalidKey;

/// Decodes a public or private key. WireGuard takes zeros for "no key".
pub(crate) fn decode_key(text: &str) -> Result<[u8; 32], InvalidKey> {
    let bytes = STANDARD.decode(text).ok().and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
    bytes.filter(|bytes| *bytes != [0; 32]).ok_or(InvalidKey)
}

pub(crate) fn encode_key(bytes: &[u8; 32]) -> String {
    STANDARD.encode(bytes)
}

impl FromStr for PublicKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        decode_key(text).map(Self)
    }
}

impl TryFrom<String> for PublicKey {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, InvalidKey> {
        text.parse()
    }
}

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> Self {
        encode_key(&key.0)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(&encode_key(&self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// What is known of another node's encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerKey {
    /// Its public key.
    pub key: PublicKey,
    /// Whether it is known to accept this node's WireGuard packets. Matters only in [`Phase::Preferred`].
    pub accepts: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_key_must_be_32_base64_encoded_bytes_and_not_all_zero() {
        let text = encode_key(&[7; 32]);
        let key: PublicKey = text.parse().unwrap();
        assert_eq!(serde_json::to_value(key).unwrap(), text.as_str());
        assert_eq!(serde_json::from_value::<PublicKey>(text.as_str().into()).unwrap(), key);
        for wrong in ["", "(none)", &text[4..], &format!("{text}\n"), &encode_key(&[0; 32])] {
            assert_eq!(wrong.parse::<PublicKey>(), Err(InvalidKey), "{wrong}");
        }
    }
}

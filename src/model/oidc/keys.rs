//! An issuer's public keys (JWKS), and the verification of signatures.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use crate::refusal::Refusal;
use crate::token::Token;

/// Limits the work for a token without a key ID, which is tried with every key.
const KEYS_MAX: usize = 128;

/// The signing keys of one issuer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<Key>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    id: String,
    public: PublicKey,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum PublicKey {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
}

#[derive(Clone, Copy)]
enum Algorithm {
    Rsa(&'static RsaParameters),
    Es256,
    Es384,
}

impl KeySet {
    /// The most bytes of a JWKS document.
    pub const LENGTH_MAX: usize = 1024 * 1024;

    /// Reads a JWKS document, and skips the keys that cannot verify tokens.
    ///
    /// # Errors
    /// If the document is invalid or too large, or has no usable key.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > Self::LENGTH_MAX {
            return Err(format!("the key set is larger than {} bytes", Self::LENGTH_MAX));
        }
        let document: Value =
            serde_json::from_slice(bytes).map_err(|error| format!("the key set is not JSON: {error}"))?;
        let listed = document["keys"].as_array().ok_or("the key set has no list \"keys\"")?;
        let keys: Vec<Key> = listed.iter().filter_map(Key::parse).collect();
        match keys.len() {
            0 => {
                Err("the key set has no usable signing key: expected RSA with 2048 to 8192 bits, P-256 or P-384".into())
            }
            1..=KEYS_MAX => Ok(Self { keys }),
            count => Err(format!("the key set has {count} signing keys, and the limit is {KEYS_MAX}")),
        }
    }

    /// Verifies the signature with the keys that have the token's key ID, or with all if it has none.
    pub(crate) fn verify(&self, token: &Token) -> Result<(), Refusal> {
        let algorithm = Algorithm::parse(&token.algorithm)?;
        let mut candidates = self.keys.iter().filter(|key| token.key_id().is_none_or(|id| id == key.id)).peekable();
        if let (Some(id), None) = (token.key_id(), candidates.peek()) {
            return Err(Refusal::UnknownKey(id.to_owned()));
        }
        if candidates.any(|key| key.verifies(algorithm, token)) { Ok(()) } else { Err(Refusal::Signature) }
    }
}

impl Algorithm {
    fn parse(name: &str) -> Result<Self, Refusal> {
        Ok(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            _ => return Err(Refusal::Algorithm(name.to_owned())),
        })
    }
}

impl Key {
    /// Like kube-apiserver, ignores the key's `alg`.
    fn parse(jwk: &Value) -> Option<Self> {
        if jwk["use"] == "enc" {
            return None;
        }
        let public = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                let modulus = integer(&jwk["n"]).filter(|bytes| (2048..=8192).contains(&(8 * bytes.len())))?;
                let exponent = integer(&jwk["e"]).filter(|bytes| (1..=4).contains(&bytes.len()))?;
                PublicKey::Rsa { modulus, exponent }
            }
            ("EC", Some("P-256")) => PublicKey::P256(point(jwk, 32)?),
            ("EC", Some("P-384")) => PublicKey::P384(point(jwk, 48)?),
            _ => return None,
        };
        Some(Self { id: jwk["kid"].as_str().unwrap_or_default().to_owned(), public })
    }

    fn verifies(&self, algorithm: Algorithm, token: &Token) -> bool {
        let message = token.signed.as_bytes();
        let (parameters, point) = match (&self.public, algorithm) {
            (PublicKey::Rsa { modulus, exponent }, Algorithm::Rsa(parameters)) => {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                return key.verify(parameters, message, &token.signature).is_ok();
            }
            (PublicKey::P256(point), Algorithm::Es256) => (&signature::ECDSA_P256_SHA256_FIXED, point),
            (PublicKey::P384(point), Algorithm::Es384) => (&signature::ECDSA_P384_SHA384_FIXED, point),
            _ => return false,
        };
        UnparsedPublicKey::new(parameters, point).verify(message, &token.signature).is_ok()
    }
}

/// A big-endian integer without leading zeros, which some providers send and ring rejects.
fn integer(encoded: &Value) -> Option<Vec<u8>> {
    let bytes = URL_SAFE_NO_PAD.decode(encoded.as_str()?.trim_end_matches('=')).ok()?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// The uncompressed SEC 1 encoding of a point whose coordinates have `size` bytes.
fn point(jwk: &Value, size: usize) -> Option<Vec<u8>> {
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = integer(&jwk[name])?;
        point.extend(std::iter::repeat_n(0, size.checked_sub(coordinate.len())?));
        point.extend(coordinate);
    }
    Some(point)
}

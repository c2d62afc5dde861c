//! Authenticated encryption ("sealing") of what lies in the cluster's state for masters only.

use crate::Error;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

/// A key that masters derive from what only they hold, or that lies under such a key. While one replaces another there are
/// several: the first seals, and each opens. `Debug` shows nothing of them.
pub struct Seal {
    keys: RwLock<Arc<[LessSafeKey]>>,
}

impl Seal {
    /// Derives the keys for one purpose from secrets; another purpose or cluster yields unrelated keys.
    ///
    /// # Errors
    /// [`Error::Seal`] when the cipher cannot be set up.
    pub(crate) fn derive<'a>(
        secrets: impl IntoIterator<Item = &'a [u8]>,
        cluster_id: &str,
        purpose: &str,
    ) -> Result<Self, Error> {
        let (salt, info) = (Salt::new(HKDF_SHA256, cluster_id.as_bytes()), [purpose.as_bytes()]);
        let key = |secret: &[u8]| {
            let derived = salt.extract(secret);
            let okm = derived.expand(&info, &AES_256_GCM).map_err(|_| Error::Seal("key derivation failed"))?;
            Ok::<_, Error>(LessSafeKey::new(UnboundKey::from(okm)))
        };
        Ok(Self::of(secrets.into_iter().map(key).collect::<Result<_, _>>()?))
    }

    fn of(keys: Arc<[LessSafeKey]>) -> Self {
        Self { keys: RwLock::new(keys) }
    }

    fn keys(&self) -> Arc<[LessSafeKey]> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Uses the keys of another seal from now on.
    pub fn replace(&self, other: &Self) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = other.keys();
    }

    /// The seal of a key that lies under another one.
    ///
    /// # Errors
    /// [`Error::Seal`] when these are not the bytes of a key.
    pub(crate) fn of_key(key: &[u8]) -> Result<Self, Error> {
        let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_| Error::Seal("malformed encrypted key"))?;
        Ok(Self::of([LessSafeKey::new(key)].into()))
    }

    /// Seals bytes; they open only under the same `context`, which says where they lie, so that sealed texts cannot be
    /// swapped.
    ///
    /// # Errors
    /// [`Error::Seal`] when the bytes are too many for the cipher.
    pub fn seal(&self, context: &str, plain: &[u8]) -> Result<Vec<u8>, Error> {
        // A nonce is drawn, not counted: no two masters share a counter. 2^32 texts are few enough for one key.
        let nonce = base::random::bytes::<NONCE_LEN>();
        let mut text = plain.to_vec();
        let aad = Aad::from(context.as_bytes());
        let keys = self.keys();
        let key = keys.first().ok_or(Error::Seal("no key is available"))?;
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut text)
            .map_err(|_| Error::Seal("the plaintext is too long"))?;
        Ok([nonce.as_slice(), &text].concat())
    }

    /// A secret that every master derives alike for a `context`: the cipher's key stream for the hash of that.
    ///
    /// # Errors
    /// [`Error::Seal`] without a key.
    pub fn secret_for(&self, context: &str) -> Result<u128, Error> {
        let (hash, mut secret) = (ring::digest::digest(&ring::digest::SHA256, context.as_bytes()), [0; 16]);
        let (keys, nonce) = (self.keys(), hash.as_ref().first_chunk().copied().map(Nonce::assume_unique_for_key));
        let (key, nonce) = keys.first().zip(nonce).ok_or(Error::Seal("no key is available"))?;
        let sealed = key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut secret);
        sealed.map(|_| u128::from_be_bytes(secret)).map_err(|_| Error::Seal("key derivation failed"))
    }

    /// Opens what [`seal`](Self::seal) made under the same context.
    ///
    /// # Errors
    /// [`Error::Seal`] when it was altered, or sealed by another cluster or for another place.
    pub fn open(&self, context: &str, sealed: &[u8]) -> Result<Vec<u8>, Error> {
        let refused = || Error::Seal("it was modified, or encrypted for another object or cluster");
        let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>().ok_or_else(refused)?;
        let open = |key: &LessSafeKey| {
            let (mut text, aad) = (text.to_vec(), Aad::from(context.as_bytes()));
            let length = key.open_in_place(Nonce::assume_unique_for_key(*nonce), aad, &mut text).ok()?.len();
            text.truncate(length);
            Some(text)
        };
        self.keys().iter().find_map(open).ok_or_else(refused)
    }
}

impl fmt::Debug for Seal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Seal")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal(secrets: &[&str], cluster: &str, purpose: &str) -> Seal {
        Seal::derive(secrets.iter().map(|secret| secret.as_bytes()), cluster, purpose).unwrap()
    }

    #[test]
    fn both_keys_decrypt_during_key_rotation() {
        let (old, both, new) = (seal(&["a"], "c", "p"), seal(&["b", "a"], "c", "p"), seal(&["b"], "c", "p"));
        let (before, after) = (old.seal("x", b"1").unwrap(), both.seal("x", b"2").unwrap());
        assert!(both.open("x", &before).is_ok() && both.open("x", &after).is_ok());
        assert!(old.open("x", &after).is_err() && new.open("x", &before).is_err());
        both.replace(&new);
        assert!(both.open("x", &before).is_err() && both.open("x", &after).is_ok());
    }

    #[test]
    fn tampered_or_foreign_ciphertext_fails_to_decrypt() {
        let seal = self::seal(&["secret"], "c1", "p");
        let sealed = seal.seal("here", b"hunter2").unwrap();
        assert_eq!(seal.open("here", &sealed).unwrap(), b"hunter2");
        assert!(!sealed.windows(7).any(|part| part == b"hunter2"));
        assert_ne!(seal.seal("here", b"hunter2").unwrap(), sealed, "no nonce comes twice");
        assert!(seal.open("there", &sealed).is_err());
        for (secret, cluster, purpose) in [("other", "c1", "p"), ("secret", "c2", "p"), ("secret", "c1", "q")] {
            let other = self::seal(&[secret], cluster, purpose);
            assert!(other.open("here", &sealed).is_err(), "{secret} {cluster} {purpose}");
        }
        for position in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[position] ^= 1;
            assert!(seal.open("here", &altered).is_err(), "byte {position}");
            assert!(seal.open("here", &sealed[..position]).is_err(), "cut to {position}");
        }
        assert_eq!(format!("{seal:?}"), "Seal");
    }
}

//! Signing keys of service account tokens: rotation, signatures, and the public keys as a JSON Web Key Set.
//!
//! There is one algorithm, ES256 (RFC 7518): a token that names another is refused before anything else of it is read.
//! A new key is published some time before it signs, so that a master or another reader of the public keys that lags
//! behind has it by then; an old one verifies until the longest token that it can have signed has expired.

use crate::sealing::Seal;
use crate::verified_tokens::{Fingerprint, VerifiedTokens};
use crate::{Error, token};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::Timestamp;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, UnparsedPublicKey,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fmt;
use std::time::Duration;

/// The name of the Secret that keeps the keys, sealed, in [`token::NAMESPACE`].
pub const SECRET_NAME: &str = "service-account-signing-keys";
/// The longest life of a token.
pub const TOKEN_LIFE_MAX: Duration = Duration::from_hours(24 * 365);

/// The one algorithm.
const ALGORITHM: &str = "ES256";
/// What the seal is derived for, and where what it seals lies.
pub(crate) const PURPOSE: &str = "service account signing keys";
/// The key of the Secret's data.
const ENTRY: &str = "sealed";
/// After so long another key is made.
const ROTATED_AFTER: Duration = Duration::from_hours(24 * 90);
/// A key is published for so long before it signs. Readers of the public keys may keep them for an hour.
const PUBLISHED_BEFORE: Duration = Duration::from_hours(2);
/// A replaced key is kept this much longer than its longest token: clocks differ.
const KEPT_LONGER: Duration = Duration::from_hours(24);
/// Longest token that is looked at. Ours have about one KiB, with long names three.
const TOKEN_BYTES_MAX: usize = 16 * 1024;
/// Bytes of a signature: two numbers of 32.
const SIGNATURE_BYTES: usize = 64;
/// Bytes of a public key: a mark, and two coordinates of 32.
const POINT_BYTES: usize = 65;

/// The keys of a cluster, oldest first. `Debug` shows ids only.
#[derive(Default)]
pub struct KeyRing {
    keys: Vec<Key>,
    verified: VerifiedTokens,
}

struct Key {
    id: String,
    /// PKCS #8, secret.
    private: Vec<u8>,
    pair: EcdsaKeyPair,
    created: Timestamp,
}

/// A key as it lies under the seal.
#[derive(Serialize, Deserialize)]
struct Kept {
    private: String,
    created: Timestamp,
}

/// The part of a token that is read before its signature is checked. A key that stands twice is refused by the decoder.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: String,
    /// Extensions that must be understood: none are.
    #[serde(default)]
    crit: Option<Value>,
}

impl KeyRing {
    /// The keys in the Secret that keeps them.
    ///
    /// # Errors
    /// [`Error::Seal`] when it does not open or does not hold keys.
    pub fn of_secret(secret: &Value, seal: &Seal) -> Result<Self, Error> {
        let text = secret["data"][ENTRY].as_str().ok_or(Error::Seal("the Secret contains no encrypted keys"))?;
        let sealed = STANDARD.decode(text).map_err(|_| Error::Seal("the Secret's data is not valid base64"))?;
        let plain = seal.open(PURPOSE, &sealed)?;
        let kept: Vec<Kept> =
            serde_json::from_slice(&plain).map_err(|_| Error::Seal("the decrypted data is not a list of keys"))?;
        let keys = kept
            .into_iter()
            .map(|kept| {
                let private = STANDARD.decode(kept.private).map_err(|_| Error::Seal("malformed encrypted key"))?;
                Key::new(private, kept.created)
            })
            .collect::<Result<_, _>>()?;
        Ok(Self { keys, verified: VerifiedTokens::default() })
    }

    /// The Secret that keeps the keys, sealed: reading it reveals none of them, and altering it only makes it useless.
    ///
    /// # Errors
    /// [`Error::Seal`] when the keys cannot be sealed.
    pub fn secret(&self, seal: &Seal) -> Result<Value, Error> {
        let kept: Vec<Kept> =
            self.keys.iter().map(|key| Kept { private: STANDARD.encode(&key.private), created: key.created }).collect();
        let plain = serde_json::to_vec(&kept).map_err(|_| Error::Seal("failed to encode the keys"))?;
        Ok(json!({
            "apiVersion": "v1", "kind": "Secret", "type": "barque.io/signing-keys",
            "metadata": {"name": SECRET_NAME, "namespace": token::NAMESPACE, "annotations": {
                "kubernetes.io/description": "Sealed keys that sign tokens of service accounts. Only masters can \
                    open them; deleting them invalidates every token."}},
            "data": {ENTRY: STANDARD.encode(seal.seal(PURPOSE, &plain)?)},
        }))
    }

    /// The keys after rotation at `now`; `None` when nothing changes. A new key signs once it was published for long
    /// enough, and keys whose every token has expired are dropped.
    ///
    /// # Errors
    /// [`Error::Issue`] when the system has no randomness to give.
    pub fn renewed(&self, now: Timestamp) -> Result<Option<Self>, Error> {
        self.renewed_by(now, |created| created)
    }

    /// As [`renewed`](Self::renewed), with each key's time of creation `corrected` for jumps of the clock.
    ///
    /// # Errors
    /// As [`renewed`](Self::renewed).
    pub fn renewed_by(
        &self,
        now: Timestamp,
        corrected: impl Fn(Timestamp) -> Timestamp,
    ) -> Result<Option<Self>, Error> {
        let created: Vec<Timestamp> = self.keys.iter().map(|key| corrected(key.created)).collect();
        let Plan { add, outlived } = plan(&created, now);
        if !add && outlived == 0 {
            return Ok(None);
        }
        let mut ring = self.from(outlived)?;
        if add {
            ring.keys.push(Key::generate(now)?);
        }
        Ok(Some(ring))
    }

    /// The keys with another one that signs at once, on masters whose clocks are behind, too, and its id: for the case that others may have the former ones.
    ///
    /// # Errors
    /// As [`renewed`](Self::renewed).
    pub fn with_new_signer(&self, now: Timestamp) -> Result<(Self, String), Error> {
        let (mut ring, key) = (self.from(0)?, Key::generate(now - KEPT_LONGER)?);
        let id = key.id.clone();
        ring.keys.push(key);
        Ok((ring, id))
    }

    /// The key with this id and those that were added after it; all, if it is not there.
    ///
    /// # Errors
    /// [`Error::Seal`] when a key is malformed, which none is.
    pub fn since(&self, id: &str) -> Result<Self, Error> {
        self.from(self.keys.iter().position(|key| key.id == id).unwrap_or(0))
    }

    /// The keys from this position on.
    fn from(&self, first: usize) -> Result<Self, Error> {
        let keys = self.keys.iter().skip(first).map(|key| Key::new(key.private.clone(), key.created));
        Ok(Self { keys: keys.collect::<Result<_, _>>()?, verified: VerifiedTokens::default() })
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// A token of these claims, signed by the newest key that was published for long enough.
    ///
    /// # Errors
    /// [`Error::Issue`] without a key, or when the system has no randomness to give.
    pub fn sign(&self, claims: &impl Serialize, now: Timestamp) -> Result<String, Error> {
        let key = self.signer(now).ok_or_else(|| Error::issue("the cluster has no signing key yet"))?;
        let claims = serde_json::to_vec(claims).map_err(Error::issue)?;
        let header = json!({"alg": ALGORITHM, "kid": key.id}).to_string();
        let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
        let signature = key
            .pair
            .sign(&SystemRandom::new(), signed.as_bytes())
            .map_err(|_| Error::issue("failed to sign the token"))?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref())))
    }

    /// The claims of a token that one of these keys signed, as JSON. Whether they hold now is for the caller to check.
    ///
    /// # Errors
    /// [`Error::Bearer`] for any other text.
    pub fn verify(&self, token: &str) -> Result<Vec<u8>, Error> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::Bearer("it is too long"));
        }
        let malformed = Error::Bearer("it does not consist of three base64url parts");
        let (Some((signed, signature)), 2) = (token.rsplit_once('.'), token.matches('.').count()) else {
            return Err(malformed);
        };
        let Some((header, claims)) = signed.split_once('.') else { return Err(malformed) };
        let decoded = |text: &str| URL_SAFE_NO_PAD.decode(text).map_err(|_| Error::Bearer("it is not base64url"));
        let header: Header = serde_json::from_slice(&decoded(header)?)
            .map_err(|_| Error::Bearer("its header has no algorithm or key ID"))?;
        if header.alg != ALGORITHM {
            return Err(Error::Bearer("its algorithm is not ES256"));
        }
        if header.crit.is_some() {
            return Err(Error::Bearer("it has unknown extensions"));
        }
        let key = self.keys.iter().find(|key| key.id == header.kid);
        let key = key.ok_or(Error::Bearer("its key ID is unknown to this cluster"))?;
        let signature = decoded(signature)?;
        if signature.len() != SIGNATURE_BYTES {
            return Err(Error::Bearer("its signature has the wrong length"));
        }
        let fingerprint = Fingerprint::of(token);
        if !self.verified.holds(&fingerprint) {
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.pair.public_key().as_ref())
                .verify(signed.as_bytes(), &signature)
                .map_err(|_| Error::Bearer("its signature is invalid"))?;
            self.verified.add(fingerprint);
        }
        decoded(claims)
    }

    /// The public keys as a JSON Web Key Set (RFC 7517).
    pub fn key_set(&self) -> Value {
        let keys: Vec<Value> = self.keys.iter().filter_map(Key::published).collect();
        json!({"keys": keys})
    }

    fn signer(&self, now: Timestamp) -> Option<&Key> {
        // A key from a clock that was ahead must not wait for that time: its predecessor is deleted before.
        let ready = |key: &&Key| since(key.created, now) >= PUBLISHED_BEFORE || since(now, key.created) > KEPT_LONGER;
        // The first key signs at once: there is no other that could.
        self.keys.iter().rev().find(ready).or(self.keys.first())
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.keys.iter().map(|key| &key.id)).finish()
    }
}

impl Key {
    fn generate(now: Timestamp) -> Result<Self, Error> {
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new())
            .map_err(|_| Error::issue("failed to get random bytes from the system"))?;
        Self::new(document.as_ref().to_vec(), now)
    }

    fn new(private: Vec<u8>, created: Timestamp) -> Result<Self, Error> {
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &private, &SystemRandom::new())
            .map_err(|_| Error::Seal("malformed encrypted key"))?;
        let id = URL_SAFE_NO_PAD.encode(Sha256::digest(pair.public_key().as_ref()));
        Ok(Self { id, private, pair, created })
    }

    fn published(&self) -> Option<Value> {
        let point: &[u8; POINT_BYTES] = self.pair.public_key().as_ref().try_into().ok()?;
        let (x, y) = point.get(1..)?.split_at_checked(32)?;
        Some(json!({
            "use": "sig", "kty": "EC", "kid": self.id, "crv": "P-256", "alg": ALGORITHM,
            "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y),
        }))
    }
}

/// What is to be done about keys.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    /// Whether another key is due.
    add: bool,
    /// How many of the oldest have outlived their last token.
    outlived: usize,
}

/// Decides about keys made at these times, oldest first.
fn plan(created: &[Timestamp], now: Timestamp) -> Plan {
    let add = created.last().is_none_or(|newest| since(*newest, now) >= ROTATED_AFTER);
    // A key signs until the next one does.
    let kept = PUBLISHED_BEFORE + TOKEN_LIFE_MAX + KEPT_LONGER;
    let outlived = created.iter().skip(1).take_while(|next| since(**next, now) >= kept).count();
    Plan { add, outlived }
}

/// How long ago something was; nothing for what is yet to come.
fn since(then: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(then)).unwrap_or(Duration::ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3600;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    fn ring(second: i64) -> KeyRing {
        KeyRing::default().renewed(at(second)).unwrap().expect("a first key")
    }

    fn encoded(text: &str) -> String {
        URL_SAFE_NO_PAD.encode(text)
    }

    #[test]
    fn only_es256_signatures_by_a_key_in_the_ring_are_accepted() {
        let ring = ring(0);
        let token = ring.sign(&json!({"a": 1}), at(0)).unwrap();
        assert_eq!(ring.verify(&token).unwrap(), br#"{"a":1}"#);
        let parts: Vec<&str> = token.split('.').collect();
        let [header, claims, signature] = parts[..] else { panic!("{token}") };
        let kid = &ring.keys[0].id;
        let with = |header: String| format!("{}.{claims}.{signature}", encoded(&header));
        let signed_token = |header: &str, claims: &str| {
            let text = format!("{}.{}", encoded(header), encoded(claims));
            let signature = ring.keys[0].pair.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
            format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
        };
        // The public key as the secret of an HMAC: the oldest trick.
        let with_public_key = {
            let text = format!("{}.{claims}", encoded(&format!(r#"{{"alg":"HS256","kid":"{kid}"}}"#)));
            let secret = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, ring.keys[0].pair.public_key().as_ref());
            let tag = ring::hmac::sign(&secret, text.as_bytes());
            format!("{text}.{}", URL_SAFE_NO_PAD.encode(tag.as_ref()))
        };
        let hostile = [
            with_public_key,
            String::new(),
            ".".into(),
            "..".into(),
            "...".into(),
            "a.b.c".into(),
            header.to_owned(),
            format!("{header}.{claims}"),
            format!("{header}.{claims}."),
            format!("{header}..{signature}"),
            format!(".{claims}.{signature}"),
            format!("{token}."),
            format!("{token}.{signature}"),
            format!(" {token}"),
            format!("{token}="),
            format!("{token}\n"),
            format!("{header}.{}.{signature}", encoded(r#"{"a":2}"#)),
            with(format!(r#"{{"alg":"none","kid":"{kid}"}}"#)),
            format!("{}.{claims}.", encoded(&format!(r#"{{"alg":"none","kid":"{kid}"}}"#))),
            with(format!(r#"{{"alg":"None","kid":"{kid}"}}"#)),
            with(format!(r#"{{"alg":"HS256","kid":"{kid}"}}"#)),
            with(format!(r#"{{"alg":"RS256","kid":"{kid}"}}"#)),
            with(format!(r#"{{"alg":"es256","kid":"{kid}"}}"#)),
            with(format!(r#"{{"alg":["ES256"],"kid":"{kid}"}}"#)),
            signed_token(&format!(r#"{{"alg":"none","kid":"{kid}"}}"#), "{}"),
            signed_token(&format!(r#"{{"alg":"ES256","alg":"ES256","kid":"{kid}"}}"#), "{}"),
            signed_token(&format!(r#"{{"alg":"ES256","kid":"{kid}","crit":["b64"],"b64":false}}"#), "{}"),
            signed_token(r#"{"alg":"ES256"}"#, "{}"),
            signed_token(r#"{"alg":"ES256","kid":""}"#, "{}"),
            signed_token(r#"{"alg":"ES256","kid":"../../etc/passwd"}"#, "{}"),
            signed_token(r#"{"alg":"ES256","kid":7}"#, "{}"),
            signed_token("[]", "{}"),
            signed_token("null", "{}"),
            signed_token(&"[".repeat(5000), "{}"),
            format!("{header}.{claims}.{}", URL_SAFE_NO_PAD.encode([0; SIGNATURE_BYTES])),
            format!("{header}.{claims}.{}", URL_SAFE_NO_PAD.encode([255; SIGNATURE_BYTES])),
            format!("{header}.{claims}.{}", URL_SAFE_NO_PAD.encode([1; 70])),
            format!("{header}.{claims}.{}", &signature[..40]),
            "x".repeat(TOKEN_BYTES_MAX + 1),
            ".".repeat(TOKEN_BYTES_MAX),
            "é.é.é".into(),
            "\0.\0.\0".into(),
        ];
        for text in &hostile {
            let refused = ring.verify(text);
            assert!(matches!(refused, Err(Error::Bearer(_))), "{}: {refused:?}", &text[..text.len().min(80)]);
            assert!(!ring.verified.holds(&Fingerprint::of(text)), "what was refused is not remembered as good");
        }
        assert!(ring.verified.holds(&Fingerprint::of(&token)));
        assert_eq!(ring.verify(&token).unwrap(), br#"{"a":1}"#, "nor does a token that was good once change");
        assert!(matches!(self::ring(0).verify(&token), Err(Error::Bearer(_))), "another cluster's key");
        assert!(matches!(KeyRing::default().verify(&token), Err(Error::Bearer(_))), "no key at all");
    }

    #[test]
    fn rotated_keys_are_published_before_use_and_kept_until_tokens_expire() {
        let days = |numbers: &[i64]| -> Vec<Timestamp> { numbers.iter().map(|day| at(day * DAY)).collect() };
        let rows: [(&[i64], i64, bool, usize); 8] = [
            (&[], 0, true, 0),
            (&[0], 89, false, 0),
            (&[0], 90, true, 0),
            // A clock that was set back makes no keys.
            (&[100], 0, false, 0),
            (&[0, 90], 120, false, 0),
            (&[0, 90], 90 + 366, true, 0),
            (&[0, 90], 90 + 367, true, 1),
            (&[0, 90, 400], 480, false, 1),
        ];
        for (created, day, add, outlived) in rows {
            assert_eq!(plan(&days(created), at(day * DAY)), Plan { add, outlived }, "{created:?} on day {day}");
        }
        let first = ring(0);
        let old = first.sign(&json!({}), at(1)).unwrap();
        let both = first.renewed(at(90 * DAY)).unwrap().expect("a second key");
        assert_eq!(both.keys.len(), 2);
        assert!(both.renewed(at(90 * DAY + 1)).unwrap().is_none());
        let (before, after) = (at(90 * DAY + 7199), at(90 * DAY + 7200));
        assert!(first.verify(&both.sign(&json!({}), before).unwrap()).is_ok(), "the old key still signs");
        let new = both.sign(&json!({}), after).unwrap();
        assert!(first.verify(&new).is_err() && both.verify(&new).is_ok() && both.verify(&old).is_ok());
        let last = both.renewed(at(90 * DAY + 367 * DAY)).unwrap().expect("a third key, and the first one gone");
        assert_eq!(last.keys.len(), 2);
        assert!(last.verify(&old).is_err() && last.verify(&new).is_ok());
    }

    #[test]
    fn key_from_a_clock_that_was_ahead_signs_at_once() {
        let first = ring(0);
        let both = first.renewed(at(1_000 * DAY)).unwrap().expect("a second key");
        let token = both.sign(&json!({}), at(DAY)).unwrap();
        assert!(first.verify(&token).is_err() && both.verify(&token).is_ok());
    }

    #[test]
    fn compromised_key_is_replaced_at_once_and_removed_later() {
        let first = ring(0);
        let old = first.sign(&json!({}), at(1)).unwrap();
        let (both, id) = first.with_new_signer(at(2)).unwrap();
        let new = both.sign(&json!({}), at(2)).unwrap();
        assert!(first.verify(&new).is_err() && both.verify(&new).is_ok() && both.verify(&old).is_ok());
        let last = both.since(&id).unwrap();
        assert!(last.verify(&old).is_err() && last.verify(&new).is_ok());
        assert_eq!(both.since("gone").unwrap().keys.len(), 2);
    }

    #[test]
    fn signing_keys_are_stored_encrypted_and_only_public_parts_are_published() {
        let seal = Seal::derive([&b"secret"[..]], "c1", PURPOSE).unwrap();
        let ring = ring(0);
        let secret = ring.secret(&seal).unwrap();
        let private = STANDARD.encode(&ring.keys[0].private);
        assert!(!secret.to_string().contains(&private));
        let read = KeyRing::of_secret(&secret, &seal).unwrap();
        assert!(read.verify(&ring.sign(&json!({}), at(0)).unwrap()).is_ok());
        let other = Seal::derive([&b"secret"[..]], "c2", PURPOSE).unwrap();
        assert!(KeyRing::of_secret(&secret, &other).is_err());
        let garbage = seal.seal(PURPOSE, br#"[{"private":"AAAA","created":"2026-01-01T00:00:00Z"}]"#).unwrap();
        for data in [json!(null), json!("%"), json!(""), json!("AAAA"), json!(STANDARD.encode(garbage))] {
            let damaged = json!({"data": {ENTRY: data}});
            assert!(matches!(KeyRing::of_secret(&damaged, &seal), Err(Error::Seal(_))), "{damaged}");
        }
        let set = ring.key_set();
        let key = &set["keys"][0];
        assert_eq!((&key["kty"], &key["crv"], &key["alg"]), (&json!("EC"), &json!("P-256"), &json!("ES256")));
        assert_eq!(key.as_object().unwrap().len(), 7, "and nothing else: {key}");
        // What others compute from the set is the key that signed.
        let coordinate = |name: &str| URL_SAFE_NO_PAD.decode(key[name].as_str().unwrap()).unwrap();
        let point = [vec![4], coordinate("x"), coordinate("y")].concat();
        let token = ring.sign(&json!({}), at(0)).unwrap();
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(signed.as_bytes(), &signature).unwrap();
        assert_eq!(format!("{ring:?}"), format!("[{}]", key["kid"]));
    }
}

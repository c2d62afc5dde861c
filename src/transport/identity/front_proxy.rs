//! The front proxy's certificate authority, by which aggregated API servers recognize masters: from a client with a
//! certificate of it they accept the name of the user for whom it asks (upstream's `--requestheader-client-ca-file`).
//!
//! It is stored nowhere. Every master derives its key from the `peers` authority's, and, as Ed25519 signatures are
//! deterministic, makes the same certificate of it. So clusters have it that are older than the front proxy.

use crate::{Credential, Error};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose, SerialNumber,
};
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use std::time::Duration;

/// The user in the certificates of masters; upstream's `--requestheader-allowed-names`.
pub const NAME: &str = "front-proxy-client";

/// What the key is derived for.
const PURPOSE: &[u8] = b"front proxy authority";
/// What stands before the 32 bytes of an Ed25519 key in its PKCS #8 form (RFC 8410, section 7).
const PKCS8_HEAD: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
const KEY_BYTES: usize = 32;

struct Key;

impl KeyType for Key {
    fn len(&self) -> usize {
        KEY_BYTES
    }
}

/// The authority of the cluster whose masters share the authority `peers`, as long as that is valid.
pub(crate) fn authority(peers: &Credential, cluster_id: &str) -> Result<Credential, Error> {
    let (mut der, mut key) = (PKCS8_HEAD.to_vec(), [0; KEY_BYTES]);
    let derived = Salt::new(HKDF_SHA256, cluster_id.as_bytes()).extract(peers.key_pem().as_bytes());
    let filled = derived.expand(&[PURPOSE], Key).and_then(|material| material.fill(&mut key));
    filled.map_err(|_| Error::Seal("key derivation failed"))?;
    der.extend(key);
    let key = KeyPair::try_from(der).map_err(Error::key)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("barque front proxy {cluster_id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params.serial_number = Some(SerialNumber::from_slice(&[1]));
    let until = u64::try_from(peers.not_after().as_second()).unwrap_or(0);
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(until);
    let certificate = params.self_signed(&key).map_err(Error::issue)?;
    Credential::new(certificate.pem(), key.serialize_pem())
}

//! Certificates of trusted authorities: one, or several while one replaces another.

use crate::Error;
use jiff::Timestamp;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt::Write;
use x509_parser::extensions::ParsedExtension;

/// Certificates of trusted authorities, as PEM (Kubernetes' `caBundle`). Not secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CaBundle {
    pem: String,
}

impl CaBundle {
    /// Takes one or more certificates as PEM.
    ///
    /// # Errors
    /// [`Error::Certificate`] when there is none or one does not parse as a trust anchor.
    pub fn from_pem(pem: impl Into<String>) -> Result<Self, Error> {
        let bundle = Self { pem: pem.into() };
        bundle.roots()?;
        Ok(bundle)
    }

    /// The certificates as PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The SHA-256 of the first certificate's DER form in lower-case hex, as join tokens carry it.
    ///
    /// # Errors
    /// [`Error::Certificate`] as [`from_pem`](Self::from_pem).
    pub fn hash(&self) -> Result<String, Error> {
        let certificates = parse_chain(&self.pem)?;
        let first = certificates.first().ok_or_else(|| Error::certificate("no certificate found"))?;
        Ok(hex(&fingerprint(first)))
    }

    /// The hashes of all certificates, as [`hash`](Self::hash) gives that of the first.
    ///
    /// # Errors
    /// [`Error::Certificate`] as [`from_pem`](Self::from_pem).
    pub fn hashes(&self) -> Result<Vec<String>, Error> {
        Ok(self.certificates()?.iter().map(|certificate| hex(&fingerprint(certificate))).collect())
    }

    /// Whether the certificate with this hash is among them.
    pub fn has(&self, hash: &str) -> bool {
        self.hashes().is_ok_and(|all| all.iter().any(|own| own == hash))
    }

    /// The certificates as rustls takes them.
    ///
    /// # Errors
    /// [`Error::Certificate`] as [`from_pem`](Self::from_pem).
    pub fn roots(&self) -> Result<RootCertStore, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(Error::certificate)?;
        }
        Ok(roots)
    }

    /// Whether the last of the authorities, which is the newest, issued this certificate (PEM). For certificates that are
    /// trusted anyway: it goes by the names of keys, and no signature is checked.
    pub fn newest_issued(&self, certificate: &str) -> bool {
        let newest = self.certificates().ok().and_then(|all| all.last().and_then(own_key));
        let issuer = parse_chain(certificate).ok().and_then(|chain| chain.first().and_then(issuer_key));
        newest.is_some() && newest == issuer
    }

    /// The first and the last moment at which the last of the authorities, which is the newest, is valid.
    ///
    /// # Errors
    /// [`Error::Certificate`] as [`from_pem`](Self::from_pem).
    pub fn newest_validity(&self) -> Result<(Timestamp, Timestamp), Error> {
        validity_of(self.certificates()?.last().ok_or_else(|| Error::certificate("no certificate found"))?)
    }

    /// The certificates themselves.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        parse_chain(&self.pem)
    }
}

impl TryFrom<String> for CaBundle {
    type Error = Error;

    fn try_from(pem: String) -> Result<Self, Error> {
        Self::from_pem(pem)
    }
}

impl From<CaBundle> for String {
    fn from(bundle: CaBundle) -> Self {
        bundle.pem
    }
}

/// The certificates in `pem`, at least one.
pub(crate) fn parse_chain(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Error::Certificate(format!("{error:?}")))?;
    if certificates.is_empty() {
        return Err(Error::certificate("no CERTIFICATE PEM block found"));
    }
    Ok(certificates)
}

/// The first and the last moment at which a certificate is valid.
pub(crate) fn validity_of(certificate: &CertificateDer<'_>) -> Result<(Timestamp, Timestamp), Error> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(|error| Error::Certificate(error.to_string()))?;
    let moment = |seconds| Timestamp::from_second(seconds).map_err(Error::certificate);
    Ok((moment(parsed.validity().not_before.timestamp())?, moment(parsed.validity().not_after.timestamp())?))
}

/// The identifier of an authority's key.
pub(crate) fn own_key(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    key_of(certificate, |extension| match extension {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
        _ => None,
    })
}

/// The identifier of the key that signed a certificate.
pub(crate) fn issuer_key(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    key_of(certificate, |extension| match extension {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref().map(|id| id.0.to_vec()),
        _ => None,
    })
}

fn key_of(certificate: &CertificateDer<'_>, id: impl Fn(&ParsedExtension<'_>) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    parsed.extensions().iter().find_map(|extension| id(extension.parsed_extension()))
}

pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(certificate.as_ref()).into()
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

//! Certificates with their private keys, and certificate signing requests for keys that never leave their machine.

use crate::ca_bundle::{parse_chain, validity_of};
use crate::cryptography::{generate_key, provider};
use crate::{Caller, Error, files, names};
use jiff::Timestamp;
use rcgen::{CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A certificate chain with its private key. The key is secret: `Debug` leaves it out.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Parts", into = "Parts")]
pub struct Credential {
    certificate: String,
    key: String,
    not_before: Timestamp,
    not_after: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct Parts {
    certificate: String,
    key: String,
}

impl Credential {
    /// Joins a certificate chain (leaf first) and its private key, both PEM.
    ///
    /// # Errors
    /// [`Error::Certificate`] or [`Error::Key`] when one does not parse or they do not belong together.
    pub fn new(certificate: impl Into<String>, key: impl Into<String>) -> Result<Self, Error> {
        let (certificate, key) = (certificate.into(), key.into());
        let (not_before, not_after) = validity(&certificate)?;
        let credential = Self { certificate, key, not_before, not_after };
        credential.certified_key()?;
        Ok(credential)
    }

    /// The certificate chain as PEM, leaf first. Not secret.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate
    }

    /// The private key as PEM (PKCS #8). Secret: never log it.
    pub fn key_pem(&self) -> &str {
        &self.key
    }

    /// Whom the certificate names; `None` if it names no user.
    pub fn caller(&self) -> Option<Caller> {
        Caller::from_certificate(parse_chain(&self.certificate).ok()?.first()?).ok()
    }

    /// When the certificate becomes valid.
    pub fn not_before(&self) -> Timestamp {
        self.not_before
    }

    /// When the certificate ceases to be valid.
    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// Fails unless the certificate is valid at `now`.
    ///
    /// # Errors
    /// [`Error::Expired`] and [`Error::NotYetValid`].
    pub fn check_dates(&self, now: Timestamp) -> Result<(), Error> {
        if now < self.not_before {
            return Err(Error::NotYetValid { from: self.not_before, now });
        }
        if now > self.not_after {
            return Err(Error::Expired(self.not_after));
        }
        Ok(())
    }

    /// Whether two thirds of the certificate's life are over at `now`, so that a year-long one leaves
    /// four months in which renewal may fail.
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        self.renewal_in(now).is_zero()
    }

    /// How long it is from `now` until the certificate [needs renewal](Self::needs_renewal).
    pub fn renewal_in(&self, now: Timestamp) -> Duration {
        let (start, end) = (self.not_before.as_second(), self.not_after.as_second());
        let left = (start + (end - start) / 3 * 2).saturating_sub(now.as_second());
        Duration::from_secs(u64::try_from(left).unwrap_or(0))
    }

    /// Writes both parts to one private file, replaced as a whole.
    ///
    /// # Errors
    /// [`Error::File`] as [`files::write_private`].
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        files::write_private(path, format!("{}{}", self.certificate, self.key).as_bytes())
    }

    /// Reads what [`save`](Self::save) wrote; `None` when there is no such file.
    ///
    /// # Errors
    /// [`Error::File`] when it cannot be read, [`Error::Damaged`] when it holds no usable credential.
    pub fn load(path: &Path) -> Result<Option<Self>, Error> {
        let Some(pem) = files::read_private(path)? else { return Ok(None) };
        let damaged = |reason: String| Error::Damaged { path: path.to_owned(), reason };
        let (certificate, key) = split_key(&pem).ok_or_else(|| damaged("no private key found".to_owned()))?;
        Self::new(certificate, key).map(Some).map_err(|error| damaged(error.to_string()))
    }

    /// The credential as rustls takes it.
    pub(crate) fn certified_key(&self) -> Result<Arc<CertifiedKey>, Error> {
        let chain = parse_chain(&self.certificate)?;
        let key =
            PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(|error| Error::Key(format!("{error:?}")))?;
        CertifiedKey::from_der(chain, key, &provider()).map(Arc::new).map_err(Error::key)
    }
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Credential").field("not_after", &self.not_after).finish_non_exhaustive()
    }
}

impl TryFrom<Parts> for Credential {
    type Error = Error;

    fn try_from(parts: Parts) -> Result<Self, Error> {
        Self::new(parts.certificate, parts.key)
    }
}

impl From<Credential> for Parts {
    fn from(credential: Credential) -> Self {
        Self { certificate: credential.certificate, key: credential.key }
    }
}

/// A fresh private key and the request to certify it.
pub struct KeyRequest {
    key: String,
    request: String,
}

impl KeyRequest {
    /// Makes an ECDSA P-256 key and a certificate signing request signed with it. The subject in the
    /// request is only a remark for people: the issuer decides the certificate's names.
    ///
    /// # Errors
    /// [`Error::Issue`] when the system has no randomness to give.
    pub fn generate(remark: &str) -> Result<Self, Error> {
        Self::named(remark, None, Vec::new())
    }

    /// As [`generate`](Self::generate), for a user in a group, under these DNS names and addresses: what a signer of
    /// the API goes by.
    ///
    /// # Errors
    /// As [`generate`](Self::generate); [`Error::Issue`] for a name that cannot stand in a request.
    pub fn named(user: &str, group: Option<&str>, served_names: Vec<String>) -> Result<Self, Error> {
        let key = generate_key()?;
        let mut params = CertificateParams::new(served_names).map_err(Error::issue)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, user);
        if let Some(group) = group {
            params.distinguished_name.push(DnType::OrganizationName, group);
        }
        let request = params.serialize_request(&key).and_then(|request| request.pem()).map_err(Error::issue)?;
        Ok(Self { key: key.serialize_pem(), request })
    }

    /// For the agent of `node`, as a caller of the API or, `serving`, under the name by which masters call it.
    ///
    /// # Errors
    /// As [`named`](Self::named); [`Error::Name`] for an unfit node name.
    pub fn for_agent(node: &str, serving: bool) -> Result<Self, Error> {
        let served_names = if serving { vec![names::agent_dns_name(node)?] } else { Vec::new() };
        Self::named(&names::node_user(node), Some(names::GROUP_NODES), served_names)
    }

    /// The key and request in the file `path`, or fresh ones that are written there: a machine that has to repeat its
    /// request, also after a crash, sends the same key. Remove the file once the certificate is saved.
    ///
    /// # Errors
    /// As [`generate`](Self::generate) and [`files::write_private`]; [`Error::File`] when the file cannot be read.
    pub fn load_or_generate(path: &Path, remark: &str) -> Result<Self, Error> {
        let known = match files::read_private(path) {
            Ok(pem) => pem,
            Err(Error::Damaged { .. }) => None,
            Err(error) => return Err(error),
        };
        // A damaged file is as good as none: nothing was issued for its key yet.
        if let Some(known) = known.as_deref().and_then(Self::parse) {
            return Ok(known);
        }
        let fresh = Self::generate(remark)?;
        files::write_private(path, format!("{}{}", fresh.request, fresh.key).as_bytes())?;
        Ok(fresh)
    }

    fn parse(pem: &str) -> Option<Self> {
        let (request, key) = split_key(pem)?;
        let usable = CertificateSigningRequestParams::from_pem(request).is_ok() && KeyPair::from_pem(key).is_ok();
        usable.then(|| Self { key: key.to_owned(), request: request.to_owned() })
    }

    /// The certificate signing request as PEM. Not secret.
    pub fn request_pem(&self) -> &str {
        &self.request
    }

    /// Joins the issued certificate (PEM) with the key.
    ///
    /// # Errors
    /// [`Error::Certificate`] or [`Error::Key`] when it was issued for another key.
    pub fn complete(self, certificate: impl Into<String>) -> Result<Credential, Error> {
        Credential::new(certificate, self.key)
    }
}

impl std::fmt::Debug for KeyRequest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("KeyRequest").finish_non_exhaustive()
    }
}

/// What stands before the private key in a file, and the key.
fn split_key(pem: &str) -> Option<(&str, &str)> {
    let is_key = |at: &usize| pem[*at..].lines().next().is_some_and(|line| line.contains("PRIVATE KEY"));
    pem.match_indices("-----BEGIN ").map(|(at, _)| at).find(is_key).map(|at| pem.split_at(at))
}

/// The first and the last moment at which the leaf of a chain is valid.
fn validity(certificate: &str) -> Result<(Timestamp, Timestamp), Error> {
    let chain = parse_chain(certificate)?;
    validity_of(chain.first().ok_or_else(|| Error::certificate("no certificate found"))?)
}

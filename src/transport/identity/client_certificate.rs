//! Reads what revocation needs from a client certificate.

use access_model::Certificate;
use rustls::pki_types::CertificateDer;

use crate::ca_bundle::{CaBundle, hex, parse_chain, validity_of};
use crate::caller::subject;
use crate::lifetimes::{BACKDATING, LEAF_LIFE, REQUESTED_BACKDATING, TEMPORARY_LIFE};
use crate::{Error, names};

/// Describes the first certificate in a PEM text, without verifying it.
///
/// # Errors
/// [`Error::Certificate`] when there is none, or it names no user.
pub fn from_pem(pem: &str) -> Result<Certificate, Error> {
    from_der(parse_chain(pem)?.first().ok_or_else(|| Error::certificate("no certificate found"))?)
}

pub(crate) fn from_der(certificate: &CertificateDer<'_>) -> Result<Certificate, Error> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(Error::certificate)?;
    let ((user, groups), (start, expires)) = (subject(certificate)?, validity_of(certificate)?);
    // All releases backdate alike. No signing request can ask for this lifetime, or for this group.
    let is_direct = expires.duration_since(start).unsigned_abs() == LEAF_LIFE + BACKDATING || is_administrator(&groups);
    let issued = start.checked_add(if is_direct { BACKDATING } else { REQUESTED_BACKDATING });
    let issuer = parsed.issuer().iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default().to_owned();
    Ok(Certificate { serial: hex(parsed.raw_serial()), issuer, user, groups, issued: issued.unwrap_or(start), expires })
}

/// The names of these authorities, as [`Certificate::issuer`] has them. They differ between clusters and generations.
pub fn issuers(authorities: &CaBundle) -> Vec<String> {
    authorities.certificates().iter().flatten().filter_map(|one| Some(subject(one).ok()?.0)).collect()
}

/// Whether a command on a master has issued it for its own run, so that its key was never saved.
pub fn is_temporary(certificate: &Certificate) -> bool {
    let life = certificate.expires.duration_since(certificate.issued);
    life.unsigned_abs() == TEMPORARY_LIFE && is_administrator(&certificate.groups)
}

fn is_administrator(groups: &[String]) -> bool {
    groups.iter().any(|group| group == names::GROUP_ADMINISTRATORS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, KeyRequest, SigningRequest, signers};

    #[test]
    fn time_of_issue_is_exact_for_every_way_of_signing() {
        let (authority, began) = (Authority::generate("c").unwrap(), base::clock::now());
        let key = KeyRequest::generate("alice").unwrap();
        let request = SigningRequest::parse(key.request_pem().as_bytes()).unwrap();
        // Among them the lifetimes that resemble those of the other certificates.
        let requested = [600, 86_400, 2 * 86_400 - 300, 366 * 86_400 - 300, u64::MAX].map(|seconds| {
            authority.sign_request(signers::API_CLIENT, &request, &["client auth"], Some(seconds), began).unwrap()
        });
        let direct = [
            authority.temporary_administrator("admin").unwrap().certificate_pem().to_owned(),
            authority.administrator("admin").unwrap().certificate_pem().to_owned(),
            authority.node_client(key.request_pem(), "n").unwrap(),
        ];
        for (index, pem) in direct.iter().chain(&requested).enumerate() {
            let read = from_pem(pem).unwrap();
            assert!(
                (began.as_second()..=base::clock::now().as_second()).contains(&read.issued.as_second()),
                "{read:?}"
            );
            assert_eq!((is_temporary(&read), read.serial.len()), (index == 0, 32), "{read:?}");
        }
    }
}
